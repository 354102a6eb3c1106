//! `loadgen report` and `loadgen compare` on saved results, and the page in a browser.

use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Command, Stdio};

struct Folder(tempfile::TempDir);

impl Folder {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn write(&self, name: &str, bytes: impl AsRef<[u8]>) {
        std::fs::write(self.0.path().join(name), bytes).unwrap();
    }

    /// Runs loadgen, checks its exit status and returns all that it printed.
    #[track_caller]
    fn loadgen(&self, line: &str, status: i32) -> String {
        let mut command = Command::new(env!("CARGO_BIN_EXE_loadgen-standalone"));
        let output = command.args(line.split(' ')).current_dir(&self.0).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(output.status.code(), Some(status), "{line}: {text}");
        text
    }

    fn report(&self, name: &str, rates: [u32; 3], p99: u32) {
        for (index, rate) in rates.into_iter().enumerate() {
            self.write(&index.to_string(), run(rate, p99).to_string());
        }
        self.loadgen(&format!("report 0 1 2 --out {name}"), 0);
    }
}

fn run(rate: u32, p99: u32) -> Value {
    json!({"workload": "µ", "ok": true, "delivered_per_second": rate, "latency_us": {"p50": 9, "p99": p99}})
}

#[test]
fn only_a_change_for_the_worse_beyond_the_noise_is_a_regression() {
    let folder = Folder::new();
    folder.report("a", [99, 100, 101], 50);
    for (rates, p99, status, is_better) in [
        ([79, 80, 81], 50, 1, false),
        ([60, 80, 100], 50, 0, false),
        ([96, 96, 96], 50, 0, false),
        ([119, 120, 121], 50, 0, true),
        ([99, 100, 101], 40, 0, true),
        ([99, 100, 101], 60, 1, false),
    ] {
        folder.report("b", rates, p99);
        assert_eq!(folder.loadgen("compare a.json b.json", status).contains("better"), is_better);
    }
    folder.loadgen("compare a.json b.json --threshold 25", 0);
}

#[test]
fn faults_fail_a_report_and_a_comparison() {
    let (folder, good) = (Folder::new(), run(100, 50).to_string());
    folder.write("good", &good);
    folder.write("bad", good.replace("true", "false"));
    assert!(folder.loadgen("compare good bad", 1).contains("faults"));
    assert!(folder.loadgen("report good bad", 1).contains("round 2 had faults"));
}

#[test]
fn files_may_have_a_byte_order_mark_or_be_utf_16() {
    let (folder, plain) = (Folder::new(), run(100, 50).to_string());
    folder.write("plain", &plain);
    for text in [format!("\u{feff}{plain}"), plain] {
        let utf16 = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<_>>();
        for bytes in [text.clone().into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            folder.write("saved", bytes);
            folder.loadgen("compare plain saved", 0);
        }
    }
}

#[test]
fn mistakes_exit_with_2_and_a_reason() {
    let (folder, good) = (Folder::new(), run(100, 50).to_string());
    folder.write("a.json", &good);
    folder.write("other", good.replace('µ', "other"));
    folder.write("list", "[]");
    folder.write("empty", r#"{"loads": [{"workload": "µ", "rounds": []}]}"#);
    for (line, reason) in [
        ("compare a.json missing", "cannot read missing"),
        ("compare a.json list", "not a result"),
        ("compare a.json other", "no load in common"),
        ("compare a.json a.json --threshold NaN", "0 or more"),
        ("report empty", "not a result"),
        ("report a.json --out a", "overwrite"),
        ("report a.json --out nowhere/a", "no such folder"),
        ("report other --json a.json", "plain arguments"),
    ] {
        assert!(folder.loadgen(line, 2).contains(reason), "{line}");
    }
}

#[test]
fn a_comparison_notes_what_may_mislead() {
    let (folder, mut old, mut new) = (Folder::new(), run(0, 50), run(100, 50));
    (old["workload"], new["workload"]) = ("on 1 topics, 8 B".into(), "on 1 topic, 8 B".into());
    old["ok"] = false.into();
    old["context"] = json!({"options": "--pin=1 --json a"});
    new["context"] = json!({"options": "--spin --pin 1 --json b"});
    folder.write("a", old.to_string());
    folder.write("b", new.to_string());
    let text = folder.loadgen("compare a b", 0);
    for note in ["option only", "in b: --spin", "baseline had faults", "baseline is 0"] {
        assert_eq!(text.matches(note).count(), 1, "{text}");
    }
}

#[test]
fn a_repeated_file_is_one_round_without_a_spread() {
    let folder = Folder::new();
    folder.write("a", run(100, 50).to_string());
    assert!(folder.loadgen("report a ./a", 0).contains("spread –"));
}

#[test]
fn a_closed_pipe_is_silent_and_a_full_output_fails() {
    let folder = Folder::new();
    folder.write("a", run(100, 50).to_string());
    for line in ["report a", "compare a a"] {
        let closed = Stdio::from(std::io::pipe().unwrap().1);
        for (out, status) in [(closed, 0), (std::fs::File::create("/dev/full").unwrap().into(), 1)] {
            let mut command = Command::new(env!("CARGO_BIN_EXE_loadgen-standalone"));
            let output = command.args(line.split(' ')).current_dir(&folder.0).stdout(out).output().unwrap();
            assert_eq!((output.status.code(), output.stderr.is_empty()), (Some(status), status == 0));
        }
    }
}

/// Serves this many connections on a free port, and returns the address.
fn serve(connections: usize, answer: fn(TcpStream) -> std::io::Result<()>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for stream in listener.incoming().take(connections) {
            std::thread::spawn(move || answer(stream?));
        }
    });
    address
}

/// A RawSocket router for JSON that only confirms sessions and subscriptions.
fn router(mut stream: TcpStream) -> std::io::Result<()> {
    let mut head = [0; 4];
    stream.read_exact(&mut head)?;
    stream.write_all(&head)?;
    loop {
        stream.read_exact(&mut head)?;
        let message: Value = serde_json::from_reader((&stream).take(u32::from_be_bytes(head).into()))?;
        let answer = match message[0].as_u64() {
            Some(1) => "[2,1,{}]".into(),
            Some(32) => format!("[33,{},1]", message[1]),
            _ => return Ok(()),
        };
        stream.write_all(&[&[0, 0, 0, answer.len() as u8], answer.as_bytes()].concat())?;
    }
}

fn idle_admin(mut stream: TcpStream) -> std::io::Result<()> {
    let lines = BufReader::new(&stream).lines().map_while(Result::ok);
    let request: String = lines.take_while(|line| !line.is_empty()).collect();
    let body = if request.contains("/status") {
        json!({"data_plane": {"pid": std::process::id()}}).to_string()
    } else {
        "signalbox_messages_received_total{shard=\"0\"} 7".into()
    };
    write!(stream, "HTTP/1.0 200 OK\r\n\r\n{body}")
}

fn mock_node(sessions: usize) -> String {
    let (address, admin) = (serve(sessions, router), serve(200, idle_admin));
    format!("--address {address} --admin {admin} --serializer json --warmup 0 --duration 50ms")
}

#[test]
fn an_idle_other_node_gives_a_warning_and_no_figures() {
    let text = Folder::new().loadgen(&format!("connect -N 1 --json - {}", mock_node(1)), 0);
    assert!(text.contains("none of the load") && text.contains("\"router\": null"), "{text}");
}

#[test]
fn a_failed_report_keeps_its_finished_runs() {
    // The mock holds a socket for each of the 1,000 idle sessions.
    let files = rustix::process::Resource::Nofile;
    let mut limit = rustix::process::getrlimit(files);
    limit.current = limit.maximum;
    rustix::process::setrlimit(files, limit).unwrap();
    let folder = Folder::new();
    folder.loadgen(&format!("report --out a --router-pid none {}", mock_node(1_002)), 1);
    assert!(folder.loadgen("report a.json", 0).contains("connect 1000 sessions"));
}

#[test]
fn a_wrong_pin_names_the_allowed_cpus() {
    assert!(Folder::new().loadgen(&format!("--pin 99999 {}", mock_node(2)), 1).contains("allowed CPUs: "));
}

#[test]
fn a_browser_finds_the_charts_and_users_text_stays_text() {
    const MARKUP: &str = "</title></svg><i>&amp;";
    let (folder, mut saved) = (Folder::new(), run(100, 50));
    saved["workload"] = MARKUP.into();
    saved["context"] = json!({"host": MARKUP});
    saved["measured_seconds"] = 1.into();
    saved["router"] = json!({"threads": [{"name": MARKUP, "seconds": 1}]});
    saved["connecting"] = json!({"memory_bytes": 1 << 19});
    let shards =
        json!([{"cpu": 2, "busy": 0.5, "sent_per_second": 0, "inside_us_p50": 25}, {"cpu": 3, "busy": 0.25}]);
    saved["cores"] = json!({"shards": shards, "threads": [{"name": MARKUP}], "memory_bytes": 1 << 20});
    folder.write("saved", saved.to_string());
    folder.loadgen(&format!("report saved --out page --title {MARKUP} --commit {MARKUP}"), 0);
    let page = folder.0.path().join("page.html");
    let check = |html: &str| {
        assert!(!html.contains("<i>"), "{html}");
        assert_eq!(html.matches("&lt;i&gt;&amp;amp;").count(), 8, "{html}");
        assert!(html.contains("≤ 25") && !html.contains("each shard sent"), "{html}");
        for (title, bars) in [("Latency percentiles", 2), ("Busy time of each shard", 2), ("Memory of", 1)] {
            let (_, rest) = html.split_once(&format!("<svg role=\"img\" aria-label=\"{title}")).expect(title);
            assert_eq!(rest.split_once("</svg>").unwrap().0.matches("class=\"bar\"").count(), bars);
        }
    };
    check(&std::fs::read_to_string(&page).unwrap());

    let output = Command::new("chromium")
        .args(["--headless", "--disable-gpu", "--disable-dev-shm-usage", "--no-first-run", "--dump-dom"])
        .args(["--disable-background-networking", "--disable-component-update", "--disable-sync"])
        .args(["--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND"])
        .args(rustix::process::geteuid().is_root().then_some("--no-sandbox"))
        .arg(format!("--user-data-dir={}", folder.0.path().join("profile").display()))
        .arg(&page)
        .output();
    if output.as_ref().is_err_and(|error| error.kind() == std::io::ErrorKind::NotFound) {
        // The test harness would capture `println!`.
        let line = b"\nskipped the report in a browser: chromium is not on the PATH\n";
        return std::io::stdout().write_all(line).unwrap();
    }
    let output = output.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    check(&String::from_utf8_lossy(&output.stdout));
}
