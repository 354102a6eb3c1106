//! Performs orders, whoever gives them: clients by WAMP, the admin endpoint, the command line.
//!
//! ```text
//! WAMP ─ io::calls ─┐                ┌▶ sessions, tokens, backup
//! HTTP ─ routes ────┴▶ Orders ───────┴▶ Handle::order: realms, users, groups, sources, grants
//!                        └▶ audit log
//! ```

use crate::audit::{AuditLog, Entry, outcome};
use crate::endpoints::Endpoints;
use crate::{
    backup, consensus, console, coordination, inventory, keywords, mqtt, sessions, tokens, webhooks,
};
use base::uri::wamp;
use drivers::io::calls::Asked;
use drivers::io::coordination::CoordinationHandle;
use drivers::io::driver::Handle;
use drivers::io::front::Front;
use drivers::io::inbox::InboxHandle;
use drivers::io::issuers::Fetcher;
use local::admin::LONG_ORDER_MAX;
use local::clock::wall_us;
use model::coordination::Procedure;
use model::security::order::{ADMIN_REALM, Asker, Order, Reply};
use security::administrators;
use security::page::Page;
use serde_json::{Map, Value, json};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use store::db::Store;
use tokio::sync::Semaphore;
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

/// The arguments of a procedure that is performed here. The realm may be left out: it is the asker's own
/// then.
#[derive(Debug)]
pub struct Given {
    pub asker: Asker,
    pub realm: String,
    pub(super) args: Vec<Value>,
    pub(super) kwargs: Map<String, Value>,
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
        let entry = (!order.is_reading()).then(|| Entry::of(&order));
        let reply = timeout(time_max, self.run(order)).await.unwrap_or_else(|_| {
            Reply::failed(wamp::UNAVAILABLE, "it takes too long; it may or may not have been done")
        });
        if let Some(entry) = entry {
            self.audit.write(wall_us() / 1_000, entry, outcome(&reply)).await;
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
        let order = own_order("realm.load", &json!([realm]));
        let entry = Entry::of(&order);
        let reply = self.handle.order(order).await;
        self.audit.write(wall_us() / 1_000, entry, outcome(&reply)).await;
        value(reply)?;
        info!(realm = ADMIN_REALM, user = administrators::USER, "made the first administrator");
        Ok(())
    }

    async fn run(&self, order: Order) -> Reply {
        if let Some(procedure) = Procedure::named(&order.procedure) {
            return coordination::perform(self, procedure, order).await.unwrap_or_else(|refused| refused);
        }
        if let Err(mistake) = keywords::check(&order) {
            return invalid(mistake);
        }
        if needs_administrators(&order)
            && let Err(refused) = self.make_administrators().await
        {
            return refused;
        }
        let result = match order.procedure.split_once('.') {
            Some(("session", _)) => sessions::perform(&self.handle, order).await,
            Some(("registration" | "subscription" | "cluster", _)) => {
                inventory::perform(&self.handle, order).await
            }
            Some(("console", _)) => console::lists::perform(&self.handle, order).await,
            Some(("mqtt_session", _)) => mqtt::perform(self, order).await,
            Some(("token", _)) => tokens::perform(&self.handle, order).await,
            Some(("webhook", _)) => webhooks::perform(&self.data_dir, order).await,
            Some(("backup", _)) => backup::perform(self, order).await,
            Some(("consensus", _)) => consensus::perform(&self.coordination, order).await,
            None if order.procedure == "ping" => Ok("pong".into()),
            _ => return self.handle.order(order).await,
        };
        match result {
            Ok(value) => Reply::Done { result: value.to_string() },
            Err(refused) => refused,
        }
    }

    /// Performs what clients call, for ever.
    pub async fn serve_clients(self, keys: Fetcher) {
        let Some(mut asked) = self.handle.take_calls().await else { return };
        let places = Arc::new(Semaphore::new(CLIENTS_MAX));
        let endpoints = Arc::new(Endpoints::new(self.clone(), keys));
        while let Some(Asked { from, order }) = asked.recv().await {
            if order.asker.is_gateway() {
                let (endpoints, handle) = (Arc::clone(&endpoints), self.handle.clone());
                tokio::spawn(async move { handle.answer(from, &endpoints.perform(order).await).await });
                continue;
            }
            let place = Arc::clone(&places).acquire_owned().await.expect("the semaphore is never closed");
            let orders = self.clone();
            tokio::spawn(async move {
                // As an order, such a call would skip the shard's check of its names and keys.
                let reply = match Procedure::named(&order.procedure) {
                    Some(_) => unknown(&order.procedure),
                    None => orders.perform(order).await,
                };
                orders.handle.answer(from, &reply).await;
                drop(place);
            });
        }
    }
}

impl Given {
    /// `count`: how many arguments the procedure takes after the realm.
    ///
    /// # Errors
    /// They are no arguments of this procedure, or the asker may not do this.
    pub fn read(order: Order, count: usize) -> Result<Self, Reply> {
        let is_reading = order.is_reading();
        let Order { asker, procedure, args, kwargs } = order;
        let args = if args.is_empty() { Ok(vec![]) } else { serde_json::from_str::<Vec<Value>>(&args) };
        let kwargs = if kwargs.is_empty() { Ok(Map::new()) } else { serde_json::from_str(&kwargs) };
        let (Ok(mut args), Ok(kwargs)) = (args, kwargs) else {
            return Err(invalid("the arguments must be a list and an object"));
        };
        if !(count..=count + 1).contains(&args.len()) {
            return Err(invalid(format!(
                "{procedure} takes {count} arguments, and before them a realm if you like"
            )));
        }
        let realm = if args.len() > count {
            let realm = args.remove(0);
            realm
                .as_str()
                .ok_or_else(|| invalid("the first argument must be the name of a realm"))?
                .to_owned()
        } else {
            asker.realm.clone()
        };
        let refused = |text: &str| Err(Reply::failed(wamp::NOT_AUTHORIZED, text));
        if asker.is_viewer && !is_reading {
            return refused("you may read only");
        }
        if realm != asker.realm && !asker.is_operator {
            return refused("you may administer your own realm only");
        }
        Ok(Self { asker, realm, args, kwargs })
    }

    /// As [`Given::read`], for procedures that are only for administrators of every realm.
    pub fn of_operator(order: Order, count: usize) -> Result<Self, Reply> {
        let given = Self::read(order, count)?;
        if given.asker.is_operator && !given.asker.is_viewer {
            return Ok(given);
        }
        Err(Reply::failed(wamp::NOT_AUTHORIZED, "this is for administrators of all realms"))
    }

    pub fn at(&self, at: usize) -> &Value {
        self.args.get(at).unwrap_or(&Value::Null)
    }

    /// An argument that must be a text.
    pub fn text(&self, at: usize, what: &str) -> Result<&str, Reply> {
        self.at(at).as_str().ok_or_else(|| invalid(format!("argument {at} must be a text: {what}")))
    }

    pub fn page(&self) -> Result<Page, Reply> {
        Ok(Page::or_all(&self.kwargs)?)
    }

    /// A keyword that is not null.
    pub fn named(&self, key: &str) -> Option<&Value> {
        self.kwargs.get(key).filter(|value| !value.is_null())
    }

    /// A keyword that must be a text if it is there.
    pub fn named_text(&self, key: &str) -> Result<Option<&str>, Reply> {
        let text = |value: &'_ Value| value.as_str().is_some();
        match self.named(key) {
            Some(value) if !text(value) => Err(invalid(format!("{key} must be a text"))),
            value => Ok(value.and_then(Value::as_str)),
        }
    }

    /// A keyword that must be a number if it is there.
    pub fn named_number(&self, key: &str) -> Result<Option<u64>, Reply> {
        match self.named(key) {
            Some(value) if !value.is_u64() => Err(invalid(format!("{key} must be a whole number"))),
            value => Ok(value.and_then(Value::as_u64)),
        }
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

/// An order of the node itself.
pub fn own_order(procedure: &str, args: &Value) -> Order {
    let (realm, authid) = (ADMIN_REALM.to_owned(), "signalbox".to_owned());
    let asker = Asker { realm, authid, is_operator: true, ..Asker::default() };
    Order { asker, procedure: procedure.to_owned(), args: args.to_string(), kwargs: "{}".to_owned() }
}

pub fn joining() -> Reply {
    Reply::failed(wamp::UNAVAILABLE, "the node has not joined its cluster yet; try again in a moment")
}

pub fn invalid(text: impl Into<String>) -> Reply {
    Reply::failed(wamp::INVALID_ARGUMENT, text)
}

pub fn unknown(procedure: &str) -> Reply {
    let shown: String = procedure.chars().take(64).collect();
    Reply::failed(wamp::NO_SUCH_PROCEDURE, format!("there is no procedure {shown:?}"))
}

/// The value of a reply.
pub fn value(reply: Reply) -> Result<Value, Reply> {
    match reply {
        Reply::Done { result } => {
            serde_json::from_str(&result).map_err(|error| Reply::failed(wamp::UNAVAILABLE, error.to_string()))
        }
        failed => Err(failed),
    }
}

const JOINED_POLL: Duration = Duration::from_millis(50);
/// Orders of clients at a time.
const CLIENTS_MAX: usize = 64;
/// Longer than the data plane takes to end many sessions.
const ORDER_MAX: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use super::*;

    fn given(procedure: &str, args: &str, asker: &Asker) -> Result<Given, Reply> {
        let order =
            Order { asker: asker.clone(), procedure: procedure.into(), args: args.into(), kwargs: "".into() };
        Given::read(order, 1)
    }

    #[test]
    fn only_operators_reach_other_realms_and_viewers_change_nothing() {
        let own = Asker { realm: "a".into(), ..Asker::default() };
        let operator = Asker { is_operator: true, ..own.clone() };
        let viewer = Asker { is_viewer: true, ..operator.clone() };
        assert_eq!(given("x.kill", "[1]", &own).unwrap().realm, "a");
        assert!(given("x.kill", r#"["a", 1]"#, &own).is_ok());
        assert!(given("x.kill", r#"["b", 1]"#, &own).is_err());
        assert_eq!(given("x.kill", r#"["b", 1]"#, &operator).unwrap().realm, "b");
        assert!(given("x.kill", "[1]", &viewer).is_err());
        assert!(given("x.get", r#"["b", 1]"#, &viewer).is_ok());
        for bad in ["[]", "[1, 2]", r#"["a", 1, 2]"#, "{}", "x"] {
            assert!(given("x.get", bad, &operator).is_err(), "{bad}");
        }
        for (asker, may) in [(own, false), (viewer, false), (operator, true)] {
            let (procedure, args, kwargs) = ("token.list".into(), "[]".into(), "{}".into());
            let order = Order { asker, procedure, args, kwargs };
            assert_eq!(Given::of_operator(order, 0).is_ok(), may);
        }
    }
}
