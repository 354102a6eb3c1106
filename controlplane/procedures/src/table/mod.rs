//! The declarations, by the service that handles them.

mod coordination;
mod endpoints;
mod node;
mod security;

pub use coordination::*;
pub use endpoints::*;
pub use node::*;
pub use security::*;

use crate::declaration::{Declaration, Route, Service};
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// `name`: the URI after `signalbox.`.
pub fn named(name: &str) -> Option<&'static Declaration> {
    PROCEDURES.get(name).copied()
}

/// Whether a call changes nothing. An unknown name counts as reading if it ends like that of a reading
/// procedure, so that the audit log has no lines for misspelt questions.
pub fn is_reading(name: &str) -> bool {
    let ends_alike = |it: &Declaration| it.name.rsplit('.').next() == name.rsplit('.').next();
    match named(name) {
        Some(declaration) => declaration.audit().is_none(),
        None => procedures()
            .any(|it| it.service != Service::Coordination && it.audit().is_none() && ends_alike(it)),
    }
}

/// All admin routes, whether they call a procedure or not.
pub fn routes() -> impl Iterator<Item = (&'static Declaration, &'static Route)> {
    let all = Endpoint::all().into_iter().chain(procedures());
    all.flat_map(|it| it.routes.iter().map(move |route| (it, route)))
}

fn procedures() -> impl Iterator<Item = &'static Declaration> {
    PROCEDURES.values().copied()
}

static PROCEDURES: LazyLock<BTreeMap<&str, &Declaration>> = LazyLock::new(|| {
    let all = [SecurityProcedure::all(), CoordinationProcedure::all(), NodeProcedure::all()];
    all.into_iter().flatten().map(|it| (it.name, it)).collect()
});

#[cfg(test)]
mod tests {
    use super::*;
    use crate::arguments::{Field, Procedure};
    use model::security::order::{Asker, Order};
    use serde_json::json;

    #[test]
    fn names_are_unique_and_agree_with_the_data_plane() {
        let count = SecurityProcedure::all().len() + CoordinationProcedure::all().len();
        assert_eq!(procedures().count(), count + NodeProcedure::all().len());
        for it in procedures() {
            let forwarded = model::coordination::Procedure::named(it.name);
            assert_eq!(forwarded.is_some(), it.service == Service::Coordination, "{}", it.name);
            // Shards check the permissions for the subject that the handler will use.
            if let Some(forwarded) = forwarded {
                let first = it.parameters.iter().find(|parameter| parameter.may_be_positional);
                assert_eq!(first.map(|it| it.name), forwarded.subjects.first().copied(), "{}", it.name);
            }
        }
    }

    #[test]
    fn what_is_not_known_to_read_changes_something() {
        for name in ["user.get", "realm.security.status", "ping", "rbac.authorize", "kv.watch", "usr.get"] {
            assert!(is_reading(name), "{name}");
        }
        for name in ["user.add", "", "get.", "user.change_password", "list.x", "ticket.issue", "kv.put"] {
            assert!(!is_reading(name), "{name}");
        }
    }

    #[test]
    fn a_request_is_read_as_it_was_written() {
        let put = KvPut { key: "k".into(), ttl_ms: Some(5), ..KvPut::default() }.request();
        assert_eq!(json!([put.args, put.kwargs]), json!([["k"], { "value": null, "ttl_ms": 5 }]));
        assert_eq!(KvPut::parse(&put.args, &put.kwargs).unwrap().ttl_ms, Some(5));
        assert!(put.declaration.check_keys(1, &put.kwargs).is_ok());
        assert!(put.declaration.check_keys(2, &put.kwargs).is_err(), "the value is given twice");
    }

    #[test]
    fn only_operators_reach_other_realms_and_viewers_change_nothing() {
        let admit = |name: &str, args: &str, asker: &Asker| {
            let order =
                Order { asker: asker.clone(), procedure: name.into(), args: args.into(), kwargs: "".into() };
            named(name).unwrap().admit(order)
        };
        let own = Asker { realm: "a".into(), ..Asker::default() };
        let operator = Asker { is_operator: true, ..own.clone() };
        let viewer = Asker { is_viewer: true, ..operator.clone() };
        for (write, read) in [("mqtt_session.delete", "session.get"), ("user.delete", "user.get")] {
            assert_eq!(admit(write, "[1]", &own).unwrap().realm, "a");
            assert!(admit(write, r#"["a", 1]"#, &own).is_ok());
            assert!(admit(write, r#"["b", 1]"#, &own).is_err());
            assert_eq!(admit(write, r#"["b", 1]"#, &operator).unwrap().realm, "b");
            assert!(admit(write, "[1]", &viewer).is_err());
            assert!(admit(read, r#"["b", 1]"#, &viewer).is_ok());
            for bad in ["[]", "[1, 2]", r#"["a", 1, 2]"#, "{}", "x"] {
                assert!(admit(read, bad, &operator).is_err(), "{bad}");
            }
        }
        for (asker, may) in [(own, false), (viewer, false), (operator, true)] {
            assert_eq!(admit("token.list", "[]", &asker).is_ok(), may);
        }
    }
}
