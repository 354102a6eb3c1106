//! Explains TLS errors, with the `openssl` command that fixes them.

use rustls::{CertRevocationListError, CertificateError, Error, OtherError};

/// The cause and the remedy of an error, or rustls's own text where there is no better one.
pub fn explain(error: &Error) -> String {
    advice(error).map_or_else(|| error.to_string(), str::to_owned)
}

fn advice(error: &Error) -> Option<&'static str> {
    match error {
        Error::InvalidCertificate(error) => certificate_advice(error),
        Error::InvalidCertRevocationList(error) => revocation_advice(error),
        Error::NoCertificatesPresented => Some(
            "the peer showed no certificate. It has none, or its key is of an unsupported kind such as \
             P-521; make one with `openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-384`",
        ),
        _ => None,
    }
}

fn certificate_advice(error: &CertificateError) -> Option<&'static str> {
    Some(match error {
        CertificateError::UnsupportedSignatureAlgorithmContext { .. } => {
            "a certificate is signed with an unsupported algorithm, such as SHA-1 or ECDSA with SHA-512; \
             sign it again with `openssl x509 -req -sha384`"
        }
        CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            "a certificate or its authority has a key of an unsupported kind, such as P-521; make one with \
             `openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-384`"
        }
        CertificateError::UnknownRevocationStatus => {
            "tls_revocations has no list from an authority of the certificate; make one with \
             `openssl ca -gencrl`"
        }
        CertificateError::Other(OtherError(error)) => match error.downcast_ref()? {
            webpki::Error::UnsupportedCertVersion => {
                "a certificate is of X.509 version 1, but version 3 is needed; sign it again with an \
                 extension: `openssl x509 -req -extfile <(echo basicConstraints=CA:FALSE)`"
            }
            webpki::Error::CaUsedAsEndEntity => {
                "the peer's own certificate is that of an authority; make one with \
                 `openssl req -addext basicConstraints=CA:FALSE`"
            }
            _ => return None,
        },
        _ => return None,
    })
}

fn revocation_advice(error: &CertRevocationListError) -> Option<&'static str> {
    matches!(
        error,
        CertRevocationListError::UnsupportedSignatureAlgorithmContext { .. }
            | CertRevocationListError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. }
    )
    .then_some(
        "a revocation list is signed with an unsupported algorithm, such as ECDSA with SHA-512; sign it \
         again with `openssl ca -gencrl -md sha384`",
    )
}
