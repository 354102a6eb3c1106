use super::*;
use base::ids::{Match, RealmId, RouteKind};
use model::security::order::Reply;
use model::security::{RealmSecurity, SecurityChange};
use model::uplink::{Answer, Claim, Request, RetainedTopic};

const DRAIN: Duration = Duration::from_secs(10);

fn uplink(shards: usize, now: Instant) -> Uplink {
    let identity = Identity {
        epoch: BootEpoch(1),
        pid: 2,
        shards,
        version: "v".to_owned(),
        listeners: vec![],
        drain: DrainSettings { timeout: DRAIN, ..DrainSettings::default() },
    };
    Uplink::new(identity, now)
}

fn established(shards: usize, now: Instant) -> Uplink {
    let mut uplink = uplink(shards, now);
    uplink.connected(now);
    uplink.received(now, Down::Welcome { protocol: LINK_PROTOCOL, pid: 1 });
    frames(&mut uplink);
    outputs(&mut uplink);
    uplink
}

fn frames(uplink: &mut Uplink) -> Vec<Up> {
    let mut ups = Vec::new();
    while let Some(frame) = uplink.frame() {
        ups.push(Up::decode(frame).unwrap());
        uplink.frame_sent();
    }
    ups
}

fn outputs(uplink: &mut Uplink) -> Vec<String> {
    std::iter::from_fn(|| uplink.poll().map(|output| format!("{output:?}"))).collect()
}

#[test]
fn nothing_but_the_greeting_is_sent_before_welcome() {
    let now = Instant::now();
    let mut uplink = uplink(1, now);
    assert!(uplink.connect_due(now));
    uplink.connected(now);
    let metrics = Box::default();
    uplink.reported(now, FeedUp::Stats { shard: ShardId(0), cpu: 0, metrics });
    uplink.reported(now, FeedUp::ClaimsReset { shard: ShardId(0) });
    uplink.reported(now, FeedUp::Taken { shard: ShardId(0), version: SnapshotVersion(4) });
    let sent = frames(&mut uplink);
    assert!(matches!(sent[..], [Up::Hello { .. }, Up::Listening { .. }]), "{sent:?}");
    uplink.received(now, Down::Welcome { protocol: LINK_PROTOCOL, pid: 1 });
    assert_eq!(frames(&mut uplink), [Up::Taken { version: SnapshotVersion(4) }]);
    assert_eq!(outputs(&mut uplink), ["Shards(Linked(UplinkId(1)))", "Shards(Stats)"]);
}

#[test]
fn metrics_are_asked_for_once_a_second_while_linked() {
    let now = Instant::now();
    let mut uplink = established(1, now);
    uplink.timeout(now + STATS_INTERVAL - Duration::from_millis(1));
    assert!(outputs(&mut uplink).is_empty());
    assert_eq!(uplink.deadline(), now + STATS_INTERVAL);
    uplink.timeout(now + STATS_INTERVAL);
    assert_eq!(outputs(&mut uplink), ["Shards(Stats)"]);
    uplink.disconnected(now + STATS_INTERVAL);
    assert_eq!(outputs(&mut uplink), ["Shards(LinkLost)"]);
    uplink.timeout(now + STATS_INTERVAL * 5);
    assert!(outputs(&mut uplink).is_empty());
}

#[test]
fn connecting_is_retried_forever() {
    let mut now = Instant::now();
    let mut uplink = uplink(1, now);
    for _ in 0..100 {
        assert!(uplink.connect_due(now));
        uplink.connect_failed(now);
        assert!(!uplink.connect_due(now));
        assert_eq!(uplink.deadline(), now + RETRY_INTERVAL);
        now += RETRY_INTERVAL;
    }
}

#[test]
fn a_silent_control_plane_is_disconnected() {
    let now = Instant::now();
    let mut uplink = uplink(1, now);
    uplink.connected(now);
    assert_eq!(uplink.deadline(), now + WELCOME_TIMEOUT);
    uplink.timeout(now + WELCOME_TIMEOUT);
    assert!(outputs(&mut uplink)[0].contains("did not send Welcome"));
    assert!(uplink.connect_due(now + WELCOME_TIMEOUT + REFUSED_INTERVAL));
}

#[test]
fn an_unsupported_protocol_closes_the_uplink() {
    let now = Instant::now();
    let mut uplink = uplink(1, now);
    uplink.connected(now);
    uplink.received(now, Down::Welcome { protocol: LINK_PROTOCOL + 1, pid: 1 });
    assert!(outputs(&mut uplink)[0].contains("link protocol"));
}

fn offered_protocol(uplink: &mut Uplink) -> u32 {
    let [Up::Hello { protocol, .. }, ..] = frames(uplink)[..] else { panic!("no hello") };
    protocol
}

#[test]
fn a_control_plane_older_than_0_1_0_is_left_with_advice() {
    let now = Instant::now();
    let reason = "link protocol 9, this control plane speaks 4".to_owned();
    for answer in [Down::Refuse { reason }, Down::Welcome { protocol: LINK_PROTOCOL_MIN - 1, pid: 1 }] {
        let mut uplink = uplink(1, now);
        uplink.connected(now);
        uplink.received(now, answer);
        assert!(matches!(&outputs(&mut uplink)[..], [close] if close.contains("release 0.1.0 first")));
        // The next control plane may be of this release.
        uplink.connected(now + REFUSED_INTERVAL);
        assert_eq!(offered_protocol(&mut uplink), LINK_PROTOCOL);
    }
}

#[test]
fn a_refused_data_plane_tries_again_later() {
    let now = Instant::now();
    let mut uplink = uplink(1, now);
    uplink.connected(now);
    uplink.received(now, Down::Refuse { reason: "a data plane is linked already (pid 7)".into() });
    assert!(!uplink.connect_due(now));
    uplink.connected(now + REFUSED_INTERVAL);
    assert_eq!(offered_protocol(&mut uplink), LINK_PROTOCOL);
    uplink.received(now, Down::Welcome { protocol: LINK_PROTOCOL, pid: 1 });
    assert!(uplink.is_established());
}

#[test]
fn frames_out_of_turn_close_the_uplink() {
    let now = Instant::now();
    let mut early = uplink(1, now);
    early.connected(now);
    early.received(now, Down::Drain);
    assert!(outputs(&mut early)[0].contains("out of turn"));
    let mut twice = established(1, now);
    twice.received(now, Down::Welcome { protocol: LINK_PROTOCOL, pid: 1 });
    assert!(outputs(&mut twice)[1].contains("out of turn"));
}

#[test]
fn claims_too_long_for_a_frame_are_split_and_keep_their_numbers() {
    let now = Instant::now();
    let mut uplink = established(1, now);
    let shard = ShardId(0);
    let uri = |n: usize| format!("{n:0>1000}");
    let claims: Vec<Claim> = (0..301)
        .map(|n| Claim::Unrouted {
            realm: RealmId(1),
            kind: RouteKind::Procedure,
            policy: Match::Exact,
            uri: uri(n),
        })
        .collect();
    uplink.reported(now, FeedUp::ClaimsReset { shard });
    uplink.reported(now, FeedUp::Claims { shard, first_seq: 10, claims: claims.clone() });
    let mut seen = Vec::new();
    let sent = frames(&mut uplink);
    assert!(sent.len() > 5);
    for up in &sent[1..] {
        assert!(up.encode().len() <= LINK_FRAME_BYTES_MAX);
        let Up::Claims { first_seq, claims, .. } = up else { panic!("{up:?}") };
        assert_eq!(*first_seq, 10 + seen.len() as u64);
        seen.extend(claims.iter().cloned());
    }
    assert_eq!(seen, claims);
}

#[test]
fn taken_reports_the_lowest_version_of_all_shards_once() {
    let now = Instant::now();
    let mut uplink = established(2, now);
    let took = |uplink: &mut Uplink, shard, version| {
        uplink.reported(now, FeedUp::Taken { shard: ShardId(shard), version: SnapshotVersion(version) });
        frames(uplink)
    };
    assert_eq!(took(&mut uplink, 0, 5), []);
    assert_eq!(took(&mut uplink, 1, 4), [Up::Taken { version: SnapshotVersion(4) }]);
    assert_eq!(took(&mut uplink, 1, 4), []);
    assert_eq!(took(&mut uplink, 1, 9), [Up::Taken { version: SnapshotVersion(5) }]);
    assert_eq!(took(&mut uplink, 7, 9), [], "unknown shard");
}

#[test]
fn a_drain_ends_at_its_deadline_at_the_latest() {
    let now = Instant::now();
    let mut uplink = uplink(2, now);
    uplink.drain(now);
    uplink.drain(now + DRAIN);
    assert_eq!(outputs(&mut uplink), ["Stopping { within: 11s }", "Shards(Drain)"], "Drain is sent once");
    uplink.reported(now, FeedUp::Drained { shard: ShardId(0) });
    uplink.timeout(now + DRAIN);
    assert!(outputs(&mut uplink).is_empty());
    uplink.timeout(now + DRAIN + DRAIN_GRACE);
    assert_eq!(outputs(&mut uplink), ["Exit { clean: false }"]);
    uplink.reported(now, FeedUp::Drained { shard: ShardId(1) });
    assert!(outputs(&mut uplink).is_empty(), "Exit is sent once");
}

#[test]
fn a_stop_pauses_and_sheds_until_all_shards_are_done_or_the_time_is_over() {
    let (now, second) = (Instant::now(), Duration::from_secs(1));
    for is_in_time in [true, false] {
        let mut uplink = established(2, now);
        let pace = model::config::Drain { pause: second / 2, rate: 100, spread_max: second / 4 };
        uplink.drain.configure(DrainSettings { pace, timeout: DRAIN });
        uplink.drain(now);
        assert_eq!(frames(&mut uplink), [Up::Draining]);
        assert_eq!(outputs(&mut uplink), ["Stopping { within: 11.75s }", "Shards(Stopping)"]);
        assert_eq!(uplink.deadline(), now + second / 2);
        uplink.timeout(now + second / 2);
        uplink.reported(now, FeedUp::Shed { shard: ShardId(0) });
        uplink.received(now, Down::Restart);
        assert_eq!(outputs(&mut uplink), ["Shards(Shed { interval: 20ms })"]);
        uplink.reported(now, FeedUp::Shed { shard: ShardId(1) });
        uplink.reported(now, FeedUp::Shed { shard: ShardId(0) });
        assert_eq!(outputs(&mut uplink), ["Shards(Shed { interval: 20ms })"], "now the callees");
        match is_in_time {
            true => uplink.reported(now, FeedUp::Shed { shard: ShardId(1) }),
            false => uplink.timeout(now + second * 3 / 4),
        }
        assert_eq!(outputs(&mut uplink), ["Shards(Drain)"]);
    }
}

#[test]
fn a_restart_has_no_pace_and_becomes_a_stop_by_a_signal() {
    let now = Instant::now();
    let mut uplink = established(1, now);
    let pace = model::config::Drain { pause: DRAIN, ..Default::default() };
    uplink.drain.configure(DrainSettings { pace, timeout: DRAIN });
    uplink.received(now, Down::Restart);
    assert_eq!(outputs(&mut uplink), ["Shards(Drain)"]);
    uplink.drain(now);
    assert_eq!(outputs(&mut uplink), ["Stopping { within: 21s }"]);
    assert_eq!(frames(&mut uplink), [Up::Draining]);
}

fn retained(link: UplinkId, id: u64) -> FeedUp {
    let topic = Box::new(RetainedTopic { realm: RealmId(1), topic: "a".into(), age_ms: 0, bytes: vec![1] });
    let requests = vec![Request::Store { id, topic, published_ms: Some(1), ttl_ms: 0 }];
    FeedUp::Send { link, message: ToControl::Requests { shard: ShardId(0), requests } }
}

#[test]
fn a_drain_waits_for_unsent_frames() {
    let now = Instant::now();
    for is_lost in [false, true] {
        let mut uplink = established(1, now);
        uplink.drain(now);
        uplink.reported(now, retained(uplink.link(), 0));
        uplink.reported(now, FeedUp::Drained { shard: ShardId(0) });
        assert_eq!(outputs(&mut uplink), ["Stopping { within: 11s }", "Shards(Drain)"]);
        if is_lost {
            uplink.disconnected(now);
            assert!(matches!(uplink.poll(), Some(Output::Shards(FeedDown::LinkLost))));
        } else {
            assert!(matches!(frames(&mut uplink)[..], [Up::Draining, Up::StoreAt { .. }]));
        }
        assert_eq!(outputs(&mut uplink), ["Exit { clean: true }"]);
    }
}

#[test]
fn nothing_of_an_old_uplink_travels_on_the_next() {
    let now = Instant::now();
    let mut uplink = established(1, now);
    let old = uplink.link();
    uplink.reported(now, retained(old, 7));
    assert!(matches!(frames(&mut uplink)[..], [Up::StoreAt { id: 7, .. }]));
    let (shard, mut parts) = (ShardId(0), VecDeque::new());
    let answer =
        |json: &str| ToData::Answers { shard, answers: vec![Answer::Result { id: 1, json: json.into() }] };
    answer(&"1".repeat(100_000)).encode(&mut parts);
    uplink.received(now, parts.pop_front().unwrap());
    uplink.reported(now, retained(old, 8));
    uplink.disconnected(now);
    uplink.reported(now, retained(old, 9));
    assert_eq!(outputs(&mut uplink), ["Shards(LinkLost)"]);
    uplink.connected(now);
    uplink.received(now, Down::Welcome { protocol: LINK_PROTOCOL_MIN, pid: 1 });
    assert!(matches!(frames(&mut uplink)[..], [Up::Hello { .. }, Up::Listening { .. }]));
    assert_eq!(outputs(&mut uplink), ["Shards(Linked(UplinkId(2)))", "Shards(Stats)"]);
    let reply = ToControl::Reply { id: 1, reply: Reply::Done { result: "1".into() } };
    uplink.reported(now, FeedUp::Send { link: old, message: reply });
    uplink.reported(now, FeedUp::Close { link: old, reason: "late".into() });
    uplink.reported(now, retained(old, 10));
    uplink.reported(now, retained(uplink.link(), 11));
    assert!(matches!(frames(&mut uplink)[..], [Up::Store { id: 11, .. }]), "as release 0.1.0 reads it");
    parts.clear();
    answer("2").encode(&mut parts);
    uplink.received(now, parts.pop_front().unwrap());
    assert_eq!(outputs(&mut uplink), [r#"Shard(ShardId(0), Answers([Result { id: 1, json: "2" }]))"#]);
    uplink.reported(now, FeedUp::Close { link: uplink.link(), reason: "a bad packet".into() });
    assert!(uplink.is_closing());
}

#[test]
fn a_control_plane_that_connects_during_a_drain_learns_of_it() {
    let now = Instant::now();
    let mut uplink = uplink(1, now);
    uplink.drain(now);
    uplink.connected(now);
    let sent = frames(&mut uplink);
    assert!(matches!(sent[..], [Up::Hello { .. }, Up::Listening { .. }, Up::Draining]), "{sent:?}");
}

#[test]
fn a_long_reason_is_cut_between_characters() {
    let now = Instant::now();
    let mut uplink = established(1, now);
    uplink.snapshot(SnapshotVersion(1), Err("ä".repeat(REASON_BYTES_MAX)));
    let [Up::Refused { reason, .. }] = &frames(&mut uplink)[..] else { panic!("one frame") };
    assert_eq!(reason.len(), REASON_BYTES_MAX);
}

#[test]
fn a_full_outbox_has_no_room() {
    let now = Instant::now();
    let mut uplink = established(1, now);
    for version in 1..=OUTBOX_FRAMES_MAX as u64 {
        assert!(uplink.has_room());
        uplink.snapshot(SnapshotVersion(version), Err(String::new()));
    }
    assert!(!uplink.has_room());
    uplink.frame_sent();
    assert!(uplink.has_room());
}

/// Sends a change in parts and returns what the shards get.
fn change(uplink: &mut Uplink, now: Instant, change: &SecurityChange) -> Vec<String> {
    let mut parts = VecDeque::new();
    ToData::Security(change.clone()).encode(&mut parts);
    parts.into_iter().for_each(|part| uplink.received(now, part));
    match uplink.poll() {
        Some(Output::Logins(LoginChange::Security(first))) => assert_eq!(first, *change),
        other => panic!("{other:?}"),
    }
    let told = std::iter::from_fn(|| uplink.poll()).map(|output| match output {
        Output::Shards(FeedDown::Policy(policy)) => {
            let name = ["a", "b"].into_iter().find(|name| RealmId::of(name) == policy.realm);
            format!("{} {} {}", name.unwrap(), policy.needs_login, policy.policy.is_some())
        }
        other => format!("{other:?}"),
    });
    told.collect()
}

#[test]
fn shards_get_the_rules_of_realms() {
    let now = Instant::now();
    let mut uplink = established(1, now);
    let realm = |name: &str, is_enabled| {
        let realm = RealmSecurity { realm: name.into(), is_enabled, ..RealmSecurity::default() };
        SecurityChange::Realm(Box::new(realm))
    };
    assert_eq!(change(&mut uplink, now, &realm("a", true)), ["a true true"]);
    assert_eq!(change(&mut uplink, now, &realm("b", false)), ["b true false"]);
    assert_eq!(change(&mut uplink, now, &SecurityChange::RealmGone { realm: "b".into() }), ["b false false"]);
    change(&mut uplink, now, &realm("b", true));
    // Everything comes again; `a` has gone meanwhile.
    assert_eq!(change(&mut uplink, now, &SecurityChange::Begin), [""; 0]);
    assert_eq!(change(&mut uplink, now, &realm("b", true)), ["b true true"]);
    assert_eq!(change(&mut uplink, now, &SecurityChange::End), ["a false false"]);
    uplink.received(now, Down::Security { bytes: vec![0xff], more: false });
    assert!(outputs(&mut uplink)[1].contains("malformed"));
}

#[test]
fn a_change_is_confirmed_once_all_shards_have_it() {
    let now = Instant::now();
    let mut uplink = established(2, now);
    let ask = |uplink: &mut Uplink, number| {
        uplink.received(now, Down::Confirm { number });
        match uplink.poll() {
            Some(Output::Logins(LoginChange::Confirm(barrier))) => barrier,
            other => panic!("{other:?}"),
        }
    };
    let confirm = |uplink: &mut Uplink, shard, barrier| {
        uplink.reported(now, FeedUp::Confirmed { shard: ShardId(shard), barrier });
        frames(uplink)
    };
    let (first, second) = (ask(&mut uplink, 7), ask(&mut uplink, 8));
    assert_eq!(confirm(&mut uplink, 0, second), []);
    assert_eq!(confirm(&mut uplink, 1, first), [Up::Confirmed { number: 7 }]);
    assert_eq!(confirm(&mut uplink, 1, second), [Up::Confirmed { number: 8 }]);
    // The next control plane asks with the same number.
    let old = ask(&mut uplink, 9);
    uplink.disconnected(now);
    uplink.connected(now);
    uplink.received(now, Down::Welcome { protocol: LINK_PROTOCOL, pid: 1 });
    frames(&mut uplink);
    outputs(&mut uplink);
    let third = ask(&mut uplink, 9);
    for shard in 0..2 {
        assert_eq!(confirm(&mut uplink, shard, old), []);
    }
    confirm(&mut uplink, 0, third);
    assert_eq!(confirm(&mut uplink, 1, third), [Up::Confirmed { number: 9 }]);
}
