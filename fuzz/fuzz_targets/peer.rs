//! A link between control planes with a hostile peer, which may or may not have the cluster key. The link
//! never panics, and the memory it uses is bounded.

#![no_main]

use arbitrary::Arbitrary;
use base::ids::NodeId;
use cluster::links::{Event, FRAME_BYTES_MAX, Hello, Link, LinkConfig, READ_BYTES, READ_EARLY_BYTES};
use cluster::swim::PROTOCOL;
use libfuzzer_sys::fuzz_target;
use model::keys::ClusterKeys;
use model::noise::{Handshake, Progress, Purpose, Terms, Transport};
use std::time::{Duration, Instant};

#[derive(Arbitrary, Debug)]
enum Step {
    /// Sends bytes without encryption.
    Raw(Vec<u8>),
    /// Encrypts and sends bytes, if the peer has the key.
    Plain(Vec<u8>),
    /// Lets this many milliseconds pass.
    Wait(u16),
    Transmit,
}

#[derive(Arbitrary, Debug)]
struct Input {
    insider: bool,
    /// The hello of a peer with the key; `None` for a valid one.
    hello: Option<Vec<u8>>,
    steps: Vec<Step>,
}

fn config(node: u8) -> LinkConfig {
    let keys = ClusterKeys::parse(&"07".repeat(32)).expect("a key");
    let terms = Terms { keys, env: "fuzz".into(), purpose: Purpose::Control };
    let version = "1".to_owned();
    let hello =
        Hello { protocol: PROTOCOL, node: NodeId([node; 16]), epoch: 1, store_epoch: 1, attempt: 1, version };
    LinkConfig { terms, hello }
}

/// Passes bytes to the link and takes its events. Returns false if the link has failed.
fn give(link: &mut Link, now: Instant, bytes: &[u8], early: bool) -> bool {
    for part in bytes.chunks(if early { READ_EARLY_BYTES } else { READ_BYTES }) {
        if link.receive(now, part).is_err() {
            return false;
        }
        loop {
            match link.poll(now) {
                Ok(None) => break,
                Ok(Some(Event::Hello(_))) => assert!(!early, "nothing was proved"),
                Ok(Some(Event::Frame(_, body))) => assert!(!early && body.len() <= FRAME_BYTES_MAX),
                Err(_) => return false,
            }
        }
        let bound = if early { READ_EARLY_BYTES } else { FRAME_BYTES_MAX + 2 * READ_BYTES };
        assert!(link.held_bytes() <= bound, "{} bytes are kept", link.held_bytes());
    }
    true
}

/// The handshake of a peer with the key; `None` if the link refuses it.
fn shake(link: &mut Link, now: Instant, hello: &[u8]) -> Option<Transport> {
    let mut out = vec![];
    let mut peer = Handshake::initiator(config(1).terms, [1; 32], &hello[..hello.len().min(512)], &mut out);
    if !give(link, now, &out, true) {
        return None;
    }
    out.clear();
    link.transmit(&mut out);
    let Ok(Progress::Hello(_)) = peer.receive(&mut &out[..]) else { return None };
    out.clear();
    let transport = peer.confirm(&mut out);
    give(link, now, &out, false).then_some(transport)
}

fuzz_target!(|input: Input| {
    let mut now = Instant::now();
    let mut link = Link::accept(now, &config(2), [2; 32]);
    let mut transport = None;
    if input.insider {
        transport = shake(&mut link, now, &input.hello.unwrap_or_else(|| config(1).hello.encode()));
        if transport.is_none() {
            return;
        }
    }
    for step in input.steps {
        let goes_on = match (step, &mut transport) {
            (Step::Raw(bytes), transport) => give(&mut link, now, &bytes, transport.is_none()),
            (Step::Plain(bytes), Some(transport)) => {
                let mut out = vec![];
                transport.seal(&bytes, &mut out);
                give(&mut link, now, &out, false)
            }
            (Step::Plain(_), None) => true,
            (Step::Wait(ms), _) => {
                now += Duration::from_millis(ms.into());
                link.timeout(now).is_ok()
            }
            (Step::Transmit, _) => {
                link.transmit(&mut vec![]);
                true
            }
        };
        if !goes_on {
            link.closing_notice(&mut vec![]);
            return;
        }
    }
});
