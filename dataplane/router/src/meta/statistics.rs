//! The statistics below `$SYS/broker`, with the names and formats of mosquitto.
//!
//! A shard with subscribers asks the shards of its node for their counters, and publishes the sums to its own
//! subscribers. Without subscribers there is no timer and no query.
//!
//! Counters are not kept by realm. So only one realm gets them: the only one, or that of `mqtt.sys_realm`.

use crate::broker::system::Newcomers;
use crate::dispatch::Router;
use crate::meta::Meta;
use crate::meta::gather::Asker;
use crate::meta::query::{Op, Part, Query};
use crate::routes::realm::Realm;
use crate::sessions::SessionTable;
use crate::values::RealmIndex;
use base::ids::RealmId;
use codec::wamp::OwnedValue;
use identity::Slot;
use model::metrics::Counter;
use model::security::order::ADMIN_REALM;
use model::uplink::Peer;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};

#[derive(Debug, Default)]
pub(super) struct Statistics {
    realms: BTreeMap<RealmIndex, Readers>,
    is_timer_set: bool,
}

/// The local subscribers of a realm.
#[derive(Debug, Default)]
struct Readers {
    /// Some may have ended since the last interval.
    subscriptions: BTreeSet<u64>,
    /// Those that wait for the next query, and those that the open one is for.
    waiting: Round,
    asked: Option<Round>,
    /// The oldest first.
    samples: VecDeque<(Instant, Totals)>,
}

#[derive(Debug, Default)]
struct Round {
    newcomers: Newcomers,
    /// The interval has passed, so it is for all subscribers.
    is_due: bool,
}

/// The counters of a shard or node, in the order of [`COUNTED`].
type Totals = [u64; COUNTED.len()];

/// The topic of each total, that of its averages, and the counters that it is the sum of.
const COUNTED: [(&str, &str, &[Counter]); 9] = [
    ("bytes/received", "bytes/received", &[Counter::BytesReceived]),
    ("bytes/sent", "bytes/sent", &[Counter::BytesSent]),
    ("messages/received", "messages/received", &[Counter::MessagesReceived]),
    ("messages/sent", "messages/sent", &[Counter::MessagesSent]),
    ("publish/messages/received", "publish/received", &[Counter::Publishes]),
    ("publish/messages/sent", "publish/sent", &[Counter::Events, Counter::EventsReplayed]),
    ("publish/messages/dropped", "publish/dropped", &DROPPED),
    ("", "connections", &[Counter::SessionsOpened]),
    ("", "sockets", &[Counter::ConnectionsAccepted]),
];
const DROPPED: [Counter; 10] = [
    Counter::DroppedSlow,
    Counter::DroppedTooLarge,
    Counter::DroppedTranscode,
    Counter::DroppedDetached,
    Counter::DroppedRelayFull,
    Counter::DroppedRelayDown,
    Counter::DroppedRelayLost,
    Counter::DroppedNodeDown,
    Counter::DroppedExpired,
    Counter::DroppedNoMember,
];

impl Meta {
    /// Takes a subscription to statistics, and a subscriber that wants their current values.
    pub(super) fn add_reader(
        &mut self,
        router: &mut Router<impl SessionTable>,
        (realm, subscription): (RealmIndex, u64),
        newcomer: Option<Slot>,
    ) {
        if router.cx.env.config.sys_interval.is_zero() {
            return;
        }
        let readers = self.statistics.realms.entry(realm).or_default();
        readers.subscriptions.insert(subscription);
        readers.waiting.newcomers.extend(newcomer.map(|slot| (subscription, slot)));
        self.ask_counters(router, realm);
        self.set_statistics_timer(router);
    }

    /// Applies a new list of live nodes. Subscribers hear of a change at once, or they would miss a short
    /// split.
    pub fn take_peers(&self, router: &mut Router<impl SessionTable>, peers: &[Peer]) {
        let before = (!self.statistics.realms.is_empty()).then(|| reachable_nodes(router));
        router.take_peers(peers);
        let Some(before) = before else { return };
        let nodes = reachable_nodes(router);
        if nodes != before {
            for realm in self.statistics.realms.keys() {
                router.broker.publish_statistic(&mut router.cx, *realm, (NODES, nodes.clone().into()), None);
            }
        }
    }

    /// The interval has passed.
    pub(super) fn publish_statistics(&mut self, router: &mut Router<impl SessionTable>) {
        self.statistics.is_timer_set = false;
        let is_on = !router.cx.env.config.sys_interval.is_zero();
        self.statistics.realms.retain(|realm, readers| {
            readers.subscriptions.retain(|id| router.broker.of_id(*realm, *id).is_some());
            readers.waiting.is_due = true;
            is_on && !readers.subscriptions.is_empty()
        });
        for realm in self.statistics.realms.keys().copied().collect::<Vec<_>>() {
            self.ask_counters(router, realm);
        }
        self.set_statistics_timer(router);
    }

    fn set_statistics_timer(&mut self, router: &Router<impl SessionTable>) {
        if !self.statistics.realms.is_empty() && !std::mem::replace(&mut self.statistics.is_timer_set, true) {
            self.queries.set_statistics_timer(router.cx.env.now + router.cx.env.config.sys_interval);
        }
    }

    /// A realm has one query at a time, however many clients subscribe.
    fn ask_counters(&mut self, router: &mut Router<impl SessionTable>, realm: RealmIndex) {
        if let Some(readers) = self.statistics.realms.get_mut(&realm)
            && readers.asked.is_none()
            && (readers.waiting.is_due || !readers.waiting.newcomers.is_empty())
        {
            readers.asked = Some(std::mem::take(&mut readers.waiting));
            self.ask(router, Asker::Statistics(realm), realm, Query::new(Op::Statistics));
        }
    }

    /// Publishes the sums. If a shard has not answered they would be wrong, so the interval is skipped.
    pub(super) fn take_counters(
        &mut self,
        router: &mut Router<impl SessionTable>,
        realm: RealmIndex,
        part: &Part,
    ) {
        let Some(readers) = self.statistics.realms.get_mut(&realm) else { return };
        let Some(Round { newcomers, is_due }) = readers.asked.take() else { return };
        let values = if part.partial { Vec::new() } else { readers.values(router, realm, part) };
        for (topic, value) in values {
            if !newcomers.is_empty() {
                router.broker.publish_statistic(
                    &mut router.cx,
                    realm,
                    (&topic, value.clone()),
                    Some(&newcomers),
                );
            }
            if is_due {
                router.broker.publish_statistic(&mut router.cx, realm, (&topic, value), None);
            }
        }
        self.ask_counters(router, realm);
    }
}

/// This shard's answer: the realm's sessions as the count, and a row of numbers.
pub(super) fn counters(router: &Router<impl SessionTable>, realm: RealmIndex, limit: usize) -> Part {
    let Router { cx, broker, .. } = router;
    let gauges = [cx.clients.count().into(), broker.subscriptions, broker.retained.len() as u64];
    let totals = COUNTED.map(|(.., counters)| counters.iter().map(|it| cx.env.metrics.get(*it)).sum::<u64>());
    let mut part = Part { count: cx.routes.realms[realm].sessions.into(), ..Part::default() };
    part.add_row(cx.env.me.0.to_string(), OwnedValue::list(gauges.into_iter().chain(totals)), limit);
    part
}

impl Readers {
    /// The topics of a realm with their values.
    fn values(
        &mut self,
        router: &Router<impl SessionTable>,
        realm: RealmIndex,
        part: &Part,
    ) -> Vec<(String, OwnedValue)> {
        let env = &router.cx.env;
        let sum = |at: usize| {
            part.rows().iter().filter_map(|(_, row)| row.as_list()?.get(at)?.as_u64()).sum::<u64>()
        };
        let mut values = vec![(NODES.to_owned(), reachable_nodes(router).into())];
        let mut put = |name: &str, value: OwnedValue| values.push((format!("$SYS/broker/{name}"), value));
        put("version", concat!("signalbox version ", env!("CARGO_PKG_VERSION")).into());
        put("uptime", format!("{} seconds", (env.now - env.instant_of(0)).as_secs()).into());
        if !sees_node(router, realm) {
            put("clients/connected", part.count.into());
            return values;
        }
        let gauges = ["clients/connected", "subscriptions/count", "retained messages/count"];
        gauges.iter().enumerate().for_each(|(at, name)| put(name, sum(at).into()));
        let totals: Totals = std::array::from_fn(|at| sum(gauges.len() + at));
        for (at, (total, average, _)) in COUNTED.iter().enumerate() {
            if !total.is_empty() {
                put(total, totals[at].into());
            }
            for minutes in MINUTES {
                // An average is left out until it has been watched for its whole time.
                let mut samples = self.samples.iter().map(|(then, before)| (env.now - *then, before));
                if let Some((time, before)) = samples.rfind(|(time, _)| *time >= MINUTE * minutes) {
                    let rate = totals[at].saturating_sub(before[at]) as f64 / time.div_duration_f64(MINUTE);
                    put(&format!("load/{average}/{minutes}min"), ((rate * 100.0).round() / 100.0).into());
                }
            }
        }
        self.add_sample(env.now, totals);
        values
    }

    fn add_sample(&mut self, now: Instant, totals: Totals) {
        while self.samples.get(1).is_some_and(|(then, _)| now - *then >= MINUTE * MINUTES[2]) {
            self.samples.pop_front();
        }
        if self.samples.back().is_none_or(|(then, _)| now - *then >= SAMPLE_PAUSE) {
            self.samples.push_back((now, totals));
        }
    }
}

/// The value of [`NODES`].
fn reachable_nodes(router: &Router<impl SessionTable>) -> String {
    let env = &router.cx.env;
    let epochs = env.nodes.live().iter().filter_map(|node| env.nodes.get(node)).map(|node| node.epoch.0);
    let epochs: BTreeSet<u64> = epochs.chain([env.config.epoch.0]).collect();
    epochs.iter().map(|epoch| format!("{epoch:016x}")).collect::<Vec<_>>().join(",")
}

/// Whether a realm may learn of all traffic of the node.
fn sees_node(router: &Router<impl SessionTable>, realm: RealmIndex) -> bool {
    let (realms, admin) = (&router.cx.routes.realms, RealmId::of(ADMIN_REALM));
    let own = &realms[realm];
    let is_tenant = |other: &Realm| other.settings.is_some() && other.id != own.id && other.id != admin;
    own.settings.as_ref().is_some_and(|it| *it.name == router.cx.env.config.sys_realm)
        || !realms.iter().any(is_tenant)
}

const NODES: &str = "$SYS/brokers";
/// The times of the averages.
const MINUTES: [u32; 3] = [1, 5, 15];
const MINUTE: Duration = Duration::from_secs(60);
/// Least time between samples, which bounds their number.
const SAMPLE_PAUSE: Duration = Duration::from_secs(5);
