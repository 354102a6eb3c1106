//! Performs orders, whoever gives them: clients by WAMP, the admin endpoint, the command line.
//!
//! ```text
//! WAMP ─ io::calls ─┐                ┌▶ sessions, tokens, backup
//! HTTP ─ routes ────┴▶ Orders ───────┴▶ Handle::order: realms, users, groups, sources, grants
//!                        └▶ audit log
//! ```

use crate::audit::{AuditLog, Entry, outcome};
use crate::console::lists::{self, survey};
use crate::console::{trace, traffic};
use crate::messages::{queue, retained};
use crate::reply::{Stopping, joining, own_order, value};
use crate::{
    backup, cluster, consensus, coordination, inventory, mqtt, partitions, rebalance, sessions, tokens,
    webhooks,
};
use base::uri::wamp;
use drivers::io::coordination::CoordinationHandle;
use drivers::io::driver::Handle;
use drivers::io::front::Front;
use drivers::io::inbox::InboxHandle;
use local::admin::LONG_ORDER_MAX;
use model::security::order::{ADMIN_REALM, Order, Reply};
use procedures::table::{self, NodeProcedure as P, Ping, RealmLoad};
use procedures::{Declaration, Procedure, Service};
use security::administrators;
use serde_json::{Value, json};
use std::path::PathBuf;
use std::time::Duration;
use store::db::Store;
use tokio::time::timeout;
use tracing::info;

#[derive(Clone)]
pub struct Orders {
    pub handle: Handle,
    pub store: Store,
    pub coordination: CoordinationHandle,
    pub front: Front,
    pub inbox: InboxHandle,
    pub audit: AuditLog,
    pub data_dir: PathBuf,
}

impl Orders {
    pub async fn perform(&self, order: Order) -> Reply {
        self.perform_within(order, ORDER_MAX).await
    }

    /// As [`Orders::perform`], for an order that may have thousands of passwords.
    pub async fn perform_long(&self, order: Order) -> Reply {
        self.perform_within(order, LONG_ORDER_MAX).await
    }

    async fn perform_within(&self, order: Order, time_max: Duration) -> Reply {
        let entry = (!table::is_reading(&order.procedure)).then(|| Entry::of(&order));
        let run = async { self.run(order).await.unwrap_or_else(|refused| refused) };
        let reply = timeout(time_max, run).await.unwrap_or_else(|_| {
            Reply::failed(wamp::UNAVAILABLE, "it takes too long; it may or may not have been done")
        });
        if let Some(entry) = entry {
            self.audit.write(entry, outcome(&reply)).await;
        }
        reply
    }

    /// Waits until the node has the state of its cluster, or serves alone.
    pub async fn joined(&self) {
        while self.handle.view(|view| view.control_plane.cluster().waiting().is_some()).await == Some(true) {
            tokio::time::sleep(JOINED_POLL).await;
        }
    }

    /// Stores the realm of the administrators when it is first needed. So a node that nobody has administered
    /// brings nothing to the cluster that it joins.
    async fn make_administrators(&self) -> Result<(), Reply> {
        let state = self.handle.view(|view| {
            let members = view.control_plane.security().directory().get(ADMIN_REALM);
            let has_rules = members.is_some_and(|members| members.settings.is_some());
            let has_realm = view.node.catalog().get(ADMIN_REALM).is_some();
            (has_rules, has_realm, view.control_plane.cluster().waiting().is_none())
        });
        let realm = match state.await {
            Some((true, true, _)) => return Ok(()),
            Some((true, false, true)) => json!({ "uri": ADMIN_REALM }),
            Some((false, _, true)) => administrators::realm(),
            _ => return Err(joining()),
        };
        let order = own_order(RealmLoad { realm, configured: None }.request());
        let entry = Entry::of(&order);
        let reply = self.handle.order(order).await;
        self.audit.write(entry, outcome(&reply)).await;
        value(reply)?;
        info!(realm = ADMIN_REALM, user = administrators::USER, "made the first administrator");
        Ok(())
    }

    async fn run(&self, mut order: Order) -> Result<Reply, Reply> {
        let Some(declaration) = table::named(&order.procedure) else {
            return Ok(self.handle.order(order).await);
        };
        if declaration.service == Service::Coordination {
            return coordination::perform(&self.handle, &self.front, declaration, order).await;
        }
        declaration.check_order(&order)?;
        if needs_administrators(&order) {
            self.make_administrators().await?;
        }
        if declaration.service == Service::Security {
            return Ok(self.handle.order(order).await);
        }
        // A probe may send any arguments.
        if declaration.name == Ping::declaration().name {
            order.args.clear();
        }
        Ok(Reply::Done { result: self.dispatch(declaration, order).await?.to_string() })
    }

    async fn dispatch(&self, declaration: &Declaration, order: Order) -> Result<Value, Reply> {
        let Self { handle, store, coordination: raft_group, inbox, data_dir, .. } = self;
        let call = &declaration.admit(order)?;
        let (asker, realm) = (&call.asker, &call.realm);
        Ok(match P::parse(declaration, &call.args, &call.kwargs)? {
            P::Ping(_, to) => to.encode("pong"),
            P::ClusterMembers(_, to) => to.encode(handle.view(cluster::members).await.ok_or(Stopping)?),
            P::ConsensusTransfer(it, to) => to.encode(consensus::transfer(raft_group, it.node).await?),
            P::ConsensusRemove(it, to) => to.encode(consensus::remove(raft_group, it.node).await?),
            P::ConsensusRecover(it, to) => to.encode(consensus::recover(raft_group, it).await?),
            P::ClusterRebalance(it, to) => to.encode(rebalance::step(handle, it).await?),
            P::PartitionList(_, to) => to.encode(partitions::list(inbox).await?),
            P::PartitionMove(it, to) => to.encode(partitions::begin_move(inbox, it).await?),
            P::PartitionPause(_, to) => to.encode(partitions::set_paused(inbox, true).await?),
            P::PartitionResume(_, to) => to.encode(partitions::set_paused(inbox, false).await?),
            P::PartitionRecover(it, to) => to.encode(partitions::recover(inbox, it).await?),
            P::SessionList(it, to) => to.encode(sessions::list(handle, realm, it).await?),
            P::SessionGet(it, to) => to.encode(sessions::get(handle, realm, it.session).await?),
            P::SessionTrace(it, to) => to.encode(trace::start(handle, call, it.request()).await?),
            P::SessionKill(it, to) => to.encode(sessions::kill(handle, call, it).await?),
            P::RegistrationList(it, to) => to.encode(inventory::calls(handle, realm, it.routes).await?),
            P::SubscriptionList(it, to) => to.encode(inventory::topics(handle, realm, it.routes).await?),
            P::MqttSessionList(it, to) => to.encode(mqtt::list(handle, inbox, realm, it).await?),
            P::MqttSessionGet(it, to) => to.encode(mqtt::get(handle, inbox, realm, it.session).await?),
            P::MqttSessionDelete(it, to) => to.encode(mqtt::delete(handle, inbox, realm, it.session).await?),
            P::MqttQueueList(it, to) => to.encode(queue::list(handle, inbox, call, it).await?),
            P::RetainedList(it, to) => to.encode(retained::list(handle, call, it).await?),
            P::RetainedGet(it, to) => to.encode(retained::get(handle, call, it.topics).await?),
            P::RetainedDelete(it, to) => to.encode(retained::delete(handle, realm, it).await?),
            P::ConsoleRealms(it, to) => to.encode(lists::realms(handle, asker.clone(), it.page).await?),
            P::ConsoleRefusals(it, to) => to.encode(survey(handle, call, "refusals", it.request()).await?),
            P::ConsoleFlapping(it, to) => {
                let is_of_all = asker.is_operator && it.realm.is_none() && call.realm == asker.realm;
                let subject = if is_of_all { "all_flapping" } else { "flapping" };
                to.encode(survey(handle, call, subject, it.request()).await?)
            }
            P::ConsoleSessions(it, to) => to.encode(lists::sessions(handle, call, it).await?),
            P::ConsoleTrace(it, to) => to.encode(trace::read(handle, call, it.request()).await?),
            P::ConsoleRegistrations(it, to) => {
                to.encode(lists::routes(handle, call, "registrations", it.routes).await?)
            }
            P::ConsoleSubscriptions(it, to) => {
                to.encode(lists::routes(handle, call, "subscriptions", it.routes).await?)
            }
            P::ConsoleTraffic(it, to) => to.encode(traffic::list(handle, call, it).await?),
            P::ConsoleTopics(it, to) => to.encode(traffic::topics(handle, call, it).await?),
            P::TopicValues(it, to) => to.encode(traffic::show_values(handle, call, it.seconds).await?),
            P::TokenList(it, to) => to.encode(tokens::list(handle, it.page).await?),
            P::TokenCreate(it, to) => to.encode(tokens::create(handle, asker, it).await?),
            P::TokenRevoke(it, to) => to.encode(tokens::revoke(handle, asker, &it.name).await?),
            P::WebhookList(_, to) => to.encode(webhooks::list(data_dir, asker).await?),
            P::WebhookFailed(it, to) => to.encode(webhooks::failed(data_dir, asker, it).await?),
            P::WebhookResend(it, to) => to.encode(webhooks::resend(data_dir, asker, it).await?),
            P::BackupList(it, to) => to.encode(backup::list(data_dir, &it.page)),
            P::BackupCreate(_, to) => to.encode(backup::create(store, raft_group, inbox, data_dir).await?),
        })
    }
}

/// Whether an operator's order is about the realm of the administrators.
fn needs_administrators(order: &Order) -> bool {
    let names_it = || {
        let args: Value = serde_json::from_str(&order.args).unwrap_or_default();
        args[0] == ADMIN_REALM || args[0]["uri"] == ADMIN_REALM
    };
    order.asker.is_operator
        && !order.asker.is_viewer
        && (order.procedure.starts_with("token.") || order.args.contains(ADMIN_REALM) && names_it())
}

const JOINED_POLL: Duration = Duration::from_millis(50);
/// Longer than the data plane takes to end many sessions.
const ORDER_MAX: Duration = Duration::from_secs(60);
