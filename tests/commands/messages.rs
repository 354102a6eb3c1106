//! What the commands send, print and exit with.

use super::{Running, bare, feed, run, words};
use codec::mqtt::{Qos, Version};
use serde_json::json;
use std::io::{BufRead, BufReader};
use std::process::Stdio;
use testkit::tls::Folder;
use testkit::{Client, Node, Setup, Wire, eventually, mqtt};

#[test]
fn events_keep_their_values_and_bytes() {
    let node = Node::start();
    let sb = |line: &str| node.command(&words(line));
    let mut client = Client::join(&node, Wire::PLAIN);
    client.request(json!([32, 0, {}, "a.b"]));
    let (people, lines) = (Running::ready(sb("sub a.> -n 4")), Running::ready(sb("sub *.b -n 4 --json")));
    assert_eq!(run(sb("pub a.b 007 -1.5 {\"c\":[true]} \x1b[2J -k unit=kPa")).text(), "");
    let args = json!(["007", -1.5, {"c": [true]}, "\x1b[2J"]);
    let event = client.event();
    assert_eq!((&event[4], &event[5]), (&args, &json!({"unit": "kPa"})));
    feed(sb("pub a.b --text"), b"1\n").text();
    let receipts = feed(sb("pub a.b --lines --json"), b"2\n\xff").json();
    assert!(receipts.len() == 2 && receipts[0]["publication_id"].is_u64(), "{receipts:?}");
    assert_eq!(
        people.end().text(),
        "a.b 007 -1.5 {\"c\":[true]} \\x1b[2J unit=kPa\na.b 1\\n\na.b 2\na.b \\xff\n"
    );
    let lines = lines.end().json();
    assert_eq!(lines[0], json!({"topic": "a.b", "args": args, "kwargs": {"unit": "kPa"}, "retained": false}));
    assert_eq!((&lines[2]["args"], &lines[3]["args"]), (&json!([2]), &json!(["\0/w=="])));

    let bytes: Vec<u8> = (0..=255).cycle().take(300_000).collect();
    feed(sb("pub photo - --retain"), &bytes).text();
    assert!(run(sb("sub photo -n 1 --raw")).out == bytes);
    run(sb("sub photo --no-retained --timeout 0.2")).fails(6, "received: 0");
    feed(sb("pub photo"), &[0; 2 << 20]).fails(4, "");
    run(node.command(&["pub", "a b"])).fails(4, "wamp.error.invalid_uri");
    run(sb("sub a --realm other")).fails(4, "wamp.error.no_such_realm");
    assert_eq!(Running::ready(sb("sub idle")).interrupt().text(), "");

    let full = std::fs::File::create("/dev/full").expect("a device");
    let mut failing = sb("sub photo").stdout(full).stderr(Stdio::null()).spawn().expect("the binary runs");
    assert_eq!(
        eventually("it notices the full disk", || failing.try_wait().expect("a child")).code(),
        Some(1)
    );
    let mut piped =
        sb("sub photo").stdout(Stdio::piped()).stderr(Stdio::null()).spawn().expect("the binary runs");
    BufReader::new(piped.stdout.take().expect("a pipe")).read_line(&mut String::new()).expect("a line");
    assert!(eventually("it notices the closed pipe", || piped.try_wait().expect("a child")).success());

    let (orphan, url) = (Running::ready(sb("sub idle")), format!("unix:{}/none", node.data_dir().display()));
    drop(node);
    orphan.end().fails(3, "the connection is lost");
    run(bare(&["pub", "a", "--url", &url])).fails(3, "cannot connect");
}

#[test]
fn mqtt_topics_are_those_of_devices() {
    let tables = "[[listener]]\ntransport = \"mqtt\"\naddress = \"127.0.0.1:0\"\n\
        [[realm]]\nname = \"farm\"\nmqtt_prefix = \"iot.\"";
    let node = Node::with(Setup::tables(tables));
    let sb = |line: &str| node.command(&words(line));
    let address = node.status()["data_plane"]["listeners"][2]["address"].as_str().expect("MQTT").to_owned();
    let mut device = mqtt::Client::connect(&address, Version::V311, "pump");
    device.subscribe("to/#", Qos::Two);
    let by_wamp = format!("--url rs://{}", node.address(Wire::PLAIN));
    for (qos, by) in [(0, "--mqtt"), (1, &by_wamp), (2, "--realm farm")] {
        let subscriber = Running::ready(sb(&format!("sub v1.2/+/# -n 2 --qos {qos} {by}")));
        device.publish("v1.2", "not this", Qos::One);
        device.publish("v1.2/living room", "21.50", Qos::One);
        device.publish("v1.2//b", b"\xff\n", Qos::One);
        assert_eq!(subscriber.end().text(), "v1.2/living room 21.50\nv1.2//b \\xff\\n\n", "{by}");
        run(sb(&format!("pub to/v1.2 {{\"a\": 1.50}} --qos {qos} {by}"))).text();
        let message = device.message();
        assert_eq!((&*message.topic, &*message.payload), ("to/v1.2", &b"{\"a\": 1.50}"[..]));
        assert_eq!(message.qos as u8, qos);
    }
    run(sb("pub kept/a on --retain")).text();
    let kept = json!({"topic": "kept/a", "payload": "on", "retained": true});
    assert_eq!(run(sb("sub kept/# -n 1 --json")).json(), [kept]);
    assert_eq!(run(sb("sub iot.kept.a -n 1")).text(), "iot.kept.a on\n");
    run(sb(&format!("pub kept/a  --retain {by_wamp}"))).text();
    run(sb("sub kept/# --timeout 0.2")).fails(6, "received: 0");
    run(sb(&format!("pub kept/a on --client-id me {by_wamp}"))).fails(2, "that of a WAMP listener");
    run(sb("sub kept.a --client-id me")).fails(2, "--client-id needs MQTT");
    run(sb("pub kept/# on")).fails(2, "wildcards");
    run(sb("pub kept/a on --realm other")).fails(4, "no_such_realm");

    let folder = Folder::new();
    let text = format!("data_dir = {:?}\n[admin]\naddress = \"127.0.0.1:0\"\n{tables}", folder.path());
    folder.write("mqtt.toml", &text);
    run(bare(&words(&format!("call a --config {}/mqtt.toml", folder.path().display()))))
        .fails(3, "no WAMP listener");
}

#[test]
fn calls_get_an_echo_a_fixed_answer_or_the_output_of_a_command() {
    let node = Node::start();
    let sb = |line: &str| node.command(&words(line));
    let reply = |line: &str, command: &str| {
        Running::ready(node.command(&[words(line), vec!["--command", command]].concat()))
    };
    let (echo, fixed) = (Running::ready(sb("reply echo.>")), Running::ready(sb("reply fixed 5 -k a=b -n 2")));
    assert_eq!(
        run(sb("call echo.a 1 x -k y=[] --json")).json(),
        [json!({"args": [1, "x"], "kwargs": {"y": []}})]
    );
    assert_eq!(feed(sb("call fixed --lines"), b"1\n2\n").text(), "5 a=b\n5 a=b\n");
    assert_eq!(fixed.end().text(), "fixed 1\nfixed 2\n");
    run(sb("reply echo.>")).fails(4, "procedure_already_exists");
    assert_eq!(echo.interrupt().text(), "echo.a 1 x y=[]\n");
    run(sb("call echo.a")).fails(4, "no_such_procedure");

    let script = r#"case $1 in fail) exit 3;; lines) seq 2;; endless) cat /dev/zero;;
        slow) sleep 600 & echo $! > "$2"; wait;; *) printf '%s|' "$1" "$SIGNALBOX_KWARGS"; cat;; esac"#;
    let _callee = (reply("reply shell", script), reply("reply steps --progress", script));
    let hostile = "$(echo a);`echo b`'";
    assert_eq!(run(node.command(&["call", "shell", hostile])).text(), format!("{hostile}|{{}}|{hostile}\n"));
    assert_eq!(feed(sb("call shell - --raw"), b"\0\xff\n").out, b"|{}|\0\xff\n");
    run(sb("call shell fail")).fails(5, "exit status: 3");
    run(sb("call shell endless")).fails(5, "wrote more than");
    let steps = run(sb("call steps lines --json")).json();
    assert_eq!(steps[1], json!({"args": [2], "kwargs": {}, "progress": true}));
    assert_eq!((steps.len(), &steps[2]["args"]), (3, &json!([])));

    let noted = node.data_dir().join("pid");
    let caller = Running::start(sb(&format!("call shell slow {}", noted.display())), b"");
    let pid = eventually("the command runs", || std::fs::read_to_string(&noted).ok()?.trim().parse().ok());
    caller.interrupt().fails(130, "");
    testkit::node::await_end(pid);
    let late = run(sb("call shell slow /dev/null --timeout 100ms --json"));
    assert!(late.out.starts_with(br#"{"error":"wamp.error.timeout""#), "{late:?}");
    late.fails(6, "");
}
