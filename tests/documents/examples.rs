//! Runs the shell examples of a page in their order, against a default node in a network namespace.

use super::{autobahn, blocks, has, read, root, skip, succeeds};
use std::path::Path;
use std::process::{Command, Stdio};

/// The prerequisites of a page's examples.
#[derive(Default)]
struct Page {
    path: &'static str,
    /// The node's configuration file, if it needs one.
    config: &'static str,
    /// Commands that run before the examples.
    before: &'static str,
    /// Commands that run after them.
    after: &'static str,
    /// Whether the page is the README of an application. Its commands then run in a copy of its folder.
    is_application: bool,
    /// Whether README's program runs beside the node.
    has_service: bool,
    /// Placeholders, and what a reader would write for them.
    fill_in: &'static [(&'static str, &'static str)],
    /// Examples that contain one of these are left out.
    left_out: &'static [&'static str],
    prints: &'static [&'static str],
}

#[test]
fn the_readme() {
    run(&Page {
        path: "README.md",
        has_service: true,
        left_out: &["cargo "],
        fill_in: &[
            ("-m hi", "-m hi; until grep 'event: .*hi' service.log; do sleep 0.1; done"),
            OWN_TERMINAL,
        ],
        prints: &["sensors/kitchen 21.5\n", "Hello, Ann\n", r#"{"args":[5],"kwargs":{}}"#],
        ..Page::default()
    });
}

#[test]
fn getting_started() {
    run(&Page {
        path: "docs/start/getting-started.md",
        left_out: &["Signalbox 0.", " install ", "curl ", "signalbox run"],
        fill_in: &[OWN_TERMINAL],
        prints: &["com.example.news hello\n", "1 two\n"],
        ..Page::default()
    });
}

#[test]
fn bans() {
    let prints = &["client_id pump-7 is banned until 2", "reconnects every second\n", "ban removed\n"];
    run(&Page { path: "docs/guides/bans.md", prints, ..Page::default() });
}

#[test]
fn commands_and_contexts() {
    run(&Page {
        path: "docs/guides/commands.md",
        fill_in: &[OWN_TERMINAL],
        prints: &["com.example.news hello 42\n", "Hello, Ann\n", "sensors/kitchen 21.50\n", "use no context"],
        ..Page::default()
    });
}

#[test]
fn the_admin_endpoint() {
    run(&Page { path: "docs/reference/admin.md", prints: &[r#""in_force":true"#], ..Page::default() });
}

#[test]
fn realms() {
    run(&Page {
        path: "docs/reference/realms.md",
        before: "echo 'subscriptions_max = 10' > rules.toml",
        prints: &["realm com.example.app added; in force on all shards"],
        ..Page::default()
    });
}

#[test]
fn realms_are_isolated() {
    run(&Page {
        path: "docs/concepts/realms.md",
        // The subscriber in the other realm must time out, which mosquitto_sub reports with status 27.
        fill_in: &[("-W 1", "-W 1 || echo \"status $?\"")],
        prints: &["\nopen\nstatus 27\n"],
        ..Page::default()
    });
}

#[test]
fn the_gateway() {
    let prints = &[r#"{"args":[5],"kwargs":{}}"#, r#"{"topic":"sensors/kitchen","payload":"21.5""#];
    run(&Page { path: "docs/guides/gateway.md", has_service: true, prints, ..Page::default() });
}

#[test]
fn looking_at_messages() {
    let prints = &["sensors/kitchen        4 B  21.5", "1 retained message removed", r#""payload":"start""#];
    run(&Page { path: "docs/operating/messages.md", prints, ..Page::default() });
}

#[test]
fn mqtt() {
    run(&Page {
        path: "docs/guides/mqtt.md",
        // The node runs already, and the subscriber would wait for ever. The user `edge` is the reader's bridge.
        fill_in: &[("signalbox run\n", ""), ("'sensors/#' -v", "'sensors/#' -v -E")],
        before: "echo 'correct horse' | signalbox user add edge --password-stdin",
        ..Page::default()
    });
}

#[test]
fn persistent_sessions() {
    let fill_in = &[("# later, on any node", "-C 1")];
    run(&Page { path: "docs/guides/mqtt-sessions.md", fill_in, prints: &["paid"], ..Page::default() });
}

#[test]
fn coordination() {
    run(&Page {
        path: "docs/guides/coordination.md",
        config: "[consensus]\nbootstrap_expect = 1",
        before: "until signalbox kv put colour red; do sleep 0.1; done",
        prints: &["green"],
        ..Page::default()
    });
}

#[test]
fn security() {
    run(&Page { path: "docs/guides/security.md", prints: &["publication_id"], ..Page::default() });
}

#[test]
fn fleets() {
    let prints =
        &["devices/pump/state on", "Allowed by the grant of devices/${user}/# to the group devices."];
    run(&Page { path: "docs/guides/fleets.md", left_out: &["--cert "], prints, ..Page::default() });
}

#[test]
fn authentication() {
    run(&Page {
        path: "docs/guides/authentication.md",
        prints: &["publication_id", "ann may log in by wampcra"],
        ..Page::default()
    });
}

#[test]
fn logins_at_the_gateway() {
    run(&Page {
        path: "docs/guides/gateway-security.md",
        before: r#"echo '{"id":"shop","realm_uri":"realm1","defaults":{"security":{"type":"oauth2"}},
        "versions":{"1":{"base_path":"/v1","paths":{"/ping":{"get":{"action":{"type":"static","body":"pong"}}}}}}}' \
        > shop.json; signalbox api load shop.json"#,
        prints: &["publication_id", "refresh_token"],
        ..Page::default()
    });
}

#[test]
fn wamp_over_http() {
    run(&Page {
        path: "docs/guides/http.md",
        config: "[[listener]]\ntransport = \"http\"\naddress = \"127.0.0.1:8080\"",
        prints: &["[33,1,"],
        ..Page::default()
    });
}

#[test]
fn shared_subscriptions() {
    run(&Page {
        path: "docs/guides/mqtt-shared.md",
        fill_in: &[
            ("# start as many as you need", "-c -i worker -E"),
            ("-m 42", "-m 42; mosquitto_sub -q 1 -t '$share/workers/jobs/#' -c -i worker -C 1"),
        ],
        prints: &["42"],
        ..Page::default()
    });
}

#[test]
fn mqtt_with_wamp() {
    run(&Page {
        path: "docs/guides/mqtt-wamp.md",
        config: "[[listener]]\n[[listener]]\ntransport = \"mqtt\"\naddress = \"127.0.0.1:1883\"\n[[realm]]\n\
             name = \"realm1\"\nmqtt_prefix = \"com.\"\nmqtt_payloads = [\"arguments:com.example.\"]",
        has_service: true,
        fill_in: &[("rpc/add", "example/add")],
        prints: &["[5]"],
        ..Page::default()
    });
}

#[test]
fn the_bridge() {
    run(&Page {
        path: "docs/guides/bridge.md",
        config: "[[service]]\nname = \"files\"\nurl = \"http://127.0.0.1:8000\"\n\
             [[service.procedure]]\nuri = \"com.example.file.get\"\npath = \"/{name}\"",
        before: "echo '{\"total\":42}' > invoice.json\n\
             python3 -m http.server --bind 127.0.0.1 8000 > web.log 2>&1 &\n\
             until curl -d name=invoice.json 127.0.0.1:18080/call/com.example.file.get > /dev/null 2>&1\n\
             do sleep 0.1; done",
        prints: &[r#""body":{"total":42}"#],
        ..Page::default()
    });
}

#[test]
fn operations() {
    run(&Page {
        path: "docs/operating/operations.md",
        left_out: &["--config"],
        prints: &["the configuration was read again", "serves with"],
        ..Page::default()
    });
}

#[test]
fn monitoring() {
    run(&Page { path: "docs/operating/monitoring.md", prints: &["signalbox_ready 1"], ..Page::default() });
}

#[test]
fn backup() {
    run(&Page {
        path: "docs/operating/backup.md",
        left_out: &["backup restore"],
        prints: &["objects of node"],
        ..Page::default()
    });
}

#[test]
fn the_console() {
    run(&Page { path: "docs/operating/console.md", ..Page::default() });
}

#[test]
fn limits() {
    run(&Page {
        path: "docs/reference/limits.md",
        prints: &["limits of realm realm1 set"],
        ..Page::default()
    });
}

#[test]
fn loadgen() {
    run(&Page {
        path: "docs/operating/loadgen.md",
        // Short runs, on whatever CPUs the machine has. loadgen's own tests cover reports.
        before: "loadgen() { command loadgen \"$@\" --duration 200ms --warmup 100ms; }",
        fill_in: &[(" --pin 1", ""), ("connect ", "connect --sessions 100 ")],
        left_out: &["cargo ", "loadgen report", "loadgen compare", "loadgen curve", "signalbox run"],
        ..Page::default()
    });
}

#[test]
fn the_poll() {
    let modules = Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("interop/js/node_modules");
    if !(has("node") && has("chromium") && modules.join("playwright-core").exists()) {
        return skip("examples/poll", "it needs node, chromium and `tests/interop/run.sh install`");
    }
    run(&Page {
        path: "examples/poll/README.md",
        is_application: true,
        left_out: &["pip install"],
        after: concat!(
            "until curl 127.0.0.1:8000 > /dev/null 2>&1; do sleep 0.1; done\n",
            "NODE_PATH='",
            env!("CARGO_TARGET_TMPDIR"),
            "/../interop/js/node_modules' node '",
            env!("CARGO_MANIFEST_DIR"),
            "/tests/documents/poll.js' \"$(command -v chromium)\"",
        ),
        prints: &["both windows show the vote"],
        ..Page::default()
    });
}

#[test]
fn the_fleet() {
    run(&Page {
        path: "examples/fleet/README.md",
        is_application: true,
        left_out: &["pip install"],
        after: "! as valve-2 sub valves/valve-2/state --count 1",
        prints: &["valves/valve-2/state closed\n", "valves/valve-1/state open\nrefused\n", "is banned until"],
        ..Page::default()
    });
}

fn run(page: &Page) {
    if let Some(tool) = ["curl", "ip", "mosquitto_pub", "timeout"].into_iter().find(|tool| !has(tool)) {
        return skip(page.path, &format!("{tool} is not installed"));
    }
    if !succeeds(Command::new("unshare").args(NAMESPACES).arg("true")) {
        return skip(page.path, "this user may not make namespaces");
    }
    let folder = tempfile::tempdir().expect("a folder");
    let Some(script) = script(page, folder.path()) else {
        return skip(page.path, "Autobahn is not installed; `tests/interop/run.sh install` does that");
    };
    let binary = Path::new(env!("CARGO_BIN_EXE_signalbox")).parent().expect("its folder");
    let output = Command::new("timeout")
        .args(["--signal=KILL", "120", "unshare"])
        .args(NAMESPACES)
        .args(["bash", "-c", &script])
        .env("PATH", format!("{}:{}", binary.display(), std::env::var("PATH").unwrap_or_default()))
        .env("XDG_CONFIG_HOME", folder.path())
        .current_dir(folder.path())
        .stdin(Stdio::null())
        .output()
        .expect("bash runs");
    let (said, traced) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{}:\n{said}\n{traced}", output.status);
    for text in page.prints {
        assert!(said.contains(text), "{text} is not in:\n{said}");
    }
}

/// `None` if it needs Autobahn and that is missing.
fn script(page: &Page, folder: &Path) -> Option<String> {
    let write = |name, text: &str| std::fs::write(folder.join(name), text).expect("written");
    write("node.toml", page.config);
    let options = if page.config.is_empty() { "" } else { "--config node.toml" };
    let mut script = format!(
        "set -eo pipefail\nip link set lo up\ncurl() {{ command curl -sS --fail \"$@\"; }}\n\
         signalbox run {options} > node.log 2>&1 &\n\
         until curl 127.0.0.1:18081/ready > /dev/null 2>&1; do sleep 0.1; done\n"
    );
    if page.has_service {
        write("hello.py", &blocks(&read("README.md"), "python")[0].replace("    session.leave()\n", ""));
        script += &format!("{:?} -u hello.py > service.log 2>&1 &\n", autobahn()?);
        script += "until grep -qs '2 + 3' service.log; do sleep 0.1; done\n";
    }
    if page.is_application {
        let source = root().join(page.path).with_file_name("");
        script += &format!("cp -r {source:?} application\ncd application\n");
        script += &format!("python() {{ {:?} \"$@\"; }}\n", autobahn()?);
    }
    let mut examples = commands(&read(page.path), page.left_out);
    assert!(!examples.is_empty(), "{} has no examples", page.path);
    for (placeholder, value) in page.fill_in {
        assert!(examples.contains(placeholder), "{} does not say {placeholder:?}", page.path);
        examples = examples.replace(placeholder, value);
    }
    Some(format!("{script}set -x\n{}\n{examples}{}", page.before, page.after))
}

/// The `sh` blocks of a page, and the commands of its `console` blocks.
fn commands(page: &str, left_out: &[&str]) -> String {
    let fenced = page.split("```").skip(1).step_by(2).filter_map(|block| block.split_once('\n'));
    let kept = fenced.filter(|(_, block)| !left_out.iter().any(|text| block.contains(text)));
    let commands = |(language, block): (&str, &str)| match language {
        "sh" => block.to_owned(),
        "console" => block.split_inclusive('\n').filter_map(|line| line.strip_prefix("$ ")).collect(),
        _ => String::new(),
    };
    kept.map(commands).collect()
}

/// Starts a `signalbox reply`, and waits until it is ready.
const OWN_TERMINAL: (&str, &str) = (
    "# in a terminal of its own",
    "> calls.log 2>&1 &\nuntil grep -qs ': registered' calls.log; do sleep 0.1; done",
);
/// A network for the default ports, and process ids that end with the script.
const NAMESPACES: [&str; 5] = ["--map-root-user", "--net", "--pid", "--kill-child", "--mount-proc"];
