//! The surveys of sampled traffic: the leaders by some figure, and the figures of certain keys.
//!
//! The traffic of a key is spread over shards, and it may lead on only some. So the control plane first asks
//! for leaders, and then asks all shards for the figures of those.

use crate::dispatch::Router;
use crate::env::traffic::table::{Entry, Sums};
use crate::env::traffic::{Kind, Sampler};
use crate::meta::query::Part;
use crate::meta::rows::Keep;
use crate::meta::spelling::{Sought, as_mqtt};
use crate::meta::survey::{Survey, node};
use crate::routes::realm::Realm;
use crate::sessions::SessionTable;
use crate::values::RealmIndex;
use base::ids::{Match, RealmId};
use codec::wamp::OwnedValue;
use model::security::order::ADMIN_REALM;

/// Estimated cost of checking an entry.
pub(super) const ENTRY_NS: usize = 50;
pub(super) const TOPICS: &[Kind] = &[Kind::QuietTopics, Kind::BusyTopics];

pub(super) fn traffic(router: &mut Router<impl SessionTable>, realm: RealmIndex, survey: Survey<'_>) -> Part {
    let Some(sampler) = router.cx.env.sampler.as_deref() else { return Part::default() };
    let kinds: &[Kind] = match survey.text("by") {
        "realm" => &[],
        "session" => &[Kind::Sessions],
        "topic" => TOPICS,
        "procedure" => &[Kind::Procedures],
        _ => return Part::missing(),
    };
    let look = Look { router: &*router, sampler, realm: &router.cx.routes.realms[realm], survey, kinds };
    let part = if survey.keep() == Keep::Leaders { look.leaders() } else { look.figures() };
    router.cx.env.budget.spend(part.count as usize * ENTRY_NS);
    part
}

/// The fields of a row that add up over shards. `factor` turns sums into rates.
pub(super) fn rates(sums: &Sums, factor: f64) -> OwnedValue {
    let rate = |sum: f64| OwnedValue::Float(sum * factor);
    let latencies = sums.latencies().map(|(micros, answers)| (micros.to_string(), rate(answers)));
    OwnedValue::dict([
        ("rate", rate(sums.messages)),
        ("bytes_rate", rate(sums.bytes)),
        ("sent_bytes_rate", rate(sums.sent_bytes)),
        ("error_rate", rate(sums.errors)),
        ("answer_rate", rate(sums.answers)),
        ("waiting_us", rate(sums.latency_us)),
        ("latencies", OwnedValue::dict(latencies)),
        ("messages", sums.counted[0].into()),
        ("errors", sums.counted[1].into()),
    ])
}

struct Look<'a, C> {
    router: &'a Router<C>,
    sampler: &'a Sampler,
    realm: &'a Realm,
    survey: Survey<'a>,
    /// The tables to look at; none for realms.
    kinds: &'a [Kind],
}

impl<'a, C: SessionTable> Look<'a, C> {
    /// Rows that have only a rank.
    fn leaders(&self) -> Part {
        let (survey, mut part) = (self.survey, Part::default());
        // Each with its name, and its id if it is a session.
        let mut found: Vec<(f64, &str, u64)> = Vec::new();
        if self.kinds.is_empty() {
            let all = &self.router.cx.routes.realms;
            let realms = if survey.spans_realms() { &all[..] } else { std::slice::from_ref(self.realm) };
            for (id, name) in realms.iter().filter_map(|it| Some((it.id, &*it.settings.as_ref()?.name))) {
                if name.contains(survey.search) && (name != ADMIN_REALM || !survey.spans_realms()) {
                    found.extend(self.of_realm(id).map(|(sums, factor)| (self.rank(sums, factor), name, 0)));
                }
            }
        } else if let Some((_, factor)) = self.of_realm(self.realm.id) {
            let sought = Sought::new(self.realm.rules.space(), survey.search);
            for entry in self.kinds.iter().flat_map(|kind| self.sampler.entries(*kind)) {
                part.count += 1;
                if entry.realm == self.realm.id && self.finds(&sought, entry) {
                    found.push((self.rank(&entry.sums, factor), entry.name.as_str(), entry.session));
                }
            }
        }
        if found.len() > survey.limit() {
            found.select_nth_unstable_by(survey.limit(), |one, other| other.0.total_cmp(&one.0));
            found.truncate(survey.limit());
            part.more = true;
        }
        let rows = found.into_iter().map(|(rank, name, session)| {
            let key = if self.is_of_sessions() { session.to_string() } else { name.to_owned() };
            (key, OwnedValue::dict([("rank", rank)]))
        });
        part.add_rows(rows, survey.limit(), Keep::Leaders);
        part
    }

    /// The rows of the keys in the option `keys`.
    fn figures(&self) -> Part {
        let (mut part, realm) = (Part::default(), self.realm.id);
        for key in self.survey.keys() {
            let mut add = |row: Vec<(&str, OwnedValue)>| {
                part.add_row(key.to_owned(), OwnedValue::dict(row), self.survey.limit());
            };
            if self.kinds.is_empty() {
                let id = Some(RealmId::of(key)).filter(|id| *id == realm || self.survey.spans_realms());
                if let Some((sums, factor)) = id.and_then(|id| self.of_realm(id)) {
                    add(vec![("realm", key.into()), ("sums", rates(sums, factor))]);
                }
            }
            for &kind in self.kinds {
                let entry = match kind {
                    Kind::Sessions => key.parse().ok().and_then(|session| self.sampler.session(session)),
                    _ => self.sampler.of_uri(kind, realm, key),
                };
                let entry = entry.filter(|entry| entry.realm == realm);
                if let Some((entry, (_, factor))) = entry.zip(self.of_realm(realm)) {
                    let mut row = self.names(entry);
                    row.push(("sums", rates(&entry.sums, factor)));
                    add(row);
                }
            }
        }
        part
    }

    fn is_of_sessions(&self) -> bool {
        self.kinds == [Kind::Sessions]
    }

    fn finds(&self, sought: &Sought<'_>, entry: &Entry) -> bool {
        let (search, clients) = (self.survey.search, &self.router.cx.clients);
        if !self.is_of_sessions() {
            return sought.finds((Match::Exact, &entry.name));
        }
        let session = || clients.ids().get(&entry.session).and_then(|slot| clients.info(*slot));
        entry.name.contains(search)
            || search.parse() == Ok(entry.session)
            || session().is_some_and(|session| self.survey.finds_session(&session))
    }

    fn names(&self, entry: &Entry) -> Vec<(&'static str, OwnedValue)> {
        let clients = &self.router.cx.clients;
        if !self.is_of_sessions() {
            let mut names = vec![("uri", OwnedValue::from(entry.name.as_str()))];
            let mqtt = entry.is_mqtt.then(|| as_mqtt(self.realm.rules.space(), &entry.name)).flatten();
            names.extend(mqtt.map(|topic| ("mqtt", topic.into())));
            return names;
        }
        let mut names = vec![
            ("session", OwnedValue::from(entry.session)),
            ("authid", entry.name.as_str().into()),
            ("node", node(self.router)),
        ];
        names
            .extend(clients.ids().get(&entry.session).map(|it| ("transport", clients.transport(*it).into())));
        names
    }

    /// The sums of a watched realm, and the factor that turns its sums into rates.
    fn of_realm(&self, realm: RealmId) -> Option<(&'a Sums, f64)> {
        let watch = self.sampler.watched(realm)?;
        Some((&watch.sums, self.sampler.to_rate(self.router.cx.env.now, watch)))
    }

    fn rank(&self, sums: &Sums, factor: f64) -> f64 {
        match self.survey.text("sort") {
            "bytes_rate" => sums.bytes * factor,
            "sent_bytes_rate" => sums.sent_bytes * factor,
            "error_rate" => sums.errors * factor,
            "latency_us" if sums.answers > 0.0 => sums.latency_us / sums.answers,
            "latency_us" => 0.0,
            _ => sums.messages * factor,
        }
    }
}
