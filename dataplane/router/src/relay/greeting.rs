//! The handshake of a circuit: both ends prove that they hold a key of the cluster, and exchange their
//! epochs.

use crate::env::ShardEnv;
use crate::relay::circuit::{Phase, Role};
use crate::relay::tls::Tls;
use crate::relay::{FINISH_TIME, PING_INTERVAL, Relay};
use base::ids::BootEpoch;
use identity::Slot;
use model::metrics::Counter;
use model::noise::{Handshake, NoiseError, Progress, Refusal};
use model::relay::{Hello, VERSIONS};

/// Why a handshake fails: for the other end, and for the log.
struct HandshakeFailure {
    refusal: Option<Refusal>,
    reason: String,
}

impl HandshakeFailure {
    fn new(reason: &str) -> Self {
        Self { refusal: None, reason: reason.to_owned() }
    }
}

impl From<Refusal> for HandshakeFailure {
    fn from(refusal: Refusal) -> Self {
        let reason = if refusal == Refusal::Version { NO_VERSION.to_owned() } else { refusal.to_string() };
        Self { refusal: Some(refusal), reason }
    }
}

/// The result of handshake bytes.
enum HandshakeStep {
    Incomplete(Box<Handshake>),
    /// A guest's hello is acceptable; the second one is the answer.
    HelloAccepted(Box<Handshake>, Hello, Hello),
    /// The handshake is complete: how many bytes follow it, and the frame version that a lane may use.
    Done(usize, u16),
}

impl Relay {
    /// Starts the handshake of a new circuit, or TLS before it. Returns false if the circuit does not exist.
    pub fn begin(&mut self, env: &mut ShardEnv, slot: Slot) -> bool {
        let Some(circuit) = self.circuits.get_mut(slot) else { return false };
        let Some(config) = &self.config else { return false };
        let Some(tls) = &config.tls else {
            self.begin_handshake(env, slot, &[]);
            return true;
        };
        let tls = if circuit.role == Role::Guest { Tls::server(tls) } else { Tls::client(tls) };
        match tls {
            Ok(tls) => {
                circuit.tls = Some(Box::new(tls));
                self.mark_dirty(slot);
            }
            Err(error) => {
                tracing::error!(%error, "cannot start TLS");
                self.close(slot, env.now);
            }
        }
        true
    }

    /// Decrypts the bytes received on a circuit with TLS.
    pub(crate) fn unseal(&mut self, env: &mut ShardEnv, slot: Slot, bytes: &[u8]) -> Vec<u8> {
        let Some(circuit) = self.circuits.get_mut(slot) else { return Vec::new() };
        let Some(tls) = &mut circuit.tls else { return Vec::new() };
        let mut plain = Vec::new();
        let opened = tls.open(bytes, &mut plain);
        let binding = match circuit.phase {
            Phase::Securing if !tls.is_greeting() => tls.binding().ok(),
            _ => None,
        };
        if let Err(error) = opened {
            if !circuit.greeted {
                self.circuit_fault(env, slot, &format_args!("TLS: {error}"));
            }
            // The other end gets the alert that is queued.
            self.close(slot, env.now + FINISH_TIME);
            return Vec::new();
        }
        if let Some(binding) = binding {
            self.begin_handshake(env, slot, &binding);
        }
        self.mark_dirty(slot);
        plain
    }

    /// Starts the handshake, bound to the TLS channel by `binding`.
    fn begin_handshake(&mut self, env: &mut ShardEnv, slot: Slot, binding: &[u8]) {
        let Some(config) = &mut self.config else { return };
        let (connections, terms, entropy) = (config.connections, config.terms.clone(), config.entropy.draw());
        let Some(role) = self.circuits.get(slot).map(|circuit| circuit.role) else { return };
        let mut first = Vec::new();
        let handshake = match role {
            Role::Guest => Handshake::responder_in(terms, binding, entropy),
            Role::Lane(at) => {
                let Some(lane) = self.lanes[at].as_ref() else { return };
                let hello = self.hello(env, lane.epoch, at % connections, lane.attempt);
                Handshake::initiator_in(terms, binding, entropy, &hello.bytes(), &mut first)
            }
        };
        let Some(circuit) = self.circuits.get_mut(slot) else { return };
        circuit.phase = Phase::Greeting(Box::new(handshake));
        self.queued_bytes += circuit.out.append(&mut env.pool, |out| out.extend_from_slice(&first));
        self.mark_dirty(slot);
    }

    /// Handles bytes received before a circuit is open. Returns how many of the last ones are frames.
    pub fn greet(&mut self, env: &mut ShardEnv, slot: Slot, bytes: &[u8]) -> usize {
        let Some(circuit) = self.circuits.get_mut(slot) else { return 0 };
        let role = circuit.role;
        let Phase::Greeting(handshake) = std::mem::replace(&mut circuit.phase, Phase::Closing) else {
            return 0;
        };
        let mut out = Vec::new();
        let greeted = self.run_handshake(env, role, handshake, bytes, &mut out);
        let Some(circuit) = self.circuits.get_mut(slot) else { return 0 };
        self.queued_bytes += circuit.out.append(&mut env.pool, |queue| queue.extend_from_slice(&out));
        match greeted {
            Ok(HandshakeStep::Incomplete(handshake)) => {
                circuit.phase = Phase::Greeting(handshake);
                self.mark_dirty(slot);
            }
            Ok(HandshakeStep::HelloAccepted(handshake, hello, answer)) => {
                circuit.phase = Phase::Greeting(handshake);
                self.succeed(env, slot, &hello, answer);
            }
            Ok(HandshakeStep::Done(rest, version)) => {
                circuit.version = version;
                self.open(env, slot);
                return rest;
            }
            Err(HandshakeFailure { refusal, reason }) => {
                if let Some(refusal) = refusal {
                    let queue = |out: &mut Vec<u8>| out.extend_from_slice(&refusal.bytes());
                    self.queued_bytes += circuit.out.append(&mut env.pool, queue);
                }
                // Do not log guests that expect the previous epoch of this data plane.
                if role != Role::Guest || refusal != Some(Refusal::Identity) {
                    self.circuit_fault(env, slot, &reason);
                }
                self.close(slot, env.now + FINISH_TIME);
            }
        }
        0
    }

    pub(crate) fn guest_answer(&mut self, env: &mut ShardEnv, slot: Slot, hello: &Hello) {
        let Some(circuit) = self.circuits.get_mut(slot) else { return };
        let Phase::Greeting(handshake) = &mut circuit.phase else { return };
        let mut answer = Vec::new();
        handshake.answer(&hello.bytes(), &mut answer);
        self.queued_bytes += circuit.out.append(&mut env.pool, |out| out.extend_from_slice(&answer));
        self.mark_dirty(slot);
    }

    fn run_handshake(
        &self,
        env: &mut ShardEnv,
        role: Role,
        mut handshake: Box<Handshake>,
        mut bytes: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<HandshakeStep, HandshakeFailure> {
        match handshake.receive(&mut bytes) {
            Ok(Progress::More) => Ok(HandshakeStep::Incomplete(handshake)),
            Ok(Progress::Done(_)) => Ok(HandshakeStep::Done(bytes.len(), 0)),
            Ok(Progress::Hello(hello)) => {
                let hello =
                    Hello::parse(&hello).ok_or_else(|| HandshakeFailure::new("its hello is malformed"))?;
                match role {
                    Role::Guest if bytes.is_empty() => {
                        let answer = self.answer_to(env, &hello)?;
                        Ok(HandshakeStep::HelloAccepted(handshake, hello, answer))
                    }
                    // Nothing may follow a hello that is not answered.
                    Role::Guest => Err(HandshakeFailure::new("it sent data before the answer to its hello")),
                    Role::Lane(at) => {
                        self.check_answer(env, at, &hello)?;
                        handshake.confirm(out);
                        Ok(HandshakeStep::Done(bytes.len(), hello.versions.1))
                    }
                }
            }
            Err(NoiseError::Refused(Refusal::Version)) => Err(HandshakeFailure::new(NO_VERSION)),
            Err(error) => {
                let refusal = error.refusal().filter(|_| role == Role::Guest);
                Err(HandshakeFailure { refusal, reason: error.to_string() })
            }
        }
    }

    /// The first message of a lane, given by its index among those to the same data plane.
    pub fn hello(&self, env: &mut ShardEnv, to: BootEpoch, lane: usize, attempt: u64) -> Hello {
        let (from, shard) = (env.config.epoch, env.me.0);
        Hello { versions: VERSIONS, from, to, shard, lane: lane as u8, attempt }
    }

    fn answer_to(&self, env: &mut ShardEnv, hello: &Hello) -> Result<Hello, Refusal> {
        let version = hello.common_version().ok_or(Refusal::Version)?;
        let epoch = env.config.epoch;
        if hello.to != epoch || hello.from == epoch {
            return Err(Refusal::Identity);
        }
        let versions = (version, version);
        Ok(Hello { versions, from: epoch, to: hello.from, shard: 0, lane: 0, attempt: 0 })
    }

    fn check_answer(&self, env: &mut ShardEnv, at: usize, hello: &Hello) -> Result<(), HandshakeFailure> {
        let expected = self.lanes[at].as_ref().map(|lane| lane.epoch);
        let fits = hello.common_version() == Some(hello.versions.1)
            && Some(hello.from) == expected
            && hello.to == env.config.epoch;
        if fits { Ok(()) } else { Err(HandshakeFailure::new("another data plane answers at this address")) }
    }

    fn open(&mut self, env: &mut ShardEnv, slot: Slot) {
        env.metrics.count(Counter::RelayHandshakes);
        let ping_at = env.now + PING_INTERVAL;
        let Some(circuit) = self.circuits.get_mut(slot) else { return };
        circuit.phase = Phase::Open;
        circuit.greeted = true;
        circuit.ping_at = ping_at;
        let role = circuit.role;
        self.schedule(ping_at);
        match role {
            Role::Guest => self.unauthenticated -= 1,
            Role::Lane(at) => self.lane_ready(env, at, slot),
        }
        self.mark_dirty(slot);
    }
}

const NO_VERSION: &str =
    "it speaks no relay version that this node does; upgrade a node older than 0.1.0 through 0.1.0";
