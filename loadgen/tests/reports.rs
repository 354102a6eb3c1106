//! `loadgen report` and `loadgen compare` on saved results, and the page in a browser.

use serde_json::{Value, json};
use std::process::Command;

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
fn a_browser_finds_the_charts_and_users_text_stays_text() {
    const MARKUP: &str = "</title></svg><i>&amp;";
    let (folder, mut saved) = (Folder::new(), run(100, 50));
    saved["workload"] = MARKUP.into();
    saved["context"] = json!({"host": MARKUP});
    saved["measured_seconds"] = 1.into();
    saved["router"] = json!({"threads": [{"name": MARKUP, "seconds": 1}]});
    let shards = json!([{"cpu": 2, "busy": 0.5}, {"cpu": 3, "busy": 0.25}]);
    saved["cores"] = json!({"shards": shards, "threads": [{"name": MARKUP}], "memory_bytes": 1 << 20});
    folder.write("saved", saved.to_string());
    folder.loadgen(&format!("report saved --out page --title {MARKUP} --commit {MARKUP}"), 0);
    let page = folder.0.path().join("page.html");
    let check = |html: &str| {
        assert!(!html.contains("<i>"), "{html}");
        assert_eq!(html.matches("&lt;i&gt;&amp;amp;").count(), 7, "{html}");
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
        return std::io::Write::write_all(&mut std::io::stdout(), line).unwrap();
    }
    let output = output.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    check(&String::from_utf8_lossy(&output.stdout));
}
