//! Stored API specifications. Pure.
//!
//! A value is `format u8 │ the source text, deflated`. So a long specification is one record and changes at
//! once on each node.

use crate::record::Object;
use apispec::{SPEC_BYTES_MAX, Spec, SpecError};
use base::binary::{RecordError, require};
use flate2::Compression;
use flate2::bufread::{DeflateDecoder, DeflateEncoder};
use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::sync::Arc;

/// All specifications, by id.
#[derive(Default, Debug)]
pub struct Apis {
    stored: BTreeMap<String, Api>,
    /// The ids in this node's `api.files`.
    configured: BTreeSet<String>,
}

#[derive(Clone, Debug)]
pub struct Api {
    pub source: String,
    pub spec: Arc<Spec>,
}

impl Apis {
    /// Takes a stored object. On error nothing was changed.
    pub fn follow(&mut self, object: &Object) -> Result<(), RecordError> {
        match object.resolved().and_then(|value| value.bytes) {
            Some(bytes) => self.stored.insert(object.key.clone(), Api::decode(&bytes)?),
            None => self.stored.remove(&object.key),
        };
        Ok(())
    }

    pub fn clear(&mut self) {
        self.stored.clear();
    }

    pub fn configure(&mut self, ids: BTreeSet<String>) {
        self.configured = ids;
    }

    pub fn is_configured(&self, id: &str) -> bool {
        self.configured.contains(id)
    }

    pub fn stored(&self) -> &BTreeMap<String, Api> {
        &self.stored
    }

    pub fn specs(&self) -> impl Iterator<Item = &Arc<Spec>> {
        self.stored.values().map(|api| &api.spec)
    }
}

impl Api {
    pub fn parse(source: String) -> Result<Self, SpecError> {
        Ok(Self { spec: Arc::new(Spec::parse(source.as_bytes())?), source })
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![FORMAT];
        let mut deflated = DeflateEncoder::new(self.source.as_bytes(), Compression::default());
        deflated.read_to_end(&mut bytes).expect("memory can be read");
        bytes
    }

    fn decode(bytes: &[u8]) -> Result<Self, RecordError> {
        let deflated = bytes.strip_prefix(&[FORMAT]).ok_or(RecordError::Form("format of a specification"))?;
        let mut source = String::new();
        let read = DeflateDecoder::new(deflated).take(SPEC_BYTES_MAX as u64 + 1).read_to_string(&mut source);
        require(read.is_ok(), "text of a specification")?;
        Self::parse(source).map_err(|_| RecordError::Form("a specification that this release refuses"))
    }
}

const FORMAT: u8 = 1;
