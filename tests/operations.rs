//! An operator changes a node that runs: signals, a configuration that is read again, a data plane that is
//! replaced.

use serde_json::json;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use testkit::{Client, Node, Setup, Wire, eventually};

/// The first two CPUs of this process; none on a machine with one.
fn two_cpus(test: &str) -> Option<[u32; 2]> {
    let all = dataplane::cpus::allowed().expect("the affinity of this process");
    let cpus = all.first_chunk().copied();
    if cpus.is_none() {
        eprintln!("skipped {test}: this machine has one CPU");
    }
    cpus
}

/// Writes the node's configuration again with one piece of it changed.
fn edit(node: &Node, old: &str, new: &str) {
    let text = std::fs::read_to_string(node.config_path()).expect("the configuration");
    assert!(text.contains(old), "{old} is not in {text}");
    std::fs::write(node.config_path(), text.replace(old, new)).expect("the configuration");
}

fn send(pid: u32, signal: libc::c_int) {
    // SAFETY: kill takes two numbers and touches no memory of ours.
    assert_eq!(unsafe { libc::kill(pid.cast_signed(), signal) }, 0);
}

fn await_log(node: &Node, text: &str) {
    eventually(text, || node.log().contains(text).then_some(()));
}

fn said(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

#[test]
fn sighup_puts_realms_limits_and_the_log_in_force_for_sessions_that_live() {
    let node = Node::with(Setup::tables("[limits]\nuri_max = 1024\n[[realm]]\nname = \"realm1\"\n"));
    let mut client = Client::join(&node, Wire::PLAIN);
    client.subscribe("com.example.a.long.name");
    edit(
        &node,
        "uri_max = 1024\n",
        "uri_max = 15\n[log]\nlevel = \"debug\"\n[io]\nmesh_entries = 99\n[[realm]]\nname = \"com.new\"\n",
    );
    send(node.control_pid(), libc::SIGHUP);
    await_log(&node, "the control plane has read its configuration again");
    await_log(&node, "the data plane has read its configuration again");
    // The log names each key whose change needs a restart.
    await_log(&node, "io.mesh_entries (256 in use, 99 configured)");
    eventually("a realm that is new can be joined", || {
        let mut client = Client::connect(&node, Wire::PLAIN);
        client.send(&json!([1, "com.new", {"roles": {"caller": {}}}]));
        (client.recv()[0] == 2).then_some(())
    });
    // From the next message on.
    eventually("the bound holds", || {
        let request = client.request(json!([32, 0, {}, "com.example.another.long.name"]));
        let answer = client.reply(request);
        (answer[0] == 8).then(|| assert_eq!(answer[4], "wamp.error.invalid_uri", "{answer}"))
    });
    client.subscribe("com.short");
}

#[test]
fn a_broken_file_changes_nothing_and_is_told_with_its_line() {
    let node = Node::with(Setup::tables("[limits]\nrealms_max = 5\n"));
    let (control, data) = (node.control_pid(), node.data_pid());
    edit(&node, "realms_max = 5", "realms_max = 0");
    for pid in [control, data.expect("a data plane")] {
        send(pid, libc::SIGHUP);
    }
    let line = std::fs::read_to_string(node.config_path())
        .unwrap()
        .lines()
        .position(|line| line == "realms_max = 0");
    let place = format!("config.toml:{}: limits.realms_max: found 0, ", line.expect("the line") + 1);
    eventually("both planes name it", || (node.log().matches(&place).count() >= 2).then_some(()));
    let output = node.command(&["reload"]).output().expect("the command runs");
    assert_eq!(output.status.code(), Some(78), "the command reads the same file: {}", said(&output));
    Client::join(&node, Wire::PLAIN).subscribe("com.example.a");
    assert_eq!((node.control_pid(), node.data_pid()), (control, data));
}

#[test]
fn commands_find_the_node_whatever_its_file_says_of_the_admin_address_now() {
    let mut node = Node::with(Setup::tables("[snapshot]\nfold_min = 9\n"));
    edit(&node, "[admin]\naddress = \"127.0.0.1:0\"", "[admin]\naddress = \"127.0.0.1:1\"");
    let output = node.command(&["reload"]).output().expect("the command runs");
    assert!(output.status.success() && said(&output).contains("admin.address"), "{}", said(&output));
    node.kill_control();
    let output = node.command(&["status"]).output().expect("the command runs");
    assert!(said(&output).contains("the data plane serves its clients"), "{}", said(&output));
}

#[test]
fn signals_that_mean_nothing_end_nothing() {
    let mut node = Node::start();
    let mut client = Client::join(&node, Wire::PLAIN);
    let (control, data) = (node.control_pid(), node.data_pid().expect("a data plane"));
    for signal in [
        libc::SIGUSR1,
        libc::SIGUSR2,
        libc::SIGQUIT,
        libc::SIGPIPE,
        libc::SIGALRM,
        libc::SIGWINCH,
        libc::SIGHUP,
    ] {
        send(control, signal);
        send(data, signal);
    }
    await_log(&node, "the data plane has read its configuration again");
    client.subscribe("com.example.a");
    node.wait_ready();
    assert_eq!((node.control_pid(), node.data_pid()), (control, Some(data)));
}

#[test]
fn a_data_plane_with_other_settings_is_told_and_replaced_on_demand() {
    let Some([first, second]) = two_cpus("a_data_plane_with_other_settings_is_told_and_replaced_on_demand")
    else {
        return;
    };
    let tables = "[timeouts]\ndrain = \"300ms\"\n".to_owned();
    let mut node = Node::with(Setup { cores: first.to_string(), tables, ..Setup::default() });
    let mut client = Client::join(&node, Wire::PLAIN);
    let old = node.data_pid();
    node.kill_control();
    let cores = format!("{first},{second}");
    edit(&node, &format!("cores = \"{first}\""), &format!("cores = {cores:?}"));
    node.start_control();
    assert_eq!(node.data_pid(), old, "it is adopted");
    await_log(&node, "the data plane that runs was started with other settings");
    let shown = said(&node.command(&["status"]).output().expect("the command runs"));
    assert!(shown.contains("not in force") && shown.contains("cores: "), "{shown}");

    let output = node.command(&["restart", "data"]).output().expect("the command runs");
    assert!(output.status.success(), "{}", said(&output));
    assert!(said(&output).contains("serves with 2 shards"), "{}", said(&output));
    client.end();
    // It serves when the command returns.
    node.wait_ready();
    Client::join(&node, Wire::PLAIN).subscribe("com.example.a");
    assert_ne!(node.data_pid(), old);
    eventually("nothing waits for a restart", || {
        (node.status()["needs_restart"]["data_plane"] == json!([])).then_some(())
    });
}

#[test]
fn a_data_plane_that_could_not_be_replaced_goes_on() {
    let node = Node::start();
    let old = node.data_pid();
    edit(&node, "cores = ", "cores = \"1000\" # ");
    let output = node.command(&["restart", "data"]).output().expect("the command runs");
    assert_eq!(output.status.code(), Some(1));
    assert!(said(&output).contains("cores names CPU 1000"), "{}", said(&output));
    Client::join(&node, Wire::PLAIN).subscribe("com.example.a");
    assert_eq!(node.data_pid(), old);
}

/// As two systemd units do: each plane is started by somebody else, who starts it again when it ends.
#[test]
fn a_data_plane_of_its_own_is_ended_so_that_its_unit_starts_another() {
    let mut node = Node::start();
    let pid = node.control_pid();
    send(pid, libc::SIGTERM);
    node.wait();
    let spawn = |arguments: &[&str]| {
        let mut command: Command = node.command(arguments);
        command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("the signalbox binary")
    };
    let (mut control, mut data) = (spawn(&["control"]), spawn(&["data"]));
    let ready = || {
        let answer = testkit::http::get(node.admin()?, "/ready").ok()?;
        (answer.status == 200).then_some(())
    };
    eventually("the node is ready", ready);
    let output = std::thread::scope(|scope| {
        let restart = scope.spawn(|| node.command(&["restart", "data"]).output().expect("the command runs"));
        assert_eq!(data.wait().expect("it ends").code(), Some(0));
        data = spawn(&["data"]);
        restart.join().expect("no panic")
    });
    assert!(output.status.success(), "{}", said(&output));
    // SIGHUP to each, as their units do.
    for pid in [control.id(), data.id()] {
        send(pid, libc::SIGHUP);
    }
    eventually("the node is ready", ready);
    assert!(matches!((control.try_wait(), data.try_wait()), (Ok(None), Ok(None))));
    for child in [&mut control, &mut data] {
        child.kill().expect("killed");
        child.wait().expect("waited");
    }
}

/// A group of processes whose CPU quota is worth one CPU. None: this user or this machine has no such groups.
struct Quota(PathBuf);

impl Quota {
    fn of_one_cpu() -> Option<Self> {
        let name = format!("signalbox-test-{}", std::process::id());
        for (root, file, quota) in [
            ("/sys/fs/cgroup", "cpu.max", "100000 100000"),
            ("/sys/fs/cgroup/cpu", "cpu.cfs_quota_us", "100000"),
        ] {
            let folder = Path::new(root).join(&name);
            if !Path::new(root).join("cgroup.procs").exists() || std::fs::create_dir(&folder).is_err() {
                continue;
            }
            let group = Self(folder);
            if std::fs::write(group.0.join(file), quota).is_ok() {
                return Some(group);
            }
        }
        None
    }
}

impl Drop for Quota {
    fn drop(&mut self) {
        // Its processes have ended; the kernel takes a moment to see it.
        let _ = (0..100).any(|_| {
            std::thread::sleep(std::time::Duration::from_millis(10));
            std::fs::remove_dir(&self.0).is_ok()
        });
    }
}

#[test]
fn a_cpu_quota_gives_as_many_shards_as_it_is_worth() {
    const NAME: &str = "a_cpu_quota_gives_as_many_shards_as_it_is_worth";
    let (Some(_), Some(group)) = (two_cpus(NAME), Quota::of_one_cpu()) else {
        return eprintln!("skipped {NAME}: no CPU quota can be set here");
    };
    let folder = tempfile::tempdir().expect("a folder");
    let (config, log) = (folder.path().join("a.toml"), folder.path().join("log"));
    let text =
        format!("data_dir = {:?}\n[[listener]]\naddress = \"127.0.0.1:0\"\n", folder.path().join("data"));
    std::fs::write(&config, text).expect("the configuration");
    let mut data = Command::new("sh")
        .args(["-c", "echo $$ > \"$0\" && exec \"$@\""])
        .arg(group.0.join("cgroup.procs"))
        .args([env!("CARGO_BIN_EXE_signalbox"), "data", "--config"])
        .arg(&config)
        .stdin(Stdio::null())
        .stderr(std::fs::File::create(&log).expect("the log"))
        .spawn()
        .expect("the signalbox binary");
    let text = eventually("the shards run", || {
        assert_eq!(data.try_wait().expect("waited"), None, "{:?}", std::fs::read_to_string(&log));
        std::fs::read_to_string(&log).ok().filter(|text| text.contains("other threads run"))
    });
    send(data.id(), libc::SIGTERM);
    assert_eq!(data.wait().expect("waited").code(), Some(0));
    assert!(text.contains("the CPU quota of the cgroup is worth fewer CPUs than there are"), "{text}");
    assert_eq!(text.matches("shard runs").count(), 1, "{text}");
}

#[test]
fn each_core_reports_its_time_and_its_messages() {
    let node = Node::start();
    let mut client = Client::join(&node, Wire::all().next().expect("a wire"));
    (0..10).for_each(|_| _ = client.publish_acknowledged("com.example.t", &json!([])));
    // HELLO, ten publications, and their answers.
    node.await_metric("signalbox_message_seconds_count", |count| count == 22.0);
    for name in ["busy_microseconds_total", "idle_microseconds_total", "inputs_total", "message_seconds_sum"]
    {
        node.await_metric(&format!("signalbox_{name}"), |value| value > 0.0);
    }
    let output = node.command(&["top"]).output().expect("it runs");
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && text.starts_with("SHARD  CPU  SESSIONS"), "{output:?}");
    let rows = text.lines().skip(1).take_while(|line| !line.is_empty());
    let sessions: Vec<u64> = rows.filter_map(|row| row.split_whitespace().nth(2)?.parse().ok()).collect();
    assert!(
        node.status()["data_plane"]["shards"] == sessions.len() && sessions.iter().sum::<u64>() == 1,
        "{text}"
    );
}
