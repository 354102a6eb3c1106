//! Messages that come together have the effect that they have one by one.

use super::{frames, join, messages};
use codec::transport::{Framing, rawsocket, upgrade, write_client_message};
use codec::wamp::{OwnedValue, Serializer};
use fastrand::Rng;
use model::metrics::Counter;
use rig::Rig;
use serde_json::{Value, json};

const SERIALIZERS: [Serializer; 3] = [Serializer::Json, Serializer::MsgPack, Serializer::Cbor];

struct Client {
    at: usize,
    framing: Framing,
    serializer: Serializer,
    requests: u64,
}

impl Client {
    fn join(rig: &mut Rig, rng: &mut Rng, realm: &str, usual: Serializer, shard: usize) -> Self {
        let serializer = if rng.u8(..5) > 0 { usual } else { SERIALIZERS[rng.usize(..3)] };
        let framing = if rng.bool() { Framing::RawSocket } else { Framing::WebSocket };
        let at = rig.connect(shard, framing as usize).expect("there is room");
        let message_bytes_max = if rng.u8(..8) == 0 { 1 << 9 } else { 1 << 24 };
        let mut bytes = Vec::new();
        match framing {
            Framing::RawSocket => {
                bytes.extend(rawsocket::write(rawsocket::Handshake { serializer, message_bytes_max }))
            }
            _ => upgrade::write_request("node", "/ws", serializer, [1; 16], &mut bytes),
        }
        let client = Self { at, framing, serializer, requests: 0 };
        let hello =
            json!([1, realm, {"roles": {"caller": {}, "callee": {}, "publisher": {}, "subscriber": {}}}]);
        rig.receive(at, &[bytes, client.frame(&client.encode(&hello))].concat());
        client
    }

    fn encode(&self, message: &Value) -> Vec<u8> {
        OwnedValue::decode(Serializer::Json, message.to_string().as_bytes())
            .unwrap()
            .to_bytes(self.serializer)
    }

    fn frame(&self, message: &[u8]) -> Vec<u8> {
        let mut frame = Vec::new();
        write_client_message(self.framing, self.serializer, message, [1, 2, 3, 4], &mut frame);
        frame
    }
}

/// Lets the calls of sessions that have ended end too.
fn settle(rig: &mut Rig) {
    for _ in 0..4 {
        rig.pass(std::time::Duration::ZERO);
        rig.run();
    }
}

/// Runs a history from a seed. Returns what each client got, and some counters.
fn run(seed: u64, together: bool) -> (Vec<Vec<u8>>, [u64; 5]) {
    let (mut rng, mut cuts) = (Rng::with_seed(seed), Rng::with_seed(seed));
    let mut rig = Rig::new(2, |config| {
        (config.limits.calls_pending_max, config.limits.invocations_pending_max) = (200, 300);
    });
    let (realm, usual) = (["realm1", "strict"][seed as usize % 2], SERIALIZERS[seed as usize % 3]);
    let join = |_| {
        let shard = usize::from(rng.u8(..3) == 0);
        Client::join(&mut rig, &mut rng, realm, usual, shard)
    };
    let mut clients: Vec<_> = (0..4).map(join).collect();
    let is_varied = seed % 4 >= 2;
    // Client 0 is the callee.
    let (mut called, mut answered) = (0, 0);
    for step in 0..30 {
        let (who, code, count) = match (step, rng.u8(..3)) {
            (0, _) => (0, 64, 1),
            (1..5, _) => (rng.usize(..4), 32, 1),
            (_, 0) => (0, 70, rng.u64(..=called - answered)),
            (_, kind) => (rng.usize(..4), if kind == 1 { 16 } else { 48 }, rng.u64(1..140)),
        };
        let (client, shape, bytes_max) = (&mut clients[who], rng.usize(..4), [20, 700][rng.usize(..2)]);
        let mut frames = Vec::new();
        for _ in 0..count {
            let id = if code == 70 { &mut answered } else { &mut client.requests };
            *id += u64::from(rng.u32(..3_000) > 0);
            let options = match (code, rng.u8(..40)) {
                (32, ..4) => json!({"match": "prefix"}),
                (32, _) if is_varied => json!({"match": "prefix"}),
                (16 | 48, 0) => json!({"timeout": 9_000, "exclude_me": false}),
                _ => json!({}),
            };
            let uri = match (code, rng.u8(..40)) {
                (_, 0) => "a.c",
                (16, 1..) if is_varied => {
                    ["a.b", "a.b.1", "a.b.22", "a.b.\"é\"", "a.b.of.a.long.name.in.a.str8"][rng.usize(..5)]
                }
                _ => "a.b",
            };
            called += u64::from(code == 48 && uri == "a.b" && called - answered < 100);
            let id = if code == 70 { answered } else { client.requests };
            let mut message = vec![json!(code), json!(id), options];
            message.extend((code != 70).then(|| json!(uri)));
            let args = json!(["x".repeat(rng.usize(..bytes_max)), rng.i64(..) >> rng.u8(..64), 0.5]);
            let shapes = [
                vec![],
                vec![args.clone()],
                vec![args, json!({"k": [1]})],
                vec![json!(null), json!({"k": 1})],
            ];
            let shape = if rng.u8(..40) > 0 { shape } else { rng.usize(..4) };
            message.extend(shapes[if step < 5 { 0 } else { shape }].clone());
            let mut bytes = client.encode(&message.into());
            if rng.u32(..1_500) == 0 {
                let at = rng.usize(..bytes.len());
                bytes[at] = rng.u8(..);
            }
            frames.push(client.frame(&bytes));
        }
        if together {
            frames = frames.concat().chunks(cuts.usize(500..40_000)).map(<[u8]>::to_vec).collect();
        }
        frames.iter().for_each(|bytes| rig.receive(client.at, bytes));
        settle(&mut rig);
    }
    let got = rig.links.iter_mut().map(|link| std::mem::take(&mut link.got)).collect();
    let counters =
        [Counter::Publishes, Counter::Events, Counter::Calls, Counter::Results, Counter::MessagesSent];
    let counters = counters.map(|counter| rig.counter(0, counter) + rig.counter(1, counter));
    rig.close_all();
    settle(&mut rig);
    rig.check_empty();
    (got, counters)
}

#[test]
fn clients_get_the_same_bytes_whether_messages_come_together_or_not() {
    let (mut compared, mut results) = (0, 0);
    for seed in 0..36 {
        let [(one_by_one, counted), (together, counters)] = [false, true].map(|together| run(seed, together));
        assert_eq!(counted, counters, "seed {seed}");
        // The calls of a callee that was aborted end in any order.
        let canceled =
            |got: &Vec<u8>| got.windows(8).position(|it| it == b"canceled").map(|at| at.saturating_sub(40));
        for (one, other) in one_by_one.iter().zip(&together) {
            let end = canceled(one).unwrap_or(one.len());
            assert!(one.len() == other.len() && one[..end] == other[..end], "seed {seed}");
            compared += end;
        }
        results += counters[3];
    }
    assert!(compared > 2_000_000 && results > 3_000, "{compared} bytes, {results} results");
}

#[test]
fn a_slow_subscriber_is_told_how_many_events_of_shared_bursts_it_lost() {
    let mut rig = Rig::new(1, |config| config.slow_receiver.queue_max = 64 << 10);
    let [publisher, slow, quick] = [(); 3].map(|()| join(&mut rig, 0, "realm1", r#"{"subscriber":{}}"#).0);
    for at in [slow, quick] {
        rig.receive(at, &frames(&[r#"[32,1,{},"a.b"]"#]));
        rig.run();
        messages(&mut rig, at);
    }
    rig.links[slow].stuck = true;
    for first in (0..5_000).step_by(100) {
        let burst: Vec<_> =
            (first..first + 100).map(|n| frames(&[&format!(r#"[16,1,{{}},"a.b",[{n}]]"#)])).collect();
        rig.receive(publisher, &burst.concat());
        rig.run();
    }
    rig.links[slow].stuck = false;
    rig.run();
    let (events, mut next) = (messages(&mut rig, slow), 0);
    for event in events.iter().map(|text| serde_json::from_str::<Value>(text).unwrap()) {
        next += event[3]["_dropped"].as_u64().unwrap_or(0) + 1;
        assert_eq!(event[4][0], next - 1);
    }
    assert!(next == 5_000 && events.len() < 2_500 && messages(&mut rig, quick).len() == 5_000);
}

#[test]
fn a_burst_of_calls_from_another_shard_can_be_disclosed_and_canceled() {
    let mut rig = Rig::new(2, |_| {});
    let roles = r#"{"caller":{},"callee":{"features":{"call_canceling":true}}}"#;
    let [(callee, _), (caller, _)] = [0, 1].map(|shard| join(&mut rig, shard, "realm1", roles));
    let mut exchange = |from, texts: &[&str], to| {
        rig.receive(from, &frames(texts));
        settle(&mut rig);
        messages(&mut rig, to).iter().map(|text| serde_json::from_str(text).unwrap()).collect::<Vec<Value>>()
    };
    exchange(callee, &[r#"[64,1,{},"a.b"]"#, r#"[64,2,{"disclose_caller":true},"a.c"]"#], callee);
    let calls = [r#"[48,1,{},"a.b",[1]]"#, r#"[48,2,{},"a.b",[2]]"#, r#"[48,3,{},"a.b",[3]]"#];
    assert_eq!(exchange(caller, &calls, callee).len(), 3);
    let interrupts = exchange(caller, &[r#"[49,2,{"mode":"killnowait"}]"#], callee);
    assert_eq!((&interrupts[0][0], &interrupts[0][1]), (&json!(69), &json!(2)));
    let answers = exchange(callee, &["[70,1,{},[1]]", "[70,2,{},[2]]", "[70,3,{},[3]]"], caller);
    assert_eq!(answers[0][4], "wamp.error.canceled");
    assert_eq!(answers[1..], [json!([50, 1, {}, [1]]), json!([50, 3, {}, [3]])]);
    let disclosed = exchange(caller, &[r#"[48,4,{},"a.c"]"#, r#"[48,5,{},"a.c"]"#], callee);
    assert!(disclosed.len() == 2 && disclosed.iter().all(|it| it[3]["caller"].is_u64()), "{disclosed:?}");
    rig.close_all();
    settle(&mut rig);
    rig.check_empty();
}

#[test]
fn large_events_reach_several_shards_whole_and_in_order_among_small_ones() {
    let mut rig = Rig::new(3, |_| {});
    let subscribers = [0, 1, 2].map(|shard| join(&mut rig, shard, "realm1", r#"{"subscriber":{}}"#).0);
    for at in subscribers {
        rig.receive(at, &frames(&[r#"[32,1,{},"a.b"]"#]));
        rig.run();
        messages(&mut rig, at);
    }
    let publisher = join(&mut rig, 0, "realm1", r#"{"publisher":{}}"#).0;
    // The second round uses the memory of the first.
    for letter in ["x", "y"] {
        let payloads = [(5_000, 0), (3, 3), (0, 6_000), (3_000, 3_000), (7, 0), (140_000, 9)]
            .map(|(args, kwargs)| [json!([letter.repeat(args)]), json!({"k": "z".repeat(kwargs)})]);
        for [args, kwargs] in &payloads {
            rig.receive(publisher, &frames(&[&json!([16, 1, {}, "a.b", args, kwargs]).to_string()]));
        }
        rig.run();
        for at in subscribers {
            let payload = |text: &String| serde_json::from_str::<Vec<Value>>(text).unwrap().split_off(4);
            assert!(messages(&mut rig, at).iter().map(payload).eq(payloads.clone()));
        }
    }
}
