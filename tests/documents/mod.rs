//! The examples in docs/ and deploy/ work, and the things that they name exist.
//!
//! A check whose tool is missing is skipped, with a line on standard error that begins with `skipped`.

mod examples;

use model::config::{Applies, Config, Key, TABLES, Table};
use std::collections::BTreeSet;
use std::fs;
use std::io::Write;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

#[test]
fn a_node_is_secured_as_the_guide_says() {
    let page = read("docs/guides/secure-a-node.md");
    let section = with_free_ports(section(&page, "## Secure a node in five minutes"), &["28080", "28081"]);
    let (shell, python) = (blocks(&section, "bash").concat(), blocks(&section, "python").concat());
    assert!(!shell.is_empty() && !python.is_empty());
    for tool in ["bash", "openssl", "curl", "timeout"] {
        if !has(tool) {
            return skip("the secured node", &format!("{tool} is not installed"));
        }
    }
    let folder = tempfile::tempdir().expect("a folder");
    fs::write(folder.path().join("program.py"), python).expect("the program");
    let mut script =
        format!("set -e\ntrap 'kill $(jobs -p) 2>/dev/null; wait' EXIT\n{shell}\nsb user list\n");
    let autobahn = autobahn();
    match &autobahn {
        Some(path) => script += &format!("{path:?} program.py\n"),
        None => {
            skip("the login of a user", "Autobahn is not installed; `tests/interop/run.sh install` does that")
        }
    }
    let binary = Path::new(env!("CARGO_BIN_EXE_signalbox")).parent().expect("its folder");
    let output = Command::new("timeout")
        .args(["--kill-after=10", "120", "bash", "-c", &script])
        .env("PATH", format!("{}:{}", binary.display(), std::env::var("PATH").unwrap_or_default()))
        .current_dir(folder.path())
        .stdin(Stdio::null())
        .output()
        .expect("bash runs");
    let text =
        format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success() && text.contains("ann   yes"), "{}:\n{text}", output.status);
    assert!(autobahn.is_none() || text.contains("ann secured"), "{text}");
}

#[test]
fn three_nodes_on_one_machine_start_as_the_manual_says() {
    let page = read("docs/start/three-nodes.md");
    let section = section(&page, "## Three nodes on one machine in a minute");
    let (shell, python) = (blocks(section, "bash"), blocks(section, "python"));
    let [start, stop] = &shell[..] else { panic!("{} blocks of bash instead of two", shell.len()) };
    for tool in ["bash", "openssl", "curl", "timeout"] {
        if !has(tool) {
            return skip("three nodes on one machine", &format!("{tool} is not installed"));
        }
    }
    let taken = (1..=3).flat_map(|node| (80..85).map(move |port| 10_000 + node * 1_000 + port));
    let taken: Vec<u16> = taken.filter(|port| TcpListener::bind(("127.0.0.1", *port)).is_err()).collect();
    if !taken.is_empty() {
        return skip("three nodes on one machine", &format!("the ports {taken:?} are taken"));
    }
    let folder = tempfile::tempdir().expect("a folder");
    let mut script = String::from("set -e\ntrap 'kill $(jobs -p) 2>/dev/null; wait' EXIT\n");
    script += start;
    let autobahn = autobahn();
    match &autobahn {
        Some(path) => {
            let program: String = python.concat();
            fs::write(folder.path().join("program.py"), program).expect("the program");
            // Where the block of bash has gone to does not matter.
            script += &format!("\n{:?} {:?}\n", path, folder.path().join("program.py"));
        }
        None => skip(
            "the call from node to node",
            "Autobahn is not installed; `tests/interop/run.sh install` does that",
        ),
    }
    script += stop;
    script += "wait\ntrap - EXIT\n";
    let binary = Path::new(env!("CARGO_BIN_EXE_signalbox")).parent().expect("its folder");
    let path = format!("{}:{}", binary.display(), std::env::var("PATH").unwrap_or_default());
    let output = Command::new("timeout")
        .args(["--kill-after=10", "120", "bash", "-c", &script])
        .env("PATH", path)
        .current_dir(folder.path())
        .stdin(Stdio::null())
        .output()
        .expect("bash runs");
    let text =
        format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{}:\n{text}\n{}", output.status, logs(folder.path()));
    assert_eq!(text.matches(" alive").count(), 3, "{text}");
    if autobahn.is_some() {
        assert!(text.contains("2 + 3 = 5") && text.contains("event: hello"), "{text}");
    }
}

#[test]
fn every_metric_that_the_documents_name_exists() {
    let mut sources = read("common/model/src/metrics.rs");
    for folder in ["controlplane/admin/src", "controlplane/admin/src/metrics"] {
        for entry in fs::read_dir(root().join(folder)).into_iter().flatten().flatten() {
            if entry.path().extension().is_some_and(|extension| extension == "rs") {
                sources += &fs::read_to_string(entry.path()).expect("a source");
            }
        }
    }
    let mut wrong = BTreeSet::new();
    for (document, text) in documents() {
        for (at, _) in text.match_indices("signalbox_") {
            let is_inside = text[..at].ends_with(|c: char| c.is_alphanumeric() || c == '_' || c == '/');
            let name: String = text[at..]
                .chars()
                .take_while(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || *c == '_')
                .collect();
            let is_cookie = matches!(&*name, "signalbox_ticket_" | "signalbox_hint_");
            if !is_inside && !is_cookie && !sources.contains(&format!("\"{name}\"")) {
                wrong.insert(format!("{document}: {name}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// The tables of docs/reference/configuration.md are made from the declarations of the keys.
#[test]
fn the_page_of_the_configuration_is_up_to_date() {
    let path = "docs/reference/configuration.md";
    let found = read(path);
    let (head, rest) = found.split_once(" -->\n").expect("a mark before the tables");
    let (_, tail) = rest.split_once("<!-- end").expect("a mark after the tables");
    let tables: String = TABLES.iter().map(|table| section_of(table)).collect();
    let wanted = format!("{head} -->\n{tables}\n<!-- end{tail}");
    if std::env::var_os("UPDATE").is_some() {
        fs::write(root().join(path), &wanted).expect("written");
    }
    let is_same = read(path) == wanted;
    assert!(is_same, "{path} is out of date; UPDATE=1 cargo test --test nodes documents:: writes it");
}

fn section_of(table: &Table) -> String {
    let head = if table.head.is_empty() { "Top-level keys".to_owned() } else { format!("`{}`", table.head) };
    let mut out = format!("\n## {head}\n\n{}\n\n", table.summary());
    out += "| key | default | allowed | applies | meaning |\n| --- | --- | --- | --- | --- |\n";
    let row = |key: &Key| {
        let allowed = key.kind.range().unwrap_or_else(|| key.kind.to_string());
        let applies = match key.applies {
            Applies::Now => "now",
            Applies::Data => "data plane",
            Applies::Control => "control plane",
            Applies::Both => "both",
        };
        format!("| `{}` | `{}` | {allowed} | {applies} | {} |\n", key.name, key.default, key.summary())
    };
    out.extend(table.keys().map(row));
    let notes: Vec<String> = table.keys().filter_map(note_on).collect();
    if !notes.is_empty() {
        out += &format!("\n{}", notes.concat());
    }
    table.notes().iter().for_each(|note| out += &format!("\n{note}\n"));
    out
}

/// The reasons behind a key, as an item of a list.
fn note_on(key: &Key) -> Option<String> {
    let notes = key.notes();
    (!notes.is_empty()).then(|| format!("- `{}`: {}\n", key.name, notes.join(" ")))
}

#[test]
fn the_kubernetes_manifest_configures_pods_of_either_address_family() {
    let manifest = read("deploy/kubernetes/signalbox.yaml");
    let folder = tempfile::tempdir().expect("a folder");
    let block = |after: &str, indent: usize| -> String {
        let lines = manifest.split_once(after).expect(after).1.split_inclusive('\n');
        lines.map_while(|line| line.strip_prefix(&" ".repeat(indent))).collect()
    };
    for name in ["template", "config"] {
        fs::create_dir(folder.path().join(name)).expect("a folder");
    }
    fs::write(folder.path().join("template/signalbox.toml"), block("  signalbox.toml: |\n", 4))
        .expect("written");
    let script = block("args:\n            - |\n", 14).replace("/etc/signalbox/", "");
    for pod in ["10.1.2.3", "fd00:10::5"] {
        let mut init = Command::new("sh");
        init.args(["-c", &script]).envs([("POD_IP", pod), ("NAMESPACE", "default")]);
        assert!(succeeds(init.current_dir(folder.path())));
        let file = folder.path().join("config/signalbox.toml");
        let config = Config::parse(&fs::read_to_string(&file).expect("the file"), &file).expect(pod);
        let listeners = config.listeners.iter().map(|listener| listener.address);
        for address in listeners.chain([config.admin.address, config.cluster.address]) {
            assert!(address.ip().is_unspecified() && address.is_ipv6() == pod.contains(':'), "{address}");
        }
        let mut check = Command::new(env!("CARGO_BIN_EXE_signalbox"));
        assert!(succeeds(check.args(["config", "check", "--elsewhere"]).arg(&file)));
    }
}

#[test]
fn the_kubernetes_manifest_is_yaml() {
    let program = "import sys, yaml\n\
        kinds = [document['kind'] for document in yaml.safe_load_all(open(sys.argv[1]))]\n\
        assert kinds.count('StatefulSet') == 1 and 'PodDisruptionBudget' in kinds, kinds\n";
    if !succeeds(Command::new("python3").args(["-c", "import yaml"])) {
        return skip("the manifest's syntax", "python3 has no yaml");
    }
    let path = root().join("deploy/kubernetes/signalbox.yaml");
    let output = Command::new("python3").args(["-c", program]).arg(path).output().expect("python runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

/// tests/tidy.rs checks the files of links, this test their headings.
#[test]
fn every_heading_that_the_documents_link_to_exists() {
    let mut missing = BTreeSet::new();
    for (document, text) in documents() {
        let folder = Path::new(&document).parent().expect("a document is in a folder");
        let targets = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        for target in targets.filter(|target| !target.contains("://")) {
            let Some((file, anchor)) = target.split_once('#') else { continue };
            let page = if file.is_empty() {
                text.clone()
            } else {
                fs::read_to_string(root().join(folder).join(file)).unwrap_or_default()
            };
            let mut headings = page.lines().filter(|line| line.starts_with('#'));
            if !headings.any(|heading| anchor_of(heading) == anchor) {
                missing.insert(format!("{document}: {target}"));
            }
        }
    }
    assert!(missing.is_empty(), "{missing:#?}");
}

/// The anchor that GitHub and most other renderers give a heading.
fn anchor_of(heading: &str) -> String {
    let text = heading.trim_start_matches('#').trim().to_lowercase();
    let kept = text.chars().filter(|c| c.is_alphanumeric() || matches!(c, '-' | '_' | ' '));
    kept.map(|c| if c == ' ' { '-' } else { c }).collect()
}

#[test]
fn systemd_accepts_the_unit_files() {
    if !has("systemd-analyze") {
        return skip("the unit files", "systemd-analyze is not installed");
    }
    let folder = tempfile::tempdir().expect("a folder");
    let mut units = vec![];
    for entry in fs::read_dir(root().join("deploy/systemd")).expect("the units") {
        let entry = entry.expect("a unit");
        let text = fs::read_to_string(entry.path()).expect("a unit is text");
        assert!(text.contains("ExecStart=/usr/bin/signalbox "), "{}", entry.path().display());
        let unit = folder.path().join(entry.file_name());
        fs::write(&unit, text.replace("/usr/bin/signalbox", env!("CARGO_BIN_EXE_signalbox")))
            .expect("a unit");
        units.push(unit);
    }
    assert_eq!(units.len(), 3);
    let output = Command::new("systemd-analyze").arg("verify").args(&units).output().expect("it runs");
    let text = String::from_utf8_lossy(&output.stderr);
    // Ignores complaints about other units, and about the manual page, which comes with the package.
    let is_ours = |line: &&str| line.contains("signalbox-") && !line.contains("Command 'man");
    let complaints: Vec<_> = text.lines().filter(is_ours).collect();
    assert!(complaints.is_empty(), "{complaints:#?}");
    for unit in &units {
        let rating = Command::new("systemd-analyze")
            .args(["security", "--offline=yes", "--threshold=39"])
            .arg(unit)
            .output()
            .expect("it runs");
        let text = String::from_utf8_lossy(&rating.stdout);
        assert!(
            rating.status.success(),
            "exposed at 4.0 or more: {}",
            text.lines().last().unwrap_or_default()
        );
    }
}

/// The documents that people read, with their text.
fn documents() -> Vec<(String, String)> {
    let mut documents =
        ["README.md", "deploy/README.md", "tuning.md", "ARCHITECTURE.md", "CHANGELOG.md", "CONTRIBUTING.md"]
            .map(str::to_owned)
            .to_vec();
    let mut folders = vec!["docs".to_owned(), "examples".to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(root().join(&folder)).expect("a folder of documents").flatten() {
            let path = format!("{folder}/{}", entry.file_name().to_string_lossy());
            if entry.path().is_dir() { folders.push(path) } else { documents.push(path) }
        }
    }
    documents.retain(|document| document.ends_with(".md"));
    documents.into_iter().map(|document| (document.clone(), read(&document))).collect()
}

/// The text from a heading to the next one of its rank or above.
fn section<'a>(text: &'a str, heading: &str) -> &'a str {
    let text = text.split_once(&format!("{heading}\n")).unwrap_or_else(|| panic!("no {heading:?}")).1;
    let end = text.find("\n### ").into_iter().chain(text.find("\n## ")).min();
    &text[..end.unwrap_or(text.len())]
}

/// The fenced blocks of one language.
fn blocks(text: &str, language: &str) -> Vec<String> {
    let fence = format!("```{language}\n");
    text.split(&fence).skip(1).map(|rest| rest.split("```").next().unwrap_or_default().to_owned()).collect()
}

/// A Python with Autobahn.
fn autobahn() -> Option<PathBuf> {
    let target = Path::new(env!("CARGO_TARGET_TMPDIR")).parent().expect("target/tmp has a parent");
    let installed = || target.join("interop/venv/bin/python");
    let path = std::env::var_os("AUTOBAHN_PYTHON").map_or_else(installed, PathBuf::from);
    succeeds(Command::new(&path).args(["-c", "import autobahn"])).then_some(path)
}

/// Replaces each of `ports` by one that is free now.
fn with_free_ports(text: &str, ports: &[&str]) -> String {
    let held: Vec<_> = ports.iter().map(|_| TcpListener::bind("127.0.0.1:0").expect("a port")).collect();
    ports.iter().zip(&held).fold(text.to_owned(), |text, (port, free)| {
        assert!(text.contains(port), "the text does not name port {port}");
        text.replace(port, &free.local_addr().expect("its address").port().to_string())
    })
}

fn has(tool: &str) -> bool {
    Command::new(tool).arg("--version").stdout(Stdio::null()).stderr(Stdio::null()).status().is_ok()
}

fn succeeds(command: &mut Command) -> bool {
    command.stderr(Stdio::null()).status().is_ok_and(|status| status.success())
}

/// The logs the nodes left below a folder.
fn logs(folder: &Path) -> String {
    let mut text = String::new();
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.is_dir() && !path.is_symlink() && path.file_name().is_some_and(|name| name == "three") {
            text += &logs(&path);
        } else if path.extension().is_some_and(|extension| extension == "log") {
            text += &format!("--- {}\n{}", path.display(), fs::read_to_string(&path).unwrap_or_default());
        }
    }
    text
}

/// Past the capture of the test harness, so that it is seen.
fn skip(what: &str, reason: &str) {
    let _ = writeln!(std::io::stderr(), "skipped {what}: {reason}");
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn read(file: &str) -> String {
    fs::read_to_string(root().join(file)).unwrap_or_else(|error| panic!("{file}: {error}"))
}
