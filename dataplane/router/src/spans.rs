//! The OpenTelemetry spans of a shard: which messages get one, and those that wait for the bridge.
//!
//! ```text
//! sampled context, or a message whose turn it is ─▶ the node's rate limit ─▶ batches ─▶ bridge, each second
//!                                                      calls └─▶ open ─ answer ─┘
//! ```
//! Invariants: nothing here waits; each span that is sampled is exported or counted as dropped; a message
//! without a context costs one comparison.

use crate::env::ShardEnv;
use crate::mesh::{Caller, Terms};
use crate::routes::Routes;
use crate::values::options::with_context;
use crate::values::{Answer, RealmIndex};
use arrayvec::ArrayVec;
use base::log_limiter::{LOG_INTERVAL, LogLimiter};
use base::uri::wamp;
use codec::otlp::Value::{Number, Text};
use codec::otlp::{Attribute, Kind, Span};
use codec::trace::{Context, SpanId};
use identity::Slot;
use model::metrics::Counter;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tracing::warn;

#[derive(Debug)]
pub struct Spans {
    /// By [`Traced`]: the value of its counter from which a message starts a trace.
    due_at: [u64; 2],
    /// Calls by their caller's slot and request id.
    open: BTreeMap<(Slot, u64), OpenCall>,
    batches: Vec<Batch>,
    /// The counters of [`LOSSES`] at their last log lines.
    logged: [u64; LOSSES.len()],
    log_limiter: LogLimiter<{ LOSSES.len() }>,
    /// Why the last export failed.
    failure: String,
}

/// The messages that can start a trace.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Traced {
    Publication,
    Call,
}

/// A span that sampling and the rate limit have admitted.
#[derive(Clone, Copy, Debug)]
pub struct Admitted<'a> {
    pub id: SpanId,
    parent: Option<[u8; 8]>,
    state: &'a str,
}

/// The sender of a traced message.
#[derive(Clone, Copy, Debug)]
pub struct Sender<'a> {
    pub realm: &'a str,
    /// Empty, like a session of 0, if it is on another node.
    pub protocol: &'static str,
    pub session: u64,
}

/// Encoded spans for one request.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    pub bytes: Vec<u8>,
    pub count: u64,
}

#[derive(Debug)]
struct OpenCall {
    id: SpanId,
    parent: Option<[u8; 8]>,
    state: String,
    procedure: String,
    realm: String,
    protocol: &'static str,
    session: u64,
    start: Instant,
}

impl Traced {
    const ALL: [Self; 2] = [Self::Publication, Self::Call];

    /// The shard counts these messages anyway.
    #[inline(always)]
    fn count(self, env: &ShardEnv) -> u64 {
        env.metrics.get(if self == Self::Call { Counter::Calls } else { Counter::Publishes })
    }
}

impl Spans {
    pub(crate) fn new(env: &mut ShardEnv) -> Self {
        let mut spans = Self {
            due_at: [u64::MAX; 2],
            open: BTreeMap::new(),
            batches: Vec::new(),
            logged: [0; LOSSES.len()],
            log_limiter: LogLimiter::new(1, LOG_INTERVAL),
            failure: String::new(),
        };
        spans.renew(env);
        spans
    }

    /// Follows the configuration.
    pub(crate) fn renew(&mut self, env: &mut ShardEnv) {
        for traced in Traced::ALL {
            self.due_at[traced as usize] = match u64::from(env.config.spans.start_one_in) {
                0 => u64::MAX,
                1 => 0,
                one_in => traced.count(env) + env.rng.u64(..one_in),
            };
        }
    }

    /// Whether the next such message starts a trace, unless it has a context.
    #[inline(always)]
    pub(crate) fn is_due(&self, env: &ShardEnv, traced: Traced) -> bool {
        traced.count(env) >= self.due_at[traced as usize]
    }

    /// Decides whether a client's message gets a span.
    pub fn sample<'a>(
        &mut self,
        env: &mut ShardEnv,
        traced: Traced,
        context: Option<&Context<'a>>,
    ) -> Option<Admitted<'a>> {
        if context.is_none() && !self.is_due(env, traced) {
            return None;
        }
        let (count, one_in) = (traced.count(env), u64::from(env.config.spans.start_one_in));
        if one_in > 1 {
            // Random gaps keep periodic traffic from hiding. If a burst overshoots, the next catches up.
            let gap = if context.is_some() { 1 } else { env.rng.u64(1..2 * one_in) };
            let due_at = &mut self.due_at[traced as usize];
            *due_at = (*due_at + gap).clamp(count.saturating_sub(OVERSHOOT_MAX), count + 2 * one_in);
        }
        match context {
            Some(context) => Self::follow(env, context),
            None => admit(env).then(|| {
                let (trace, span) = (env.rng.u128(1..).to_be_bytes(), new_span(env));
                Admitted { id: SpanId { trace, span, flags: SpanId::SAMPLED }, parent: None, state: "" }
            }),
        }
    }

    /// Decides whether a message with a context gets a span.
    pub(crate) fn follow<'a>(env: &mut ShardEnv, context: &Context<'a>) -> Option<Admitted<'a>> {
        let Context { id, state, .. } = *context;
        (env.config.spans.is_on() && id.is_sampled() && admit(env)).then(|| Admitted {
            id: id.child(new_span(env)),
            parent: Some(id.span),
            state,
        })
    }

    /// Begins the span of a new call, if it gets one. Returns `attributes` with the context for the callee.
    pub fn begin_call(
        &mut self,
        env: &mut ShardEnv,
        (caller, sender): (Caller, Sender<'_>),
        procedure: &str,
        context: Option<Context<'_>>,
        (terms, attributes): (&mut Terms, Vec<u8>),
    ) -> Vec<u8> {
        let mut admitted = self.sample(env, Traced::Call, context.as_ref());
        if self.open.len() >= OPEN_MAX && admitted.take().is_some() {
            env.metrics.count(Counter::SpansOverQueue);
        }
        let Some(Admitted { id, parent, state }) = admitted else {
            return match context {
                Some(context) => with_context(&attributes, &context),
                None => attributes,
            };
        };
        let call = OpenCall {
            id,
            parent,
            state: state.to_owned(),
            procedure: cut(procedure).to_owned(),
            realm: sender.realm.to_owned(),
            protocol: sender.protocol,
            session: sender.session,
            start: env.now,
        };
        self.open.insert((caller.owner.slot, caller.request), call);
        terms.flags |= Terms::WATCHED;
        with_context(&attributes, &Context { id, parent: &id.text(), state })
    }

    /// Ends the span of a call, if it has one.
    #[cold]
    pub(crate) fn end_call(&mut self, env: &mut ShardEnv, slot: Slot, request: u64, answer: Answer<'_>) {
        let Some(call) = self.open.remove(&(slot, request)) else { return };
        let error = if let Answer::Error(error) = &answer { error.uri() } else { "" };
        let OpenCall { id, parent, protocol, session, start, .. } = call;
        // Backends index names, and callers can invent any number of procedures that do not exist.
        let is_known = ![wamp::NO_SUCH_PROCEDURE, wamp::INVALID_URI].contains(&error);
        let procedure = call.procedure.as_str();
        let (name, method, unknown) =
            if is_known { (procedure, procedure, "") } else { (RPC_SYSTEM, "_OTHER", procedure) };
        let attributes = [
            ("rpc.system.name", Text(RPC_SYSTEM)),
            ("rpc.method", Text(method)),
            ("rpc.method_original", Text(unknown)),
        ];
        let (admitted, sender) =
            (Admitted { id, parent, state: &call.state }, Sender { realm: &call.realm, protocol, session });
        let duration = env.now.saturating_duration_since(start);
        self.record(env, (admitted, sender), (name, Kind::Server, duration), &attributes, error);
    }

    /// Queues a span that ends now. `error` is a URI, or empty.
    pub(crate) fn record(
        &mut self,
        env: &mut ShardEnv,
        (Admitted { id, parent, state }, sender): (Admitted<'_>, Sender<'_>),
        (name, kind, duration): (&str, Kind, Duration),
        attributes: &[Attribute<'_>],
        error: &str,
    ) {
        if self.batches.last().is_none_or(|batch| batch.bytes.len() >= BATCH_BYTES) {
            if self.batches.len() >= BATCHES_MAX {
                return env.metrics.count(Counter::SpansOverQueue);
            }
            self.batches.push(Batch::default());
        }
        let common = [
            ("signalbox.realm", Text(sender.realm)),
            ("network.protocol.name", Text(sender.protocol)),
            ("signalbox.session", if sender.session == 0 { Text("") } else { Number(sender.session) }),
            ("error.type", Text(cut(error))),
        ];
        let attributes: ArrayVec<_, ATTRIBUTES_MAX> = attributes.iter().copied().chain(common).collect();
        let (end_ns, has_failed) = (env.unix_ns(), !error.is_empty());
        let start_ns = end_ns.saturating_sub(duration.as_nanos() as u64);
        let batch = self.batches.last_mut().expect("a batch has room");
        Span { id, parent, state, name, kind, start_ns, end_ns, attributes: &attributes, has_failed }
            .put(&mut batch.bytes);
        batch.count += 1;
        env.budget.spend(SPAN_NS);
    }

    pub(crate) fn has_batches(&self) -> bool {
        !self.batches.is_empty()
    }

    pub(crate) fn take_batches(&mut self) -> Vec<Batch> {
        std::mem::take(&mut self.batches)
    }

    /// Counts the outcome of an export: of `count` spans, `failed` did not arrive, for this reason.
    pub(crate) fn count_export(&mut self, env: &mut ShardEnv, (count, failed): (u64, u64), reason: &str) {
        env.metrics.add(Counter::SpansExported, count.saturating_sub(failed));
        env.metrics.add(Counter::SpansUnsent, failed.min(count));
        if failed > 0 {
            cut(reason).clone_into(&mut self.failure);
        }
    }

    /// Logs what was lost since the last lines.
    pub(crate) fn log_losses(&mut self, env: &ShardEnv) {
        for (at, (counter, text)) in LOSSES.into_iter().enumerate() {
            let count = env.metrics.get(counter) - self.logged[at];
            if count > 0 && self.log_limiter.admit(env.now, at).is_some() {
                self.logged[at] += count;
                let reason = (counter == Counter::SpansUnsent).then_some(self.failure.as_str());
                warn!(shard = env.me.0, count, reason, "{text}");
            }
        }
    }

    /// The number of calls whose span has not ended.
    pub fn open_calls(&self) -> usize {
        self.open.len()
    }
}

impl<'a> Sender<'a> {
    pub fn of(routes: &'a Routes, realm: RealmIndex, (protocol, session): (&'static str, u64)) -> Self {
        let realm = routes.realms[realm].settings.as_ref().map_or("", |settings| &settings.name);
        Self { realm, protocol, session }
    }
}

/// Charges a span to the node's rate limit, or counts it as dropped.
fn admit(env: &mut ShardEnv) -> bool {
    let is_admitted = env.config.spans.node.admits(env.now, env.config.spans.spans_max);
    env.metrics.add(Counter::SpansOverRate, (!is_admitted).into());
    is_admitted
}

fn new_span(env: &mut ShardEnv) -> [u8; 8] {
    env.rng.u64(1..).to_be_bytes()
}

/// The beginning of a client's text, for a span.
pub(crate) fn cut(text: &str) -> &str {
    let end = (0..=text.len().min(TEXT_BYTES_MAX)).rev().find(|end| text.is_char_boundary(*end));
    &text[..end.unwrap_or(0)]
}

const LOSSES: [(Counter, &str); 4] = [
    (Counter::SpansOverRate, "spans are dropped: sample fewer messages, or raise tracing.spans_max"),
    (
        Counter::SpansOverQueue,
        "spans are dropped because too many wait: check that a bridge runs and that tracing.realm exists, or \
         sample fewer messages",
    ),
    (Counter::SpansUnsent, "spans did not reach the collector: check it, and tracing.endpoint"),
    (
        Counter::TraceContextsDropped,
        "trace contexts are dropped or cut: a client's traceparent or tracestate is too long or does not \
         follow W3C Trace Context",
    ),
];
const RPC_SYSTEM: &str = "wamp";
/// Calls of a shard's sessions that have a span and no answer yet.
const OPEN_MAX: usize = 4_096;
/// A batch takes no further span once it has this size.
const BATCH_BYTES: usize = 128 << 10;
const BATCHES_MAX: usize = 16;
/// Of a topic, a procedure or an error.
const TEXT_BYTES_MAX: usize = 512;
const ATTRIBUTES_MAX: usize = 16;
/// Messages by which the choice may fall behind; more than a burst has.
const OVERSHOOT_MAX: u64 = 1_024;
/// Estimated cost of encoding a span.
const SPAN_NS: usize = 1_000;
