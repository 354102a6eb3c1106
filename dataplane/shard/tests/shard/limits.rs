//! Limits by address, user and realm hold for the node, whichever shards the clients are on.

use super::logins::{asks, hears, hello, joe, log_in_at, put};
use super::{RAWSOCKET, frames, join};
use base::ids::BootEpoch;
use codec::mqtt::{Message, Options, Packet, Qos, Reason, RetainHandling, Subscribe, Version};
use codec::wamp::message::code;
use codec::wamp::{Payload, encode};
use fastrand::Rng;
use model::config::{Listener, Transport};
use model::metrics::Counter;
use model::security::{Method, RealmLimits, RealmSecurity, SecurityChange, User};
use rig::mqtt::script::settle;
use rig::mqtt::{decoded, encoded, number, numbered};
use rig::{Rig, bench};
use serde_json::{Value, json};
use shard::{ConnId, Machine, Output, Segment, Slot};
use std::net::{IpAddr, Ipv4Addr};
use std::time::{Duration, Instant};

const ROLES: &str = r#"{"caller":{},"callee":{},"publisher":{},"subscriber":{}}"#;

fn limit(rig: &mut Rig, limits: RealmLimits) {
    rig.secure(&SecurityChange::Realm(Box::new(RealmSecurity {
        realm: "realm1".into(),
        allows_connections: true,
        methods: vec![Method::Password],
        limits,
        ..RealmSecurity::default()
    })));
    rig.pass(Duration::ZERO);
}

fn rig(limits: RealmLimits) -> Rig {
    let mut rig = Rig::new(2, |config| config.resume.window = Duration::from_secs(60));
    limit(&mut rig, limits);
    rig.secure(&put(joe()));
    rig.secure(&put(User { name: "ann".into(), ..joe() }));
    rig
}

fn log_in(rig: &mut Rig, shard: usize, user: &str) -> (usize, Value) {
    log_in_at(rig, shard, &hello("password", json!({ "authid": user })), "secret")
}

/// How many of the publications with these ids are accepted.
fn accepted(rig: &mut Rig, at: usize, ids: std::ops::Range<u64>) -> usize {
    let is_accepted = |id: &u64| {
        let answer = asks(rig, at, &json!([16, id, {"acknowledge": true}, "a.b"])).remove(0);
        assert!(answer[0] == 17 || answer[4] == "wamp.error.unavailable", "{answer}");
        answer[0] == 17
    };
    ids.filter(is_accepted).count()
}

#[test]
fn an_address_has_so_many_connections_and_pending_logins() {
    let mut rig = Rig::new(2, |config| {
        (config.limits.address_connections_max, config.limits.address_logins_max) = (3, 1);
    });
    let silent = rig.connect(0, RAWSOCKET).expect("the first");
    assert_eq!(rig.connect(1, RAWSOCKET), None);
    rig.close(silent);
    let sessions = [0, 1, 0].map(|shard| join(&mut rig, shard, "realm1", ROLES).0);
    assert_eq!(rig.connect(1, RAWSOCKET), None);
    assert_eq!(rig.counter(1, Counter::LimitedAddressLogins), 1);
    assert_eq!(rig.counter(1, Counter::LimitedAddressConnections), 1);
    rig.close(sessions[0]);
    join(&mut rig, 1, "realm1", ROLES);
    rig.close_all();
    rig.check_empty();
}

#[test]
fn behind_a_proxy_the_address_of_the_client_counts() {
    let mut rig = Rig::new(1, |config| {
        config.limits.address_connections_max = 1;
        config.listeners[RAWSOCKET].proxy_protocol = true;
    });
    for (client, is_refused) in [("2001:db8::1", false), ("2001:db8:1::1", false), ("2001:db8::2", true)] {
        let at = rig.connect(0, RAWSOCKET).expect("the proxy has no limit");
        rig.receive(at, format!("PROXY TCP6 {client} ::1 1 2\r\n").as_bytes());
        rig.run();
        assert_eq!(rig.links[at].shut, is_refused, "{client}");
    }
    rig.close_all();
    rig.check_empty();
}

#[test]
fn only_listed_proxies_may_connect() {
    for (network, is_admitted) in [("127.0.0.0/8", true), ("127.0.0.2", false)] {
        let mut rig = Rig::new(1, |config| {
            config.listeners[RAWSOCKET].proxy_protocol = true;
            config.listeners[RAWSOCKET].proxy_from = vec![network.to_owned()];
        });
        assert_eq!(rig.connect(0, RAWSOCKET).is_some(), is_admitted);
    }
}

#[test]
fn sessions_count_for_their_user_and_realm_also_if_they_are_older_than_the_limit() {
    let mut rig = rig(RealmLimits::default());
    let (first, _) = log_in(&mut rig, 0, "joe");
    limit(&mut rig, RealmLimits { sessions_max: 3, user_sessions_max: 2, ..RealmLimits::default() });
    let codes = ["JOE", "joe", "ann", "ann"].map(|user| log_in(&mut rig, 1, user).1[0].clone());
    assert_eq!(codes, [2, 3, 2, 3]);
    assert_eq!(rig.counter(1, Counter::LimitedUserSessions), 1);
    assert_eq!(rig.counter(1, Counter::LimitedRealmSessions), 1);
    rig.close(first);
    assert_eq!(log_in(&mut rig, 1, "joe").1[0], 2);
    rig.close_all();
    rig.check_empty();
}

#[test]
fn a_user_at_its_limit_can_resume_a_session() {
    let mut rig = rig(RealmLimits { user_sessions_max: 1, ..RealmLimits::default() });
    let (first, welcome) = log_in_at(&mut rig, 0, &hello("password", json!({"resumable": true})), "secret");
    rig.close(first);
    let again = json!({"resume_session": welcome[1], "resume_token": welcome[2]["resume_token"]});
    assert_eq!(log_in_at(&mut rig, 1, &hello("password", again), "secret").1[2]["resumed"], true);
}

#[test]
fn requests_count_for_their_user_and_realm_and_refused_ones_for_neither() {
    let mut rig = rig(RealmLimits { message_rate_max: 16, user_message_rate_max: 10, ..Default::default() });
    let [one, two, ann] = [(0, "joe"), (1, "joe"), (1, "ann")].map(|(at, user)| log_in(&mut rig, at, user).0);
    assert_eq!([one, two, ann].map(|at| accepted(&mut rig, at, 1..9)), [8, 2, 6]);
    assert_eq!(rig.counter(1, Counter::LimitedUserMessages), 6);
    assert_eq!(rig.counter(1, Counter::LimitedRealmMessages), 2);
    rig.pass(Duration::from_millis(500));
    assert_eq!(accepted(&mut rig, ann, 9..29), 8);
    limit(&mut rig, RealmLimits::default());
    assert_eq!(accepted(&mut rig, ann, 29..49), 20);
}

#[test]
fn an_address_at_its_limit_may_answer_and_keeps_its_strict_session() {
    let mut rig = Rig::new(1, |config| config.limits.address_message_rate_max = 2);
    let (at, _) = join(&mut rig, 0, "strict", ROLES);
    let requests = [r#"[64,1,{},"a.p"]"#, r#"[48,2,{},"a.p"]"#, r#"[48,3,{},"a.p"]"#, r#"[16,4,{},"a.t"]"#];
    rig.receive(at, &frames(&requests));
    rig.receive(at, &frames(&[r#"[32,5,{},"a.t"]"#, "[70,1,{}]"]));
    rig.run();
    let codes: Vec<_> = hears(&mut rig, at).iter().map(|message| message[0].clone()).collect();
    assert_eq!(codes, [65, 68, 8, 8, 50]);
    assert_eq!(rig.counter(0, Counter::LimitedAddressMessages), 3);
}

/// Sends messages in one piece.
fn send_together(rig: &mut Rig, at: usize, messages: impl Iterator<Item = Value>) {
    rig.receive(at, &messages.flat_map(|message| frames(&[&message.to_string()])).collect::<Vec<_>>());
    rig.run();
}

#[test]
fn a_burst_is_cut_exactly_at_a_small_limit() {
    const RATE: u64 = 200;
    for seed in 0..4 {
        let (mut rng, realm) = (Rng::with_seed(seed), ["realm1", "strict"][seed as usize % 2]);
        let mut rig = Rig::new(3, |config| config.limits.address_message_rate_max = RATE as u32);
        let (receiver, _) = join(&mut rig, 0, realm, ROLES);
        assert_eq!(asks(&mut rig, receiver, &json!([32, 1, {}, "a.b"]))[0][0], 33);
        assert_eq!(asks(&mut rig, receiver, &json!([64, 2, {}, "a.b"]))[0][0], 65);
        let mut senders = [0, 0, 1, 2].map(|shard| (join(&mut rig, shard, realm, ROLES).0, 1));
        let (mut room, mut refused) = (RATE - 2, 0);
        for _ in 0..20 {
            let (gained, count, code) = (rng.u64(..60), rng.u64(1..150), [16, 48][rng.usize(..2)]);
            rig.pass(Duration::from_millis(gained * 1_000 / RATE));
            room = RATE.min(room + gained);
            let (at, next) = &mut senders[rng.usize(..4)];
            let (first, cut, end) = (*next, *next + count.min(room), *next + count);
            (*next, room, refused) = (end, room - (cut - first), refused + end - cut);
            send_together(&mut rig, *at, (first..end).map(|id| json!([code, id, {}, "a.b", [id]])));
            let got = hears(&mut rig, receiver);
            assert!(got.iter().map(|it| it[4][0].as_u64()).eq((first..cut).map(Some)), "seed {seed}");
            if code == 48 {
                let errors = hears(&mut rig, *at);
                assert!(errors.iter().map(|it| it[2].as_u64()).eq((cut..end).map(Some)), "seed {seed}");
                assert!(errors.iter().all(|it| it[4] == "wamp.error.unavailable"), "seed {seed}");
                if !got.is_empty() {
                    send_together(&mut rig, receiver, got.iter().map(|it| json!([70, it[1], {}])));
                }
                assert_eq!(hears(&mut rig, *at).len(), got.len(), "seed {seed}");
            }
        }
        let counted: u64 = (0..3).map(|shard| rig.counter(shard, Counter::LimitedAddressMessages)).sum();
        assert!(counted == refused && refused > 0, "seed {seed}: {counted} of {refused}");
        rig.check_empty();
    }
}

#[test]
fn a_run_of_mqtt_messages_is_cut_exactly_at_the_limit() {
    for qos in [Qos::Zero, Qos::One] {
        let mut rig = Rig::new(1, |config| {
            config.listeners[0] = Listener::of(Transport::Mqtt);
            config.limits.address_message_rate_max = 50;
        });
        let connect = || rig::mqtt::hello(Version::V5, "");
        let [publisher, subscriber] = [(); 2].map(|()| rig::mqtt::begin(&mut rig, 0, connect()));
        settle(&mut rig);
        rig.receive(subscriber, &mqtt_subscribe());
        settle(&mut rig);
        rig.pass(Duration::from_secs(1));
        rig.links.iter_mut().for_each(|link| link.got.clear());
        rig.receive(publisher, &encoded(&(1..=80).map(|n| numbered("a/b", qos, n, 0)).collect::<Vec<_>>()));
        settle(&mut rig);
        let delivered = decoded(&rig.links[subscriber].got).into_iter().map(|packet| match packet {
            Packet::Publish(message) => number(&message),
            other => panic!("{other:?}"),
        });
        assert!(delivered.eq(1..=50), "{qos:?}");
        let acks = decoded(&rig.links[publisher].got).into_iter().map(|packet| match packet {
            Packet::Ack(ack, _) => (ack.id, ack.reason),
            other => panic!("{other:?}"),
        });
        let expected = |id| (id, if id <= 50 { Reason::SUCCESS } else { Reason::QUOTA_EXCEEDED });
        assert!(acks.eq((1..=80_u16).filter(|_| qos == Qos::One).map(expected)), "{qos:?}");
        assert_eq!(rig.counter(0, Counter::LimitedAddressMessages), 30);
    }
}

fn mqtt_subscribe() -> Vec<u8> {
    let options = Options { retain_handling: RetainHandling::Never, ..Qos::Zero.into() };
    let filters = vec![("a/b".into(), options)];
    encoded(&[Packet::Subscribe(Subscribe { id: 1, filters, ..Subscribe::default() })])
}

/// Whether two subscribers share the bytes of 64 small messages, which only those of a burst do.
fn is_shared(transport: Transport, rate: u32, is_together: bool) -> bool {
    let (now, mut config) = (Instant::now(), bench::config(0, 1, BootEpoch(1)));
    let is_mqtt = matches!(transport, Transport::Mqtt);
    config.listeners[0] = Listener::of(transport);
    config.limits.address_message_rate_max = rate;
    let mut shard = bench::shard(config, now);
    let (subscribe, publish) = if is_mqtt {
        (mqtt_subscribe(), encoded(&[Packet::Publish(Message::new("a/b", [7; 128], Qos::Zero))]))
    } else {
        let args = bench::args();
        let payload = Payload { args: Some(&args), kwargs: None };
        (
            bench::frame(|out| encode::id_dict_uri(bench::SERIALIZER, out, code::SUBSCRIBE, 1, &[], "a.b")),
            bench::frame(|out| encode::publish(bench::SERIALIZER, out, 2, &[], "a.b", payload)),
        )
    };
    let conns = [0, 1, 2].map(|slot| ConnId { slot: Slot(slot), generation: 1 });
    for conn in conns {
        let mut greeting = if is_mqtt {
            assert!(shard.accept(now, conn, 0, IpAddr::V4(Ipv4Addr::LOCALHOST).into()));
            encoded(&[Packet::Connect(Box::new(rig::mqtt::hello(Version::V5, "")))])
        } else {
            bench::connect(&mut shard, now, conn, &[])
        };
        bench::receive(&mut shard, now, conn, &mut greeting);
        if conn != conns[0] {
            bench::receive(&mut shard, now, conn, &mut subscribe.clone());
        }
    }
    for piece in publish.repeat(64).chunks_mut(publish.len() * if is_together { 64 } else { 1 }) {
        shard.receive(now, conns[0], piece);
    }
    let Some(Output::Send(conn)) = shard.poll() else { panic!("the subscribers get the messages") };
    shard.take_send(conn).segments.iter().any(|segment| matches!(segment, Segment::Shared(_)))
}

#[test]
fn bursts_still_form_under_a_limit() {
    for transport in [Transport::RawSocket, Transport::Mqtt] {
        for rate in [0, 100, 1_000_000] {
            let shared = [false, true].map(|is_together| is_shared(transport, rate, is_together));
            assert_eq!(shared, [false, true], "{transport:?} at {rate}");
        }
    }
}

#[test]
fn shards_share_a_large_limit_and_one_alone_gets_all_of_it() {
    const RATE: u64 = 2_000;
    let mut rig = Rig::new(4, |config| config.limits.address_message_rate_max = RATE as u32);
    let sessions = [0, 1, 2, 3].map(|shard| join(&mut rig, shard, "realm1", ROLES).0);
    let publish = |rig: &mut Rig, shard: usize, count: usize| {
        let before = rig.counter(shard, Counter::LimitedAddressMessages);
        rig.receive(sessions[shard], &frames(&[r#"[16,1,{},"a.b"]"#]).repeat(count));
        rig.run();
        count as u64 - (rig.counter(shard, Counter::LimitedAddressMessages) - before)
    };
    // Three shards take credit and fall idle.
    let first: u64 =
        [(1, 1), (2, 1), (3, 1), (0, 2_100)].map(|(at, n)| publish(&mut rig, at, n)).iter().sum();
    assert!((RATE - RATE / 100..=RATE).contains(&first), "{first}");
    for _ in 0..3 {
        rig.pass(Duration::from_millis(250));
        assert_eq!(publish(&mut rig, 0, 600), RATE / 4);
    }
    for seed in 0..3 {
        let mut rng = Rng::with_seed(seed);
        rig.pass(Duration::from_millis(1_500));
        let total: u64 = (0..30).map(|_| publish(&mut rig, rng.usize(..4), rng.usize(70..130))).sum();
        assert!(total.abs_diff(RATE) <= RATE / 100, "seed {seed}: {total}");
    }
    rig.check_empty();
}

#[test]
fn credit_ends_with_its_limit() {
    let mut rig = rig(RealmLimits { message_rate_max: 1_000_000, ..RealmLimits::default() });
    let (at, _) = log_in(&mut rig, 0, "joe");
    assert_eq!(accepted(&mut rig, at, 1..2), 1);
    limit(&mut rig, RealmLimits { message_rate_max: 5, ..RealmLimits::default() });
    rig.pass(Duration::from_secs(1));
    assert_eq!(accepted(&mut rig, at, 2..12), 5);
    rig.check_empty();
}
