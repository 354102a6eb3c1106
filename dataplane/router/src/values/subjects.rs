//! Permissions for the names, locks, groups and keys that a call concerns.
//!
//! A subject counts as a URI such as `signalbox.lock.write.NAME` or `signalbox.kv.read.NAMESPACE:KEY`, so
//! grants and denials need no new form. A missing or malformed subject stands for all subjects.

use base::ids::Match;
use base::limits::URI_BYTES_MAX;
use codec::wamp::OwnedValue;
use model::coordination::Procedure;

#[derive(Debug)]
pub struct Subjects {
    procedure: &'static Procedure,
    /// Precedes each pattern: the namespace of keys.
    scope: String,
    patterns: Vec<(Match, String)>,
}

impl Subjects {
    pub fn all(procedure: &'static Procedure) -> Self {
        Self { procedure, scope: String::new(), patterns: vec![EVERY] }
    }

    pub fn of(procedure: &'static Procedure, [args, kwargs]: &[OwnedValue; 2]) -> Self {
        let named = |keyword| kwargs.get(keyword).filter(|value| !value.is_null());
        let scope = match named("namespace").map_or(Some("default"), text) {
            _ if procedure.service() != "kv" => String::new(),
            Some(namespace) if !namespace.contains(':') => format!("{namespace}:"),
            _ => return Self::all(procedure),
        };
        let first = args.as_list().and_then(<[_]>::first);
        let by_position = procedure.subjects.first().zip(first);
        // The keywords of a broadcast are its payload.
        let keywords = if procedure.name.starts_with("group.broadcast") { &[] } else { procedure.subjects };
        let by_keyword = keywords.iter().filter_map(|keyword| Some((keyword, named(keyword)?)));
        let mut patterns = Vec::new();
        for (keyword, value) in by_position.into_iter().chain(by_keyword) {
            let policy = if *keyword == "prefix" { Match::Prefix } else { Match::Exact };
            let may_be_many =
                matches!(procedure.name, "kv.get_many" | "kv.transact" | "group.join" | "group.leave");
            let many = value.as_list().filter(|all| may_be_many && all.len() <= SUBJECTS_MAX);
            for one in many.unwrap_or(std::slice::from_ref(value)) {
                let name = if *keyword == "steps" { one.get("key") } else { Some(one) };
                patterns.push(name.and_then(text).map_or(EVERY, |name| (policy, name.to_owned())));
            }
        }
        if patterns.is_empty() {
            patterns.push(EVERY);
        }
        Self { procedure, scope, patterns }
    }

    /// The URI of the first subject that is not covered. `covers` is `Rights::covers_calls`.
    pub fn forbidden(&self, covers: impl Fn(bool, Match, &str) -> bool) -> Option<String> {
        let Self { procedure, scope, patterns } = self;
        let for_all = covers(false, Match::Exact, &format!("signalbox.{}", procedure.name));
        patterns.iter().find_map(|(policy, name)| {
            let uri = |access| format!("signalbox.{}.{access}.{scope}{name}", procedure.service());
            let is_granted = for_all || !procedure.writes && covers(false, *policy, &uri("write"));
            let needed = uri(if procedure.writes { "write" } else { "read" });
            (!covers(is_granted, *policy, &needed)).then_some(needed)
        })
    }
}

fn text(value: &OwnedValue) -> Option<&str> {
    value.as_str().filter(|text| text.len() <= URI_BYTES_MAX)
}

const EVERY: (Match, String) = (Match::Prefix, String::new());
/// Subjects of one call that are checked one by one.
const SUBJECTS_MAX: usize = 1_024;
