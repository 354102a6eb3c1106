//! Many machines from one seed: connections that break with data in flight, full and partial network splits,
//! data planes and control planes that restart, old disks, nodes that leave, clocks that differ, long pauses.
//! Then all faults are lifted and the maps must be equal. `CLAIMS_SIM_SEEDS=7..8` runs one seed.

use super::*;
use fastrand::Rng;
use std::collections::BTreeMap;

/// One direction of a connection.
type Queue = VecDeque<(Instant, Bytes)>;

struct World {
    rng: Rng,
    now: Instant,
    start: Instant,
    sites: Vec<Site>,
    /// Connections that are up, by (from, to): both directions or none.
    flights: BTreeMap<(usize, usize), Queue>,
    cut: BTreeSet<(usize, usize)>,
    tally: Tally,
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
struct Tally {
    resets: u64,
    gaps: u64,
    superseded: u64,
    revoked: u64,
    lost: u64,
    expired: u64,
    checks: u64,
    loops: u64,
}

struct Site {
    claims: Claims,
    node: NodeId,
    restarts: u64,
    skew: u64,
    /// The data plane: what it claims.
    data: Option<(BootEpoch, BTreeSet<RouteKey>)>,
    /// The data plane is linked, and the claims not said yet since.
    linked: bool,
    unsaid: Vec<RouteKey>,
    /// The outcome of all [`Output::Routes`].
    folded: BTreeSet<(NodeId, RouteKey)>,
    up: BTreeSet<usize>,
    left: bool,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut rng = Rng::with_seed(seed);
        let start = Instant::now();
        let count = rng.usize(2..8);
        let sites = (0..count).map(|n| Site::new(n, rng.u64(0..5_000))).collect();
        let mut world = Self {
            rng,
            now: start,
            start,
            sites,
            flights: BTreeMap::new(),
            cut: BTreeSet::new(),
            tally: Tally::default(),
        };
        for at in 0..count {
            world.begin_data(at);
            for other in 0..count {
                world.see(at, other, true);
                world.connect(at, other);
            }
        }
        world
    }

    fn run(mut self) -> Result<Tally, String> {
        for _ in 0..self.rng.usize(50..400) {
            match self.rng.u8(0..100) {
                0..50 => self.claim(),
                50..60 => self.fault_of_connection(),
                60..68 => self.fault_of_membership(),
                68..72 => self.restart_data(),
                72..76 => self.restart_control(),
                76..78 => self.leave(),
                78 => self.now += COLLECT_AFTER,
                _ => {}
            }
            let pause = self.rng.u64(0..600);
            self.advance(pause)?;
        }
        self.heal()?;
        for _ in 0..60 {
            self.advance(500)?;
        }
        let before: Vec<u64> = self.sites.iter().map(|site| site.claims.counts().changes).collect();
        self.check_converged()?;
        for _ in 0..20 {
            self.advance(500)?;
        }
        let after: Vec<u64> = self.sites.iter().map(|site| site.claims.counts().changes).collect();
        if before != after {
            return Err(format!("repairs after convergence: {before:?} {after:?}"));
        }
        for site in &self.sites {
            self.tally.add(site.claims.counts());
        }
        Ok(self.tally)
    }

    fn any(&mut self) -> usize {
        self.rng.usize(0..self.sites.len())
    }

    fn stamp(&self, at: usize) -> Hlc {
        Hlc::at((self.now - self.start).as_millis() as u64 + self.sites[at].skew)
    }

    fn key(&mut self) -> RouteKey {
        let n = self.rng.u8(0..20);
        if self.rng.bool() {
            topic(&format!("topic.{n}"))
        } else {
            procedure(&format!("procedure.{}", n % 6))
        }
    }

    /// A data plane gains or loses a route.
    fn claim(&mut self) {
        for _ in 0..self.rng.usize(1..4) {
            let (at, key) = (self.any(), self.key());
            let stamp = self.stamp(at);
            let site = &mut self.sites[at];
            let Some((_, held)) = &mut site.data else { continue };
            let present = held.insert(key.clone()) || !held.remove(&key);
            if site.linked {
                site.unsaid.retain(|unsaid| *unsaid != key);
                site.claims.set(key, present, stamp);
            }
        }
    }

    fn begin_data(&mut self, at: usize) {
        let epoch = BootEpoch(self.rng.u64(1..));
        self.sites[at].data = Some((epoch, BTreeSet::new()));
        self.link(at);
    }

    fn link(&mut self, at: usize) {
        let now = self.now;
        let site = &mut self.sites[at];
        let Some((epoch, held)) = &site.data else { return };
        site.claims.begin(now, *epoch, about(at as u8));
        site.linked = true;
        site.unsaid = held.iter().cloned().collect();
    }

    fn restart_data(&mut self) {
        let at = self.any();
        if self.rng.bool() {
            self.sites[at].claims.end();
            (self.sites[at].data, self.sites[at].linked) = (None, false);
        } else {
            self.begin_data(at);
        }
    }

    /// Now and then from a disk that is older than what others have seen.
    fn restart_control(&mut self) {
        let at = self.any();
        let old_disk = self.rng.u8(0..3) == 0;
        let site = &mut self.sites[at];
        self.tally.add(site.claims.counts());
        // No number comes twice, whichever disk it is from: they are times.
        site.restarts += 1;
        let epoch = if old_disk { 1_000 - site.restarts } else { 1_000 + site.restarts };
        site.claims = claims(at as u8, epoch);
        (site.folded, site.up, site.linked) = (BTreeSet::new(), BTreeSet::new(), false);
        for other in 0..self.sites.len() {
            self.disconnect(at, other);
            if self.rng.bool() {
                self.see(at, other, true);
            }
        }
    }

    fn leave(&mut self) {
        let at = self.any();
        let left = !self.sites[at].left;
        self.sites[at].left = left;
        for other in 0..self.sites.len() {
            if self.rng.bool() && left && other != at {
                self.sites[other].claims.node_left(node(at as u8));
                self.sites[other].up.remove(&at);
            } else if self.rng.bool() {
                self.see(other, at, true);
            }
        }
    }

    fn fault_of_membership(&mut self) {
        let (at, other, up) = (self.any(), self.any(), self.rng.bool());
        self.see(at, other, up);
    }

    fn see(&mut self, at: usize, other: usize, up: bool) {
        if at == other {
            return;
        }
        let site = &mut self.sites[at];
        if up {
            site.claims.node_up(node(other as u8));
            site.up.insert(other);
        } else {
            site.claims.node_down(node(other as u8));
            site.up.remove(&other);
        }
    }

    fn fault_of_connection(&mut self) {
        let (a, b) = (self.any(), self.any());
        match self.rng.u8(0..4) {
            0 => {
                self.cut.insert((a.min(b), a.max(b)));
                self.disconnect(a, b);
            }
            1 => _ = self.cut.remove(&(a.min(b), a.max(b))),
            2 => self.disconnect(a, b),
            _ => self.connect(a, b),
        }
    }

    fn connect(&mut self, a: usize, b: usize) {
        let pair = (a.min(b), a.max(b));
        if a == b || self.cut.contains(&pair) || self.flights.contains_key(&(a, b)) {
            return;
        }
        for (from, to) in [(a, b), (b, a)] {
            self.flights.insert((from, to), Queue::new());
            self.sites[from].claims.peer_up(self.now, node(to as u8));
        }
    }

    fn disconnect(&mut self, a: usize, b: usize) {
        for (from, to) in [(a, b), (b, a)] {
            if let Some(queue) = self.flights.remove(&(from, to)) {
                self.tally.lost += queue.len() as u64;
                self.sites[from].claims.peer_down(node(to as u8));
            }
        }
    }

    /// Lets `ms` pass.
    fn advance(&mut self, ms: u64) -> Result<(), String> {
        let end = self.now + Duration::from_millis(ms);
        loop {
            for at in 0..self.sites.len() {
                self.sites[at].say_some(&mut self.rng, (self.now - self.start).as_millis() as u64);
                self.drain(at)?;
            }
            let due = self.flights.values().filter_map(|queue| queue.front().map(|(at, _)| *at));
            let deadlines = self.sites.iter().filter_map(|site| site.claims.deadline());
            let next = due.chain(deadlines).min().map(|next| next.max(self.now));
            let Some(next) = next.filter(|next| *next <= end) else {
                self.now = end;
                return self.check();
            };
            self.now = next;
            self.tally.loops += 1;
            if self.tally.loops > LOOPS_MAX {
                let counts: Vec<_> = self.sites.iter().map(|site| site.claims.counts()).collect();
                return Err(format!("no end after {:?}: {counts:#?}", self.now - self.start));
            }
            self.deliver()?;
            for site in &mut self.sites {
                if site.claims.deadline().is_some_and(|at| at <= next) {
                    site.claims.timeout(next);
                }
            }
        }
    }

    fn deliver(&mut self) -> Result<(), String> {
        let now = self.now;
        for ((from, to), queue) in &mut self.flights {
            if queue.front().is_some_and(|(at, _)| *at <= now) {
                let (_, bytes) = queue.pop_front().expect("looked at above");
                let site = &mut self.sites[*to];
                site.claims.receive(now, node(*from as u8), &bytes).map_err(|error| error.to_string())?;
            }
        }
        Ok(())
    }

    fn drain(&mut self, at: usize) -> Result<(), String> {
        while let Some(output) = self.sites[at].claims.poll() {
            match output {
                Output::Send { to, bytes } => {
                    if bytes.len() > MESSAGE_BYTES_MAX {
                        return Err(format!("a message of {} bytes", bytes.len()));
                    }
                    let delay = Duration::from_millis(self.rng.u64(0..200));
                    let Some(queue) = self.flights.get_mut(&(at, usize::from(to.0[0]))) else { continue };
                    let earliest = queue.back().map_or(self.now, |(at, _)| *at);
                    queue.push_back((earliest.max(self.now + delay), bytes));
                }
                Output::Routes(changes) => {
                    changes.into_iter().try_for_each(|change| self.sites[at].apply(change))?
                }
                Output::Revoke { uri, .. } => {
                    let stamp = self.stamp(at);
                    // Now and then the data plane does not hear it.
                    if self.rng.u8(0..4) > 0 {
                        self.sites[at].unregister(&uri, stamp);
                    }
                }
                Output::Owner { .. } | Output::OwnerGone { .. } => {}
            }
        }
        Ok(())
    }

    /// Checks the invariants that hold whenever no messages are pending.
    fn check(&mut self) -> Result<(), String> {
        self.tally.checks += 1;
        for (at, site) in self.sites.iter().enumerate() {
            // Also messages that no peer happens to ask for must pass the decoder.
            for owner in
                site.claims.owners.iter().skip(1).map(|(_, owner)| owner).filter(|owner| owner.is_complete())
            {
                let heads = Message::Heads { ask: false, heads: vec![owner.public_head()] };
                for message in [heads, Message::Part(owner.part(0))] {
                    Message::decode(&message.encode()).map_err(|error| format!("{at}: {error}"))?;
                }
            }
            let mut procedures = BTreeSet::new();
            let routes: BTreeSet<_> = site.claims.routes().map(|(node, key)| (node, key.clone())).collect();
            if routes != site.folded {
                return Err(format!("{at}: what was told is not what is listed"));
            }
            for (owner, key) in &routes {
                if key.kind == RouteKind::Procedure && !site.up.contains(&usize::from(owner.0[0])) {
                    return Err(format!("{at}: a procedure of {owner}, which is down"));
                }
                if key.kind == RouteKind::Procedure && !procedures.insert(key) {
                    return Err(format!("{at}: two callees of {}", key.uri));
                }
            }
        }
        Ok(())
    }

    fn heal(&mut self) -> Result<(), String> {
        let count = self.sites.len();
        // Some pairs stay apart for ever; what they hold goes by way of the others.
        let apart: BTreeSet<_> =
            if count > 2 && self.rng.bool() { BTreeSet::from([(0, 1)]) } else { BTreeSet::new() };
        self.cut = apart;
        for (a, b) in [(0, 1)] {
            if self.cut.contains(&(a, b)) {
                self.disconnect(a, b);
            }
        }
        for at in 0..count {
            self.sites[at].left = false;
            if self.sites[at].data.is_none() {
                self.sites[at].claims.end();
            } else if !self.sites[at].linked {
                self.link(at);
            }
            for other in 0..count {
                self.see(at, other, true);
                self.connect(at, other);
            }
        }
        self.advance(1_000)?;
        // A data plane that is linked learns what it missed.
        for at in 0..count {
            let lost: Vec<_> = self.sites[at].claims.revoked().map(|key| key.uri.clone()).collect();
            let stamp = self.stamp(at);
            lost.iter().for_each(|uri| self.sites[at].unregister(uri, stamp));
        }
        Ok(())
    }

    fn check_converged(&mut self) -> Result<(), String> {
        self.check()?;
        for at in 0..self.sites.len() {
            let lost: Vec<_> = self.sites[at].claims.revoked().collect();
            let site = &self.sites[at];
            let mut wanted = BTreeSet::new();
            for (other, owner) in self.sites.iter().enumerate().filter(|(other, _)| *other != at) {
                let Some((_, held)) = &owner.data else { continue };
                let beaten: BTreeSet<_> = owner.claims.revoked().collect();
                let used = held.iter().filter(|key| !beaten.contains(key));
                wanted.extend(used.map(|key| (node(other as u8), key.clone())));
            }
            if site.folded != wanted {
                let missing: Vec<_> = wanted.difference(&site.folded).collect();
                let phantom: Vec<_> = site.folded.difference(&wanted).collect();
                return Err(format!("{at} lacks {missing:?}, has too many {phantom:?}, lost {lost:?}"));
            }
            if site.claims.digest() != self.sites[0].claims.digest() {
                let maps = |at: usize| self.sites[at].claims.owners().collect::<Vec<_>>();
                return Err(format!("the digest of {at} differs: {:#?} {:#?}", maps(at), maps(0)));
            }
            let apart = |other: usize| self.cut.contains(&(at.min(other), at.max(other)));
            let strange = (0..self.sites.len()).find(|other| {
                *other != at && !apart(*other) && !site.claims.is_synced_with(node(*other as u8))
            });
            if let Some(other) = strange {
                return Err(format!("{at} is not in sync with {other}"));
            }
        }
        Ok(())
    }
}

impl Site {
    fn new(n: usize, skew: u64) -> Self {
        Self {
            claims: claims(n as u8, 1_000),
            node: node(n as u8),
            restarts: 0,
            skew,
            data: None,
            linked: false,
            unsaid: vec![],
            folded: BTreeSet::new(),
            up: BTreeSet::new(),
            left: false,
        }
    }

    /// The data plane says some of what it claims to a control plane that does not know.
    fn say_some(&mut self, rng: &mut Rng, ms: u64) {
        if !self.linked {
            return;
        }
        let stamp = Hlc::at(ms + self.skew);
        for _ in 0..rng.usize(0..4) {
            let Some(key) = self.unsaid.pop() else { return self.claims.whole() };
            self.claims.set(key, true, stamp);
        }
    }

    fn unregister(&mut self, uri: &str, stamp: Hlc) {
        let Some((_, held)) = &mut self.data else { return };
        let key = procedure(uri);
        held.remove(&key);
        self.unsaid.retain(|unsaid| *unsaid != key);
        self.claims.set(key, false, stamp);
    }

    fn apply(&mut self, change: RouteChange) -> Result<(), String> {
        let RouteChange { node, realm, kind, policy, uri, wanted, .. } = change;
        let key = RouteKey { realm, uri: uri.into(), kind, policy };
        let new = if wanted {
            self.folded.insert((node, key.clone()))
        } else {
            self.folded.remove(&(node, key.clone()))
        };
        if new { Ok(()) } else { Err(format!("{}: told twice: {wanted} {node} {}", self.node, key.uri)) }
    }
}

impl Tally {
    fn add(&mut self, counts: Counts) {
        self.resets += counts.resets;
        self.gaps += counts.gaps;
        self.superseded += counts.superseded;
        self.revoked += counts.revoked;
        self.expired += counts.pulls_expired;
    }
}

fn seeds() -> std::ops::Range<u64> {
    let Ok(text) = std::env::var("CLAIMS_SIM_SEEDS") else { return 0..SEEDS };
    let (first, end) = text.split_once("..").expect("CLAIMS_SIM_SEEDS=a..b");
    first.parse().expect("a number")..end.parse().expect("a number")
}

#[test]
fn maps_are_equal_once_the_faults_are_gone() {
    let mut total = Tally::default();
    for seed in seeds() {
        match World::new(seed).run() {
            Ok(tally) => {
                total.resets += tally.resets;
                total.gaps += tally.gaps;
                total.superseded += tally.superseded;
                total.revoked += tally.revoked;
                total.lost += tally.lost;
                total.checks += tally.checks;
            }
            Err(error) => panic!("{error}\nreplay with CLAIMS_SIM_SEEDS={seed}..{}", seed + 1),
        }
    }
    println!("{:?}: {total:?}", seeds());
    if seeds().count() as u64 >= SEEDS {
        for happened in [total.resets, total.gaps, total.superseded, total.revoked, total.lost] {
            assert!(happened > 0, "{total:?}");
        }
    }
}

#[test]
fn a_seed_replays_exactly() {
    assert_eq!(World::new(5).run(), World::new(5).run());
}

const SEEDS: u64 = 100;
/// More messages and time-outs than this in one run are a storm.
const LOOPS_MAX: u64 = 200_000;
