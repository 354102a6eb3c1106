//! Commands that call a procedure of the node, and what they print.

use crate::commands::{Admin, DEFAULT_REALM, OperatorError, Output, TRAFFIC, call, send, table};
use base::time::iso_8601;
use procedures::table::{
    ApiKeyAdd, CallProcedure, GrantCreate, RealmGet, RealmList, RealmUpdate, SecurityIsEnabled, ShowRealm,
    ShowStatus, TicketIssue, WebhookList,
};
use procedures::{Listing, Procedure, Request};
use security::grant::{STAR, mqtt_advice};
use serde_json::{Value, json};

/// A procedure to call, and how to show its result. A realm of null stands for the default one.
pub struct Wanted {
    pub request: Request,
    pub show: Show,
}

/// How to show a result as text.
#[derive(Clone, PartialEq, Debug)]
pub enum Show {
    /// Only that it is done.
    Done(String),
    /// That this was added to the realm.
    Added(String),
    /// Whom a new ban is for, and its end.
    Banned,
    /// JSON, with or without `--json`.
    Json,
    /// A whole list: titles and keys.
    Table(&'static [(&'static str, &'static str)]),
    /// One page of a list.
    Page(&'static [(&'static str, &'static str)]),
    /// An object, a line for each field.
    Fields,
    /// The same for a stored MQTT session.
    StoredSession,
    /// Why a user may do something. The command fails unless it may.
    Decision,
    /// One field of it.
    Field(&'static str),
    /// One page of a list that has values of applications.
    Sorted(&'static [(&'static str, &'static str)]),
    /// The command fails unless `flag` is set. It prints `field`, if any, for scripts: as text or JSON.
    If { flag: &'static str, field: Option<&'static str>, otherwise: &'static str },
}

pub fn order(admin: &Admin, wanted: &Wanted) -> Output {
    let mut wanted = Wanted { request: wanted.request.clone(), show: wanted.show.clone() };
    if wanted.request.declaration.has_realm
        && let Some(realm @ Value::Null) = wanted.request.args.first_mut()
    {
        *realm = admin.realm(None)?.into();
    }
    let result = match wanted.show {
        Show::Table(_) => perform_all(admin, wanted.request.clone()).map(|all| all.rows.into()),
        _ => perform(admin, &wanted.request),
    };
    let mut result = result.map_err(|error| with_realm_advice(admin, &wanted.request, error))?;
    add_traffic_rules(admin, &wanted.request, &mut result);
    warn_of_useless_ticket(admin, &wanted.request);
    warn_of_useless_certificates(admin, &wanted.request);
    warn_of_missing_bridge(admin, &wanted.request);
    match wanted.show {
        Show::Decision if result["verdict"] != "allowed" && result["verdict"] != "partly" => {
            crate::commands::write_out(&admin.output(&result, String::new))?;
            Err(OperatorError::Refused(cell(&result["text"])))
        }
        Show::If { flag, otherwise, .. } if result[flag] != true => {
            Err(OperatorError::Refused(format!("not {flag}: {otherwise}")))
        }
        _ => Ok(admin
            .output(&result, || wanted.text(&result) + &misspelt(&wanted) + &without_effect(admin, &wanted))),
    }
}

/// As [`perform`], with all pages of a list.
pub fn perform_all(admin: &Admin, mut request: Request) -> Result<Listing, OperatorError> {
    let mut all = Listing::default();
    loop {
        let page = Listing::of(&perform(admin, &request)?);
        all.rows.extend(page.rows);
        all.partial |= page.partial;
        let Some(next) = page.next.filter(|next| request.kwargs.get("after") != Some(next)) else {
            return Ok(all);
        };
        request.kwargs.insert("after".to_owned(), next);
    }
}

/// A node with several realms need not have the default one.
fn with_realm_advice(admin: &Admin, request: &Request, error: OperatorError) -> OperatorError {
    let lacks_default = |all: Listing| all.rows.iter().all(|realm| realm["uri"] != DEFAULT_REALM);
    match error {
        OperatorError::Refused(text)
            if request.declaration.has_realm
                && request.args.first().is_some_and(|realm| realm == DEFAULT_REALM)
                && perform_all(admin, RealmList::default().request()).is_ok_and(lacks_default) =>
        {
            let advice = "name another with --realm, see `signalbox realm list`";
            OperatorError::Refused(match text.contains("no realm") {
                true => format!("{text}; {advice}"),
                false => format!("{text}. There is no realm {DEFAULT_REALM:?}; {advice}"),
            })
        }
        error => error,
    }
}

/// `realm show` also has the traffic rules that are set. They are not among the security settings.
fn add_traffic_rules(admin: &Admin, request: &Request, result: &mut Value) {
    if let Some(realm) = request.args.first().and_then(Value::as_str).filter(|_| request.is::<RealmGet>())
        && let Some(fields) = result.as_object_mut()
        && let Ok(Value::Object(settings)) = send(admin, ShowRealm { realm: realm.to_owned() }.request())
    {
        fields.extend(settings.into_iter().filter(|(key, _)| TRAFFIC.iter().any(|(_, rule)| rule == key)));
    }
}

fn warn_of_missing_bridge(admin: &Admin, request: &Request) {
    if request.is::<WebhookList>()
        && call(admin, ShowStatus {}).is_ok_and(|status| status.roles.iter().all(|role| role != "bridge"))
    {
        crate::print_message(
            "this node lacks the role \"bridge\", so it has no webhooks; ask a node that has the role, see \
             `signalbox cluster members`",
        );
    }
}

/// Scripts read the new ticket or key from standard output, so the warning goes to standard error.
fn warn_of_useless_ticket(admin: &Admin, request: &Request) {
    let is_issued = request.is::<TicketIssue>() || request.is::<ApiKeyAdd>();
    if let Some(realm) = request.args.first().and_then(Value::as_str).filter(|_| is_issued)
        && let Some(methods) = methods_without(admin, realm, "ticket")
    {
        crate::print_message(&format!(
            "warning: realm {realm} refuses tickets and API keys until \
             `signalbox realm secure {realm} --methods {methods},ticket`"
        ));
    }
}

fn warn_of_useless_certificates(admin: &Admin, request: &Request) {
    if let [Value::String(realm), settings] = &request.args[..]
        && request.is::<RealmUpdate>()
        && settings["certificates"].is_object()
        && let Some(methods) = methods_without(admin, realm, "tls")
    {
        crate::print_message(&format!(
            "warning: realm {realm} refuses certificates until \
             `signalbox realm secure {realm} --methods tls,{methods}`"
        ));
    }
}

/// The login methods of a realm as `--methods` takes them, if `wanted` is not among them.
fn methods_without(admin: &Admin, realm: &str, wanted: &str) -> Option<String> {
    let settings = perform(admin, &RealmGet {}.in_realm(realm)).ok()?;
    let lacks_it = settings["authmethods"].as_array()?.iter().all(|method| method != wanted);
    lacks_it.then(|| cell(&settings["authmethods"]).replace(' ', ""))
}

/// A warning after a grant whose URI is written as an MQTT topic or a shell pattern.
fn misspelt(wanted: &Wanted) -> String {
    let Some([_, grant]) = wanted.grant() else { return String::new() };
    if grant["uri"].as_str().is_some_and(|uri| uri.contains('*') && uri != STAR) {
        return "warning: * is a plain character here; for all URIs below a.b write `a.b. --match prefix`, \
                and for any one component leave it empty, with `--match wildcard`\n"
            .to_owned();
    }
    let is_of_topics = |name: &Value| name == "wamp.publish" || name == "wamp.subscribe";
    let has_topics = grant["permissions"].as_array().is_some_and(|all| all.iter().any(is_of_topics));
    let advice = grant["uri"].as_str().filter(|_| has_topics).and_then(mqtt_advice);
    advice
        .map_or_else(String::new, |advice| format!("warning: / and + are plain characters here; {advice}\n"))
}

/// The note to print after a grant for a realm in which everything is allowed.
fn without_effect(admin: &Admin, wanted: &Wanted) -> String {
    let Some([realm, _]) = wanted.grant() else { return String::new() };
    let question = SecurityIsEnabled {}.in_realm(realm.as_str().unwrap_or_default());
    if !matches!(perform(admin, &question), Ok(Value::Bool(false))) {
        return String::new();
    }
    let realm = cell(realm);
    format!("not in force: realm {realm} allows everything until `signalbox realm secure {realm}`\n")
}

pub fn perform(admin: &Admin, request: &Request) -> Result<Value, OperatorError> {
    let procedure = format!("signalbox.{}", request.declaration.name);
    let body = json!({ "procedure": procedure, "args": request.args, "kwargs": request.kwargs });
    call(admin, CallProcedure { call: body })
}

impl Wanted {
    pub fn done(request: Request, text: impl Into<String>) -> Self {
        Self { request, show: Show::Done(text.into()) }
    }

    /// The realm and the grant of `grant add`.
    fn grant(&self) -> Option<&[Value; 2]> {
        self.request.args.first_chunk().filter(|_| self.request.is::<GrantCreate>())
    }

    fn text(&self, result: &Value) -> String {
        match &self.show {
            Show::Done(text) => format!("{text}\n"),
            Show::Added(what) => format!("{what} added to realm {}\n", cell(&self.request.args[0])),
            Show::Banned => format!("{} is banned until {}\n", cell(&result["id"]), cell(&result["until"])),
            Show::Json => format!("{result:#}\n"),
            Show::Table(columns) => table(columns, result),
            Show::Page(columns) | Show::Sorted(columns) => {
                let Listing { mut rows, next, .. } = Listing::of(result);
                for row in rows.iter_mut().filter(|_| matches!(self.show, Show::Sorted(_))) {
                    *row = columns.iter().map(|(_, key)| (*key, literal(&row[key]))).collect();
                }
                let more = next.map(|after| format!("more with --after {after}\n"));
                table(columns, &rows.into()) + &more.unwrap_or_default()
            }
            Show::Field(key) => format!("{}\n", cell(&result[key])),
            Show::If { flag, field: None, .. } => format!("{flag}\n"),
            Show::If { field: Some(key), .. } => match &result[key] {
                Value::String(text) => format!("{text}\n"),
                value => format!("{value}\n"),
            },
            Show::Decision => format!("{}\n", cell(&result["text"])),
            Show::Fields => fields(result),
            Show::StoredSession => fields(&readable_session(result)),
        }
    }
}

fn fields(object: &Value) -> String {
    let fields = object.as_object().into_iter().flatten();
    fields.map(|(key, value)| format!("{key:<20} {}\n", cell(value))).collect()
}

/// A stored session with its end as a date, and each filter with its QoS.
fn readable_session(session: &Value) -> Value {
    let mut shown = session.as_object().cloned().unwrap_or_default();
    shown.retain(|key, _| key != "expires_ms" && key != "filter_qos");
    shown.insert("expires".to_owned(), session["expires_ms"].as_u64().map(iso_8601).into());
    let filters = session["filters"].as_array().into_iter().flatten().enumerate();
    let filters = filters.map(|(at, text)| format!("{} (QoS {})", cell(text), session["filter_qos"][at]));
    shown.insert("filters".to_owned(), filters.collect());
    shown.into()
}

/// An application's value for a table: JSON, unless it is harmless text.
fn literal(value: &Value) -> String {
    match value {
        Value::Null => "-".to_owned(),
        Value::String(text) if !text.contains(char::is_control) => text.clone(),
        value => value.to_string(),
    }
}

/// A value as people read it.
pub fn cell(value: &Value) -> String {
    match value {
        Value::Null => "-".to_owned(),
        Value::Bool(flag) => if *flag { "yes" } else { "no" }.to_owned(),
        // Clients choose their ids and filters, and must not steer the operator's terminal.
        Value::String(text) if text.contains(char::is_control) => format!("{text:?}"),
        Value::String(text) => text.clone(),
        Value::Array(list) if list.is_empty() => "-".to_owned(),
        Value::Array(list) => list.iter().map(cell).collect::<Vec<_>>().join(", "),
        Value::Object(fields) => match (fields.get("uri"), fields.get("match")) {
            // A resource of a grant.
            (Some(_), Some(_)) if fields.contains_key("topic") => {
                format!("{} (mqtt)", cell(&fields["topic"]))
            }
            (Some(Value::String(uri)), _) if uri.is_empty() => "any".to_owned(),
            (Some(Value::String(uri)), Some(Value::String(policy))) if policy != "exact" => {
                format!("{uri} ({policy})")
            }
            (Some(Value::String(uri)), _) => uri.clone(),
            _ if fields.is_empty() => "-".to_owned(),
            _ => value.to_string(),
        },
        Value::Number(_) => value.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_read_well() {
        let grants = json!([{ "roles": ["staff", "ann"], "deny": false, "permissions": ["wamp.call"],
            "resources": [{ "uri": "com.a.", "match": "prefix" }, { "uri": "", "match": "prefix" }] }]);
        let columns = &[("ROLES", "roles"), ("DENY", "deny"), ("ON", "resources"), ("META", "meta")];
        let wanted = Wanted { request: GrantCreate::default().request(), show: Show::Table(columns) };
        let expected = "ROLES       DENY  ON                    META\n\
            staff, ann  no    com.a. (prefix), any  -\n";
        assert_eq!(wanted.text(&grants), expected);
        assert_eq!(Wanted { show: Show::Json, ..wanted }.text(&json!([1])), "[\n  1\n]\n");
    }
}
