//! Tests of whole files: parsed values and error messages.

use super::*;
use crate::history::History;
use crate::rules::{Anonymous, Rules};
use base::ids::Match;
use proptest::prelude::*;
use std::path::{Path, PathBuf};
use std::time::Duration;

fn parse(text: &str) -> Result<Config, ConfigErrors> {
    Config::parse(text, Path::new("test.toml"))
}

/// Every key with its table.
fn keys() -> Vec<(&'static Table, &'static Key)> {
    TABLES.iter().flat_map(|table| table.keys().map(|key| (*table, key))).collect()
}

/// The header line of a table.
fn open(section: &str) -> String {
    match section {
        "" => String::new(),
        "service.procedure" => "[[service]]\n[[service.procedure]]\n".to_owned(),
        "listener" | "realm" | "history" | "upstream" | "service" | "webhook" => format!("[[{section}]]\n"),
        "realm.role" => "[[realm]]\nname = \"a\"\n[[realm.role]]\n".to_owned(),
        _ => format!("[{section}]\n"),
    }
}

/// The error of `text`, as it is shown.
fn refused(text: &str) -> String {
    parse(text).expect_err(text).to_string()
}

#[test]
fn an_empty_file_is_the_default() {
    assert_eq!(parse(""), Ok(Config::default()));
}

#[test]
fn the_default_text_is_the_default() {
    let mut default = Config::default();
    default.listeners.push(Listener { optional: true, ..Listener::of(Transport::Mqtt) });
    assert_eq!(parse(&default_text()).as_ref(), Ok(&default));
    assert_eq!(Config::embedded(), default);
}

#[test]
fn the_default_text_explains_every_key_and_tells_its_bounds() {
    let text = default_text();
    for (table, key) in keys() {
        let path = table.path(key.name);
        let section = if table.head.is_empty() { &text } else { text.split_once(table.head).expect(&path).1 };
        // An example may be there instead of the key.
        let at = |mark: &str| section.split_once(&format!("\n{mark}{} = ", key.name));
        let comment = at(if table.is_example { "#" } else { "" }).expect(&path).0;
        let comment: Vec<&str> = comment.lines().rev().take_while(|line| line.starts_with("# ")).collect();
        assert!(!comment.is_empty(), "{path} is not explained");
        let comment: String = comment.iter().rev().flat_map(|line| [&line[1..]]).collect();
        assert!(comment.contains(&key.kind.range().unwrap_or_default()), "{path}: {comment}");
    }
}

#[test]
fn values_come_where_they_belong() {
    let text = r#"
        data_dir = "/var/lib/signalbox"
        cores = "6,0-3"
        control.cpus = "4"
        memory = { max = "2GiB", numa = false }
        [[listener]]
        transport = "rawsocket"
        address = "[::]:9000"
        connections_max = 5
        message_max = 65536
        backlog = 7
        [[listener]]
        address = "0.0.0.0:0"
        path = "/wamp"
        [admin]
        address = "127.0.0.1:9001"
        [limits]
        subscriptions_max = 1
        registrations_max = 2
        calls_pending_max = 3
        invocations_pending_max = 4
        call_timeout = "20s"
        call_timeout_max = "1h"
        uri_max = 100
        payload_max = "1KiB"
        logins_pending_max = 5
        realms_max = 6
        retained_max = 7
        retained_memory_max = "2MiB"
        retained_event_max = "1KiB"
        retained_ttl = "1m"
        retained_flush_interval = "2m"
        retained_cluster_flush_interval = "1s"
        history_memory_max = "3MiB"
        history_event_max = "2KiB"
        [timeouts]
        login = "1s"
        ping_interval = "2m"
        ping_timeout = "3s"
        drain = "0s"
        [slow_receiver]
        policy = "close"
        queue_max = "8MiB"
        reply_reserve = "2MiB"
        hold_max = "3s"
        [io]
        ring_entries = 128
        receive_buffers = 32
        receive_buffer_size = "4KiB"
        mesh_entries = 9
        send_buffer = "1MiB"
        short_wait = "50us"
        [snapshot]
        min_interval = "5ms"
        fold_min = 10
        [[realm]]
        name = "com.example"
        degree = "strict"
        uri = "strict"
        anonymous = "nobody"
        [[realm]]
        name = "other"
        [[history]]
        realm = "other"
        uri = "com..log"
        match = "wildcard"
        events_max = 3
        bytes_max = "4KiB"
        age_max = "5s"
        [log]
        level = "trace"
        format = "json"
    "#;
    let config = parse(text).expect("a good configuration");
    assert_eq!(config.data_dir, PathBuf::from("/var/lib/signalbox"));
    assert_eq!(config.cores, Cores::List(vec![0, 1, 2, 3, 6]));
    assert_eq!(config.control.cpus, Cores::List(vec![4]));
    assert_eq!(config.memory, Memory { max: 2 << 30, numa: false });
    assert_eq!(config.listeners[0].transport, Transport::RawSocket);
    assert_eq!(config.listeners[0].address.to_string(), "[::]:9000");
    assert_eq!(config.listeners[0].path, "");
    assert_eq!(
        (config.listeners[0].connections_max, config.listeners[0].message_max, config.listeners[0].backlog),
        (5, 65_536, 7)
    );
    assert_eq!((config.listeners[1].path.as_str(), config.listeners[1].address.port()), ("/wamp", 0));
    assert_eq!(config.admin.address.to_string(), "127.0.0.1:9001");
    let limits = Limits {
        subscriptions_max: 1,
        registrations_max: 2,
        calls_pending_max: 3,
        invocations_pending_max: 4,
        call_timeout: Duration::from_secs(20),
        call_timeout_max: Duration::from_secs(3_600),
        uri_max: 100,
        payload_max: 1 << 10,
        logins_pending_max: 5,
        realms_max: 6,
        retained_max: 7,
        retained_memory_max: 2 << 20,
        retained_event_max: 1 << 10,
        retained_ttl: Duration::from_secs(60),
        retained_flush_interval: Duration::from_secs(120),
        retained_cluster_flush_interval: Duration::from_secs(1),
        history_memory_max: 3 << 20,
        history_event_max: 2 << 10,
        ..Limits::default()
    };
    assert_eq!(config.limits, limits);
    let timeouts = Timeouts {
        login: Duration::from_secs(1),
        ping_interval: Duration::from_secs(120),
        ping_timeout: Duration::from_secs(3),
        drain: Duration::ZERO,
    };
    assert_eq!(config.timeouts, timeouts);
    let slow = SlowReceiver {
        policy: SlowPolicy::Close,
        queue_max: 8 << 20,
        reply_reserve: 2 << 20,
        hold_max: Duration::from_secs(3),
    };
    assert_eq!(config.slow_receiver, slow);
    let io = Io {
        ring_entries: 128,
        receive_buffers: 32,
        receive_buffer_size: 4_096,
        mesh_entries: 9,
        send_buffer: 1 << 20,
        short_wait: Duration::from_micros(50),
    };
    assert_eq!(config.io, io);
    assert_eq!(config.snapshot, SnapshotConfig { min_interval: Duration::from_millis(5), fold_min: 10 });
    let strict = RealmConfig {
        name: "com.example".to_owned(),
        strict: true,
        uri_strict: true,
        anonymous: Anonymous::Nobody,
        rules: Rules::default(),
        histories: vec![],
    };
    let log = History {
        policy: Match::Wildcard,
        uri: "com..log".into(),
        events_max: 3,
        bytes_max: 4 << 10,
        age_max_ms: 5_000,
    };
    let other = RealmConfig { histories: vec![log], ..RealmConfig::named("other") };
    assert_eq!(config.realms, [strict, other]);
    assert_eq!(config.log, Log { level: "trace".to_owned(), json: true });
}

/// A date is a value of no key.
#[test]
fn every_key_is_read() {
    for (table, key) in keys() {
        let needed = match (table.name(), key.name) {
            ("realm" | "realm.role", "name") | ("history", "realm") => "",
            ("realm" | "realm.role", _) => "name = \"b\"\n",
            ("history", "uri") => "realm = \"realm1\"\n",
            ("history", _) => "realm = \"realm1\"\nuri = \"a\"\n",
            _ => "",
        };
        let text = format!("{}{needed}{} = 1979-05-27", open(table.name()), key.name);
        let errors = parse(&text).expect_err(&text).0;
        assert!(errors.iter().any(|error| error.key == table.path(key.name)), "{text}: {errors:?}");
    }
}

#[test]
fn keys_are_declared_once() {
    let paths: Vec<String> = keys().iter().map(|(table, key)| table.path(key.name)).collect();
    for (index, path) in paths.iter().enumerate() {
        assert!(!paths[index + 1..].contains(path), "{path} twice");
    }
}

#[test]
fn the_bounds_of_sessions_can_be_narrowed_in_realms_and_roles() {
    let names = crate::rules::BOUNDS.map(|(_, name)| name);
    for table in TABLES.iter().filter(|table| table.name().starts_with("realm")) {
        let bounds = table.keys().filter(|key| key.kind.range().is_some()).map(|key| key.name);
        assert_eq!(bounds.collect::<Vec<_>>(), names);
    }
}

#[test]
fn bounds_are_shown_with_their_unit() {
    let shown = |table: &Table, name| table.key(name).kind.to_string();
    assert_eq!(shown(Listener::TABLE, "message_max"), "a size from 512B to 16MiB, such as \"64KiB\"");
    assert_eq!(shown(Timeouts::TABLE, "ping_interval"), "a time from 10ms to 1d, such as \"10s\"");
    assert_eq!(shown(Io::TABLE, "short_wait"), "a time from 0s to 1s, such as \"10s\"");
    assert_eq!(shown(realm::REALM, "anonymous"), "\"nobody\", \"loopback\" or \"anybody\"");
}

#[test]
fn every_mistake_is_named_with_its_line() {
    let text = "cores = \"x\"\nmemory.max = \"1KiB\"\n[limit]\n[timeouts]\nlogin =\nping = 1\n\
        [[listener]]\naddress = \"127.0.0.1:9\"\nmessage_max = \"8MiB\"\n[[listener]]\naddress = \
        \"127.0.0.1:9\"\n\
        [[realm]]\nname = \"a..b\"\n[[history]]\nrealm = \"a\"\n[slow_receiver]\npolicy = \"drop\"\n\
        queue_max = 1";
    let starts = [
        "1: cores: found \"x\", ",
        "2: memory.max: found \"1KiB\", ",
        "3: limit: found an unknown key, allowed: limits (the nearest)",
        "5: syntax: found ",
        "6: timeouts.ping: found an unknown key",
        "11: listener.address: found 127.0.0.1:9, ",
        "13: realm.name: found \"a..b\", ",
        "17: slow_receiver.policy: found \"drop\", ",
        "18: slow_receiver.queue_max: found 1, ",
    ];
    let errors = refused(text);
    assert_eq!(errors.lines().count(), starts.len(), "{errors}");
    for (error, start) in errors.lines().zip(starts) {
        assert!(error.starts_with(&format!("test.toml:{start}")), "{error}");
    }
}

#[test]
fn errors_name_file_line_key_found_and_allowed() {
    let [error] = &parse("\n[limits]\nrealms_max = 0\n").unwrap_err().0[..] else { panic!("one mistake") };
    assert_eq!(error.file, "test.toml");
    assert_eq!(error.line, 3);
    assert_eq!(error.key, "limits.realms_max");
    assert_eq!(error.found, "0");
    assert_eq!(error.allowed, "an integer from 1 to 100000");
    assert_eq!(
        error.to_string(),
        "test.toml:3: limits.realms_max: found 0, allowed: an integer from 1 to 100000"
    );
}

#[test]
fn unknown_keys_and_tables_are_refused_with_the_nearest_name() {
    assert_eq!(
        refused("[memory]\nmax = 4000000000\nnuma_ = true"),
        "test.toml:3: memory.numa_: found an unknown key, allowed: numa (the nearest), max"
    );
    assert!(refused("[limit]\n").starts_with(
        "test.toml:1: limit: found an unknown key, allowed: limits (the nearest), data_dir, cores, "
    ));
    assert!(refused("\n[[listener]]\nport = 1").starts_with("test.toml:3: listener.port: "));
    assert!(refused("x.y = 1").starts_with("test.toml:1: x: found an unknown key"));
}

#[test]
fn values_of_a_wrong_kind_are_refused() {
    for (text, start) in [
        ("cores = 2", "cores: found 2, allowed: \"auto\" or CPUs"),
        ("cores = \"0-1024\"", "cores: found \"0-1024\", "),
        ("cores = \"0-128\"", "cores: found \"0-128\", "),
        ("data_dir = \"\"", "data_dir: found \"\", "),
        ("memory.max = \"1KiB\"", "memory.max: found \"1KiB\", allowed: a size from 16MiB"),
        ("memory.max = -1", "memory.max: found -1, "),
        ("memory.numa = 1", "memory.numa: found 1, allowed: true or false"),
        ("timeouts.login = 10", "timeouts.login: found 10, allowed: a time from 10ms to 1h"),
        ("timeouts.ping_timeout = \"0s\"", "timeouts.ping_timeout: found \"0s\", "),
        ("io.ring_entries = 1000", "io.ring_entries: found 1000, allowed: a power of two"),
        ("io.receive_buffers = 48", "io.receive_buffers: found 48, allowed: a power of two"),
        ("slow_receiver.policy = \"drop\"", "slow_receiver.policy: found \"drop\", allowed: \"drop_oldest\""),
        ("admin.address = \"localhost\"", "admin.address: found \"localhost\", allowed: an IP address"),
        ("listener = [{path = \"ws\"}]", "listener.path: found \"ws\", "),
        ("listener = [{path = \"/a?b\"}]", "listener.path: found \"/a?b\", "),
        ("listener = [{message_max = \"17MiB\"}]", "listener.message_max: found \"17MiB\", "),
        ("listener = []", "listener: found 0 listeners, "),
        ("listener = 3", "listener: found 3, allowed: tables, [[listener]]"),
        ("listener = [3]", "listener: found array, allowed: tables"),
        ("limits = 3", "limits: found 3, allowed: a table, [limits]"),
        ("[listener]", "listener: found table, allowed: tables, [[listener]]"),
        ("[[limits]]", "limits: found array, allowed: a table"),
        ("realm = [{}]", "realm.name: found no name, "),
        ("realm = [{name = \"a..b\"}]", "realm.name: found \"a..b\", allowed: a WAMP URI"),
        ("realm = [{name = \"wamp.x\"}]", "realm.name: found \"wamp.x\", "),
        ("history = [{uri = \"a\"}]", "history.realm: found \"\", "),
        ("history = [{realm = \"other\", uri = \"a\"}]", "history.realm: found \"other\", "),
        ("history = [{realm = \"realm1\"}]", "history.uri: found no uri, "),
        ("history = [{realm = \"realm1\", uri = \"wamp.a\"}]", "history.uri: found \"wamp.a\" is "),
        ("history = [{realm = \"realm1\", uri = \"a\", match = \"x\"}]", "history.match: found \"x\", "),
        ("log.level = \"loud\"", "log.level: found \"loud\", "),
    ] {
        let error = refused(text);
        assert!(error.starts_with(&format!("test.toml:1: {start}")), "{text}: {error}");
    }
}

#[test]
fn syntax_errors_name_the_line() {
    assert!(refused("[memory]\nmax = ").starts_with("test.toml:2: syntax: found "));
    assert!(refused("cores = \"0\"\ncores = \"1\"").starts_with("test.toml:2: syntax: found "));
    assert!(refused(&format!("cores = {}", "[".repeat(10_000))).starts_with("test.toml:1: syntax: "));
}

#[test]
fn characters_that_look_like_others_are_named() {
    for (text, found) in [
        ("a\u{a0}= 1", "a non-breaking space (U+00A0), allowed: a plain space"),
        ("[log]\nlevel = \u{201c}info\u{201d}", "the quotation mark \u{201c}, allowed: a straight one, \""),
        ("cores\u{200b} = \"0\"", "an invisible character (U+200B), allowed: nothing in its place"),
        ("cores = \"0\"\0", "a control character (U+0000), allowed: nothing in its place"),
        ("# a\rcores = \"0\"", "a line that ends in CR alone, allowed: LF, or CR and LF"),
        ("cores = \"0\"\rmemory.max = 1", "a line that ends in CR alone, allowed: LF, or CR and LF"),
    ] {
        let line = text.lines().count();
        assert_eq!(refused(text), format!("test.toml:{line}: syntax: found {found}"));
    }
    // In strings and comments they are text like any other.
    assert!(parse("# \u{201c}\u{a0}\n[cluster]\nenv = \"a\u{a0}\u{2019}\"").is_ok());
    assert!(refused("[cluster]\nenv = \"a\u{a0}\" x").starts_with("test.toml:2: syntax: found "));
}

#[test]
fn a_raw_socket_listener_has_no_path() {
    let text = "[[listener]]\ntransport = \"rawsocket\"\npath = \"/ws\"";
    assert!(refused(text).starts_with("test.toml:3: listener.path: "));
}

#[test]
fn a_node_of_little_memory_retains_little() {
    let memory = |config: Config| (config.limits.retained_memory_max, config.limits.history_memory_max);
    let retained = |text: &str| parse(text).map(memory);
    assert_eq!(retained("[memory]\nmax = \"64MiB\""), Ok((32 << 20, 16 << 20)));
    assert_eq!(retained("[memory]\nmax = \"64GiB\""), Ok((512 << 20, 256 << 20)));
}

#[test]
fn a_config_may_name_no_realm() {
    assert_eq!(parse("realm = []").map(|config| config.realms), Ok(vec![]));
}

proptest! {
    #[test]
    fn any_text_is_read_or_refused(text in "(\\PC|\n){0,200}") {
        let _ = parse(&text);
    }

    #[test]
    fn any_value_of_any_key_is_read_or_refused(
        row in any::<prop::sample::Index>(),
        value in "\"\\PC{0,20}\"|-?[0-9]{1,20}|true|\\[\\]|\\{\\}|1979-05-27|nan",
    ) {
        let (table, key) = *row.get(&keys());
        let _ = parse(&format!("{}{} = {value}", open(table.name()), key.name));
    }
}
