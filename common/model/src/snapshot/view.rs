//! A validated snapshot and its accessors.

use super::check::{SnapshotError, check};
use super::layout::{self, ArchivedRealmRow, ArchivedTables};
use crate::history::History;
use crate::realm::RealmView;
use crate::rules::{Anonymous, ArchivedAnonymous};
use base::ids::{BootEpoch, Match, NodeId, RealmId, RouteKind, ShardSet, SnapshotVersion};
use base::pattern::walk::Ends;
use std::fmt;
use std::ops::Deref;

/// A checked snapshot over bytes that never change (a sealed, private-read mapping, or a buffer).
pub struct Snapshot<B> {
    bytes: B,
    /// Address and length of the slice that was checked.
    proven: (usize, usize),
    /// For each group. Not part of the bytes, so that any release can build them.
    pub(super) ends: Vec<Ends>,
}

/// A route inside a snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RouteView<'a> {
    pub policy: Match,
    pub uri: &'a str,
    pub shards: ShardSet,
    /// The other nodes that want it.
    pub nodes: NodeList<'a>,
}

/// Other nodes that want a route, as indexes into [`Snapshot::nodes`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NodeList<'a>(pub(super) &'a [rkyv::Archived<u16>]);

impl<'a> NodeList<'a> {
    #[inline]
    pub fn is_empty(self) -> bool {
        self.0.is_empty()
    }

    /// Ascending.
    #[inline]
    pub fn iter(self) -> impl ExactSizeIterator<Item = u16> + 'a {
        self.0.iter().map(|index| index.to_native())
    }
}

impl<B: Deref<Target = [u8]>> Snapshot<B> {
    /// The only way to make a snapshot: proves layout, offsets, order, and that the indexes agree with the
    /// entries. Takes time in proportion to the bytes.
    ///
    /// `bytes` must be 16-byte aligned, must lie in one place however `B` is moved, and must not change as
    /// long as the snapshot lives.
    pub fn check(bytes: B) -> Result<Self, SnapshotError> {
        let slice: &[u8] = &bytes;
        let ends = check(slice)?.ends();
        let proven = (slice.as_ptr().addr(), slice.len());
        Ok(Self { bytes, proven, ends })
    }

    #[inline]
    pub(super) fn tables(&self) -> &ArchivedTables {
        let slice: &[u8] = &self.bytes;
        assert!(
            (slice.as_ptr().addr(), slice.len()) == self.proven,
            "the bytes of a snapshot stay where they were checked"
        );
        // SAFETY: `check` accessed this very slice (same address and length) with full validation before the
        // snapshot was made, and its bytes do not change: they are borrowed shared from `B`, which is never
        // lent out mutably.
        unsafe { rkyv::access_unchecked::<ArchivedTables>(&slice[layout::HEADER_BYTES..]) }
    }

    pub fn version(&self) -> SnapshotVersion {
        SnapshotVersion(self.tables().version.0.to_native())
    }

    pub fn epoch(&self) -> BootEpoch {
        BootEpoch(self.tables().epoch.0.to_native())
    }

    /// See [`Source::claims_folded`]; 0 for shards it does not name.
    pub fn claims_folded(&self, shard: usize) -> u64 {
        self.tables().claims_folded.get(shard).map_or(0, |seq| seq.to_native())
    }

    /// See [`Source::nodes_folded`].
    pub fn nodes_folded(&self) -> u64 {
        self.tables().nodes_folded.to_native()
    }

    /// The nodes that routes name, ascending, at most [`base::ids::NODES_MAX`].
    pub fn nodes(&self) -> impl ExactSizeIterator<Item = NodeId> + '_ {
        self.tables().members.iter().map(|node| NodeId(node.0))
    }

    /// By ascending id.
    pub fn realms(&self) -> impl Iterator<Item = RealmView<'_>> {
        self.realms_from(0)
    }

    /// As [`Snapshot::realms`], without the first `from`.
    pub fn realms_from(&self, from: usize) -> impl Iterator<Item = RealmView<'_>> {
        let tables = self.tables();
        tables.realms.get(from..).unwrap_or_default().iter().map(|row| realm_view(tables, row))
    }

    pub fn realm(&self, id: RealmId) -> Option<RealmView<'_>> {
        let tables = self.tables();
        let at = tables.realms.binary_search_by_key(&id.0, |row| row.id.to_native()).ok()?;
        Some(realm_view(tables, &tables.realms[at]))
    }

    /// Topics of a realm whose events are kept, in order.
    pub fn histories(&self, realm: RealmId) -> impl Iterator<Item = History> {
        let tables = self.tables();
        let rows = &tables.histories;
        let first = rows.partition_point(|row| row.realm.to_native() < realm.0);
        rows[first..].iter().take_while(move |row| row.realm.to_native() == realm.0).map(|row| History {
            policy: row.policy(),
            uri: tables.text(row.uri_at.to_native(), row.uri_bytes.to_native()).to_owned(),
            events_max: row.events_max.to_native(),
            bytes_max: row.bytes_max.to_native(),
            age_max_ms: row.age_max_ms.to_native(),
        })
    }

    /// Routes of every kind.
    pub fn routes_len(&self) -> usize {
        self.tables().routes.len()
    }

    /// Every route, by ascending (realm, kind, policy, URI).
    pub fn routes(&self) -> impl Iterator<Item = (RealmId, RouteKind, RouteView<'_>)> {
        let tables = self.tables();
        tables.routes.iter().map(|row| (RealmId(row.realm.to_native()), row.kind(), tables.view(row)))
    }
}

impl<B: Deref<Target = [u8]>> fmt::Debug for Snapshot<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Snapshot")
            .field("version", &self.version())
            .field("routes", &self.routes_len())
            .field("bytes", &self.proven.1)
            .finish()
    }
}

fn realm_view<'a>(tables: &'a ArchivedTables, row: &ArchivedRealmRow) -> RealmView<'a> {
    RealmView {
        id: RealmId(row.id.to_native()),
        name: tables.text(row.name_at.to_native(), row.name_bytes.to_native()),
        rules: tables.rules_of(row),
        strict: row.flags & layout::STRICT != 0,
        uri_strict: row.flags & layout::URI_STRICT != 0,
        anonymous: match row.anonymous {
            ArchivedAnonymous::Nobody => Anonymous::Nobody,
            ArchivedAnonymous::Loopback => Anonymous::Loopback,
            ArchivedAnonymous::Anybody => Anonymous::Anybody,
        },
    }
}
