//! The `signalbox` command as an operator meets it: what it prints and how it exits, without a node.

use std::fs::File;
use std::io::Read;
use std::net::TcpListener;
use std::process::{Command, Output, Stdio};

fn signalbox(arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_signalbox")).args(arguments).output().expect("the binary runs")
}

/// A folder with `text` in `a.toml`, and the path of that file.
fn file(text: &str) -> (tempfile::TempDir, String) {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("a.toml");
    std::fs::write(&path, text).expect("a file");
    let path = path.to_str().expect("an ASCII path").to_owned();
    (folder, path)
}

fn stdout(output: &Output) -> String {
    String::from_utf8(output.stdout.clone()).expect("text")
}

fn stderr(output: &Output) -> String {
    String::from_utf8(output.stderr.clone()).expect("text")
}

#[test]
fn the_default_configuration_passes_its_own_check() {
    let default = signalbox(&["config", "default"]);
    assert!(default.status.success());
    let (_folder, path) = file(&stdout(&default));
    let check = signalbox(&["config", "check", &path]);
    assert_eq!((check.status.code(), stdout(&check)), (Some(0), format!("{path}: no mistake found\n")));
}

#[test]
fn a_bad_configuration_is_explained_and_exits_with_78() {
    let (_folder, path) = file("[memory]\nmax = \"1 potato\"\nnuma = 1\n");
    let expected = format!(
        "signalbox: {path}:2: memory.max: found \"1 potato\", allowed: a size from 16MiB to 16TiB, such as \
         \"64KiB\"\nsignalbox: {path}:3: memory.numa: found 1, allowed: true or false\n"
    );
    for arguments in [
        &["config", "check", &path][..],
        &["--config", &path],
        &["run", "--config", &path],
        &["control", "--config", &path],
        &["data", "--config", &path],
        &["status", "--config", &path],
    ] {
        let output = signalbox(arguments);
        assert_eq!(output.status.code(), Some(78), "{arguments:?}");
        assert_eq!(stderr(&output), expected, "{arguments:?}");
        assert!(output.stdout.is_empty(), "{arguments:?}");
    }
}

#[test]
fn a_configuration_that_is_not_there_is_named() {
    let (folder, _) = file("");
    let missing = folder.path().join("missing.toml");
    for path in [&missing, folder.path()] {
        let path = path.to_str().expect("an ASCII path");
        let output = signalbox(&["config", "check", path]);
        assert_eq!(output.status.code(), Some(78), "{path}");
        assert!(stderr(&output).starts_with(&format!("signalbox: {path}: ")), "{}", stderr(&output));
    }
}

#[test]
fn a_configuration_without_end_is_refused() {
    let output = signalbox(&["config", "check", "/dev/zero"]);
    assert_eq!(output.status.code(), Some(78));
    assert!(stderr(&output).contains("/dev/zero: longer than "), "{}", stderr(&output));
}

#[test]
fn a_wrong_command_line_exits_with_2() {
    for arguments in [&["fly"][..], &["--cores", "3-1"], &["realm", "add", "a..b"], &["config"]] {
        assert_eq!(signalbox(arguments).status.code(), Some(2), "{arguments:?}");
    }
}

#[test]
fn help_names_every_command_and_the_version_is_printed() {
    let help = stdout(&signalbox(&["--help"]));
    for command in ["run", "control", "data", "config", "status", "reload", "restart", "realm", "version"] {
        assert!(help.contains(&format!("\n  {command} ")), "{command}");
    }
    let version = concat!("signalbox ", env!("CARGO_PKG_VERSION"), "\n");
    assert_eq!(stdout(&signalbox(&["version"])), version);
    assert_eq!(stdout(&signalbox(&["--version"])), version);
}

#[test]
fn a_configuration_is_read_as_editors_save_it() {
    let (_folder, path) = file("");
    let check = |bytes: &[u8]| {
        std::fs::write(&path, bytes).expect("a file");
        let output = signalbox(&["config", "check", &path]);
        (output.status.code(), stderr(&output))
    };
    let text = "\u{feff}# é\r\n[log]\r\n\tlevel = \"warn\"  \r\n\r\n[admin]\r\naddress = \"127.0.0.1:0\"\r\n\
        [[listener]]\r\naddress = \"127.0.0.1:0\"\r\n";
    let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [text.as_bytes(), &utf16] {
        assert_eq!(check(bytes), (Some(0), String::new()));
    }
    // An ambiguous encoding is rejected with the line number and advice.
    for (bytes, message) in [
        (&b"\n# \xe9\n"[..], "2: encoding: found the byte 0xE9, which is not UTF-8"),
        (
            "[log]\nlevel\u{a0}= \"warn\"".as_bytes(),
            "2: syntax: found a non-breaking space (U+00A0), allowed: a plain",
        ),
        (
            "[log]\nlevel = \u{201c}warn\u{201d}".as_bytes(),
            "2: syntax: found the quotation mark \u{201c}, allowed: a straight",
        ),
        (b"[log]\n\0", "2: syntax: found a control character (U+0000), allowed: nothing"),
    ] {
        let (status, text) = check(bytes);
        assert!(status == Some(78) && text.contains(&format!("a.toml:{message}")), "{message}: {text}");
    }
}

#[test]
fn a_check_finds_what_a_start_on_this_machine_would_find() {
    let (folder, path) = file("");
    let data_dir = folder.path().join("data");
    let bad_keys = folder.path().join("bad.keys");
    std::fs::write(&bad_keys, "secret").expect("a file");
    let mode = std::os::unix::fs::PermissionsExt::from_mode(0o600);
    std::fs::set_permissions(&bad_keys, mode).expect("its mode");
    let cluster = |keys: &str| {
        format!(
            "[cluster]\ndiscovery = \"static\"\nseeds = [\"127.0.0.1:1\"]\naddress = \"127.0.0.1:9\"\n\
             key_file = {keys:?}\n"
        )
    };
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let taken = taken.local_addr().expect("its address");
    let check = |text: &str, arguments: &[&str]| {
        std::fs::write(&path, format!("data_dir = {data_dir:?}\n{text}")).expect("a file");
        let output = signalbox(&[&["config", "check", &path], arguments].concat());
        (output.status.code(), stderr(&output))
    };
    for (text, told) in [
        ("cores = \"1000\"", "cores names CPU 1000, but this process may only run on "),
        (&*cluster("/nonexistent/keys"), "could not read the key file /nonexistent/keys"),
        ("[admin]\naddress = \"192.0.2.1:9\"", "admin.address: 192.0.2.1 is no address of this machine"),
    ] {
        let (status, output) = check(text, &[]);
        assert!(status == Some(78) && output.contains(told), "{text}: {output}");
        let (status, output) = check(text, &["--elsewhere"]);
        assert!(status == Some(0) && output.contains(told) && output.contains("warning"), "{text}: {output}");
    }
    // Another process may have ended when the node starts.
    let (status, output) = check(&format!("[admin]\naddress = \"{taken}\""), &[]);
    assert!(status == Some(0) && output.contains("is taken by another process"), "{output}");
    // Invalid file contents are an error even with `--elsewhere`.
    let (status, output) = check(&cluster(bad_keys.to_str().expect("text")), &["--elsewhere"]);
    assert!(status == Some(78) && output.contains("bad.keys is not valid: line 1: found no key"), "{output}");
    // A key that another key disables.
    let (status, output) = check("[cluster]\nseeds = [\"127.0.0.1:1\"]", &[]);
    assert!(status == Some(0) && output.contains("a.toml:3: cluster.seeds: not used without "), "{output}");
    assert!(!data_dir.exists(), "a check makes nothing");
}

/// The exit statuses of docs/operating/operations.md, of `run` and of each plane.
#[test]
fn the_exit_status_tells_why_a_node_does_not_start() {
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = taken.local_addr().expect("its address").to_string();
    let any = "127.0.0.1:0";
    let start = |command: &str, listener: &str, admin: &str, cores: &str| {
        let (folder, path) = file("");
        let data_dir = folder.path().join("data");
        let text = format!(
            "data_dir = {data_dir:?}\ncores = {cores:?}\n[[listener]]\naddress = \"{listener}\"\n[admin]\n\
             address = \"{admin}\"\n"
        );
        std::fs::write(&path, text).expect("a file");
        let output = signalbox(&[command, "--config", &path]);
        (output.status.code(), stderr(&output))
    };
    for (command, listener, admin) in
        [("run", &*address, any), ("data", &address, any), ("run", any, &address), ("control", any, &address)]
    {
        let (status, text) = start(command, listener, admin, "auto");
        assert!(status == Some(3) && text.contains(&address), "{command}: {status:?} {text}");
    }
    let (status, text) = start("run", any, any, "1000");
    assert!(status == Some(78) && text.contains("cores names CPU 1000"), "{status:?} {text}");
}

#[test]
fn a_log_of_json_has_one_object_a_line() {
    let (folder, path) = file("");
    let data_dir = folder.path().join("data");
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = taken.local_addr().expect("its address");
    let text = format!(
        "data_dir = {data_dir:?}\n[log]\nformat = \"json\"\n[admin]\naddress = \"127.0.0.1:0\"\n\
         [[listener]]\naddress = \"{address}\"\n"
    );
    std::fs::write(&path, text).expect("a file");
    let output = signalbox(&["run", "--config", &path]);
    assert_eq!(output.status.code(), Some(3));
    let text = stderr(&output);
    let events: Vec<serde_json::Value> = text
        .lines()
        .map(|line| serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}")))
        .collect();
    for event in &events {
        for key in ["timestamp", "level", "target", "message"] {
            assert!(event[key].is_string(), "{key}: {event}");
        }
    }
    // Both processes log events with their own fields, up to the last message.
    assert!(
        events.iter().any(|event| event["message"] == "data plane starts" && event["pid"].is_u64()),
        "{text}"
    );
    assert!(
        events
            .iter()
            .any(|event| event["message"].as_str().is_some_and(|text| text.contains(&address.to_string())))
    );
    assert!(events.iter().any(|event| event["message"] == "control plane started"), "{text}");
}

/// Where the disk is full, or the terminal is gone, the log gets lost and nothing else.
#[test]
fn a_node_lives_without_anybody_who_takes_its_log() {
    let (folder, path) = file("");
    let data_dir = folder.path().join("data");
    std::fs::write(
        &path,
        format!("data_dir = {data_dir:?}\n[log]\nlevel = \"trace\"\n[admin]\naddress = \"127.0.0.1:0\"\n"),
    )
    .expect("a file");
    let full = File::options().write(true).open("/dev/full").expect("/dev/full");
    let mut command = Command::new(env!("CARGO_BIN_EXE_signalbox"));
    let mut control = command
        .args(["control", "--config", &path])
        .stdout(Stdio::null())
        .stderr(full)
        .spawn()
        .expect("the binary runs");
    let noted = data_dir.join("admin.address");
    let started = (0..3_000).any(|_| {
        std::thread::sleep(std::time::Duration::from_millis(10));
        noted.exists() && std::fs::read_to_string(&noted).is_ok_and(|text| text.ends_with('\n'))
    });
    let address = std::fs::read_to_string(&noted).unwrap_or_default();
    let mut answer = String::new();
    let asked = std::net::TcpStream::connect(address.trim()).and_then(|mut stream| {
        std::io::Write::write_all(&mut stream, b"GET /ping HTTP/1.0\r\n\r\n")?;
        stream.read_to_string(&mut answer)
    });
    control.kill().expect("killed");
    control.wait().expect("waited");
    assert!(started && asked.is_ok() && answer.ends_with("pong"), "{started} {asked:?} {answer}");
}

#[test]
fn a_store_that_is_damaged_is_named_and_can_be_set_aside() {
    let (folder, path) = file("");
    let data = folder.path().join("data");
    let store = data.join("store/data.mdb");
    std::fs::write(&path, format!("data_dir = {data:?}\n[admin]\naddress = \"127.0.0.1:0\"\n"))
        .expect("a file");
    std::fs::create_dir_all(data.join("store")).expect("a folder");
    std::fs::write(&store, "no store").expect("a file");
    let start = signalbox(&["control", "--config", &path]);
    let said = stderr(&start);
    assert_eq!(start.status.code(), Some(1), "{said}");
    assert!(
        said.contains(store.to_str().expect("an ASCII path")) && said.contains("signalbox store reset"),
        "{said}"
    );
    let reset = signalbox(&["store", "reset", "--config", &path]);
    assert!(reset.status.success() && stdout(&reset).contains("the store is now"), "{}", stderr(&reset));
    assert!(!store.exists());
    let again = signalbox(&["store", "reset", "--config", &path]);
    assert_eq!(again.status.code(), Some(1));
    assert!(stderr(&again).contains("there is no store in"), "{}", stderr(&again));
}

/// Runs `signalbox data` after shell commands that prepare its process, and returns what it has logged by the time
/// that it serves or ends. `None` if those commands fail.
fn data_plane_after(launcher: &[&str], prepare: &str) -> Option<String> {
    use std::io::BufRead;
    let folder = tempfile::tempdir().expect("a folder");
    std::fs::write(folder.path().join("a.toml"), "[[listener]]\naddress = '127.0.0.1:0'").expect("written");
    let script = format!("{prepare} && exec \"$0\" data --config a.toml");
    let mut command = Command::new("env");
    command.args(launcher).args(["sh", "-c", &script, env!("CARGO_BIN_EXE_signalbox")]);
    let mut child =
        command.current_dir(folder.path()).stderr(std::process::Stdio::piped()).spawn().expect("sh");
    let lines = std::io::BufReader::new(child.stderr.take().expect("a pipe")).lines().map_while(Result::ok);
    let log = lines.take_while(|line| !line.contains("other threads run")).collect::<Vec<_>>().join("\n");
    let _ = child.kill();
    child.wait().expect("waited");
    log.contains("data plane starts").then_some(log)
}

#[test]
fn too_little_locked_memory_is_named_with_the_remedy() {
    let log = data_plane_after(&[], "ulimit -l 64").expect("the limit can be lowered");
    assert!(log.contains("(RLIMIT_MEMLOCK) is 64 KiB") && log.contains("prlimit --memlock"), "{log}");
}

#[test]
fn a_low_soft_limit_of_locked_memory_is_raised() {
    let log = data_plane_after(&[], "ulimit -S -l 0").expect("the limit can be lowered");
    assert!(log.contains("shard runs"), "{log}");
}

#[test]
fn shards_start_where_the_package_of_a_cpu_is_unknown() {
    use std::io::Write;
    let hide = "echo -1 > id && ls /sys/devices/system/cpu/cpu*/topology/physical_package_id | \
                xargs -n 1 mount --bind id";
    match data_plane_after(&["unshare", "--map-root-user", "--mount"], hide) {
        Some(log) => assert!(log.contains("shard runs"), "{log}"),
        None => drop(writeln!(std::io::stderr(), "skipped an unknown package: this user may not mount")),
    }
}

#[test]
fn an_optional_listener_is_skipped_if_its_address_is_taken() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = taken.local_addr().expect("its address");
    let add = format!("printf '\\n[[listener]]\\naddress = \"{address}\"\\noptional = true' >> a.toml");
    let log = data_plane_after(&[], &add).expect("it starts");
    assert!(log.contains("an optional listener is skipped") && log.contains("shard runs"), "{log}");
}
