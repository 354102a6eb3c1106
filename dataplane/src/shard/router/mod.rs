//! Broker and dealer of a shard, with their shared context.

pub(crate) mod claims;
pub(crate) mod control;
pub(crate) mod nodes;
mod provisional;
pub(crate) mod shards;

use crate::shard::broker::Broker;
use crate::shard::config::Renewal;
use crate::shard::conn::conns::Conns;
use crate::shard::context::Context;
use crate::shard::coordination::Channel;
use crate::shard::core::Core;
use crate::shard::dealer::Dealer;
use crate::shard::relay::Relay;
use crate::shard::routes::Routes;
use base::ids::ShardId;
use model::config::Mqtt;
use model::metrics::Gauge;
use model::rules::Bounds;
use std::collections::VecDeque;

#[derive(Debug)]
pub(crate) struct Router {
    pub cx: Context<Conns>,
    pub broker: Broker,
    pub dealer: Dealer,
}

impl Router {
    pub fn new(core: Core) -> Self {
        Self {
            broker: Broker::new(&core),
            dealer: Dealer::new(&core),
            cx: Context {
                coordination: Channel::default(),
                clients: Conns::new(core.config.listeners.len()),
                routes: Routes::new(&core),
                relay: Relay::new(core.config.relay.clone(), core.config.memory_max, &core.hasher),
                changes: VecDeque::new(),
                left: Vec::new(),
                core,
            },
        }
    }

    /// Handles the acknowledgement of the route that `token` stands for.
    pub fn acknowledged(&mut self, token: u64, from: ShardId) {
        if !self.cx.relay.route_applied(&mut self.cx.core, token, from)
            && !self.broker.acknowledged(&mut self.cx, token, from)
        {
            self.dealer.acknowledged(&mut self.cx, token, from);
        }
    }

    pub fn has_late_calls(&self) -> bool {
        self.dealer.deadline().is_some_and(|at| at <= self.cx.core.now)
    }

    /// Closes the connections to other nodes once a draining shard has no clients left.
    pub fn finish_drain(&mut self) {
        if self.cx.core.draining
            && self.cx.clients.len == 0
            && self.dealer.lost.is_empty()
            && !self.broker.has_ended_acks()
        {
            self.cx.relay.finish(&mut self.cx.core);
        }
    }

    /// Sends the metrics to the circuit thread; `others` are gauges of other parts.
    pub fn report(&mut self, others: &[(Gauge, u64)]) {
        let Self { cx, broker, dealer } = self;
        cx.relay.report(&mut cx.core);
        let overlay: usize = cx.routes.realms.iter().map(|realm| realm.overlay.len()).sum();
        let gauges = [
            (Gauge::Connections, (cx.clients.len - cx.clients.seated) as u64),
            (Gauge::Sessions, u64::from(cx.clients.sessions)),
            (Gauge::SessionsDetached, cx.clients.detached as u64),
            (Gauge::DetachedBytes, cx.clients.kept_bytes as u64),
            (Gauge::Subscriptions, broker.subscriptions),
            (Gauge::RetainedTopics, broker.retained.len() as u64),
            (Gauge::RetainedBytes, broker.retained.bytes() as u64),
            (Gauge::HistoryEvents, broker.histories.events() as u64),
            (Gauge::HistoryBytes, broker.histories.bytes() as u64),
            (Gauge::Registrations, dealer.procedures.len() as u64),
            (Gauge::CallsPending, dealer.open),
            (Gauge::SharedCalls, dealer.shared.len() as u64),
            (Gauge::HeldCallBytes, dealer.kept_bytes() as u64),
            (Gauge::OverlayRoutes, overlay as u64),
            (Gauge::SnapshotRoutes, cx.routes.folded.len() as u64),
            (Gauge::QueuedBytes, cx.clients.queued_bytes as u64),
            (Gauge::CompressionBytes, cx.clients.context_bytes as u64),
            (Gauge::MeshBacklogBytes, cx.core.neighbours.bytes_len() as u64),
        ];
        cx.core.report(gauges.iter().chain(others));
    }

    /// Applies those settings that can change at runtime: see [`model::config::Applies::Now`].
    pub fn renew(&mut self, Renewal { config, secrets, tls }: &Renewal) {
        let own = &mut self.cx.core.config;
        let [old, new] =
            [&own.limits, &config.limits].map(|it| (Bounds::of(it), it.address_message_rate_max));
        own.limits.clone_from(&config.limits);
        own.timeouts.clone_from(&config.timeouts);
        own.memory_max = config.memory.max / own.shards as u64;
        own.resume.renew(&config.resume, own.shards);
        own.gateway = config.gateway_in_use();
        // Connected clients rely on these two.
        let Mqtt { receive_max, topic_aliases_max, .. } = own.mqtt;
        own.mqtt = Mqtt { receive_max, topic_aliases_max, ..config.mqtt_in_use() };
        if let Some(http) = &mut own.http {
            http.settings.clone_from(&config.http);
        }
        let own_tls = &mut own.tls;
        for (index, (own, new)) in own.listeners.iter_mut().zip(&config.listeners).enumerate() {
            // Other changes of a listener require a restart, which applies all of them.
            if (own.transport, own.address, &own.socket) == (new.transport, new.address, &new.socket) {
                own.connections_max = new.connections_max;
                own.origins.clone_from(&new.origins);
                own_tls.renew(index, tls);
            }
        }
        // The file was checked with its own limits; those of the running listeners may be greater.
        let message_max = own.listeners.iter().map(|listener| listener.message_max).max().unwrap_or_default();
        own.slow_receiver.clone_from(&config.slow_receiver);
        own.slow_receiver.queue_max = own.slow_receiver.queue_max.max(message_max.saturating_mul(2));
        own.slow_receiver.reply_reserve = own.slow_receiver.reply_reserve.max(message_max);
        self.cx.relay.renew(secrets.as_ref(), own.memory_max);
        if old != new {
            self.cx.routes.realms.iter_mut().for_each(|realm| realm.rules.renew());
        }
    }
}

#[cfg(test)]
mod tests;
