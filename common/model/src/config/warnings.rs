//! Warnings about settings that are valid but open a node to others.

use super::file::Config;
use super::listener::Listener;
use serde::Serialize;

/// Something that operators should know. The log has it at start, and `/status` as long as it is so.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Warning {
    /// The kind of warning, for programs.
    pub code: &'static str,
    /// The part of the configuration that it is about, such as `listener 2`.
    pub subject: String,
    pub text: String,
}

impl Config {
    pub fn warnings(&self) -> Vec<Warning> {
        self.listeners_without_tls().chain(self.admin_without_tls()).collect()
    }

    fn admin_without_tls(&self) -> Option<Warning> {
        let address = self.admin.address;
        let is_open = !address.ip().to_canonical().is_loopback() && self.admin.tls_certificate.is_empty();
        is_open.then(|| Warning {
            code: "admin_without_tls",
            subject: "admin".to_owned(),
            text: format!(
                "tokens for the admin endpoint {address} can be read on the way, and it can be reached from \
                 other machines: set admin.tls_certificate"
            ),
        })
    }

    fn listeners_without_tls(&self) -> impl Iterator<Item = Warning> {
        let listeners = self.listeners.iter().enumerate();
        let is_open = |listener: &Listener| {
            let is_local = listener.socket.is_some() || listener.address.ip().to_canonical().is_loopback();
            !is_local && listener.tls_certificate.is_empty()
        };
        listeners.filter(move |(_, listener)| is_open(listener)).map(|(index, listener)| Warning {
            code: "listener_without_tls",
            subject: format!("listener {}", index + 1),
            text: format!(
                "clients of {} {} are not encrypted, and it can be reached from other machines: set \
                 listener.tls_certificate",
                listener.transport.name(),
                listener.address
            ),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    #[test]
    fn listeners_beyond_this_machine_need_tls() {
        let warnings = |text: &str| Config::parse(text, Path::new("a.toml")).expect(text).warnings();
        assert_eq!(warnings(""), []);
        let text = "[[listener]]\nsocket = \"/run/a\"\n[[listener]]\naddress = \"10.0.0.1:1\"\n\
                    [[listener]]\naddress = \"0.0.0.0:2\"\ntls_certificate = \"a\"\ntls_key = \"b\"";
        let found = warnings(text);
        assert_eq!(found.len(), 1);
        assert_eq!((found[0].code, &*found[0].subject), ("listener_without_tls", "listener 2"));
        assert!(found[0].text.contains("websocket 10.0.0.1:1"), "{}", found[0].text);
        let admin = "[admin]\naddress = \"10.0.0.1:1\"\n";
        assert_eq!(warnings(admin)[0].code, "admin_without_tls");
        assert_eq!(warnings(&format!("{admin}tls_certificate = \"a\"\ntls_key = \"b\"")), []);
    }
}
