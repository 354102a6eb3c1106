//! Bans as they are stored. Pure.
//!
//! Each *term* of a ban is an object with the key `"{realm} ban {until_ms} {kind} {value}"` and the fields
//! `reason`, `by` and `created_ms`. A deletion wins over a concurrent write. With the end in the key, a node
//! that deletes an ended term cannot take away a new one that it has not seen.
//!
//! The objects are of the kind of sources. Release 0.1.0 refuses unknown kinds, but stores and passes on a
//! source whose method it does not know.

use base::binary::RecordError;
use base::deadlines::Deadlines;
use model::security::ban::{Ban, Subject};
use std::collections::BTreeMap;
use std::ops::Bound;
use std::time::{Duration, Instant};
use store::document::{Document, Fields};
use store::record::Object;
use store::value::Kind;

pub const KIND: Kind = Kind::Source;

#[derive(Default, Debug)]
pub struct Bans {
    /// By realm and the text of the subject.
    realms: BTreeMap<String, BTreeMap<String, StoredBan>>,
    /// The keys of terms by their end, until they are handed out for deletion.
    ends: Deadlines<String, u64>,
    /// When [`Bans::sweep`] is due; none: no term waits for it.
    sweep_at: Option<Instant>,
}

#[derive(Debug)]
pub struct StoredBan {
    pub subject: Subject,
    /// By ascending end, and never empty. The last one counts.
    pub terms: Vec<Term>,
}

#[derive(Clone, Debug)]
pub struct Term {
    pub until_ms: u64,
    pub created_ms: u64,
    pub reason: String,
    pub by: String,
}

/// The parts of an object's key.
pub struct Name<'a> {
    pub realm: &'a str,
    pub subject: Subject,
    pub until_ms: u64,
}

impl<'a> Name<'a> {
    /// None: the object is no ban.
    pub fn of(object: &'a Object) -> Option<Self> {
        let (realm, rest) = object.key.split_once(' ').filter(|_| object.kind == KIND)?;
        let (until_ms, subject) = rest.strip_prefix("ban ")?.split_once(' ')?;
        let (kind, value) = subject.split_once(' ')?;
        Some(Self { realm, subject: Subject::parse(kind, value).ok()?, until_ms: until_ms.parse().ok()? })
    }
}

impl Term {
    pub fn key(&self, realm: &str, subject: &Subject) -> String {
        format!("{realm} ban {} {subject}", self.until_ms)
    }

    pub fn fields(&self) -> Fields {
        let created = self.created_ms.to_le_bytes();
        let fields =
            [("reason", self.reason.as_bytes()), ("by", self.by.as_bytes()), ("created_ms", &created)];
        fields.into_iter().map(|(name, bytes)| (name.to_owned(), Some(bytes.to_vec()))).collect()
    }
}

impl Bans {
    /// Takes a stored object. On error nothing was changed.
    pub fn follow(&mut self, name: &Name<'_>, object: &Object) -> Result<(), RecordError> {
        let bytes = object.resolved().and_then(|value| value.bytes);
        let document = bytes.map(|bytes| Document::decode(&bytes)).transpose()?;
        let (id, until_ms) = (name.subject.to_string(), name.until_ms);
        let bans = self.realms.entry(name.realm.to_owned()).or_default();
        let new = || StoredBan { subject: name.subject.clone(), terms: Vec::with_capacity(1) };
        let terms = &mut bans.entry(id.clone()).or_insert_with(new).terms;
        terms.retain(|term| term.until_ms != until_ms);
        self.ends.remove(until_ms, object.key.clone());
        if let Some(found) = document {
            let (reason, by) = (found.text("reason"), found.text("by"));
            terms.push(Term { until_ms, created_ms: found.number("created_ms"), reason, by });
            terms.sort_by_key(|term| term.until_ms);
            self.ends.insert(until_ms, object.key.clone());
        }
        if terms.is_empty() {
            bans.remove(&id);
        }
        if bans.is_empty() {
            self.realms.remove(name.realm);
        }
        Ok(())
    }

    pub fn get(&self, realm: &str, subject: &Subject) -> Option<&StoredBan> {
        self.realms.get(realm)?.get(&subject.to_string())
    }

    pub fn count(&self, realm: &str) -> usize {
        self.realms.get(realm).map_or(0, BTreeMap::len)
    }

    /// The bans of a realm whose ids follow this one.
    pub fn after<'a>(
        &'a self,
        realm: &str,
        id: &str,
    ) -> impl Iterator<Item = (&'a String, &'a StoredBan)> + use<'a> {
        let after = (Bound::Excluded(id), Bound::Unbounded);
        self.realms.get(realm).map(|bans| bans.range::<str, _>(after)).into_iter().flatten()
    }

    /// The first realm with bans after this name.
    pub fn realm_after(&self, realm: &str) -> Option<&String> {
        self.realms.range::<str, _>((Bound::Excluded(realm), Bound::Unbounded)).next().map(|(name, _)| name)
    }

    /// Every realm with each of its subjects.
    pub fn subjects(&self) -> impl Iterator<Item = (&String, &Subject)> {
        self.realms.iter().flat_map(|(realm, bans)| bans.values().map(move |ban| (realm, &ban.subject)))
    }

    /// The keys of all objects of a realm.
    pub fn keys<'a>(&'a self, realm: &'a str) -> impl Iterator<Item = String> + 'a {
        self.after(realm, "")
            .flat_map(move |(_, ban)| ban.terms.iter().map(move |it| it.key(realm, &ban.subject)))
    }

    /// A subject's current ban, in the form that is sent to the data plane.
    pub fn in_force(&self, realm: &str, subject: Subject) -> Ban {
        let last = self.get(realm, &subject).and_then(|ban| ban.terms.last());
        Ban { subject, until_ms: last.map_or(0, |term| term.until_ms) }
    }

    pub fn sweep_at(&self) -> Option<Instant> {
        self.sweep_at
    }

    /// Returns the keys of ended terms, once in each `period`. `wall_ms` is only asked then.
    pub fn sweep(&mut self, now: Instant, period: Duration, wall_ms: impl FnOnce() -> u64) -> Vec<String> {
        let mut keys = Vec::new();
        if self.sweep_at.take_if(|at| *at <= now).is_some() {
            let wall_ms = wall_ms();
            keys.extend(
                std::iter::from_fn(|| self.ends.pop_due(wall_ms)).take(SWEPT_MAX).map(|(key, ())| key),
            );
        }
        if !self.ends.is_empty() {
            self.sweep_at.get_or_insert(now + period);
        }
        keys
    }
}

/// Deletions of one sweep. The writes of orders wait behind them.
const SWEPT_MAX: usize = 4_096;
