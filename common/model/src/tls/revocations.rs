//! Checks clients' certificates against all revocation lists, also where an authority has several.
//!
//! webpki reads only the first list of each authority. So the lists are dealt into rounds with at most one of
//! each authority, and a certificate must pass every round.

use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ClientCertVerifierBuilder, VerifierBuilderError};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use std::collections::BTreeMap;
use std::sync::Arc;
use webpki::{BorrowedCertRevocationList, CertRevocationList};

/// Builds a verifier that refuses a certificate if any of `lists` names it.
pub(super) fn verifier(
    builder: &ClientCertVerifierBuilder,
    lists: Vec<CertificateRevocationListDer<'static>>,
) -> Result<Arc<dyn ClientCertVerifier>, VerifierBuilderError> {
    let mut rounds = rounds(lists).into_iter();
    // The first round has a list of every authority that has any.
    let first = builder.clone().with_crls(rounds.next().unwrap_or_default()).build()?;
    let later =
        rounds.map(|lists| builder.clone().with_crls(lists).allow_unknown_revocation_status().build());
    Ok(Arc::new(AllRounds { first, later: later.collect::<Result<_, _>>()? }))
}

fn rounds(
    lists: Vec<CertificateRevocationListDer<'static>>,
) -> Vec<Vec<CertificateRevocationListDer<'static>>> {
    let (mut rounds, mut counts) = (Vec::<Vec<_>>::new(), BTreeMap::<_, usize>::new());
    for list in lists {
        let parsed = BorrowedCertRevocationList::from_der(&list).map(CertRevocationList::from);
        let count = counts.entry(parsed.ok().map(|list| list.issuer().to_vec())).or_default();
        if *count == rounds.len() {
            rounds.push(vec![]);
        }
        rounds[*count].push(list);
        *count += 1;
    }
    rounds
}

#[derive(Debug)]
struct AllRounds {
    first: Arc<dyn ClientCertVerifier>,
    later: Vec<Arc<dyn ClientCertVerifier>>,
}

impl ClientCertVerifier for AllRounds {
    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self.first.verify_client_cert(own, intermediates, now)?;
        for round in &self.later {
            round.verify_client_cert(own, intermediates, now)?;
        }
        Ok(verified)
    }

    fn client_auth_mandatory(&self) -> bool {
        self.first.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.first.root_hint_subjects()
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.first.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.first.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.first.supported_verify_schemes()
    }
}
