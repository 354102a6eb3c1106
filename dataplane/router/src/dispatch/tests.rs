//! Broker and dealer work with any protocol: these tests use a front end without WAMP.

use crate::broker::Broker;
use crate::broker::publish::{Batch, Publish};
use crate::broker::subscribe::Subscribe;
use crate::context::{Clients, Context, Invocation, Sent, Tell};
use crate::dealer::Dealer;
use crate::dealer::register::Register;
use crate::dispatch::Router;
use crate::env::ShardEnv;
use crate::env::config::RouterConfig;
use crate::mesh::{Caller, Owner, Terms};
use crate::rights::RealmRights;
use crate::values::options::RegisterOptions;
use crate::values::{Abilities, Answer, Answering, Calling, Event, RealmIndex};
use base::ids::{BootEpoch, Match, RealmId, ShardId};
use codec::wamp::{Payload, Serializer};
use identity::{Identity, Slot};
use model::config::Config;
use model::security::{Coverage, Permission};
use std::rc::Rc;
use std::time::{Duration, Instant};

/// Records a line of text for each message to a session.
#[derive(Debug, Default)]
pub(crate) struct Lines(Vec<String>);

impl Clients for Lines {
    fn event(&mut self, _: &mut ShardEnv, event: &Event<'_>, slots: &[Slot], except: Slot) {
        let receivers = slots.iter().filter(|slot| **slot != except);
        self.0.extend(receivers.map(|slot| format!("{slot:?}: event {}", text(&event.payload))));
    }

    fn invocation(&mut self, _: &mut ShardEnv, slot: Slot, call: &Invocation<'_>) -> Sent {
        self.0.push(format!("{slot:?}: call {} {}", call.request, text(call.payload)));
        Sent::Yes
    }

    fn answer(&mut self, _: &mut ShardEnv, slot: Slot, request: u64, answer: &Answering<'_>) -> Sent {
        self.0.push(match answer.kind {
            Answer::Error(error) => format!("{slot:?}: refused {request} {error:?}"),
            _ => format!("{slot:?}: answer to {request} {}", text(answer.payload)),
        });
        Sent::Yes
    }

    fn tell(&mut self, _: &mut ShardEnv, slot: Slot, message: Tell<'_>) {
        let text = match message {
            Tell::Subscribed { request, .. } | Tell::Registered { request, .. } => format!("done {request}"),
            Tell::Refused { request, error, .. } => format!("refused {request} {error:?}"),
            other => format!("{other:?}"),
        };
        self.0.push(format!("{slot:?}: {text}"));
    }

    fn coverage(&mut self, _: &mut RealmRights, _: Slot, _: Permission, _: (Match, &str)) -> Coverage {
        Coverage::Whole
    }
}

fn text<'a>(payload: &Payload<'a>) -> &'a str {
    std::str::from_utf8(payload.args.unwrap_or_default()).expect("text")
}

pub(crate) fn config(shards: usize) -> RouterConfig {
    let Config { limits, slow_receiver, .. } = Config::default();
    RouterConfig {
        shard: ShardId(0),
        shards,
        cpu: 0,
        epoch: BootEpoch(1),
        limits,
        slow_receiver,
        login_timeout: Duration::from_secs(10),
        group_expiry: Duration::ZERO,
        sys_interval: Duration::ZERO,
        sys_realm: String::new(),
        spans: Default::default(),
        memory_max: 1 << 20,
        seed: 1,
    }
}

/// Broker and dealer, with two sessions of one realm in slots 0 and 1.
fn shard() -> (Context<Lines>, Broker, Dealer, RealmIndex) {
    let Router { mut cx, mut broker, mut dealer } =
        Router::new(config(1), None, Lines::default(), Instant::now());
    let realm = cx.routes.realm_of(RealmId::of("letters"));
    let abilities = Abilities {
        calls_max: 10,
        invocations_max: 10,
        registrations_max: 10,
        gives_progress: false,
        takes_parts: false,
        takes_passthru: false,
        is_interruptible: false,
        wants_trust: false,
        is_attached: true,
    };
    for slot in 0..2 {
        let session = u64::from(slot) + 100;
        dealer.join(Slot(slot), session, abilities);
        broker.join(Slot(slot), (session, realm), Rc::new(Identity::anonymous(session)), 10);
    }
    (cx, broker, dealer, realm)
}

const fn payload(text: &str) -> Payload<'_> {
    Payload { args: Some(text.as_bytes()), kwargs: None }
}

#[test]
fn events_reach_subscribers_of_another_front_end() {
    let (mut cx, mut broker, _, realm) = shard();
    let wanted = Subscribe {
        may_be_filter: false,
        realm,
        policy: Match::Exact,
        uri: "a.b",
        get_retained: false,
        node_key: None,
        shared: None,
        options: None,
    };
    for slot in 0..2 {
        broker.subscribe(&mut cx, Slot(slot), 1, &wanted);
    }
    let route = cx.routes.topic(&mut cx.env, realm, "a.b").expect("a valid topic");
    let batch = Batch::Event(Serializer::Json, payload("hello"));
    broker.publish(&mut cx, &Publish::new(Slot(0), realm, "a.b", route), batch);
    assert_eq!(cx.clients.0, ["Slot(0): done 1", "Slot(1): done 1", "Slot(1): event hello"]);
}

#[test]
fn calls_are_answered_by_callees_of_another_front_end() {
    let (mut cx, _, mut dealer, realm) = shard();
    let wanted = Register {
        realm,
        policy: Match::Exact,
        uri: "a.b",
        options: RegisterOptions::default(),
        is_bridge: false,
    };
    dealer.register(&mut cx, Slot(1), 1, &wanted);
    let caller = Caller { owner: Owner { shard: ShardId(0), slot: Slot(0), session: 100 }, request: 7 };
    let (terms, from) = (Terms { session: 100, ..Terms::default() }, Serializer::Json);
    let calling = Calling { caller, terms, key: 0, who: &[], ppt: &[], from, payload: &payload("2 + 2") };
    dealer.call(&mut cx, realm, "a.b", &calling, &mut 0).expect("a call");
    let answering = Answering { kind: Answer::Result, ppt: &[], from, payload: &payload("4") };
    dealer.answered(&mut cx, Slot(1), 1, &answering).expect("an answer");
    let unknown = Calling { caller: Caller { request: 8, ..caller }, ..calling };
    dealer.call(&mut cx, realm, "a.c", &unknown, &mut 0).expect("a call");
    assert_eq!(
        cx.clients.0,
        [
            "Slot(1): done 1",
            "Slot(1): call 1 2 + 2",
            "Slot(0): answer to 7 4",
            "Slot(0): refused 8 NoSuchProcedure"
        ]
    );
}

#[test]
fn the_clock_advances_from_the_time_set() {
    let now = Instant::now();
    let mut env = ShardEnv::new(config(1), now);
    env.set_now(now + Duration::from_secs(2));
    assert_eq!(env.unix_ms(), 2_000);
    env.set_clock(env.now, Duration::from_secs(100));
    env.set_now(env.now + Duration::from_millis(1));
    assert_eq!(env.unix_ms(), 100_001);
}
