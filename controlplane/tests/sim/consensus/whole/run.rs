//! One run: the Raft group forms, faults strike under load, all is repaired, and the outcome is checked.

use super::Bug;
use super::faults::{Fault, heal, revive};
use super::world::World;
use consensus::{Role, StateMachine, Status};
use history::actor::Act;
use history::linear::Step;
use history::{History, Object};
use std::time::Duration;

/// Several rounds of faults that overlap.
pub fn run(seed: u64) -> Result<History, String> {
    let world = World::new(seed, SHAPES[seed as usize % SHAPES.len()], None);
    judge(world, |run| (0..ROUNDS).try_for_each(|round| run.round(seed as usize * ROUNDS + round)))
}

/// Three nodes and one fault.
pub fn run_short(seed: u64, fault: Fault, seconds: u64, bug: Option<Bug>) -> Result<History, String> {
    judge(World::new(seed, SHAPES[0], bug), |run| {
        run.world.run_for(Duration::from_secs(2))?;
        run.strike(&[fault]);
        run.world.run_for(Duration::from_secs(seconds))?;
        heal(&mut run.world);
        Ok(())
    })
}

/// An error has the cause in its first line, and the story of the run below.
fn judge(world: World, disturb: impl FnOnce(&mut Run) -> Result<(), String>) -> Result<History, String> {
    let mut run = Run { world, story: vec![] };
    match run.start().and_then(|()| disturb(&mut run)).and_then(|()| run.check()) {
        Ok(()) => Ok(run.world.clients.history),
        Err(error) => {
            run.tell("the end");
            Err(format!("{error}\n{}", run.story.join("\n")))
        }
    }
}

struct Run {
    world: World,
    story: Vec<String>,
}

impl Run {
    fn start(&mut self) -> Result<(), String> {
        for node in 0..self.world.nodes.len() {
            revive(&mut self.world, node);
            self.wait_up_to(1_500)?;
        }
        self.world.run_until("the core forms", is_complete)?;
        self.world.clients.are_busy = true;
        Ok(())
    }

    /// The kinds of fault take turns at opening a round, so a few seeds have them all.
    fn round(&mut self, number: usize) -> Result<(), String> {
        self.wait_up_to(4_000)?;
        if number % 7 == 1 {
            self.world.run_until("the core is complete", is_complete)?;
            self.world.run_for(Duration::from_secs(3))?;
            self.world.run_until("the core stays complete", is_complete)?;
            self.strike(&[Fault::DESTRUCTIVE[number % Fault::DESTRUCTIVE.len()]]);
            self.wait_up_to(3_000)?;
        }
        let opening = [Fault::PASSING[number % Fault::PASSING.len()]];
        for count in 0..self.world.random.u8(1..4) {
            self.strike(if count == 0 { &opening } else { Fault::PASSING });
            let longest_ms = [300, 3_000, 18_000][self.world.random.usize(..3)];
            self.wait_up_to(longest_ms)?;
        }
        self.tell("healing");
        heal(&mut self.world);
        Ok(())
    }

    fn check(&mut self) -> Result<(), String> {
        self.world.run_for(Duration::from_secs(3))?;
        self.world.clients.are_busy = false;
        self.world.run_until("all calls are answered", |world| world.clients.are_gone())?;
        self.world.clients.history.check()?;
        self.world.run_until("the core is complete", is_complete)?;
        self.world.run_for(RELEASE_TIME_MAX)?;

        let (objects, count) = (self.world.clients.history.objects(), self.world.nodes.len());
        let node = self.world.random.usize(..count);
        for (object, step) in self.script(node, objects.into_iter().map(|object| (object, Act::Read)))? {
            if matches!(object, Object::Lock(_) | Object::Name(_)) && step != Step::Is(None) {
                return Err(format!("{object:?} was never released: {step:?}"));
            }
        }
        for node in 0..count {
            let acts = [Object::Lock(0), Object::Name(0), Object::Name(1)]
                .map(|object| [(object, Act::Acquire { wait_ms: 0, ttl_ms: None }), (object, Act::Release)]);
            self.script(node, acts.concat())?;
        }
        self.world.clients.history.check()?;
        self.world.run_until("all nodes have the same state", |world| {
            let machines = world.nodes.iter().flat_map(|node| &node.machine);
            let snapshots: Vec<_> = machines.map(|machine| machine.state().snapshot()).collect();
            snapshots.windows(2).all(|pair| pair[0] == pair[1])
        })
    }

    /// Makes calls that must all be served.
    fn script(
        &mut self,
        node: usize,
        acts: impl IntoIterator<Item = (Object, Act)>,
    ) -> Result<Vec<(Object, Step)>, String> {
        self.world.clients.script(node, acts);
        self.world.run_until("all calls are answered", |world| world.clients.are_gone())?;
        let served = self.world.clients.scripted.drain(..).map(|(object, step)| {
            Ok((object, step.ok_or_else(|| format!("node {node} does not serve {object:?} after healing"))?))
        });
        served.collect()
    }

    /// Half of the faults aim at the latest leader.
    fn strike(&mut self, faults: &[Fault]) {
        let World { random, nodes, leaders, clients, .. } = &mut self.world;
        let fault = faults[random.usize(..faults.len())];
        let leader = nodes.iter().position(|node| Some(&node.id) == leaders.values().next_back());
        let node = leader.filter(|_| random.bool()).unwrap_or_else(|| random.usize(..nodes.len()));
        clients.history.count(format!("{fault:?}"));
        self.tell(&format!("{fault:?} at node {node}"));
        fault.strike(&mut self.world, node);
    }

    fn wait_up_to(&mut self, longest_ms: u64) -> Result<(), String> {
        let time = Duration::from_micros(self.world.random.u64(..longest_ms * 1_000));
        self.world.run_for(time)
    }

    fn tell(&mut self, event: &str) {
        let describe = |status: Status| {
            let Status { role, term, applied_index, last_index, .. } = status;
            format!("{role:?} of {} t{term} {applied_index}/{last_index}", voters(&status))
        };
        let statuses = self.world.nodes.iter().map(|node| node.status(self.world.instant()));
        let nodes: Vec<_> = statuses.map(|status| status.map_or("down".to_owned(), describe)).collect();
        self.story.push(format!("{:>10.3?} {event} ({})", self.world.now, nodes.join(", ")));
    }
}

/// True when all nodes follow one leader, and the Raft group has all its voters and no dead member.
fn is_complete(world: &World) -> bool {
    let statuses: Vec<_> = world.nodes.iter().filter_map(|node| node.status(world.instant())).collect();
    let Some(leader) = statuses.iter().find(|status| status.role == Role::Leader) else { return false };
    let wanted = world.nodes[0].settings.voters_max.min(world.nodes.len());
    statuses.iter().all(|status| status.leader == leader.leader)
        && statuses.iter().filter(|status| status.role == Role::Voter).count() + 1 == wanted
        && voters(leader) == wanted
        && leader.members.iter().all(|member| world.nodes.iter().any(|node| node.id == member.node))
}

fn voters(status: &Status) -> usize {
    status.members.iter().filter(|member| member.is_voter).count()
}

/// Nodes, most voters, most standbys.
const SHAPES: &[(usize, usize, usize)] = &[(3, 5, 4), (5, 3, 1), (5, 5, 4), (4, 3, 0), (3, 3, 0), (8, 5, 1)];
const ROUNDS: usize = 4;
const RELEASE_TIME_MAX: Duration = Duration::from_secs(20);
