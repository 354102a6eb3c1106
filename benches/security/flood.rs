//! Failed logins at a fixed rate, beside established sessions that make calls.
//!
//! The node has its default limits. The logins come from many loopback addresses and name many users, so the
//! limits must track them all and stop few. Half send a password, which the node hashes, and half use
//! WAMP-CRA.

use crate::realm::{self, REALM};
use crate::{Bench, Goal, Result, Size};
use benchkit::loads::Figure;
use codec::transport::{Framing, rawsocket, write_client_message};
use codec::wamp::Serializer;
use rustix::net::{AddressFamily, SocketType};
use rustix::thread::{CpuSet, sched_setaffinity};
use std::io::{self, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::thread::sleep;
use std::time::{Duration, Instant};
use testkit::{Node, PATIENCE, Wire};

pub fn run(bench: &Bench) -> Result<()> {
    let Size { logins_per_second: rate, settling, .. } = bench.size;
    let seconds = bench.options.seconds * 30.0;
    println!("flood: {rate} failed logins a second for {seconds} s, beside 1000 calls a second");
    if bench.spare_cpu == bench.loadgen.cpu {
        println!(
            "  (the callers share their CPU with the flood and the hashing, which adds to their latency)"
        );
    }
    let node = Node::with(bench.pinned());
    realm::create_large(&node, &bench.size);
    let calls = [&["rpc", "--rate", "1000"], &realm::LOGIN[..]].concat();
    let p99 = |seconds| Figure::P99.of(&bench.load(&node, &calls, seconds)?);
    let p99_before = p99(bench.options.seconds.max(settling.as_secs_f64()))?;
    let before = node.data_resident();

    let flood = Flood {
        bench,
        target: node.address(Wire::PLAIN),
        began: Instant::now(),
        logins: (rate * seconds) as usize,
        next: AtomicUsize::new(0),
    };
    let (p99_during, (aborted, peak, took)) = std::thread::scope(|scope| {
        let flood = scope.spawn(|| flood.run(&node));
        (p99(seconds), flood.join().expect("all logins are refused"))
    });
    let p99_during = p99_during?;
    assert!(aborted > 0, "the node checked no login");

    let note = format!("{aborted} got ABORT, {} were closed as limited or busy", flood.logins - aborted);
    let reached = flood.logins as f64 / took.as_secs_f64();
    bench.print("failed logins a second", reached, Goal::AtLeast(0.98 * rate), &note);
    let [before, peak] = [before, peak].map(|bytes| bytes as f64 / f64::from(1 << 20));
    let note = format!("{before:.1} before, {peak:.1} at the peak");
    bench.print("growth of the data plane, MiB", peak - before, Goal::AtMost(16.0), &note);
    let note = format!("{p99_during:.0} against {p99_before:.0} µs");
    bench.print("p99 of calls against before", p99_during / p99_before, Goal::AtMost(2.0), &note);
    Ok(())
}

struct Flood<'a> {
    bench: &'a Bench,
    target: SocketAddr,
    began: Instant,
    logins: usize,
    next: AtomicUsize,
}

impl Flood<'_> {
    /// Returns the number of ABORTs, the peak of the data plane's resident bytes, and the time taken.
    fn run(&self, node: &Node) -> (usize, u64, Duration) {
        // The threads below inherit this.
        let mut cpus = CpuSet::new();
        cpus.set(self.bench.spare_cpu as usize);
        sched_setaffinity(None, &cpus).expect("the CPU is allowed");
        std::thread::scope(|scope| {
            let clients: Vec<_> = (0..CLIENTS).map(|_| scope.spawn(|| self.client())).collect();
            let mut peak = node.data_resident();
            while !clients.iter().all(|client| client.is_finished()) {
                sleep(SAMPLE_INTERVAL);
                peak = peak.max(node.data_resident());
            }
            let aborted = clients.into_iter().map(|client| client.join().expect("a client ends")).sum();
            (aborted, peak, self.began.elapsed())
        })
    }

    /// Makes logins as they come due. Returns the number of ABORTs.
    fn client(&self) -> usize {
        let mut aborted = 0;
        while let n = self.next.fetch_add(1, Relaxed)
            && n < self.logins
        {
            let due = Duration::from_secs_f64(n as f64 / self.bench.size.logins_per_second);
            sleep(due.saturating_sub(self.began.elapsed()));
            match self.log_in(n).map_err(|error| error.kind()) {
                Ok(answer) if answer.contains("wamp.error.authentication_failed") => aborted += 1,
                Err(ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe) => {}
                other => panic!("login {n} ended with {other:?}"),
            }
        }
        aborted
    }

    /// Returns the answer to AUTHENTICATE. It parses nothing, to leave the CPU to others.
    fn log_in(&self, n: usize) -> io::Result<String> {
        let socket = rustix::net::socket(AddressFamily::INET, SocketType::STREAM, None)?;
        let [high, low] = (n as u16).to_be_bytes();
        rustix::net::bind(&socket, &SocketAddr::from((Ipv4Addr::new(127, 1, high, low), 0)))?;
        rustix::net::connect(&socket, &self.target)?;
        let mut stream = TcpStream::from(socket);
        stream.set_read_timeout(Some(PATIENCE))?;
        let handshake = rawsocket::Handshake { serializer: Serializer::Json, message_bytes_max: 1 << 16 };
        stream.write_all(&rawsocket::write(handshake))?;
        stream.read_exact(&mut [0; 4])?;
        // Half of these users exist.
        let (user, method) =
            (realm::username(n % (2 * self.bench.size.users)), ["password", "wampcra"][n % 2]);
        let details =
            format!(r#"{{"roles":{{"caller":{{}}}},"authid":"{user}","authmethods":["{method}"]}}"#);
        let challenge = exchange(&mut stream, &format!(r#"[1,"{REALM}",{details}]"#))?;
        assert!(challenge.starts_with("[4,"), "expected CHALLENGE, got {challenge}");
        exchange(&mut stream, r#"[5,"a wrong guess",{}]"#)
    }
}

fn exchange(stream: &mut TcpStream, message: &str) -> io::Result<String> {
    let (mut frame, mut header) = (Vec::new(), [0; 4]);
    write_client_message(Framing::RawSocket, Serializer::Json, message.as_bytes(), [0; 4], &mut frame);
    stream.write_all(&frame)?;
    stream.read_exact(&mut header)?;
    let mut answer = vec![0; u32::from_be_bytes(header) as usize];
    stream.read_exact(&mut answer)?;
    String::from_utf8(answer).map_err(io::Error::other)
}

/// More than the passwords that a node lets wait, so that the rate holds when its queue is full.
const CLIENTS: usize = 128;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
