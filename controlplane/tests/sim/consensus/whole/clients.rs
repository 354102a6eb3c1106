//! The sessions on all nodes. Stands in for the data planes.

use super::Bug;
use coordination::Refusal;
use coordination::{Call, Coordination, Output};
use history::actor::{Act, Actor, Answer};
use history::linear::Step;
use history::{History, Object};
use serde_json::Value;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

pub struct Clients {
    pub history: History,
    /// Whether sessions make random calls. Otherwise they only follow their scripts.
    pub are_busy: bool,
    /// The steps that scripted calls proved; `None` for one that was not served.
    pub scripted: Vec<(Object, Option<Step>)>,
    sim_clients: Vec<SimClient>,
    random: fastrand::Rng,
    bug: Option<Bug>,
    id_last: u64,
}

/// A client, which opens one session after the other.
#[derive(Default)]
struct SimClient {
    node: usize,
    actor: Option<Actor>,
    call: Option<u64>,
    /// The time of the next call, or the latest time for the answer to the current one.
    due: Duration,
    script: VecDeque<(Object, Act)>,
}

impl Clients {
    pub fn new(nodes: usize, seed: u64, bug: Option<Bug>) -> Self {
        let sim_clients = (0..CLIENT_SLOTS)
            .map(|sim_client| SimClient { node: sim_client % nodes, ..SimClient::default() })
            .collect();
        let (history, random) = (History::default(), fastrand::Rng::with_seed(seed));
        Self { history, are_busy: false, scripted: vec![], sim_clients, random, bug, id_last: 0 }
    }

    pub fn script(&mut self, node: usize, acts: impl IntoIterator<Item = (Object, Act)>) {
        self.sim_clients[node].script.extend(acts);
    }

    /// True when every script has run and every session has ended.
    pub fn are_gone(&self) -> bool {
        self.sim_clients.iter().all(|sim_client| sim_client.actor.is_none() && sim_client.script.is_empty())
    }

    pub fn sessions(&self, node: usize) -> Vec<(String, u64)> {
        let actors = self
            .sim_clients
            .iter()
            .filter(|sim_client| sim_client.node == node)
            .flat_map(|sim_client| &sim_client.actor);
        actors.map(|actor| (REALM.to_owned(), actor.session)).collect()
    }

    pub fn deadline(&self, node: usize) -> Option<Duration> {
        let is_active = |sim_client: &&SimClient| {
            sim_client.node == node && (self.are_busy || !sim_client.script.is_empty())
        };
        self.sim_clients.iter().filter(is_active).map(|sim_client| sim_client.due).min()
    }

    pub fn act(
        &mut self,
        now: Duration,
        instant: Instant,
        node: usize,
        machine: &mut Coordination,
    ) -> Result<(), String> {
        for sim_client in
            self.sim_clients.iter_mut().filter(|sim_client| sim_client.node == node && sim_client.due <= now)
        {
            if let Some(id) = sim_client.call {
                return Err(format!("call {id} on node {node} got no answer"));
            }
            if self.are_busy || !sim_client.script.is_empty() {
                self.id_last += 1;
                let actor =
                    sim_client.actor.get_or_insert_with(|| Actor::new(self.id_last, self.random.u64(..)));
                if !actor.is_finished {
                    let (object, act) =
                        sim_client.script.front().copied().unwrap_or_else(|| actor.choose(&mut self.history));
                    let (procedure, kwargs) = actor.begin(now, object, act);
                    let mut call = Call {
                        realm: REALM.to_owned(),
                        session: Some(actor.session),
                        is_operator: false,
                        procedure: procedure.to_owned(),
                        args: vec![],
                        kwargs: serde_json::from_value(kwargs).expect("keywords"),
                    };
                    if let Some(bug) = self.bug {
                        bug.change(&mut call);
                    }
                    machine.call(instant, self.id_last, call);
                    (sim_client.call, sim_client.due) = (Some(self.id_last), now + ANSWER_TIME_MAX);
                }
            }
            // Some sessions end in the middle of a call.
            let is_leaving = sim_client.call.is_none() || (self.are_busy && self.random.u8(..50) == 0);
            if let Some(actor) = sim_client.actor.take_if(|_| is_leaving) {
                if self.bug != Some(Bug::SessionEndIsLost) {
                    machine.session_ended(instant, REALM, actor.session);
                }
                actor.end(now, &mut self.history);
                (sim_client.call, sim_client.due) = (None, now);
            }
        }
        Ok(())
    }

    pub fn hear(&mut self, now: Duration, output: Output) -> Result<(), String> {
        match output {
            Output::Reply(id, reply) => {
                let Some(sim_client) =
                    self.sim_clients.iter_mut().find(|sim_client| sim_client.call == Some(id))
                else {
                    return Ok(());
                };
                let mut answer = parse(reply).map_err(|error| format!("the answer to call {id}: {error}"))?;
                if let (Err((uri, _)), Some(Bug::UnknownPassesAsNotDone)) = (&mut answer, self.bug) {
                    *uri = uri.replace("outcome_unknown", "unavailable");
                }
                let step =
                    sim_client.actor.as_mut().expect("it called").answer(now, &answer, &mut self.history);
                self.scripted.extend(sim_client.script.pop_front().map(|(object, _)| (object, step)));
                let pause =
                    if self.are_busy { PAUSE_MAX.mul_f64(self.random.f64().powi(4)) } else { Duration::ZERO };
                (sim_client.call, sim_client.due) = (None, now + pause + Duration::from_micros(1));
            }
            Output::Event { session, topic, .. }
                if LOSSES.contains(&topic) && self.bug != Some(Bug::HolderIsNotTold) =>
            {
                self.history.count(topic);
                let actors = self.sim_clients.iter_mut().flat_map(|sim_client| &mut sim_client.actor);
                actors.filter(|actor| actor.session == session).for_each(|actor| actor.may_lose(now));
            }
            _ => {}
        }
        Ok(())
    }

    /// A control plane that stands still can neither answer its sessions nor warn them.
    pub fn pause(&mut self, now: Duration, node: usize) {
        let actors = self
            .sim_clients
            .iter_mut()
            .filter(|sim_client| sim_client.node == node)
            .flat_map(|sim_client| &mut sim_client.actor);
        actors.for_each(|actor| actor.may_lose(now));
    }

    pub fn resume(&mut self, now: Duration, node: usize) {
        let waiting = self
            .sim_clients
            .iter_mut()
            .filter(|sim_client| sim_client.node == node && sim_client.call.is_some());
        waiting.for_each(|sim_client| sim_client.due = now + ANSWER_TIME_MAX);
    }

    /// Ends the sessions of a node. If only the control plane crashed, those without a pending call stay.
    pub fn crash(&mut self, now: Duration, node: usize, has_data_plane: bool) {
        self.pause(now, node);
        for sim_client in self.sim_clients.iter_mut().filter(|sim_client| sim_client.node == node) {
            if let Some(actor) = sim_client.actor.take_if(|_| sim_client.call.is_some() || !has_data_plane) {
                actor.end(now, &mut self.history);
            }
            (sim_client.call, sim_client.due) = (None, now);
        }
    }
}

fn parse(reply: Result<String, Refusal>) -> serde_json::Result<Answer> {
    Ok(match reply {
        Ok(result) => Ok(serde_json::from_str(&result)?),
        Err(Refusal { uri, text, details }) => Err((uri, details.unwrap_or(Value::String(text)))),
    })
}

const REALM: &str = "realm1";
const CLIENT_SLOTS: usize = 8;
const LOSSES: &[&str] = &["signalbox.lock.lost", "signalbox.name.revoked"];
const PAUSE_MAX: Duration = Duration::from_millis(1_500);
const ANSWER_TIME_MAX: Duration = Duration::from_secs(30);
