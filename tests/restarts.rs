//! Restarts that clients hardly notice: listening sockets that stay, the pace of a drain, and rebalancing.

use codec::mqtt::{Packet, Reason, Version::V5};
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};
use std::io::{ErrorKind, IoSliceMut, Read, Write};
use std::mem::MaybeUninit;
use std::net::{SocketAddr, TcpStream};
use std::os::fd::OwnedFd;
use std::os::unix::net::{UnixDatagram, UnixStream};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use testkit::cluster::{Cluster, free_ports};
use testkit::mqtt::{Client, hello};
use testkit::node::signal;
use testkit::{Node, Setup, eventually, http};

fn fixed_address() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], free_ports(1)[0]))
}

fn listener(address: SocketAddr) -> String {
    format!("[[listener]]\ntransport = \"mqtt\"\naddress = \"{address}\"\n")
}

#[track_caller]
fn run(node: &Node, arguments: &[&str]) -> String {
    let output = node.command(arguments).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn tag(node: &Node) {
    let text = std::fs::read_to_string(node.config_path()).unwrap();
    std::fs::write(node.config_path(), format!("tags = [\"eu\"]\n{text}")).unwrap();
    run(node, &["reload"]);
}

fn is_refused(address: SocketAddr) -> bool {
    TcpStream::connect(address).is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
}

/// A client whose CONNECT is on its way.
fn knock(address: SocketAddr, name: &str) -> Client {
    let mut client = Client::open(address, V5);
    client.send(&Packet::Connect(Box::new(hello(V5, name))));
    client
}

#[track_caller]
fn assert_admitted(mut client: Client) {
    assert!(matches!(client.receive(), Packet::Connack(connack) if connack.reason == Reason::SUCCESS));
}

#[test]
fn clients_that_come_while_there_is_no_data_plane_are_served_by_the_next() {
    let (address, folder) = (fixed_address(), tempfile::tempdir().unwrap());
    let path = folder.path().join("wamp.sock");
    let local = format!("[[listener]]\ntransport = \"rawsocket\"\nsocket = {path:?}\n");
    let mut node = Node::with(Setup::tables(&format!("{}optional = true\n{local}", listener(address))));
    for _ in 0..2 {
        // So that it starts no other data plane yet.
        signal(node.control_pid(), libc::SIGSTOP);
        node.kill_data();
        let waiting = Vec::from_iter((0..20).map(|number| knock(address, &number.to_string())));
        let mut near = UnixStream::connect(&path).unwrap();
        std::io::Write::write_all(&mut near, &[0x7f, 0xf1, 0, 0]).unwrap();
        signal(node.control_pid(), libc::SIGCONT);
        waiting.into_iter().for_each(assert_admitted);
        std::io::Read::read_exact(&mut near, &mut [0; 4]).unwrap();
    }
    node.terminate();
    assert!(node.wait().success());
    eventually("a node that has stopped refuses", || is_refused(address).then_some(()));
}

#[test]
fn a_restart_refuses_nobody_and_gives_up_an_address_that_is_no_longer_configured() {
    let (kept, old, new) = (fixed_address(), fixed_address(), fixed_address());
    let node = Node::with(Setup::tables(&(listener(kept) + &listener(old))));
    let text = std::fs::read_to_string(node.config_path()).unwrap();
    std::fs::write(node.config_path(), text.replace(&old.to_string(), &new.to_string())).unwrap();
    let mut restart = node.command(&["restart", "data"]).stdout(Stdio::null()).spawn().unwrap();
    let status = eventually("the restart ends", || {
        assert!(!is_refused(kept));
        restart.try_wait().unwrap()
    });
    assert!(status.success() && is_refused(old));
    let log = node.log();
    assert!(!log.lines().any(|line| line.contains("WARN") && line.contains("has ended")), "{log}");
    [kept, new].into_iter().for_each(|address| assert_admitted(knock(address, "after")));
}

#[test]
fn a_restart_of_a_node_that_stops_ends_with_the_node() {
    let mut node = Node::with(Setup::tables("[drain]\npause = \"1s\""));
    node.terminate();
    let output = node.command(&["restart", "data"]).output().unwrap();
    let complaint = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && !complaint.contains("does not come up"), "{complaint}");
    assert!(node.wait().success());
}

/// Stands in for systemd's descriptor store (sd_notify(3), sd_listen_fds(3)), with room for one socket.
struct Manager {
    folder: tempfile::TempDir,
    notices: UnixDatagram,
    stored: Option<OwnedFd>,
}

impl Manager {
    fn start_data(&self, node: &Node) -> Child {
        let script = "exec 3<&0 </dev/null; LISTEN_PID=$$ exec \"$0\" data --config \"$1\"";
        let mut command = Command::new("sh");
        command.args(["-c", script]).arg(&node.setup.binary).arg(node.config_path()).stderr(Stdio::null());
        command.env("NOTIFY_SOCKET", self.folder.path().join("notify"));
        command.env("LISTEN_FDS", self.stored.iter().count().to_string());
        command.stdin(self.stored.as_ref().map_or_else(Stdio::null, |it| it.try_clone().unwrap().into()));
        command.spawn().unwrap()
    }

    fn await_notice(&mut self, wanted: &str) {
        loop {
            let (mut text, mut space) = ([0; 256], [MaybeUninit::uninit(); 256]);
            let mut control = RecvAncillaryBuffer::new(&mut space);
            let buffers = &mut [IoSliceMut::new(&mut text)];
            let bytes = recvmsg(&self.notices, buffers, &mut control, RecvFlags::CMSG_CLOEXEC).unwrap().bytes;
            let text = String::from_utf8_lossy(&text[..bytes]);
            self.stored.take_if(|_| text.contains("FDSTOREREMOVE=1"));
            if let Some(RecvAncillaryMessage::ScmRights(mut sockets)) = control.drain().next() {
                assert!(text.contains("FDSTORE=1") && text.contains("FDPOLL=0"), "{text}");
                self.stored = sockets.next();
            }
            if text.contains(wanted) {
                return;
            }
        }
    }
}

#[test]
fn a_service_manager_keeps_the_sockets_until_the_data_plane_is_stopped() {
    let (address, mut setup) = (fixed_address(), Setup::default());
    (setup.cores, setup.tables) = (setup.cores.split(',').take(1).collect(), listener(address));
    let mut node = Node::with(setup);
    node.terminate();
    node.wait();
    let mut control = node.command(&["control"]).stderr(Stdio::null()).spawn().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let notices = UnixDatagram::bind(folder.path().join("notify")).unwrap();
    notices.set_read_timeout(Some(testkit::PATIENCE)).unwrap();
    let mut manager = Manager { folder, notices, stored: None };
    let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        let mut first = manager.start_data(&node);
        manager.await_notice("READY=1");
        eventually("it serves", || Client::try_connect(address, hello(V5, "early")).ok());
        first.kill().unwrap();
        first.wait().unwrap();
        let (waiting, mut second) = (knock(address, "waiting"), manager.start_data(&node));
        manager.await_notice("READY=1");
        assert_admitted(waiting);
        signal(second.id(), libc::SIGTERM);
        manager.await_notice("EXTEND_TIMEOUT_USEC=6000000");
        assert!(second.wait().unwrap().success() && manager.stored.is_none());
    }));
    control.kill().unwrap();
    control.wait().unwrap();
    outcome.unwrap();
}

#[test]
fn a_drain_pauses_for_the_load_balancer_and_then_keeps_its_rate() {
    let address = fixed_address();
    let mut node = Node::with(Setup::tables(&(listener(address) + "[drain]\npause = \"3s\"\nrate = 20")));
    let mut clients = Vec::from_iter((0..21).map(|number| Client::connect(address, V5, &number.to_string())));
    let began = Instant::now();
    node.terminate();
    eventually("it is not ready", || (http::get(node.admin()?, "/ready").ok()?.status == 503).then_some(()));
    // As from `pkill`. It is the data plane's first signal, so the pace stays.
    node.data_pid().into_iter().for_each(|pid| signal(pid, libc::SIGTERM));
    let late = Client::try_connect(address, hello(V5, "late"));
    assert!(late.is_ok() || began.elapsed() >= Duration::from_secs(3), "it serves during the pause");
    drop(late);
    for mut client in clients.drain(..) {
        assert_eq!(client.ended().expect("DISCONNECT").reason, Reason::SERVER_SHUTTING_DOWN);
        assert!(began.elapsed() >= Duration::from_secs(3));
    }
    assert!(began.elapsed() >= Duration::from_millis(3_900), "21 clients take a second");
    assert!(node.wait().success() && !node.log().contains("still holds"));
}

#[test]
fn a_second_signal_ends_a_drain() {
    let mut node = Node::with(Setup::tables("[drain]\npause = \"1h\""));
    node.terminate();
    eventually("the data plane drains", || (node.status()["data_plane"]["draining"] == true).then_some(()));
    node.terminate();
    assert!(node.wait().success() && node.log().contains("cut short"));
}

#[test]
fn a_rebalance_evens_out_the_nodes() {
    let (addresses, mut cluster) = ([fixed_address(), fixed_address()], Cluster::with_room(2, 2, ""));
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("socket");
    let local = format!("[[listener]]\ntransport = \"rawsocket\"\nsocket = {path:?}\n");
    cluster.add_changed(|setup| setup.tables += &(listener(addresses[0]) + &local));
    cluster.add_changed(|setup| setup.tables += &listener(addresses[1]));
    cluster.await_members();
    let _unmovable = [(); 4].map(|()| {
        let (mut near, hello) =
            (UnixStream::connect(&path).unwrap(), br#"[1,"realm1",{"roles":{"caller":{}}}]"#);
        near.write_all(&[&[0x7f, 0xf1, 0, 0, 0, 0, 0, hello.len() as u8][..], hello].concat()).unwrap();
        let mut answer = [0; 10];
        near.read_exact(&mut answer).unwrap();
        assert!(answer.ends_with(b"[2"), "WELCOME");
        near
    });
    let mut clients =
        Vec::from_iter((0..20).map(|id| (0, Client::connect(addresses[0], V5, &id.to_string()))));
    let node = &cluster.nodes[1];
    let await_plan = |end: &str| {
        eventually(end, || {
            let output = node.command(&["cluster", "rebalance", "--dry-run"]).output().unwrap();
            let text = String::from_utf8(output.stdout).unwrap();
            text.ends_with(end).then_some(text)
        })
    };
    await_plan("sessions to move: 10\n");
    // The empty node may be reserved for a bound realm, so nobody is sent away for its sake.
    tag(node);
    run(node, &["realm", "add", "com.example.bound", "--node-tag", "eu"]);
    let plan = await_plan(" 0\nsessions to move: 0\n");
    assert!(plan.contains(" 20\nsessions to move: 0\nnodes with tags eu:\n"), "{plan}");
    tag(&cluster.nodes[0]);
    assert!(await_plan("sessions to move: 10\n").contains("nodes with tags eu:\n"));
    let mut command = node.command(&["cluster", "rebalance"]).stdout(Stdio::null()).spawn().unwrap();
    let status = testkit::eventually_within(Duration::from_secs(90), "the command ends", || {
        for (id, (at, client)) in clients.iter_mut().enumerate() {
            if let Some(Packet::Disconnect(notice)) = client.try_receive(Duration::from_millis(1)).unwrap() {
                assert_eq!((*at, notice.reason), (0, Reason::USE_ANOTHER_SERVER));
                (*at, *client) = (1, Client::connect(addresses[1], V5, &id.to_string()));
            }
        }
        command.try_wait().unwrap()
    });
    assert!(status.success());
    assert_eq!(clients.iter().filter(|(at, _)| *at == 1).count(), 10);
    assert!(run(node, &["cluster", "rebalance"]).ends_with("sessions sent away: 0\n"));
}
