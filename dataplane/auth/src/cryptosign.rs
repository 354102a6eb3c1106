//! WAMP-Cryptosign: the client signs a random challenge with its Ed25519 key.

use super::scram::TLS_EXPORTER;
use super::values::Hello;
use base::hex;
use codec::wamp::OwnedValue;
use ring::signature::{ED25519, UnparsedPublicKey};

/// Returns the bytes to sign and `CHALLENGE.Extra`. A client that asks for a channel binding which its
/// connection lacks goes on without one, as the specification allows.
pub(super) fn challenge(hello: &Hello, random: [u8; 32]) -> ([u8; 32], OwnedValue) {
    let is_asked = hello.channel_binding.as_deref() == Some(TLS_EXPORTER);
    let exporter = hello.client.exporter.filter(|_| is_asked);
    let binding = if exporter.is_some() { TLS_EXPORTER.into() } else { OwnedValue::Null };
    let mut message = random;
    message.iter_mut().zip(exporter.unwrap_or_default()).for_each(|(byte, id)| *byte ^= id);
    let extra: [(&str, OwnedValue); 2] =
        [("challenge", hex::encode(&random).into()), ("channel_binding", binding)];
    (message, OwnedValue::dict(extra))
}

/// `signature`: in hexadecimal digits, with or without the signed bytes behind it.
pub(super) fn verify(pubkey: &[u8; 32], message: &[u8; 32], signature: &str) -> bool {
    let Some(bytes) = unhex(signature) else { return false };
    let (signature, signed) = bytes.split_at(bytes.len().min(64));
    let is_about = signed.is_empty() || signed == message;
    is_about && UnparsedPublicKey::new(&ED25519, pubkey).verify(message, signature).is_ok()
}

/// Decodes at most a signature and the signed challenge.
pub fn unhex(text: &str) -> Option<Vec<u8>> {
    if text.len() <= 192 { hex::decode(text) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::values::Client;
    use ring::signature::{Ed25519KeyPair, KeyPair};

    const CHANNEL: &str = "62e935ae755f3d48f80d4d59f6121358c435722a67e859cc0caa8b539027f2ff";

    fn bytes(text: &str) -> [u8; 32] {
        unhex(text).unwrap().try_into().unwrap()
    }

    /// Private key, challenge, signature without and with the channel id: the specification, "Test Vectors".
    #[test]
    fn the_vectors_of_the_specification_are_right() {
        for (private, challenged, plain, bound) in [
            (
                "4d57d97a68f555696620a6d849c0ce582568518d729eb753dc7c732de2804510",
                "ffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff",
                "b32675b221f08593213737bef8240e7c15228b07028e19595294678c90d11c0c\
                 ae80a357331bfc5cc9fb71081464e6e75013517c2cf067ad566a6b7b728e5d03\
                 ffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff",
                "9b6f41540c9b95b4b7b281c3042fa9c54cef43c842d62ea3fd6030fcb66e70b3\
                 e80d49d44c29d1635da9348d02ec93f3ed1ef227dfb59a07b580095c2b82f80f\
                 9d16ca518aa0c2b707f2b2a609edeca73bca8dd59817a633f35574ac6fd80d00",
            ),
            (
                "d511fe78e23934b3dadb52fcd022974b80bd92bccc7c5cf404e46cc0a8a2f5cd",
                "b26c1f87c13fc1da14997f1b5a71995dff8fbe0a62fae8473c7bdbd05bfb607d",
                "d4209ad10d5aff6bfbc009d7e924795de138a63515efc7afc6b01b7fe5201372\
                 190374886a70207b042294af5bd64ce725cd8dceb344e6d11c09d1aaaf4d660f\
                 b26c1f87c13fc1da14997f1b5a71995dff8fbe0a62fae8473c7bdbd05bfb607d",
                "305aaa3ac25e98f651427688b3fc43fe7d8a68a7ec1d7d61c61517c519bd4a42\
                 7c3015599d83ca28b4c652333920223844ef0725eb5dc2febfd6af7677b73f01\
                 d0852a29b460fc92ec943242ac638a053bbacc200512b18b30d15083cbdc9282",
            ),
            (
                "6e1fde9cf9e2359a87420b65a87dc0c66136e66945196ba2475990d8a0c3a25b",
                "b05e6b8ad4d69abf74aa3be3c0ee40ae07d66e1895b9ab09285a2f1192d562d2",
                "7beb282184baadd08f166f16dd683b39cab53816ed81e6955def951cb2ddad1e\
                 c184e206746fd82bda075af03711d3d5658fc84a76196b0fa8d1ebc92ef9f30b\
                 b05e6b8ad4d69abf74aa3be3c0ee40ae07d66e1895b9ab09285a2f1192d562d2",
                "ee3c7644fd8070532bc1fde3d70d742267da545d8c8f03e63bda63f1ad4214f4\
                 d2c4bfdb4eb9526def42deeb7e31602a6ff99eba893e0a4ad4d45892ca75e608\
                 d2b75e24a189a7f78ca776ba36fc53f6c3e31c32f251f2c524f0a44202f2902d",
            ),
        ] {
            let pair = Ed25519KeyPair::from_seed_unchecked(&bytes(private)).unwrap();
            let pubkey = pair.public_key().as_ref().try_into().unwrap();
            let client = Client { exporter: Some(bytes(CHANNEL)), ..Client::default() };
            let hello = Hello { client, ..Hello::default() };
            let (message, _) = challenge(&hello, bytes(challenged));
            assert!(verify(&pubkey, &message, plain), "not asked for, so not bound");
            assert!(verify(&pubkey, &message, &plain[..128]));
            assert!(!verify(&pubkey, &message, bound));
            let hello = Hello { channel_binding: Some(TLS_EXPORTER.into()), ..hello };
            let (message, extra) = challenge(&hello, bytes(challenged));
            assert_eq!(extra.get("channel_binding"), Some(&TLS_EXPORTER.into()));
            assert!(verify(&pubkey, &message, bound));
            assert!(!verify(&pubkey, &message, plain));
        }
        for bad in ["", "0", "zz", "\u{f6}\u{f6}", &"0".repeat(128), &"0".repeat(1_000)] {
            assert!(!verify(&[1; 32], &[0; 32], bad));
        }
    }
}
