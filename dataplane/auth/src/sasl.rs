//! The messages of SCRAM as RFC 5802, 7 writes them, which MQTT clients send. There is no channel binding.

/// Key of the server's message in the `extra` of a challenge and in the final `authextra`.
pub const DATA: &str = "sasl";
/// Longest first message; it is kept until the client answers.
const FIRST_BYTES_MAX: usize = 1_024;

/// The client's first message.
#[derive(Clone, Debug)]
pub struct ClientFirst {
    pub user: String,
    pub(super) nonce: String,
    /// The GS2 header, which the final message repeats.
    pub(super) header: String,
    /// All after the header, as it is signed.
    pub(super) bare: String,
}

impl ClientFirst {
    /// `None` if it is malformed, demands a channel binding or an extension, or acts for another user.
    pub fn read(bytes: &[u8]) -> Option<Self> {
        let text = str::from_utf8(bytes).ok().filter(|text| text.len() <= FIRST_BYTES_MAX)?;
        let (authzid, bare) = text.strip_prefix(['n', 'y'])?.strip_prefix(',')?.split_once(',')?;
        let mut fields = bare.split(',');
        let (name, nonce) = (fields.next()?.strip_prefix("n=")?, fields.next()?.strip_prefix("r=")?);
        let is_valid = (authzid.is_empty() || authzid.strip_prefix("a=") == Some(name))
            && name.split('=').skip(1).all(|rest| rest.starts_with("2C") || rest.starts_with("3D"))
            && !nonce.is_empty()
            && nonce.bytes().all(|byte| byte.is_ascii_graphic());
        is_valid.then(|| Self {
            user: name.replace("=2C", ",").replace("=3D", "="),
            nonce: nonce.to_owned(),
            header: text[..text.len() - bare.len()].to_owned(),
            bare: bare.to_owned(),
        })
    }
}

/// Splits the client's final message into its signed part and its proof, if it repeats these values.
pub(super) fn read_final<'t>(text: &'t str, binding: &str, nonce: &str) -> Option<(&'t str, &'t str)> {
    let (signed, proof) = text.rsplit_once(",p=")?;
    let mut fields = signed.split(',');
    let repeated = (fields.next()?.strip_prefix("c=")?, fields.next()?.strip_prefix("r=")?);
    (repeated == (binding, nonce)).then_some((signed, proof))
}
