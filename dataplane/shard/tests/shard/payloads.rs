//! Payloads that some libraries write and others refuse, and messages that are nested too deeply or are too
//! long: one message suffers at most, never a session. Each history in both degrees of strictness, with the
//! peers on one shard, on two, and on two nodes.

use super::places::everywhere;
use super::{HELLO, RAWSOCKET, connect, connect_with, frames, hello, messages, session};
use base::limits::{DEPTH_MAX, LOGIN_MESSAGE_BYTES_MAX, REQUEST_DEPTH_MAX};
use codec::transport::rawsocket::{self, Handshake};
use codec::wamp::{Serializer, transcode};
use rig::Rig;

const ROLES: &str = r#"{"publisher":{"features":{"payload_transparency":true}},"subscriber":{},
    "caller":{"features":{"payload_transparency":true}},"callee":{"features":{"payload_transparency":true}}}"#;

/// A client that sends and receives in any serializer what is written here as JSON.
struct Peer {
    at: usize,
    serializer: Serializer,
    last: u64,
}

impl Peer {
    fn join(rig: &mut Rig, shard: usize, realm: &str, serializer: Serializer) -> Self {
        let at = rig.connect(shard, RAWSOCKET).expect("there is room");
        rig.receive(at, &rawsocket::write(Handshake { serializer, message_bytes_max: 1 << 24 }));
        let mut peer = Self { at, serializer, last: 0 };
        assert!(peer.says(rig, &hello(realm, ROLES))[0].starts_with("[2,"));
        peer
    }

    /// Sends a message and hears what comes.
    fn says(&mut self, rig: &mut Rig, message: &str) -> Vec<String> {
        let mut bytes = Vec::new();
        transcode::value(Serializer::Json, message.as_bytes(), self.serializer, &mut bytes).expect("JSON");
        self.sends(rig, &bytes)
    }

    fn sends(&mut self, rig: &mut Rig, message: &[u8]) -> Vec<String> {
        rig.receive(self.at, &[&(message.len() as u32).to_be_bytes(), message].concat());
        rig.run();
        self.hears(rig)
    }

    fn hears(&self, rig: &mut Rig) -> Vec<String> {
        assert!(rig.links[self.at].open, "the session is there");
        let got = std::mem::take(&mut rig.links[self.at].got);
        let mut rest = if got.first() == Some(&0x7f) { &got[4..] } else { &got[..] };
        let mut messages = Vec::new();
        while let Some((head, after)) = rest.split_first_chunk::<4>() {
            let (message, after) = after.split_at((u32::from_be_bytes(*head) & 0x00ff_ffff) as usize);
            let mut json = Vec::new();
            transcode::value(self.serializer, message, Serializer::Json, &mut json).expect("well formed");
            messages.push(String::from_utf8(json).expect("JSON"));
            rest = after;
        }
        messages
    }

    /// A request and its one answer; `REQ` stands for its id.
    fn asks(&mut self, rig: &mut Rig, message: &str) -> String {
        self.last += 1;
        let mut got = self.says(rig, &message.replace("REQ", &self.last.to_string()));
        assert_eq!(got.len(), 1, "{message}: {got:?}");
        got.remove(0)
    }
}

/// The elements after the ids of an EVENT or an INVOCATION.
fn tail(message: &str) -> &str {
    message.splitn(4, ',').nth(3).expect("two ids")
}

/// A callee with one procedure and a subscriber of one topic, and who calls and publishes.
struct World {
    rig: Rig,
    server: Peer,
    client: Peer,
    invocations: u64,
}

const SERIALIZERS: [(Serializer, Serializer); 4] = [
    (Serializer::Json, Serializer::Json),
    (Serializer::MsgPack, Serializer::MsgPack),
    (Serializer::Json, Serializer::Cbor),
    (Serializer::Cbor, Serializer::MsgPack),
];

/// Every place, degree and pair of serializers of client and server.
fn all(history: impl Fn(&mut World)) {
    everywhere(|place, realm| {
        for (client, server) in SERIALIZERS {
            let mut rig = place.rig(|_| {});
            let mut server = Peer::join(&mut rig, place.second, realm, server);
            assert!(server.asks(&mut rig, r#"[64,REQ,{},"com.example.p"]"#).starts_with("[65,"));
            assert!(server.asks(&mut rig, r#"[32,REQ,{},"com.example.a"]"#).starts_with("[33,"));
            let client = Peer::join(&mut rig, place.first, realm, client);
            let mut world = World { rig, server, client, invocations: 0 };
            history(&mut world);
            // Both are still of use.
            world.answers("{}", "[1]", r#"[70,INV,{},[2]]"#, "{},[2]]");
            world.rig.check_empty();
        }
    });
}

impl World {
    /// Publishes, and says what the subscriber gets from the details on.
    fn event(&mut self, options: &str, payload: &str) -> Vec<String> {
        let options = options.replacen('{', r#"{"acknowledge":true,"#, 1).replace(",}", "}");
        let publish = format!(r#"[16,REQ,{options},"com.example.a",{payload}]"#);
        let answer = self.client.asks(&mut self.rig, &publish);
        assert!(answer.starts_with("[17,"), "{answer}");
        self.server.hears(&mut self.rig).iter().map(|event| tail(event).to_owned()).collect()
    }

    /// Calls, and says what the callee gets from the details on.
    fn call(&mut self, options: &str, payload: &str) -> String {
        self.client.last += 1;
        let call = format!(r#"[48,{},{options},"com.example.p",{payload}]"#, self.client.last);
        assert_eq!(self.client.says(&mut self.rig, &call), Vec::<String>::new());
        self.invocations += 1;
        let got = self.server.hears(&mut self.rig);
        assert_eq!(got.len(), 1, "{got:?}");
        tail(&got[0]).to_owned()
    }

    /// Calls, has the callee answer, and checks what the caller gets behind the id of its request. `INV`
    /// stands for the invocation.
    fn answers(&mut self, options: &str, payload: &str, answer: &str, expected: &str) {
        self.call(options, payload);
        let answer = answer.replace("INV", &self.invocations.to_string());
        assert_eq!(self.server.says(&mut self.rig, &answer), Vec::<String>::new());
        self.caller_hears(expected);
    }

    fn caller_hears(&mut self, expected: &str) {
        let got = self.client.hears(&mut self.rig);
        let begins = [format!("[50,{},", self.client.last), format!("[8,48,{},", self.client.last)];
        let rest = begins.iter().find_map(|begins| got.first()?.strip_prefix(begins));
        assert_eq!((got.len(), rest), (1, Some(expected)), "{got:?}");
    }
}

#[test]
fn half_an_emoji_passes() {
    all(|world| {
        let (client, server) = (world.client.serializer, world.server.serializer);
        // The helpers here write JSON; so do these peers, or they see what it was replaced by.
        let is_json = [client, server] == [Serializer::Json; 2];
        let expected = if is_json { r#"["\ud83d"]]"# } else { "[\"\u{fffd}\"]]" };
        assert_eq!(world.event("{}", r#"["\ud83d"]"#), [format!("{{}},{expected}")]);
        assert_eq!(world.call("{}", r#"["\ud83d"]"#), format!("{{}},{expected}"));
        let answer = format!(r#"[70,{},{{}},["\ud83d"]]"#, world.invocations);
        assert_eq!(world.server.says(&mut world.rig, &answer), Vec::<String>::new());
        world.caller_hears(&format!("{{}},{expected}"));
    });
}

#[test]
fn numbers_that_json_does_not_have_reach_receivers_as_null() {
    everywhere(|place, realm| {
        let mut rig = place.rig(|_| {});
        let subscribe = r#"[32,1,{},"com.example.a"]"#;
        let subscriber = connect(&mut rig, place.second, &[&hello(realm, ROLES), subscribe]);
        let publisher = connect(&mut rig, place.first, &[&hello(realm, ROLES)]);
        rig.run();
        messages(&mut rig, subscriber);
        let publish = |id| format!(r#"[16,{id},{{}},"com.example.a",[NaN,{{"a":-Infinity,"NaN":1}}]]"#);
        rig.receive(publisher, &frames(&[&publish(1), &publish(2)]));
        rig.run();
        let events = messages(&mut rig, subscriber);
        let payloads: Vec<&str> = events.iter().map(|event| tail(event)).collect();
        assert_eq!(payloads, [r#"{},[null,{"a":null,"NaN":1}]]"#; 2]);
        assert!(rig.links[publisher].open);
        rig.check_empty();
    });
}

#[test]
fn keys_that_are_no_strings_reach_receivers_as_text_or_fail_their_request() {
    all(|world| {
        let (integers, lists): (&[u8], &[u8]) = match world.client.serializer {
            // Below the arguments, {1: "a"} and {[]: 1}.
            Serializer::MsgPack => (b"\x91\x81\x01\xa1a", b"\x91\x81\x90\x01"),
            Serializer::Cbor => (b"\x81\xa1\x01\x61a", b"\x81\xa1\x80\x01"),
            Serializer::Json => return,
        };
        let call = |id: u64, args: &[u8]| {
            let head = format!(r#"[48,{id},{{}},"com.example.p"]"#);
            let mut message = Vec::new();
            transcode::value(Serializer::Json, head.as_bytes(), world.client.serializer, &mut message)
                .unwrap();
            message[0] += 1;
            [&message, args].concat()
        };
        let (first, second) = (call(1, integers), call(2, lists));
        world.client.last = 2;
        world.invocations = 1;
        assert_eq!(world.client.sends(&mut world.rig, &first), Vec::<String>::new());
        assert_eq!(tail(&world.server.hears(&mut world.rig)[0]), r#"{},[{"1":"a"}]]"#);
        assert_eq!(world.server.says(&mut world.rig, "[70,1,{}]"), Vec::<String>::new());
        assert_eq!(world.client.hears(&mut world.rig), ["[50,1,{}]"]);
        let refused = world.client.sends(&mut world.rig, &second);
        let text = "the key of a dictionary is not a string";
        assert_eq!(refused, [format!(r#"[8,48,2,{{}},"wamp.error.invalid_argument",["{text}"]]"#)]);
    });
}

#[test]
fn payloads_of_a_codec_pass_with_their_attributes() {
    const CODEC: &str = r#"{"enc_algo":"cryptobox","enc_key":"k","enc_serializer":"msgpack"}"#;
    const OPAQUE: &str = r#""\u0000gqVjb2xvcg==""#;
    all(|world| {
        let expected = format!("{CODEC},{OPAQUE}]");
        assert_eq!(world.event(CODEC, OPAQUE), std::slice::from_ref(&expected));
        assert_eq!(world.event(CODEC, r#""text""#), [format!(r#"{CODEC},"text"]"#)]);
        assert_eq!(world.call(CODEC, OPAQUE), expected);
        let answer = format!("[70,{},{CODEC},{OPAQUE}]", world.invocations);
        assert_eq!(world.server.says(&mut world.rig, &answer), Vec::<String>::new());
        world.caller_hears(&expected);
        let error = format!(r#"[8,68,INV,{CODEC},"com.example.e",{OPAQUE}]"#);
        world.answers("{}", "[]", &error, &format!(r#"{CODEC},"com.example.e",{OPAQUE}]"#));
        // A later subscriber gets the retained event.
        assert_eq!(
            world.event(&CODEC.replacen('{', r#"{"retain":true,"#, 1), OPAQUE),
            std::slice::from_ref(&expected)
        );
        let subscribe = r#"[32,REQ,{"get_retained":true},"com.example.a"]"#;
        world.server.last += 1;
        let subscribe = subscribe.replace("REQ", &world.server.last.to_string());
        let got = world.server.says(&mut world.rig, &subscribe);
        let expected = expected.replacen('}', r#","retained":true}"#, 1);
        assert_eq!(got.last().map(|event| tail(event)), Some(&*expected), "{got:?}");
    });
}

/// A list of lists, `levels` deep.
fn nested(levels: usize) -> String {
    "[".repeat(levels) + &"]".repeat(levels)
}

#[test]
fn nesting_beyond_the_limit_fails_its_request_and_a_callee_may_wrap_what_it_was_given() {
    all(|world| {
        // The message is the first level.
        let deepest = nested(REQUEST_DEPTH_MAX - 1);
        assert_eq!(world.call("{}", &deepest), format!("{{}},{deepest}]"));
        let wrapped = format!(r#"[{{"echo":{deepest}}}]"#);
        let answer = format!("[70,{},{{}},{wrapped}]", world.invocations);
        assert_eq!(world.server.says(&mut world.rig, &answer), Vec::<String>::new());
        world.caller_hears(&format!("{{}},{wrapped}]"));

        let error = format!(
            r#"{{}},"wamp.error.invalid_argument",["nested deeper than {REQUEST_DEPTH_MAX} levels"]]"#
        );
        let too_deep = nested(REQUEST_DEPTH_MAX);
        let got = world.client.asks(&mut world.rig, &format!(r#"[48,REQ,{{}},"com.example.p",{too_deep}]"#));
        assert_eq!(got, format!("[8,48,{},{error}", world.client.last));
        let publish = format!(r#"[16,REQ,{{"acknowledge":true}},"com.example.a",{too_deep}]"#);
        let got = world.client.asks(&mut world.rig, &publish);
        assert_eq!(got, format!("[8,16,{},{error}", world.client.last));
        world.client.last += 1;
        let publish = format!(r#"[16,{},{{}},"com.example.a",{too_deep}]"#, world.client.last);
        assert_eq!(
            world.client.says(&mut world.rig, &publish),
            Vec::<String>::new(),
            "nobody waits for an answer"
        );

        if world.server.serializer != Serializer::Json {
            // The helpers here could not write it.
            return;
        }
        let answer = format!("[70,INV,{{}},{}]", nested(DEPTH_MAX));
        let text = format!("the callee's answer: nested deeper than {DEPTH_MAX} levels");
        let error = format!(r#"{{}},"wamp.error.invalid_argument",["{text}"]]"#);
        world.answers("{}", "[]", &answer, &error);
    });
}

#[test]
fn a_message_over_the_limit_fails_its_request() {
    everywhere(|place, realm| {
        let mut rig = place.rig(|config| config.listeners[RAWSOCKET].message_max = 1_000);
        let register = r#"[64,1,{},"com.example.p"]"#;
        let callee = connect(&mut rig, place.second, &[&hello(realm, ROLES), register]);
        let caller = connect(&mut rig, place.first, &[&hello(realm, ROLES)]);
        rig.run();
        messages(&mut rig, callee);
        messages(&mut rig, caller);
        let long = "x".repeat(20_000);
        let call = format!(r#"[48,1,{{}},"com.example.p",["{long}"]]"#);
        let publish = format!(r#"[16,2,{{"acknowledge":true}},"com.example.a",["{long}"]]"#);
        let stream = frames(&[&call, &publish, r#"[48,3,{},"com.example.p"]"#]);
        for piece in stream.chunks(7_000) {
            rig.receive(caller, piece);
        }
        rig.run();
        let text = "a message is over the limit of 1000 bytes";
        let error = format!(r#"{{}},"wamp.error.payload_size_exceeded",["{text}"]]"#);
        assert_eq!(messages(&mut rig, caller), [format!("[8,48,1,{error}"), format!("[8,16,2,{error}")]);
        rig.receive(callee, &frames(&[&format!(r#"[70,1,{{}},["{long}"]]"#)]));
        rig.run();
        let error = error.replace(text, &format!("the callee's answer: {text}"));
        assert_eq!(messages(&mut rig, caller), [format!("[8,48,3,{error}")]);
        rig.receive(caller, &frames(&[r#"[48,4,{},"com.example.p"]"#]));
        rig.run();
        assert_eq!(messages(&mut rig, callee).len(), 2, "it is there, and called again");
        // A message that is no request ends the session.
        rig.receive(caller, &frames(&[&" ".repeat(20_000)]));
        rig.run();
        assert!(messages(&mut rig, caller)[0].contains("wamp.error.protocol_violation"));
        rig.check_empty();
    });
}

#[test]
fn clients_that_take_short_messages_get_short_ones() {
    everywhere(|place, realm| {
        let mut rig = place.rig(|_| {});
        let register = r#"[64,1,{},"com.example.p"]"#;
        let callee = connect(&mut rig, place.second, &[&hello(realm, ROLES), register]);
        let caller = connect_with(&mut rig, place.first, &[&hello(realm, ROLES)], 512);
        rig.run();
        let welcome = messages(&mut rig, caller);
        session(&welcome);
        assert!(welcome[0].len() <= 512 && welcome[0].contains(r#""roles":{"broker":{},"dealer":{}}"#));
        rig.receive(caller, &frames(&[r#"[48,1,{},"com.example.p"]"#]));
        rig.run();
        rig.receive(callee, &frames(&[&format!(r#"[70,1,{{}},["{}"]]"#, "x".repeat(512))]));
        rig.run();
        let text = "the answer is longer than the 512 bytes that this client takes";
        let error = format!(r#"[8,48,1,{{}},"wamp.error.payload_size_exceeded",["{text}"]]"#);
        assert_eq!(messages(&mut rig, caller), [error]);
        let register = r#"[64,1,{},"com.example.q"]"#;
        connect_with(&mut rig, place.first, &[&hello(realm, ROLES), register], 512);
        rig.run();
        let call = format!(r#"[48,2,{{}},"com.example.q",["{}"]]"#, "x".repeat(512));
        rig.receive(caller, &frames(&[&call]));
        rig.run();
        let text = "the call is longer than the 512 bytes that the callee takes";
        let error = format!(r#"[8,48,2,{{}},"wamp.error.payload_size_exceeded",["{text}"]]"#);
        assert_eq!(messages(&mut rig, caller), [error]);
        rig.check_empty();
    });
}

#[test]
fn a_long_hello_is_taken_in_one_piece_or_in_many() {
    let token = "t".repeat(LOGIN_MESSAGE_BYTES_MAX - HELLO.len() - 21);
    let long = HELLO.replace("{\"roles\"", &format!("{{\"authextra\":{{\"t\":\"{token}\"}},\"roles\""));
    assert_eq!(long.len(), LOGIN_MESSAGE_BYTES_MAX);
    let mut rig = Rig::new(1, |_| {});
    for piece in [long.len() + 8, 1_000] {
        let at = connect(&mut rig, 0, &[]);
        frames(&[&long]).chunks(piece).for_each(|piece| rig.receive(at, piece));
        rig.run();
        session(&messages(&mut rig, at));
    }
    let at = connect(&mut rig, 0, &[&format!("{long}{}", " ".repeat(100))]);
    rig.run();
    assert!(messages(&mut rig, at)[0].contains("wamp.error.protocol_violation"));
    rig.check_empty();
}

#[test]
fn long_logins_take_half_of_the_places_at_most() {
    const PLACES: u32 = 32;
    let mut rig = Rig::new(1, |config| config.limits.logins_pending_max = PLACES);
    let head = 60_000_u32.to_be_bytes();
    let begin = |rig: &mut Rig| {
        let at = connect(rig, 0, &[]);
        rig.receive(at, &[&head[..], &[b' '; 40_000]].concat());
        rig.run();
        at
    };
    // 40,000 bytes take nine places besides the login's own.
    let first = begin(&mut rig);
    let second = begin(&mut rig);
    assert!(rig.links[first].open && !rig.links[first].shut);
    assert!(messages(&mut rig, second)[0].contains("wamp.error.unavailable"));
    // Others log in all the while, and when the first has ended there is room again.
    let short = connect(&mut rig, 0, &[HELLO]);
    rig.run();
    session(&messages(&mut rig, short));
    rig.close(first);
    let third = begin(&mut rig);
    assert!(rig.links[third].open && !rig.links[third].shut);
    rig.close_all();
    let logins = (0..PLACES).map(|_| rig.connect(0, RAWSOCKET).is_some()).filter(|taken| *taken).count();
    assert_eq!(logins, PLACES as usize, "no place is lost");
    rig.check_empty();
}
