//! Reads the arguments of a call by its declaration, and checks those that several procedures share.

use crate::values::{Call, Refusal};
use procedures::table::{self, Consistency, CoordinationProcedure, KeySpace};
use procedures::{Field, Rejection};

impl Call {
    /// Refuses unknown keywords: a misspelt condition must not turn into an unconditional write.
    pub(crate) fn read(&self) -> Result<CoordinationProcedure, Refusal> {
        let declaration = table::named(&self.procedure).ok_or_else(|| Refusal::no_procedure(self))?;
        declaration.check_keys(self.args.len(), &self.kwargs)?;
        Ok(CoordinationProcedure::parse(declaration, &self.args, &self.kwargs)?)
    }

    /// Refuses keywords that are declared for another store or scope.
    pub(crate) fn refuse(&self, keywords: &[&str], with: &str) -> Result<(), Refusal> {
        let Some(key) = keywords.iter().find(|key| self.kwargs.contains_key(**key)) else { return Ok(()) };
        Err(Refusal::invalid(format!("{} takes no {key} {with}", self.procedure)))
    }

    pub(crate) fn namespace(&self) -> Result<String, Refusal> {
        let namespace = KeySpace::parse(&[], &self.kwargs)?.namespace.unwrap_or_else(|| "default".to_owned());
        let is_valid = namespace.len() <= NAMESPACE_BYTES_MAX
            && namespace.starts_with(|first: char| first.is_ascii_lowercase())
            && namespace.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'.' | b'_' | b'-'));
        is_valid.then_some(namespace).ok_or_else(|| {
            Refusal::invalid(format!(
                "namespace must match [a-z][a-z0-9._-]* in at most {NAMESPACE_BYTES_MAX} bytes"
            ))
        })
    }

    pub(crate) fn freshness(&self) -> Result<Freshness, Refusal> {
        let Consistency { consistency, min_revision } = Consistency::parse(&[], &self.kwargs)?;
        let is_local = match consistency.as_deref() {
            None | Some("linearizable") => false,
            Some("local") => true,
            Some(_) => return Err(Refusal::invalid("consistency must be linearizable or local")),
        };
        Ok(Freshness { is_local, revision_min: min_revision.unwrap_or(0) })
    }
}

/// How current the state must be for a read. The default is linearizable.
#[derive(Clone, Copy, Default)]
pub struct Freshness {
    pub is_local: bool,
    pub revision_min: u64,
}

impl From<Rejection> for Refusal {
    fn from(rejection: Rejection) -> Self {
        Self::new(rejection.uri, rejection.text)
    }
}

const NAMESPACE_BYTES_MAX: usize = 64;
