use super::*;
use crate::process::chain;
use rcgen::{CertificateParams, KeyPair};
use std::collections::HashMap;

/// Certificate and key for a name.
fn made_for(name: &str) -> (String, String) {
    let key = KeyPair::generate().unwrap();
    let params = CertificateParams::new([name.to_owned()]).unwrap();
    (params.self_signed(&key).unwrap().pem(), key.serialize_pem())
}

/// The server that a listener with these files gets, or what is told about them.
fn server(files: &HashMap<&str, String>, clients: ClientCertificates) -> Result<Arc<ServerConfig>, String> {
    let tls = TlsFiles {
        table: "listener",
        certificates: &["a.pem".into()],
        keys: &["a.key".into()],
        clients,
        authorities: Path::new("ca.pem"),
        revocations: &[],
        version_min: TlsVersion::V13,
    };
    let read = |path: &Path| {
        let text = path.to_str().and_then(|path| files.get(path));
        text.map(|text| text.clone().into_bytes()).ok_or(io::ErrorKind::NotFound.into())
    };
    server_config(&tls, &read).map_err(|error| chain(&error))
}

#[test]
fn every_mistake_names_its_key_and_file() {
    let ((certificate, key), (other, other_key)) = (made_for("a.example"), made_for("b.example"));
    let good = HashMap::from([("a.pem", certificate), ("a.key", key), ("ca.pem", other)]);
    for clients in ClientCertificates::ALL {
        server(&good, clients).expect("good files");
    }
    for (file, text, expected) in [
        ("a.pem", None, "listener.tls_certificate: cannot use a.pem: it cannot be read: "),
        ("a.pem", Some(""), "listener.tls_certificate: cannot use a.pem: it has no certificate"),
        ("a.pem", Some("-----BEGIN CERTIFICATE-----\nAAAA"), "listener.tls_certificate: cannot use a.pem: "),
        (
            "a.pem",
            Some("-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----"),
            "listener.tls_certificate: cannot use a.pem: a certificate in it is broken: ",
        ),
        ("a.key", None, "listener.tls_key: cannot use a.key: it cannot be read: "),
        ("a.key", Some("\n"), "listener.tls_key: cannot use a.key: it has no private key"),
        ("a.key", Some(&other_key), "listener.tls_key: cannot use a.key: the key does not fit "),
        ("ca.pem", None, "listener.tls_authorities: cannot use ca.pem: it cannot be read: "),
        ("ca.pem", Some("x"), "listener.tls_authorities: cannot use ca.pem: it has no certificate"),
    ] {
        let mut files = good.clone();
        match text {
            Some(text) => _ = files.insert(file, text.to_owned()),
            None => _ = files.remove(file),
        }
        let error = server(&files, ClientCertificates::Required).expect_err(expected);
        assert!(error.starts_with(expected), "{error}");
        assert!(!error.contains("PRIVATE"), "{error}");
    }
}

#[test]
fn files_of_other_editors_are_read() {
    let (certificate, key) = made_for("a.example");
    let edited = |text: String| format!("\u{feff}{}", text.replace('\n', " \r\n"));
    let files = HashMap::from([("a.pem", edited(certificate)), ("a.key", edited(key))]);
    server(&files, ClientCertificates::Off).expect("good files");
}
