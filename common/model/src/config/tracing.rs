//! The export of spans to an OpenTelemetry collector.

use super::key::Setting;
use super::kind::Kind::{Integer, Text, Time};
use super::kind::{HEADERS, MINUTE, is_line, is_url, ms};
use super::listener::REALM;
use super::reader::Source;
use super::table::table;
use crate::realm::RealmConfig;
use std::time::Duration;

table! {
    /// The export of spans to an OpenTelemetry collector. Trace contexts are passed on without it too.
    "[tracing]" Tracing {
        /// The collector's URL for OTLP over HTTP; `""`: no spans are recorded.
        ///
        /// A URL without a path gets `/v1/traces`. The keys of `[bridge]` apply to its requests.
        endpoint: String = "", Text("an http or https URL without user and password, or \"\"", |url| {
            url.is_empty() || is_url(url)
        }), Now;
        /// Headers of each request; they may contain `${env:NAME}` and `${file:PATH}`.
        headers: Vec<String> = [], HEADERS, Now;
        /// The `service.name` of the spans.
        service_name: String = "signalbox",
            Text("a text of 1 to 255 bytes", |name| is_line(name) && (1..=255).contains(&name.len())), Now;
        /// One in so many calls and publications without a trace context starts a trace; 0: none does.
        start_one_in: u32 = 0, Integer(0, 1_000_000_000), Now;
        /// Maximum number of spans that the node records in a second. Further ones are dropped and counted.
        ///
        /// Clients decide whether their messages are sampled, so this bounds what they can cause.
        spans_max: u32 = 2000, Integer(1, 100_000), Now;
        /// Time to deliver a batch of spans, with all its retries.
        timeout: Duration = "10s", Time(ms(10), MINUTE), Now;
        /// The realm in which the bridge holds its session for the spans of all realms; `""`: the first realm
        /// of this file.
        ///
        /// The realm's clients cannot read the spans.
        realm: String = "", REALM, Now;
    }
}

impl Tracing {
    pub fn is_on(&self) -> bool {
        !self.endpoint.is_empty()
    }

    /// The URL and the headers appear as digests, because they may contain secrets.
    pub(super) fn discreet_settings(&self) -> Vec<Setting> {
        let mut settings = self.settings();
        for setting in
            settings.iter_mut().filter(|it| it.key.ends_with("endpoint") || it.key.ends_with("headers"))
        {
            setting.value = format!("digest {:.8}", blake3::hash(setting.value.as_bytes()).to_hex());
        }
        settings
    }
}

/// Fills in the realm.
pub(super) fn complete(tracing: &mut Tracing, realms: &[RealmConfig], source: &Source<'_>) {
    if !tracing.is_on() || !tracing.realm.is_empty() {
        return;
    }
    match realms.first() {
        Some(first) => tracing.realm.clone_from(&first.name),
        None => {
            let allowed = "the name of a stored realm, because this file has none";
            source.section(Tracing::TABLE).refuse_beside("realm", &[], "nothing", allowed);
        }
    }
}
