//! The tables of the bridge: everything that makes a node send HTTP requests.

use super::key::{Applies, Setting, Table};
use super::kind::Kind::{self, Choice, Integer, List, Size, Text, Time};
use super::kind::{DAY, HEADERS, HOUR, is_line, is_name, is_url, list, ms};
use super::listener::{Listener, Transport, UnixSocket};
use super::reader::{Section, Source};
use super::table::table;
use super::tracing::Tracing;
use crate::security::network::Network;
use base::ids::Match;
use base::uri::{UriRule, is_reserved, is_valid, is_valid_pattern};
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

/// All tables of the bridge.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Outbound {
    pub bridge: Bridge,
    pub upstreams: Vec<Upstream>,
    pub services: Vec<(Service, Vec<Procedure>)>,
    pub webhooks: Vec<Webhook>,
    pub tracing: Tracing,
}

table! {
    /// The process that sends the HTTP requests of upstreams, services, webhooks and tracing.
    "[bridge]" Bridge {
        /// Exceptions to the ban on loopback, private and link-local addresses. A listed host name may
        /// resolve to any of them, and any name may resolve to a listed network.
        ///
        /// An IP address in a configured URL needs no entry.
        allow: Vec<String> = [], list(
            "host names and networks, such as [\"shop.internal\", \"10.0.0.0/8\"]",
            |text| is_host(text) || text.parse::<Network>().is_ok()), Now;
        /// Fixed addresses of host names, used instead of DNS. `allow` applies to them too.
        hosts: Vec<String> = [], list("pairs, such as [\"shop.internal=10.0.0.7\"]", |text| {
            text.split_once('=').is_some_and(|(name, ip)| is_host(name) && ip.parse::<IpAddr>().is_ok())
        }), Now;
        /// Redirects are followed only to these URLs and to paths below them.
        redirect_to: Vec<String> = [], list("http or https URLs", is_url), Now;
        /// PEM file with the CAs to trust for servers' certificates; `""`: the system's CAs.
        ca_file: String = "", Text("the path of a PEM file, or \"\"", is_line), Now;
        /// Time to resolve a name, connect and set up TLS.
        connect_timeout: Duration = "8s", Time(ms(10), HOUR), Now;
        /// Do not reuse a connection that has been idle for this long.
        idle_timeout: Duration = "1m", Time(ms(0), DAY), Now;
        /// Replaces `idle_timeout` for POST and PATCH, unless the server announces its timeout in
        /// `Keep-Alive`.
        ///
        /// These requests cannot be repeated if the server closes the connection just then, so keep it well
        /// below the idle time of every server.
        post_idle_timeout: Duration = "100ms", Time(ms(0), DAY), Now;
        /// Maximum number of idle connections kept for each host.
        idle_max: u32 = 25, Integer(0, 10_000), Now;
        /// Maximum number of concurrent requests for each service, and for each realm's upstreams. Further
        /// calls get an error.
        requests_max: u32 = 256, Integer(1, 10_000), Now;
        /// Largest response body. It must also fit into the largest `listener.message_max`.
        answer_max: u32 = "1MiB", Size(1 << 10, 16 << 20), Now;
    }
}

table! {
    /// A server that `forward` actions of API specifications may send requests to.
    "[[upstream]]" Upstream (is_example: true) {
        /// The realm of the specifications.
        realm: String = "realm1", URI, Now;
        /// Requests may go to this URL and to paths below it. Required.
        url: String = "https://shop.example", URL, Now;
    }
}

table! {
    /// An HTTP service that WAMP clients call as procedures.
    ///
    /// In `headers`, `token_headers`, `token_fields` and `token_basic`, `${env:NAME}` stands for an
    /// environment variable and `${file:PATH}` for the text of a file.
    "[[service]]" Service (is_example: true) {
        /// Its name in the log. Required.
        name: String = "billing", NAME, Now;
        /// The realm of its procedures.
        realm: String = "realm1", URI, Now;
        /// The paths of its procedures are appended to this URL. Required.
        url: String = "https://billing.example/v1", URL, Now;
        /// Headers of each request. Callers cannot replace them.
        headers: Vec<String> = [], HEADERS, Now;
        /// Time for each attempt.
        timeout: Duration = "30s", Time(ms(10), HOUR), Now;
        /// Number of retries. POST and PATCH are retried only if they were not sent.
        retries: u32 = 3, Integer(0, 10), Now;
        /// Where to fetch a token for the requests; `""`: they need none.
        token_url: String = "",
            Text("an http or https URL, or \"\"", |url| url.is_empty() || is_url(url)), Now;
        /// Method of the token request.
        token_method: String = "post", Choice(&["get", "post"]), Now;
        /// Fields of the token request: its body, or its query with `"get"`.
        token_fields: Vec<String> = [],
            list("fields, such as [\"grant_type=client_credentials\"]", |text| text.contains('=')), Now;
        /// Format of the token request's body.
        token_encoding: String = "form", Choice(&["form", "json"]), Now;
        /// Headers of the token request.
        token_headers: Vec<String> = [], HEADERS, Now;
        /// `"user:password"` for Basic authentication of the token request; `""`: none.
        ///
        /// Write both parts unencoded. The bridge form-encodes them, and retries without the encoding if the
        /// server refuses.
        token_basic: String = "", LINE, Now;
        /// Path of the token in the JSON response, as keys separated by dots.
        token_path: String = "access_token", LINE, Now;
        /// Path of the token's lifetime in seconds.
        token_expires_path: String = "expires_in", LINE, Now;
        /// Path of the error message if the token request is refused.
        token_error_path: String = "error", LINE, Now;
        /// Lifetime of a token if the response gives none.
        token_ttl: Duration = "1h", Time(ms(0), DAY), Now;
        /// Renew a token this long before it expires, but not in the first half of its lifetime.
        token_margin: Duration = "1m", Time(ms(0), DAY), Now;
        /// Where requests carry the token.
        token_in: String = "header", Choice(&["header", "query"]), Now;
        /// Name of the header or query parameter that carries the token.
        token_name: String = "Authorization", NAME, Now;
        /// Value of that header or query parameter.
        token_format: String = "Bearer {token}",
            Text("a text with {token} in it", |text| is_line(text) && text.contains("{token}")), Now;
    }
}

table! {
    /// A procedure of the service above it.
    "[[service.procedure]]" Procedure (is_example: true) {
        /// The URI that clients call. Required.
        uri: String = "com.example.invoice.get", URI, Now;
        /// Method of the request.
        method: String = "get", Choice(&["get", "head", "post", "put", "patch", "delete"]), Now;
        /// Path below the URL of the service. `{name}` stands for a keyword argument of the call.
        path: String = "/", Text("a path, such as \"/invoices/{id}\"", is_path), Now;
    }
}

table! {
    /// Posts the events of a topic to a URL.
    "[[webhook]]" Webhook (is_example: true) {
        /// Name of the webhook. If several nodes have the same name and realm, only one of them sends.
        /// Required.
        name: String = "orders", NAME, Now;
        /// The realm of the topic.
        realm: String = "realm1", URI, Now;
        /// The topic or pattern. Required.
        topic: String = "com.example.order", LINE, Now;
        /// How `topic` is matched.
        policy as match: String = "exact", Choice(&["exact", "prefix", "wildcard"]), Now;
        /// The URL that receives the events. Required.
        url: String = "https://shop.example/events", URL, Now;
        /// Headers of each request; they may contain `${env:NAME}` and `${file:PATH}`.
        headers: Vec<String> = [], HEADERS, Now;
        /// Each request is signed with each of these secrets. List two while you rotate the secret.
        secrets: Vec<String> = [], List {
            max: 2,
            allowed: "of \"${env:NAME}\" and \"${file:PATH}\"",
            is_valid: |text| text.starts_with("${") && text.ends_with('}'),
        }, Now;
        /// Time for each attempt.
        timeout: Duration = "15s", Time(ms(10), HOUR), Now;
        /// Number of retries before an event goes to the failed list. Later events wait meanwhile.
        retries: u32 = 8, Integer(0, 100), Now;
        /// Pause before the second attempt. It doubles each time, up to five minutes.
        retry_wait: Duration = "1s", Time(ms(1), ms(300_000)), Now;
        /// Memory for waiting events. Further events go to the failed list.
        queue_max: u64 = "16MiB", Size(1 << 10, 4 << 30), Now;
        /// Disk space of the failed list, at least 4KiB for each event. When it is full, the oldest entries
        /// are removed.
        failed_max: u64 = "64MiB", Size(4 << 10, 1 << 30), Now;
    }
}

impl Outbound {
    /// The data plane's socket for the bridge's sessions, in the data folder.
    pub const SOCKET: &str = "bridge.sock";
    /// Prefix of the procedures that only the bridge can register, and that no client can call.
    pub const PROCEDURES: &str = "wamp.bridge.";
    /// The procedure behind `forward` actions.
    pub const FORWARD: &str = "wamp.bridge.forward";
    /// The procedure that sends spans to the collector.
    pub const SPANS: &str = "wamp.bridge.spans";

    pub fn needs_bridge(&self) -> bool {
        self.sends_messages() || self.tracing.is_on()
    }

    /// Whether there are upstreams, services or webhooks.
    pub(super) fn sends_messages(&self) -> bool {
        !(self.upstreams.is_empty() && self.services.is_empty() && self.webhooks.is_empty())
    }

    pub(super) fn read(source: &Source<'_>) -> Self {
        let root = source.root();
        let upstream = |section| Upstream::read(&section, Upstream::default());
        Self {
            bridge: Bridge::read(&source.section(Bridge::TABLE), Bridge::default()),
            upstreams: sections(&root, Upstream::TABLE, None, &["url"]).into_iter().map(upstream).collect(),
            services: sections(&root, Service::TABLE, Some("name"), &["url"]).iter().map(service).collect(),
            webhooks: sections(&root, Webhook::TABLE, Some("name"), &["topic", "url"])
                .iter()
                .map(webhook)
                .collect(),
            tracing: Tracing::read(&source.section(Tracing::TABLE), Tracing::default()),
        }
    }

    /// Lists of tables appear as digests, because URLs and headers may contain secrets.
    pub(super) fn settings(&self) -> Vec<Setting> {
        let digest = |table: &Table, all: Vec<Vec<Setting>>| {
            let text: String = all.iter().flatten().flat_map(|setting| [&*setting.value, "\n"]).collect();
            let value = format!("{} with digest {:.8}", all.len(), blake3::hash(text.as_bytes()).to_hex());
            Setting { key: table.name().to_owned(), value, applies: Applies::Now }
        };
        let procedures = self.services.iter().flat_map(|(_, procedures)| procedures);
        let mut settings = self.bridge.settings();
        settings.extend([
            digest(Upstream::TABLE, self.upstreams.iter().map(Upstream::settings).collect()),
            digest(Service::TABLE, self.services.iter().map(|(service, _)| service.settings()).collect()),
            digest(Procedure::TABLE, procedures.map(Procedure::settings).collect()),
            digest(Webhook::TABLE, self.webhooks.iter().map(Webhook::settings).collect()),
        ]);
        settings.extend(self.tracing.discreet_settings());
        settings
    }
}

impl Listener {
    /// The listener of the bridge. Its `path` marks it: in a file, paths begin with a slash.
    pub fn of_bridge(path: PathBuf, message_max: u32) -> Self {
        let socket = Some(UnixSocket { path, mode: 0o600 });
        Self { socket, message_max, path: Outbound::SOCKET.to_owned(), ..Self::of(Transport::RawSocket) }
    }

    pub fn is_of_bridge(&self) -> bool {
        self.path == Outbound::SOCKET
    }
}

/// The tables of one kind. Each needs the `required` keys and its own value of `unique`.
fn sections<'a>(
    outer: &Section<'a>,
    table: &'static Table,
    unique: Option<&str>,
    required: &[&str],
) -> Vec<Section<'a>> {
    let mut sections = outer.sections(table).unwrap_or_default();
    if let Some((surplus, key)) = sections.get(TABLES_MAX).zip(table.keys().next()) {
        surplus.refuse(key.name, "one table too many", format!("{TABLES_MAX} of {}", table.head));
    }
    sections.truncate(TABLES_MAX);
    let mut seen = Vec::new();
    for section in &sections {
        for key in required.iter().copied().chain(unique).filter(|key| !section.has(key)) {
            section.refuse(key, "nothing", table.key(key).kind.to_string());
        }
        let Some((key, value)) = unique.and_then(|key| Some((key, section.written(key)?))) else { continue };
        if seen.contains(&value) {
            section.refuse(key, "the value of an earlier table", "a value of its own");
        }
        seen.push(value);
    }
    sections
}

fn service(section: &Section<'_>) -> (Service, Vec<Procedure>) {
    let procedures = sections(section, Procedure::TABLE, Some("uri"), &[]);
    let procedures = procedures.iter().map(|section| Procedure::read(section, Procedure::default()));
    (Service::read(section, Service::default()), procedures.collect())
}

fn webhook(section: &Section<'_>) -> Webhook {
    let webhook = Webhook::read(section, Webhook::default());
    let fits = |policy: Match| {
        policy.name() == webhook.policy && is_valid_pattern(&webhook.topic, policy, UriRule::Loose)
    };
    if ![Match::Exact, Match::Prefix, Match::Wildcard].into_iter().any(fits) {
        let allowed = format!("a URI for {} matching", webhook.policy);
        section.refuse_beside("topic", &[(*section, "match")], format!("{:?}", webhook.topic), allowed);
    }
    webhook
}

fn is_host(text: &str) -> bool {
    text.split('.').all(is_name)
}

fn is_path(text: &str) -> bool {
    let is_variable = |rest: &str| rest.split_once('}').is_some_and(|(name, _)| is_name(name));
    text.starts_with('/')
        && text.bytes().all(|c| c.is_ascii_graphic() && !b"?#\\".contains(&c))
        && text.split('{').skip(1).all(is_variable)
}

const LINE: Kind = Text("a text of one line", is_line);
const NAME: Kind = Text("1 to 64 letters, digits, \"-\" and \"_\"", is_name);
const URI: Kind = Text("a URI outside \"wamp.\"", |uri| is_valid(uri, UriRule::Loose) && !is_reserved(uri));
const URL: Kind = Text("an http or https URL without user and password", is_url);
const TABLES_MAX: usize = 256;
