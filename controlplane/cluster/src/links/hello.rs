//! The handshake payload of a link between control planes. No IO.
//!
//! `protocol u16 u16 │ node [16] │ epoch u64 │ store epoch u64 │ attempt u64 │ version u8 [..] │ (what later
//! versions add)`
//!
//! Numbers are big-endian. The env and the key are settled by the handshake itself.

use crate::swim::identity::{CodecError, TEXT_BYTES_MAX, check_protocol, get_array, get_text, put_text};
use base::ids::NodeId;
use bytes::{Buf, BufMut};

/// The identity of a control plane, and the number of its connection.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Hello {
    /// The lowest and highest protocol version it speaks.
    pub protocol: (u16, u16),
    pub node: NodeId,
    /// Epoch of its control plane; grows with every start.
    pub epoch: u64,
    pub store_epoch: u64,
    /// Number of the connection, given by the dialling side; grows with every attempt.
    pub attempt: u64,
    /// Its software version. At most [`TEXT_BYTES_MAX`] printable bytes.
    pub version: String,
}

impl Hello {
    /// See [`check_protocol`].
    pub fn check_protocol(&self, own: &Self) -> Result<(), String> {
        check_protocol(own.protocol, self.protocol, self.node, &self.version)
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(FIXED_BYTES + TEXT_BYTES_MAX);
        out.put_u16(self.protocol.0);
        out.put_u16(self.protocol.1);
        out.put_slice(&self.node.0);
        out.put_u64(self.epoch);
        out.put_u64(self.store_epoch);
        out.put_u64(self.attempt);
        put_text(&self.version, &mut out);
        out
    }

    pub fn decode(mut bytes: &[u8]) -> Result<Self, CodecError> {
        let protocol = (bytes.try_get_u16()?, bytes.try_get_u16()?);
        if protocol.0 > protocol.1 {
            return Err(CodecError::Value("an empty range of protocol versions"));
        }
        let node = NodeId(get_array(&mut bytes)?);
        if node == NodeId::default() {
            return Err(CodecError::Value("a node without a name"));
        }
        let (epoch, store_epoch, attempt) =
            (bytes.try_get_u64()?, bytes.try_get_u64()?, bytes.try_get_u64()?);
        Ok(Self { protocol, node, epoch, store_epoch, attempt, version: get_text(&mut bytes)? })
    }
}

const FIXED_BYTES: usize = 4 + 16 + 3 * 8 + 1;
const _: () = assert!(FIXED_BYTES + TEXT_BYTES_MAX <= model::noise::HELLO_BYTES_MAX);

#[cfg(test)]
pub mod tests {
    use super::*;
    use crate::swim::PROTOCOL;
    use proptest::prelude::*;

    pub fn hello(node: u8) -> Hello {
        let version = "1.2".to_owned();
        Hello { protocol: PROTOCOL, node: NodeId([node; 16]), epoch: 1, store_epoch: 2, attempt: 1, version }
    }

    #[test]
    fn a_common_version_is_needed_and_nodes_before_0_1_0_have_none() {
        let check = |protocol| Hello { protocol, ..hello(1) }.check_protocol(&hello(2));
        for protocol in [(0, 9), (0, PROTOCOL.0), (1, 4)] {
            assert_eq!(check(protocol), Ok(()), "{protocol:?}");
        }
        assert!(!check((PROTOCOL.1 + 1, PROTOCOL.1 + 2)).unwrap_err().contains("0.1.0"));
        assert!(check((1, 3)).unwrap_err().ends_with("upgrade it to 0.1.0 first"));
    }

    #[test]
    fn what_a_later_version_adds_is_passed_over() {
        let mut bytes = hello(7).encode();
        bytes.extend_from_slice(b"more");
        assert_eq!(Hello::decode(&bytes), Ok(hello(7)));
    }

    #[test]
    fn nameless_nodes_and_control_characters_are_refused() {
        assert!(Hello::decode(&hello(0).encode()).is_err());
        let version = "a\u{1b}[2J".to_owned();
        assert!(Hello::decode(&Hello { version, ..hello(1) }.encode()).is_err());
    }

    proptest! {
        #[test]
        fn what_is_encoded_is_decoded(epoch: u64, store_epoch: u64, attempt: u64, version in "\\PC{0,16}") {
            let hello = Hello { epoch, store_epoch, attempt, version, ..hello(3) };
            let bytes = hello.encode();
            prop_assert_eq!(Hello::decode(&bytes), Ok(hello));
            for end in 0..bytes.len() {
                prop_assert!(Hello::decode(&bytes[..end]).is_err());
            }
        }

        #[test]
        fn any_bytes_are_decoded_or_refused(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _ = Hello::decode(&bytes);
        }
    }
}
