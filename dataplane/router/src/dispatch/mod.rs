//! Broker and dealer of a shard, with their shared context.

pub(crate) mod bursts;
pub(crate) mod claims;
pub(crate) mod control;
pub mod nodes;
mod provisional;
pub(crate) mod shards;

use crate::broker::Broker;
use crate::context::{Clients, Context};
use crate::coordination::Coordination;
use crate::dealer::Dealer;
use crate::env::ShardEnv;
use crate::env::config::RouterConfig;
use crate::relay::tls::TlsConfig;
use crate::relay::{Relay, RelayConfig};
use crate::routes::Routes;
use crate::spans::Spans;
use base::ids::ShardId;
use model::keys::ClusterKeys;
use model::metrics::Gauge;
use model::rules::Bounds;
use std::collections::VecDeque;
use std::time::Instant;

#[derive(Debug)]
pub struct Router<C> {
    pub cx: Context<C>,
    pub broker: Broker,
    pub dealer: Dealer,
}

impl<C: Clients> Router<C> {
    pub fn new(config: RouterConfig, relay: Option<RelayConfig>, clients: C, now: Instant) -> Self {
        let mut env = ShardEnv::new(config, now);
        Self {
            broker: Broker::new(&env),
            dealer: Dealer::default(),
            cx: Context {
                coordination: Coordination::default(),
                clients,
                routes: Routes::new(&env),
                relay: Relay::new(relay, env.config.memory_max),
                changes: VecDeque::new(),
                left: Vec::new(),
                spans: Spans::new(&mut env),
                env,
            },
        }
    }

    /// Handles the acknowledgement of the route that `token` stands for.
    pub fn acknowledged(&mut self, token: u64, from: ShardId) {
        if !self.cx.relay.route_applied(&mut self.cx.env, token, from)
            && !self.broker.acknowledged(&mut self.cx, token, from)
        {
            self.dealer.acknowledged(&mut self.cx, token, from);
        }
    }

    pub fn has_late_calls(&self) -> bool {
        self.dealer.deadline().is_some_and(|at| at <= self.cx.env.now)
    }

    /// Closes the connections to other nodes once a draining shard has no clients left.
    pub fn finish_drain(&mut self, has_clients: bool) {
        if self.cx.env.draining
            && !has_clients
            && self.dealer.lost.is_empty()
            && !self.broker.acks.has_ended()
        {
            self.dealer.cancel_exports(&mut self.cx);
            self.cx.relay.finish(&mut self.cx.env);
        }
    }

    /// Sends the spans to the bridge and the metrics to the uplink thread.
    /// `others` are gauges of other parts.
    pub fn report(&mut self, others: &[(Gauge, u64)]) {
        let Self { cx, broker, dealer } = self;
        dealer.export_spans(cx);
        cx.relay.report(&mut cx.env);
        let overlay: usize = cx.routes.realms.iter().map(|realm| realm.overlay.len()).sum();
        let gauges = [
            (Gauge::Subscriptions, broker.subscriptions),
            (Gauge::RetainedTopics, broker.retained.len() as u64),
            (Gauge::RetainedBytes, broker.retained.bytes() as u64),
            (Gauge::HistoryEvents, broker.histories.events() as u64),
            (Gauge::HistoryBytes, broker.histories.bytes() as u64),
            (Gauge::OverlayRoutes, overlay as u64),
            (Gauge::SnapshotRoutes, cx.routes.folded.len() as u64),
            (Gauge::MeshBacklogBytes, cx.env.neighbours.bytes_len() as u64),
        ];
        cx.env.report(gauges.iter().chain(&dealer.gauges()).chain(others));
    }

    /// Applies a reloaded configuration, with the keys and certificates for other nodes.
    pub fn renew(&mut self, config: RouterConfig, secrets: Option<(&ClusterKeys, Option<&TlsConfig>)>) {
        let [old, new] = [&self.cx.env.config.limits, &config.limits]
            .map(|it| (Bounds::of(it), it.address_message_rate_max));
        self.cx.relay.renew(secrets, config.memory_max);
        self.cx.env.config = config;
        self.cx.spans.renew(&mut self.cx.env);
        if old != new {
            self.cx.routes.realms.iter_mut().for_each(|realm| realm.rules.renew());
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;
