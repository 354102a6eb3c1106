//! Keys for TLS that `[[listener]]` and `[admin]` share.

use super::kind::FILES_MAX;
use super::kind::Kind::{self, Text};
use super::reader::Section;
use base::labels;
use std::path::{Path, PathBuf};

labels! {
    /// Whether clients show certificates of their own.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum ClientCertificates {
        Off = "off",
        Requested = "requested",
        Required = "required",
    }
}

labels! {
    /// Lowest version of TLS.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum TlsVersion {
        V12 = "1.2",
        V13 = "1.3",
    }
}

labels! {
    /// The versions of TLS whose sessions can be resumed.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum TlsResumption {
        Off = "off",
        V13 = "1.3",
        All = "all",
    }
}

/// The certificates and keys of a TLS server: one key for each certificate, and at least one pair.
#[derive(Clone, Copy, Debug)]
pub struct TlsFiles<'a> {
    /// The name of the table, for errors.
    pub table: &'static str,
    pub certificates: &'a [PathBuf],
    pub keys: &'a [PathBuf],
    pub clients: ClientCertificates,
    pub authorities: &'a Path,
    /// Empty: no certificate is revoked.
    pub revocations: &'a [PathBuf],
    pub version_min: TlsVersion,
}

/// Each certificate has its key.
pub(super) fn check_pairs(section: &Section<'_>, certificates: &[PathBuf], keys: &[PathBuf]) {
    let files = |count: usize| match count {
        0 => "nothing".to_owned(),
        1 => "one file".to_owned(),
        _ => format!("{count} files"),
    };
    if certificates.len() != keys.len() {
        let allowed = format!("as many as in tls_certificate, which has {}", files(certificates.len()));
        section.refuse_beside("tls_key", &[(*section, "tls_certificate")], files(keys.len()), allowed);
    }
}

pub(super) const PEM_FILE: Kind = Text("the path of a PEM file, or \"\"", is_path);
pub(super) const PEM_FILES: Kind = Text("the path of a PEM file, a list of at most 64, or \"\"", is_path);

const _: () = assert!(FILES_MAX == 64, "the text above says so");

fn is_path(text: &str) -> bool {
    !text.contains('\0')
}

#[cfg(test)]
mod tests {
    use super::super::Config;
    use super::*;

    fn parse(text: &str) -> Result<Config, String> {
        Config::parse(text, Path::new("test.toml")).map_err(|error| error.to_string())
    }

    #[test]
    fn one_pair_or_several_make_a_server() {
        assert!(parse("").unwrap().listeners.iter().all(|listener| listener.tls_files().is_none()));
        let config = parse("[[listener]]\ntls_certificate = \"a\"\ntls_key = \"b\"").unwrap();
        let files = config.listeners[0].tls_files().expect("TLS");
        assert_eq!((files.certificates, files.keys), (&["a".into()][..], &["b".into()][..]));
        let config = parse("[admin]\ntls_certificate = [\"a\", \"b\"]\ntls_key = [\"c\", \"d\"]").unwrap();
        assert_eq!(config.admin.tls_files().expect("TLS").keys.len(), 2);
    }

    #[test]
    fn what_is_missing_is_named() {
        for (text, expected) in [
            ("tls_certificate = \"a\"", "test.toml:1: listener.tls_key: found nothing, "),
            ("tls_key = \"a\"", "test.toml:2: listener.tls_key: found one file, "),
            (
                "tls_certificate = [\"a\", \"b\"]\ntls_key = [\"c\"]",
                "test.toml:3: listener.tls_key: found one file, ",
            ),
            ("tls_certificate = [\"\"]", "test.toml:2: listener.tls_certificate: found "),
            ("tls_clients = \"required\"", "test.toml:1: listener.tls_certificate: found nothing, "),
            (
                "tls_certificate = \"a\"\ntls_key = \"b\"\ntls_clients = \"requested\"",
                "test.toml:1: listener.tls_authorities: found nothing, ",
            ),
            ("tls_revocations = \"a\"", "test.toml:2: listener.tls_revocations: found "),
            ("tls_version_min = \"1.1\"", "test.toml:2: listener.tls_version_min: found "),
        ] {
            let error = parse(&format!("[[listener]]\n{text}")).expect_err(text);
            assert!(error.starts_with(expected), "{error}");
        }
        let error = parse("[admin]\ntls_certificate = \"a\"").expect_err("no key");
        assert!(error.starts_with("test.toml:1: admin.tls_key: found nothing, "), "{error}");
    }
}
