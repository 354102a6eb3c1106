//! Measures the CPU time of a node while nobody looks at its console, and while three do.
//!
//! `cargo bench --bench console_cost` starts three nodes of `SIGNALBOX_BIN`, or else of this build. The one
//! that is watched has 500 idle sessions and 10,000 registrations. Each viewer follows the events and
//! refreshes all lists, as a page does on a screen that shows them all. `-- --unwatched` stops after the
//! first figure, which an executable without a console can give too. Then it measures the CPU time of a
//! message while nobody looks at the traffic, and while somebody does. Without `--bench` it only checks that
//! everything works.

use codec::transport::write_client_message;
use serde_json::{Value, json};
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};
use testkit::client::encode;
use testkit::cluster::Cluster;
use testkit::console::{Events, ask, list, new_token, operate};
use testkit::{Client, Node, Setup, Wire};

/// `REFRESH_MS` of the page.
const REFRESH: Duration = Duration::from_secs(5);
const LISTS: [&str; 7] = [
    "GET /console/realms?limit=10",
    "GET /console/sessions?limit=10&realm=realm1",
    "GET /console/registrations?limit=10&realm=realm1",
    "GET /console/subscriptions?limit=10&realm=realm1",
    "GET /console/refusals?limit=10",
    "GET /cluster/conflicts",
    "GET /webhooks",
];

fn main() {
    let has = |flag| std::env::args().any(|arg| arg == flag);
    let (nodes, sessions, rounds, pause) =
        if has("--bench") { (3, 500, 6, REFRESH) } else { (1, 2, 1, Duration::from_millis(50)) };
    let mut setup = Setup::default();
    setup.binary = std::env::var_os("SIGNALBOX_BIN")
        .map_or(setup.binary, |path| std::fs::canonicalize(path).expect("SIGNALBOX_BIN"));
    let cluster = Cluster::start_with(nodes, &setup);
    let node = &cluster.nodes[0];
    let token = new_token(node, &json!({"name": "viewer", "role": "viewer"}));
    let _clients: Vec<_> = (0..sessions).map(|number| callee(node, &format!("shop.s{number}"))).collect();
    let measure = |name: &str, viewers| {
        sleep(pause);
        let (before, start) = (node.cpu_time(), Instant::now());
        scope(|scope| {
            (0..viewers).for_each(|_| _ = scope.spawn(|| look(node, &token, rounds, pause)));
            sleep(pause * rounds);
        });
        let share = node.cpu_time().saturating_sub(before).div_duration_f64(start.elapsed());
        if has("--bench") {
            println!("{name}: the whole node uses {:.3} % of a core", 100.0 * share);
        }
    };
    measure("nobody looks", 0);
    if !has("--unwatched") {
        measure("three look", 3);
        drop(cluster);
        sampling(&setup, has("--bench"));
    }
}

/// One client publishes in bursts. Nobody subscribes, so the share of sampling is as large as it can be.
fn sampling(setup: &Setup, is_bench: bool) {
    let (messages, rounds) = if is_bench { (100_000, 100) } else { (100, 1) };
    for topics in [1, 1_000, 100_000].into_iter().take(if is_bench { 3 } else { 1 }) {
        let (node, Wire { framing, serializer }) = (Node::with(setup.clone()), Wire::PLAIN);
        let (mut client, mut bytes) = (Client::join(&node, Wire::PLAIN), Vec::new());
        for number in 1..=messages {
            let message =
                json!([16, number, {}, format!("fleet.d{}.temp", number % topics), ["x".repeat(64)]]);
            write_client_message(framing, serializer, &encode(serializer, &message), [0; 4], &mut bytes);
        }
        let [unwatched, watched] = [false, true].map(|is_watched| {
            let (before, mut looked) = (node.cpu_time(), None::<Instant>);
            for _ in 0..rounds {
                if is_watched && looked.is_none_or(|at| at.elapsed() > REFRESH) {
                    operate(&node, "POST /realms/realm1/topics/values", &json!({}));
                    list(&node, "traffic?by=topic&realm=realm1");
                    looked = Some(Instant::now());
                }
                client.send_raw(&bytes);
                client.publish_acknowledged("done", &json!([]));
            }
            node.cpu_time().saturating_sub(before) / (messages * rounds)
        });
        if is_bench {
            println!("{topics} topics: a message costs {unwatched:?}, and {watched:?} while it is sampled");
        }
    }
}

fn callee(node: &Node, prefix: &str) -> Client {
    let mut client = Client::join(node, Wire::PLAIN);
    client.subscribe(prefix);
    (0..20).for_each(|number| _ = client.register(&format!("{prefix}.p{number}")));
    client
}

fn look(node: &Node, token: &str, rounds: u32, pause: Duration) {
    let mut events = Events::open(node, token).expect("a stream");
    for _ in 0..rounds {
        LISTS.iter().for_each(|list| assert_eq!(ask(node, token, list, &Value::Null).0, 200, "{list}"));
        sleep(pause);
        // The rest fits the socket's buffer.
        events.next().expect("an event");
    }
}
