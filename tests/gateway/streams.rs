//! Progressive results as server-sent events.

use serde_json::json;
use std::net::{SocketAddr, TcpStream};
use std::process::Child;
use testkit::cluster::free_ports;
use testkit::tls::Folder;
use testkit::web::*;
use testkit::{Client, Node, Setup, eventually, nginx};

const STREAM: &[&str] = &["Accept: text/event-stream"];

/// The callee sends each result only after the client has read the one before.
fn follow(web: &mut Web, callee: &mut Client) {
    web.send(SLOW, STREAM, "");
    let call = callee.invocation();
    assert_eq!(call[3]["receive_progress"], true);
    for (n, event) in ["progress", "progress", "result"].into_iter().enumerate() {
        callee.send(&json!([70, call[1], {"progress": event == "progress"}, [n]]));
        if n == 0 {
            assert_eq!(web.head().header("content-type"), "text/event-stream");
        }
        web.until(&format!("event: {event}\ndata: {{\"args\":[{n}],\"kwargs\":{{}}}}\n\n"));
    }
    web.until("0\r\n\r\n");
}

#[test]
fn results_arrive_one_by_one_and_an_error_ends_them() {
    let node = Node::start();
    let (mut callee, mut web) = (slow_callee(&node), Web::to(&node));
    follow(&mut web, &mut callee);
    web.ask("POST /call/com.example.none", STREAM, "").error(501);
    web.send(SLOW, STREAM, "");
    let call = callee.invocation();
    // More than the sockets hold, while the client does not read.
    (0..300).for_each(|_| callee.send(&json!([70, call[1], {"progress": true}, ["x".repeat(20_000)]])));
    callee.send(&json!([8, 68, call[1], {}, "com.example.broken"]));
    let events = web.until("\r\n0\r\n\r\n");
    assert_eq!(events.matches("event: progress").count(), 300);
    assert!(events.contains("event: error\ndata: {\"code\":\"com.example.broken\""));
}

#[test]
fn a_quiet_watch_outlasts_the_time_of_a_call_and_other_streams_do_not() {
    let tables = "[consensus]\nbootstrap_expect = 1\nbootstrap_window = '200ms'\n\
        [gateway]\ntimeout = '2s'\nping_interval = '200ms'";
    let node = Node::with(Setup::tables(tables));
    let put = |body| {
        eventually("a put", || {
            (ask(&node, "POST /call/signalbox.kv.put", &[], body).status == 200).then_some(())
        })
    };
    put(r#"["a", "first"]"#);
    let [mut endless, mut bounded] = ["", "?timeout=2000"].map(|query| {
        let mut web = Web::to(&node);
        web.send(&format!("POST /call/signalbox.kv.watch{query}"), STREAM, r#"["a"]"#);
        assert!(web.until("\n\n").contains("event: progress"));
        web
    });
    let (mut callee, mut call) = (slow_callee(&node), Web::to(&node));
    call.send(SLOW, STREAM, "");
    let invocation = callee.invocation();
    callee.send(&json!([70, invocation[1], {"progress": true}]));
    for web in [&mut call, &mut bounded] {
        let events = web.until("\r\n0\r\n\r\n");
        assert!(events.contains("\r\n:\n\n") && events.contains("wamp.error.timeout"), "{events}");
    }
    put(r#"["a", "second"]"#);
    let event = std::iter::repeat_with(|| endless.until("\n\n")).find(|part| !part.ends_with("\r\n:\n\n"));
    assert!(event.as_ref().unwrap().contains("second"), "{event:?}");
}

#[test]
fn nginx_does_not_hold_results_back() {
    struct Proxy(Child);
    impl Drop for Proxy {
        fn drop(&mut self) {
            let _ = (self.0.kill(), self.0.wait());
        }
    }
    if !has(nginx::PROGRAM, "-v") {
        return;
    }
    let (node, folder, at) =
        (Node::start(), Folder::new(), SocketAddr::from(([127, 0, 0, 1], free_ports(1)[0])));
    let server = format!("server {{ listen {at}; location / {{ proxy_pass http://{}; }} }}", address(&node));
    let _proxy = Proxy(nginx::command(folder.path(), &server).spawn().expect("nginx"));
    eventually("nginx listens", || TcpStream::connect(at).ok());
    follow(&mut Web::at(at), &mut slow_callee(&node));
}
