//! Malformed, slow, large and too many requests.

use std::io::Write;
use std::time::{Duration, Instant};
use testkit::cluster::Cluster;
use testkit::web::*;
use testkit::{Setup, eventually};

#[test]
fn nothing_is_read_after_a_request_whose_end_is_in_doubt() {
    let node = echoing(Setup::default());
    let head = |lines: &str| format!("{ECHO} HTTP/1.1\r\nHost: a\r\n{lines}\r\n\r\n");
    let next = request(ECHO, &[], b"[1]");
    for (text, status) in [
        (head("Content-Length: 3\r\nTransfer-Encoding: chunked"), 400),
        (head("Content-Length: 0\r\nContent-Length: 3"), 400),
        (head("Content-Length : 3"), 400),
        (head("A: b\nContent-Length: 3"), 400),
        (head("A: b\r\n folded"), 400),
        (head("Host: b"), 400),
        (head("Authorization: Bearer a\r\nAuthorization: Bearer b"), 400),
        (head("Transfer-Encoding: gzip, chunked"), 501),
        (head("Transfer-Encoding: chunked") + "10000000000000000\r\n", 400),
        (head("Transfer-Encoding: chunked") + "ffffffffffffffff\r\n", 413),
        (head("Content-Length: 1048577\r\nExpect: 100-continue"), 413),
        (head(&["A: b"; 10_000].join("\r\n")), 431),
        (head(&format!("A: {}", "b".repeat(100 << 10))), 431),
        // The unread body looks like a request.
        (head(&format!("Accept: a/b\r\nContent-Length: {}", next.len())), 406),
        ("POST http://other.test/call/a HTTP/1.1\r\nHost: a\r\n\r\n".to_owned(), 400),
        ("POST /call/a HTTP/2.0\r\nHost: a\r\n\r\n".to_owned(), 505),
    ] {
        let mut web = Web::to(&node);
        web.write([text.as_bytes(), &next].concat()).response().error(status);
        assert!(web.is_closed(), "{text}");
    }
    let mut web = Web::to(&node);
    web.0.get_ref().set_nodelay(true).expect("a socket");
    for byte in next.repeat(2) {
        web.write([byte]);
    }
    assert_eq!([web.response().status, web.response().status], [200; 2]);
}

#[test]
fn deadlines_are_for_whole_heads_and_bodies() {
    let node = echoing(Setup::tables(
        "[timeouts]\nlogin = \"2s\"\n[gateway]\ntimeout = \"2s\"\nkeep_alive = \"1s\"",
    ));
    let mut idle = Web::to(&node);
    idle.ask("GET /call/a", &[], "").error(405);
    let slow = ["A: ", "Content-Length: 9999\r\n\r\n"].map(|rest| {
        let mut web = Web::to(&node);
        web.write(format!("{ECHO} HTTP/1.1\r\nHost: a\r\n{rest}"));
        let mut stream = web.0.get_ref().try_clone().expect("a socket");
        std::thread::spawn(move || {
            (0..999).try_for_each(|_| {
                stream.write_all(b"x").map(|()| std::thread::sleep(Duration::from_millis(50)))
            })
        });
        web
    });
    for mut web in slow {
        assert_eq!(web.response().error(408), "request_timeout");
    }
    assert!(idle.is_closed());
}

#[test]
fn sessions_are_bounded_and_given_back() {
    let setup = Setup::tables("[gateway]\nsessions_max = 1");
    let node = echoing(Setup { cores: setup.cores.split(',').take(1).collect(), ..setup });
    let mut first = Web::to(&node);
    first.ask(ECHO, &[], "").json(200);
    ask(&node, ECHO, &[], "").error(503);
    // Another format takes another session.
    assert_eq!(first.ask(ECHO, &["Content-Type: application/cbor"], "").status, 200);
    drop(first);
    eventually("there is room", || (ask(&node, ECHO, &[], "").status == 200).then_some(()));
}

#[test]
fn a_burst_is_counted_before_its_work_whatever_address_it_claims() {
    let cluster = Cluster::start(3, "[limits]\naddress_message_rate_max = 5");
    for node in &cluster.nodes {
        let start = Instant::now();
        let send = |n| {
            let (mut web, forged) = (Web::to(node), format!("X-Forwarded-For: 192.0.2.{n}"));
            web.send("POST /publish/a", &[&forged, "Origin: http://localhost", "Connection: close"], "");
            web
        };
        let mut burst: Vec<_> = (0..100).map(send).collect();
        let mut responses: Vec<_> = burst.iter_mut().map(Web::response).collect();
        responses.extend((0..20).map(|n| send(n).response()));
        let (passed, refused): (Vec<_>, Vec<_>) = responses.iter().partition(|it| it.status == 200);
        assert!((5.0..=6.0 + 5.0 * start.elapsed().as_secs_f64()).contains(&(passed.len() as f64)));
        for response in refused {
            response.error(429);
            assert_eq!(response.header("retry-after"), "1");
            assert_eq!(response.header("access-control-allow-origin"), "http://localhost");
        }
    }
}
