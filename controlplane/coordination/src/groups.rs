//! Lists and monitors the members of groups. Shards handle joins and broadcasts; each join arrives here as a
//! [mark](model::mark), on every node.

use crate::context::{Context, Service};
use crate::streams::{Selection, Streams, parts, sized};
use crate::values::{BUSY, Call, Refusal};
use base::ids::{NodeId, RealmId};
use cluster::routes::marks::MarkChange;
use model::mark;
use procedures::KeyPage;
use procedures::table::{CoordinationProcedure as P, GroupMembers, GroupMonitor};
use procedures::types::{GroupMember, Items, SessionGroup};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

#[derive(Default)]
pub struct Groups {
    /// By [`path`]. No group is empty.
    groups: BTreeMap<String, Members>,
    monitors: Streams,
    joins: u64,
    leaves: u64,
}

/// Groups of the cluster, and the joins and leaves of this node's sessions.
#[derive(Clone, Copy, Default, Debug)]
pub struct GroupCounts {
    pub groups: usize,
    pub joins: u64,
    pub leaves: u64,
}

/// How often each session has joined.
type Members = BTreeMap<(u64, NodeId), u32>;

impl Service for Groups {
    fn call(&mut self, cx: &mut Context, id: u64, call: &Call) -> Result<(), Refusal> {
        let (realm, node) = (RealmId::of(&call.realm), cx.node);
        let only = |local| (local == Some(true)).then_some(node);
        match call.read()? {
            P::GroupMembers(it, to) => {
                cx.reply(id, Ok(to.encode(self.members_of(realm, &it, only(it.local)))))
            }
            P::GroupWhich(it, to) => cx.reply(id, Ok(to.encode(self.which(realm, &it.page, only(it.local))))),
            P::GroupMonitor(it, _) => self.monitor(cx, id, call, it)?,
            _ => return Err(Refusal::invalid(format!("{} is for clients of the realm", call.procedure))),
        }
        Ok(())
    }

    fn cancel(&mut self, _cx: &mut Context, id: u64) {
        self.monitors.close(id);
    }

    fn marks(&mut self, cx: &mut Context, changes: &[MarkChange]) {
        for change in changes {
            let Some(group) = mark::joined_group(&change.text) else { continue };
            let (path, member) = (path(change.realm, group), (change.session, change.node));
            let members = self.groups.entry(path.clone()).or_default();
            let before = members.remove(&member).unwrap_or(0);
            let joins = if change.is_held { before + 1 } else { before.saturating_sub(1) };
            if joins > 0 {
                members.insert(member, joins);
            } else if members.is_empty() {
                self.groups.remove(&path);
            }
            let count = if change.is_held { &mut self.joins } else { &mut self.leaves };
            *count += u64::from(change.node == cx.node);
            self.monitors.note(&path, || {
                let mut row = describe(group, (&member, &joins));
                row["type"] = if change.is_held { "joined" } else { "left" }.into();
                row
            });
        }
        self.monitors.flush(cx);
    }
}

impl Groups {
    pub fn counts(&self) -> GroupCounts {
        GroupCounts { groups: self.groups.len(), joins: self.joins, leaves: self.leaves }
    }

    fn members_of(&self, realm: RealmId, it: &GroupMembers, only: Option<NodeId>) -> Items<GroupMember, u64> {
        let members = self.groups.get(&path(realm, &it.group));
        let after = (it.after.unwrap_or(0), NodeId([u8::MAX; 16]));
        let later = members.into_iter().flat_map(|members| members.range((Excluded(after), Unbounded)));
        let mut rows = later
            .filter(|((_, node), _)| only.is_none_or(|only| only == *node))
            .map(|(&(session, node), &joins)| GroupMember { session, node: node.to_string(), joins });
        let items: Vec<_> = rows.by_ref().take(it.limit.unwrap_or(KeyPage::LIMIT_DEFAULT)).collect();
        Items { next: rows.next().and(items.last()).map(|last| last.session), items, revision: None }
    }

    fn which(&self, realm: RealmId, page: &KeyPage, only: Option<NodeId>) -> Items<SessionGroup> {
        let (start, prefix) = (page.start().map(|group| path(realm, &group)), path(realm, page.prefix()));
        let groups = self.groups.range((start, Unbounded)).take_while(|(path, _)| path.starts_with(&prefix));
        page.fill(groups.filter_map(|(path, members)| {
            let count =
                only.map_or(members.len(), |only| members.keys().filter(|(_, node)| *node == only).count());
            (count > 0).then(|| (name(path), SessionGroup { group: name(path).to_owned(), members: count }))
        }))
    }

    fn monitor(&mut self, cx: &mut Context, id: u64, call: &Call, it: GroupMonitor) -> Result<(), Refusal> {
        let (text, is_prefix) = match (it.group, it.prefix) {
            (None, prefix) => (prefix.unwrap_or_default(), true),
            (Some(group), None) => (group, false),
            _ => return Err(Refusal::invalid("give a group or a prefix, not both")),
        };
        let selection = Selection { path: path(RealmId::of(&call.realm), &text), is_prefix };
        let groups: Vec<_> = selection.of(&self.groups).take(VIEW_MEMBERS_MAX + 1).collect();
        if groups.iter().map(|(_, members)| members.len()).sum::<usize>() > VIEW_MEMBERS_MAX {
            return Err(Refusal::new(BUSY, format!("a first view may have {VIEW_MEMBERS_MAX} members")));
        }
        self.monitors.open(cx, id, &call.realm, selection)?;
        let rows =
            groups.iter().flat_map(|(path, members)| members.iter().map(|it| describe(name(path), it)));
        let mut parts = parts(rows.map(sized)).peekable();
        loop {
            let (members, more) = (parts.next().unwrap_or_default(), parts.peek().is_some());
            cx.progress(id, &json!({ "members": members, "more": more }));
            if !more {
                return Ok(());
            }
        }
    }
}

fn path(realm: RealmId, group: &str) -> String {
    format!("{:x} {group}", realm.0)
}

fn name(path: &str) -> &str {
    path.split_once(' ').map_or(path, |(_, group)| group)
}

fn describe(group: &str, ((session, node), joins): (&(u64, NodeId), &u32)) -> Value {
    json!({ "group": group, "session": session, "node": node.to_string(), "joins": joins })
}

const VIEW_MEMBERS_MAX: usize = 32_768;
