//! The handshake of a circuit: both ends prove that they hold a key of the cluster, and exchange their
//! epochs.

use crate::env::ShardEnv;
use crate::relay::circuit::{Circuit, Phase, Role};
use crate::relay::lanes::Lane;
use crate::relay::tls::Tls;
use crate::relay::{FINISH_TIME, Relay};
use base::ids::ID_MAX;
use identity::{ConnId, Origin, Slot};
use model::metrics::Counter;
use model::noise::{Handshake, NoiseError, Progress, Refusal};
use model::relay::{Hello, VERSIONS};
use std::time::Duration;

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
enum HandshakeError {
    #[error(transparent)]
    Noise(NoiseError),
    #[error("it speaks no relay version that this node does; upgrade a node older than 0.1.0 through 0.1.0")]
    Version,
    #[error("another data plane answers at this address")]
    Identity,
    #[error("its hello is malformed")]
    Malformed,
    #[error("it sent data before the answer to its hello")]
    Early,
}

impl Relay {
    /// Adds a circuit, and starts its handshake or TLS before it. Both must be complete within `time`.
    pub(super) fn begin(&mut self, env: &mut ShardEnv, conn: ConnId, role: (Role, Origin), time: Duration) {
        // The id exceeds all session ids, so it can stand in `Owner::session`.
        self.circuits_made += 1;
        let (id, deadline) = (ID_MAX + self.circuits_made, env.now + time);
        let mut circuit = Circuit::new(conn.generation, id, role, env.now, deadline);
        let config = self.config.as_ref().and_then(|config| config.tls.as_ref());
        let tls = config.map(|config| Tls::new(config, circuit.role == Role::Guest));
        let started = tls.map(|tls| tls.map(|tls| circuit.tls = Some(Box::new(tls))));
        self.circuits.insert(conn.slot, circuit);
        self.schedule_check(deadline);
        self.start_beat(env);
        match started {
            None => self.begin_handshake(env, conn.slot, &[]),
            Some(Ok(())) => self.mark_dirty(conn.slot),
            Some(Err(error)) => {
                tracing::error!(%error, "cannot start TLS");
                self.close(conn.slot, env.now);
            }
        }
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
        let (Some(config), Some(circuit)) = (&mut self.config, self.circuits.get_mut(slot)) else { return };
        let (terms, entropy, mut first) = (config.terms.clone(), config.entropy.draw(), Vec::new());
        circuit.phase = Phase::Greeting(Box::new(match circuit.role {
            Role::Guest => Handshake::responder_in(terms, binding, entropy),
            Role::Lane(at) => {
                let Some(&Lane { epoch: to, attempt, .. }) = self.lanes[at].as_deref() else { return };
                let (from, shard, lane) = (env.config.epoch, env.me.0, (at % config.connections) as u8);
                let hello = Hello { versions: VERSIONS, from, to, shard, lane, attempt };
                Handshake::initiator_in(terms, binding, entropy, &hello.bytes(), &mut first)
            }
        }));
        self.queue(env, slot, |out| out.extend(first));
    }

    /// Handles bytes received before a circuit is open. Returns those that are frames.
    pub(super) fn greet<'b>(&mut self, env: &mut ShardEnv, slot: Slot, mut bytes: &'b [u8]) -> &'b [u8] {
        let Err(error) = self.run_handshake(env, slot, &mut bytes) else {
            return if self.circuits.get(slot).is_some_and(Circuit::is_open) { bytes } else { &[] };
        };
        let refusal = match error {
            _ if self.circuits.get(slot).is_none_or(|circuit| circuit.role != Role::Guest) => None,
            HandshakeError::Noise(error) => error.refusal(),
            HandshakeError::Version => Some(Refusal::Version),
            HandshakeError::Identity => Some(Refusal::Identity),
            HandshakeError::Malformed | HandshakeError::Early => None,
        };
        self.queue(env, slot, |out| out.extend(refusal.into_iter().flat_map(Refusal::bytes)));
        // Do not log guests that expect the previous epoch of this data plane.
        if refusal != Some(Refusal::Identity) {
            self.circuit_fault(env, slot, &error);
        }
        self.close(slot, env.now + FINISH_TIME);
        &[]
    }

    fn run_handshake(
        &mut self,
        env: &mut ShardEnv,
        slot: Slot,
        bytes: &mut &[u8],
    ) -> Result<(), HandshakeError> {
        let Some(circuit) = self.circuits.get_mut(slot) else { return Ok(()) };
        let Phase::Greeting(handshake) = &mut circuit.phase else { return Ok(()) };
        let hello = match handshake.receive(bytes) {
            Ok(Progress::More) => return Ok(()),
            Ok(Progress::Done(_)) => {
                self.open(env, slot);
                return Ok(());
            }
            Ok(Progress::Hello(hello)) => Hello::parse(&hello).ok_or(HandshakeError::Malformed)?,
            Err(NoiseError::Refused(Refusal::Version)) => return Err(HandshakeError::Version),
            Err(error) => return Err(HandshakeError::Noise(error)),
        };
        let (version, epoch) = (hello.common_version().ok_or(HandshakeError::Version)?, env.config.epoch);
        let is_expected = |at: usize| self.lanes[at].as_ref().is_some_and(|lane| lane.epoch == hello.from);
        match circuit.role {
            // Nothing may follow a hello that is not answered.
            Role::Guest if !bytes.is_empty() => return Err(HandshakeError::Early),
            Role::Guest if hello.to == epoch && hello.from != epoch => {
                circuit.version = version;
                let versions = (version, version);
                let answer = Hello { versions, from: epoch, to: hello.from, shard: 0, lane: 0, attempt: 0 };
                self.succeed(env, slot, &hello, answer);
            }
            Role::Lane(at) if hello.to == epoch && is_expected(at) && version == hello.versions.1 => {
                circuit.version = version;
                let mut proof = Vec::new();
                if let Phase::Greeting(handshake) = std::mem::replace(&mut circuit.phase, Phase::Open) {
                    handshake.confirm(&mut proof);
                }
                self.queue(env, slot, |out| out.extend(proof));
                self.open(env, slot);
            }
            _ => return Err(HandshakeError::Identity),
        }
        Ok(())
    }

    pub(super) fn guest_answer(&mut self, env: &mut ShardEnv, slot: Slot, hello: &Hello) {
        let Some(Circuit { phase: Phase::Greeting(handshake), .. }) = self.circuits.get_mut(slot) else {
            return;
        };
        let mut answer = Vec::new();
        handshake.answer(&hello.bytes(), &mut answer);
        self.queue(env, slot, |out| out.extend(answer));
    }

    fn open(&mut self, env: &mut ShardEnv, slot: Slot) {
        env.metrics.count(Counter::RelayHandshakes);
        let Some(circuit) = self.circuits.get_mut(slot) else { return };
        circuit.phase = Phase::Open;
        circuit.greeted = true;
        circuit.ponged_at = env.now;
        let role = circuit.role;
        match role {
            Role::Guest => self.unauthenticated -= 1,
            Role::Lane(at) => self.lane_ready(env, at, slot),
        }
        self.mark_dirty(slot);
    }
}
