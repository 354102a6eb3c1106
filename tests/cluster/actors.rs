//! Sessions on every node that use names, locks and keys, and the check of their history.

use crate::cluster::Cluster;
use crate::load::{ask, join};
use history::History;
use history::Object;
use history::actor::{Act, Actor, Answer, Request};
use history::linear::Step;
use serde_json::json;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::{JoinHandle, sleep, spawn};
use std::time::{Duration, Instant};
use testkit::{Client, eventually_within};

pub struct Actors {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

struct Shared {
    origin: Instant,
    stop: AtomicBool,
    history: Mutex<History>,
    /// Acknowledged writes by node.
    writes: Vec<AtomicU64>,
}

impl Actors {
    pub fn start(cluster: &Cluster) -> Self {
        let writes = cluster.nodes.iter().map(|_| AtomicU64::new(0)).collect();
        let shared = Arc::new(Shared {
            origin: Instant::now(),
            stop: false.into(),
            history: Mutex::default(),
            writes,
        });
        let threads = cluster.nodes.iter().flat_map(|node| [node; ACTORS_PER_NODE]).map(|node| {
            let (shared, index, address) = (Arc::clone(&shared), node.index, node.rawsocket());
            spawn(move || {
                while !shared.stop.load(Relaxed) {
                    shared.run_session(index, address);
                    sleep(PAUSE);
                }
            })
        });
        Self { threads: threads.collect(), shared }
    }

    /// Waits until each of these nodes has acknowledged some more writes.
    pub fn await_writes(&self, nodes: &[usize]) {
        for &node in nodes {
            let writes = &self.shared.writes[node];
            let wanted = writes.load(Relaxed) + WRITES;
            eventually_within(PATIENCE, &format!("node {node} acknowledges writes"), || {
                (writes.load(Relaxed) >= wanted).then_some(())
            });
        }
    }

    /// Ends all sessions, reads everything back on every node, and checks the history. Returns a summary.
    pub fn check(mut self, cluster: &Cluster) -> String {
        self.shared.stop.store(true, Relaxed);
        self.threads.drain(..).for_each(|thread| thread.join().expect("an actor"));
        let objects = self.shared.history().objects();
        for node in &cluster.nodes {
            let mut client = session(cluster, node.index);
            let mut actor = Actor::new(client.session, 0);
            for &object in &objects {
                let is_held = matches!(object, Object::Lock(_) | Object::Name(_));
                eventually_within(PATIENCE, &format!("{object:?} is readable and has no holder"), || {
                    let step = self.shared.perform(&mut client, &mut actor, object, Act::Read)?;
                    (!is_held || step == Step::Is(None)).then_some(())
                });
            }
        }
        let history = self.shared.history();
        history.check().unwrap_or_else(|error| panic!("{error}"));
        format!("linearizable: {:?}", history.tally)
    }
}

impl Drop for Actors {
    fn drop(&mut self) {
        self.shared.stop.store(true, Relaxed);
    }
}

impl Shared {
    fn run_session(&self, node: usize, address: SocketAddr) {
        let Some(mut client) = join(address, "realm1") else { return };
        let mut actor = Actor::new(client.session, fastrand::u64(..));
        while !actor.is_finished && !self.stop.load(Relaxed) {
            let (object, act) = actor.choose(&mut self.history());
            if self.perform(&mut client, &mut actor, object, act).is_some_and(Step::is_write) {
                self.writes[node].fetch_add(1, Relaxed);
            }
            sleep(PAUSE);
        }
        actor.end(self.origin.elapsed(), &mut self.history());
    }

    fn perform(&self, client: &mut Client, actor: &mut Actor, object: Object, act: Act) -> Option<Step> {
        let request = actor.begin(self.origin.elapsed(), object, act);
        // On a busy machine any node may be taken for dead. Its tokens must be stale from then on.
        actor.may_lose(self.origin.elapsed());
        let answer = call(client, request);
        actor.is_finished = answer.is_none();
        actor.answer(self.origin.elapsed(), &answer?, &mut self.history())
    }

    fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().expect("nobody panics with it")
    }
}

pub fn session(cluster: &Cluster, node: usize) -> Client {
    eventually_within(PATIENCE, "a session opens", || join(cluster.nodes[node].rawsocket(), "realm1"))
}

/// `None` when the connection ends first.
pub fn call(client: &mut Client, (procedure, kwargs): Request) -> Option<Answer> {
    let answer = ask(client, json!([48, 0, {}, format!("signalbox.{procedure}"), [], kwargs]), PATIENCE);
    assert!(answer.is_some() || client.has_ended(), "{procedure} {kwargs} got no answer");
    answer.map(|answer| match answer[4].as_str() {
        Some(uri) => Err((uri.to_owned(), answer[6].clone())),
        None => Ok(answer[3][0].clone()),
    })
}

const ACTORS_PER_NODE: usize = 3;
const WRITES: u64 = 10;
const PAUSE: Duration = Duration::from_millis(20);
const PATIENCE: Duration = Duration::from_secs(90);
