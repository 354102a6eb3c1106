//! Turns a node's records into imports for the partitions.
//!
//! It exports all contents that it has: own mailboxes, copies, and those of a hand-over that was under way.
//! So none is missed although the nodes stop at different moments. The partitions keep the latest.

use crate::directory::Directory;
use crate::record::{BodyId, Change, Entry, Head, Id, Item, Kind, Record, Stage, decode};
use base::ids::{NodeId, RealmId, head_of};
use model::inbox::{Body, PACKET_ID_MAX, client_key};
use mqtt_store::import::{
    Export, Holder, Import, Line, Message, Options, Rank, Receiver, Sent, Session, group_key,
};
use std::collections::{BTreeMap, BTreeSet, HashMap};

struct Exporter {
    node: NodeId,
    directory: Directory,
    /// Each with the number of its items.
    bodies: HashMap<BodyId, (Body, usize)>,
    export: Export,
}

/// `awaited`: the other nodes that export too. The sessions of other nodes are exported without their queues,
/// so that they go on collecting messages if those nodes stay away.
pub fn export(
    (node, awaited): (NodeId, BTreeSet<NodeId>),
    wall_ms: u64,
    records: impl IntoIterator<Item = (Vec<u8>, Vec<u8>)>,
) -> Export {
    let (directory, bodies, export) = Default::default();
    let mut exporter = Exporter { node, directory, bodies, export };
    let (mut mailboxes, mut hasher) = (BTreeMap::<Id, (Head, Vec<Change>)>::new(), blake3::Hasher::new());
    for (key, value) in records {
        match decode::<Record>(&value).filter(|record| record.key().encode() == key) {
            Some(Record::Body(id, body)) => _ = exporter.bodies.insert(id, (body, 0)),
            Some(Record::Entry(entry)) => _ = exporter.directory.put(entry),
            Some(Record::Head(id, head)) => {
                hasher.update(&value);
                mailboxes.entry(id).or_default().0 = head;
            }
            Some(Record::Row(id, change)) => mailboxes.entry(id).or_default().1.push(change),
            None => exporter.export.damaged += 1,
        }
    }
    for body in mailboxes.values().flat_map(|(_, rows)| rows).filter_map(Change::body) {
        exporter.bodies.entry(body).and_modify(|(_, items)| *items += 1);
    }
    let mut stand_ins = Vec::new();
    for entry in exporter.directory.entries().cloned().collect::<Vec<_>>() {
        match mailboxes.remove(&entry.id) {
            _ if matches!(entry.stage, Stage::Gone(_)) => {}
            Some((head, rows)) => exporter.mailbox(&entry, head, rows),
            None if entry.kind == Kind::Session && exporter.directory.receives(entry.id) => {
                let head = Head { left_ms: wall_ms, expiry_s: ABANDONED_S, ..Head::default() };
                let absent_owner = Some(entry.placement.owner).filter(|owner| *owner != node);
                let session = session(&entry, (head, None), ([entry.born_ms, entry.id.0, 0, 0], false), &[]);
                let import = Import::Session(Box::new(Session { absent_owner, ..session }));
                stand_ins.push((Some(client_key(entry.realm, &entry.name)), import));
            }
            None => {}
        }
    }
    exporter.export.forwarded.splice(..0, stand_ins);
    Export { id: head_of(hasher.finalize()), nodes: awaited.into_iter().collect(), ..exporter.export }
}

impl Exporter {
    fn mailbox(&mut self, entry: &Entry, head: Head, rows: Vec<Change>) {
        let is_owner = entry.placement.owner == self.node;
        let holder = head.holder.map(|it| Holder {
            node: it.node,
            epoch: it.epoch,
            line: Line { shard: it.shard.0, connection: it.connection },
            window: it.window,
            request_last: it.request_last,
            refused_last: it.refused_last,
        });
        let (key, is_open) = (client_key(entry.realm, &entry.name), self.directory.receives(entry.id));
        let rank: Rank = [entry.born_ms, entry.id.0, head.revision.term, head.revision.count];
        if entry.kind == Kind::Session && is_open {
            let session = session(entry, (head, holder), (rank, is_owner), &rows);
            self.export.sessions.push((Some(key), Import::Session(Box::new(session))));
        } else if entry.kind == Kind::Group {
            self.export.sessions.push((None, Import::Group(entry.id.0, rank, taken(&rows))));
        } else if entry.kind == Kind::Outbox && is_owner {
            self.export.sessions.extend(holder.map(|holder| (None, Import::Common(holder))));
        }
        for row in rows {
            let Change::Item(tray, sequence, Some(item)) = row else { continue };
            let Some((payload, items)) = self.bodies.get(&item.body).cloned() else {
                self.export.damaged += 1;
                continue;
            };
            let group = item.group.as_ref().map(|group| (group.realm, group.name.clone()));
            let is_own = tray == Id::CLIENT && is_open;
            let found = match (tray, group) {
                (_, group) if is_own => {
                    let is_of_shard = head.holder.is_some_and(|holder| holder.has_sent(sequence, &item));
                    let sent =
                        item.packet.map(|packet| Sent { packet, is_received: item.is_received, is_of_shard });
                    Some((
                        key,
                        entry.realm,
                        Receiver::Own { key, rank, group: group.map(|(_, name)| name), sent },
                    ))
                }
                (_, Some((realm, name))) => {
                    // Only the partition of a member knows what that member has taken.
                    let member = self.session_of(tray).map(|(key, _)| key);
                    let source = (entry.kind == Kind::Group).then_some((entry.id.0, rank));
                    Some((
                        member.unwrap_or(group_key(realm, &name)),
                        realm,
                        Receiver::Group { name, member, source },
                    ))
                }
                (Id::SHARD, None) => Some((key, entry.realm, Receiver::Will)),
                (_, None) => self.session_of(tray).map(|(key, realm)| (key, realm, Receiver::Session(key))),
            };
            let Some((key, realm, receiver)) = found else {
                self.export.dropped +=
                    u64::from(is_owner && item.packet.is_none_or(|it| it <= PACKET_ID_MAX));
                continue;
            };
            // A target has noted under the source's id what it has taken.
            let stream = if tray < Id::FIRST { (entry.id.0, tray.0) } else { (tray.0, entry.id.0) };
            let Item { qos, retain, expires_ms, identifiers, .. } = item;
            let options = Options { qos, retain, expires_ms, identifiers };
            let message = Message {
                stream,
                sequence,
                is_owner,
                realm,
                receiver,
                options,
                is_shared: items > 1,
                payload,
            };
            let list = if is_own { &mut self.export.sessions } else { &mut self.export.forwarded };
            list.push((Some(key), Import::Message(Box::new(message))));
        }
    }

    fn session_of(&self, id: Id) -> Option<(u64, RealmId)> {
        let entry =
            self.directory.get(id).filter(|it| it.kind == Kind::Session && self.directory.receives(id))?;
        Some((client_key(entry.realm, &entry.name), entry.realm))
    }
}

fn session(
    entry: &Entry,
    (head, holder): (Head, Option<Holder>),
    (rank, is_owner): (Rank, bool),
    rows: &[Change],
) -> Session<Body> {
    let (mut held, taken, mut will) = (Vec::new(), taken(rows), None);
    for row in rows {
        match row {
            Change::Held(packet, true) => held.push(*packet),
            Change::Will(Some(it)) => will = Some((it.delay_s, it.body.clone())),
            _ => {}
        }
    }
    let Head { left_ms, expiry_s, dropped, packet_last, sequence_last, .. } = head;
    let (id, realm, client, user) = (entry.id.0, entry.realm, entry.name.clone(), entry.user.clone());
    Session {
        absent_owner: None,
        id,
        rank,
        is_owner,
        realm,
        client,
        user,
        filters: entry.filters.clone(),
        holder,
        left_ms,
        expiry_s,
        dropped,
        packet_last,
        sequence_last,
        held,
        will,
        taken,
    }
}

fn taken(rows: &[Change]) -> Vec<(u64, u64)> {
    let taken =
        |row: &Change| if let Change::Taken(source, last) = row { Some((source.0, (*last)?)) } else { None };
    rows.iter().filter_map(taken).collect()
}

/// The life of a session whose owner is away: its own expiry is known only there.
const ABANDONED_S: u32 = 7 * 24 * 3_600;
