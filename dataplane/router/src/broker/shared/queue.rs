//! The queues of persistent groups, which the inbox keeps.
//!
//! A group lasts while a stored session has its filter. For the configured expiry, each shard with members
//! holds such a session itself: a keeper, which is never chosen and begins to expire when the last member
//! leaves.

use crate::broker::deposits::deposit_of;
use crate::broker::shared::{Offer, Outcome, Shared, choice, first_address};
use crate::broker::{Broker, Table};
use crate::context::{Clients, Context};
use crate::env::ShardEnv;
use crate::env::lines::Continuation;
use crate::routes::groups::{Entry, GroupId, filter_of};
use crate::values::{Published, RealmIndex};
use base::ids::RealmId;
use identity::Slot;
use model::inbox::{Body, Deposit, Filter, Handed, Open, Request};
use model::metrics::Counter;
use std::collections::BTreeMap;

pub(super) type Keepers = BTreeMap<GroupId, Keeper>;

#[derive(Debug, Default)]
pub(super) struct Keeper {
    /// On this shard.
    members: usize,
    line: Option<u64>,
}

impl Broker {
    /// Finds members for the first messages of a group's queue, as far as they have room.
    pub fn serve_queue(
        &mut self,
        cx: &mut Context<impl Clients>,
        realm: RealmId,
        name: &str,
        messages: &[(u8, Body)],
    ) -> Vec<Handed> {
        let Some((realm, id)) = find_group(cx, realm, name).filter(|_| !cx.env.draining) else {
            return Vec::new();
        };
        let serve = |(_, body): &(u8, Body)| {
            let Some(published) = &Published::from_body(body) else {
                cx.env.metrics.count(Counter::DroppedTranscode);
                return Some(Handed::Sent);
            };
            let address = first_address(&cx.env, id, Slot::NONE, published.topic);
            let among = (cx.routes.folded.live, cx.routes.realms[realm].rules.traffic().prefer_local);
            if !choice::has_room(cx.routes.realms[realm].groups.get(id)?, &address, among, &cx.env.nodes) {
                return None;
            }
            match self.shared.offer(cx, &self.table, Offer { realm, slot: Slot::NONE, address, published }) {
                Outcome::Deposit(share) => share.member.map(Handed::Member),
                Outcome::Sent | Outcome::Dropped => Some(Handed::Sent),
            }
        };
        messages.iter().map_while(serve).collect()
    }
}

impl Shared {
    /// Counts a new member. Returns whether it is to wait until the inbox acknowledges `token`.
    pub(super) fn keep_group(
        &mut self,
        env: &mut ShardEnv,
        realm: RealmId,
        entry: &Entry<'_>,
        text: &str,
        token: u64,
    ) -> bool {
        let keeper = self.keepers.entry(entry.group).or_default();
        keeper.members += 1;
        let expiry_s = expiry_s(env);
        if expiry_s == 0 || env.lines.is_full() {
            return false;
        }
        let line = keeper.line.filter(|line| env.lines.exists(*line)).unwrap_or_else(|| {
            // No client id contains NUL.
            let client = format!("\0{:x}/{}/{:x}", env.config.epoch.0, env.me.0, entry.group.0);
            let (user, clean_start) = (String::new(), false);
            env.lines.open(None, Open { realm, client, user, clean_start, expiry_s, window: 0, will: None })
        });
        keeper.line = Some(line);
        let filter = Filter {
            text: text.into(),
            policy: entry.pattern.0,
            pattern: entry.pattern.1.into(),
            is_shared: true,
            qos: 1,
            no_local: false,
            retain_as_published: false,
            identifier: 0,
        };
        env.lines.request(line, Request::Subscribe(vec![filter]), Continuation::Route(token));
        env.lines.channel.is_linked()
    }

    pub(super) fn release_group(&mut self, env: &mut ShardEnv, group: GroupId) {
        let Some(keeper) = self.keepers.get_mut(&group) else { return };
        keeper.members -= 1;
        if keeper.members == 0
            && let Some(Keeper { line: Some(line), .. }) = self.keepers.remove(&group)
        {
            env.lines.close(line, Some(expiry_s(env)), false);
        }
    }

    /// Finds another place for a copy whose publisher no longer waits.
    pub(super) fn pass_on(&mut self, cx: &mut Context<impl Clients>, table: &Table, offer: Offer<'_>) {
        let (realm, published) = (cx.routes.realms[offer.realm].id, offer.published);
        let Outcome::Deposit(share) = self.offer(cx, table, offer) else { return };
        if cx.env.lines.is_full() {
            return cx.env.metrics.count(Counter::DroppedNoMember);
        }
        let deposit = Deposit { shares: vec![share], ..deposit_of(&mut cx.env, realm, published) };
        let line = cx.env.lines.common();
        cx.env.lines.request(line, Request::Deposit(deposit), Continuation::Nothing);
    }
}

fn find_group(cx: &Context<impl Clients>, realm: RealmId, name: &str) -> Option<(RealmIndex, GroupId)> {
    let (index, filter, mut buffer) = (cx.routes.find(realm)?, filter_of(name)?, String::new());
    let pattern = cx.routes.realms[index].rules.space().pattern(filter, &mut buffer).ok()?;
    Some((index, GroupId::of(realm, name, pattern)))
}

fn expiry_s(env: &ShardEnv) -> u32 {
    env.config.group_expiry.as_millis().div_ceil(1_000) as u32
}
