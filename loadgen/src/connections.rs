//! Plans how each connection of a run begins, in the run's protocol.

use crate::client::{ClientPlan, Opening, Setup};
use crate::mqtt::MqttPlan;
use crate::mqtt::options::MqttOptions;
use crate::options::{Common, Endpoint, Load, OptionsError, PeerName, REALM, SerializerName};
use crate::peer::{Envelope, PeerPlan, Protocol};
use crate::topics::{Below, own_topic};
use codec::mqtt::check_topic;
use codec::wamp::Serializer;
use std::net::SocketAddr;

#[derive(Clone, Copy)]
pub enum RelayRole {
    Sink = 0,
    Source = 1,
    Both = 2,
}

/// The first bytes of a relay connection.
const fn preamble(role: RelayRole, group: u32) -> [u8; 8] {
    let group = (group as u16).to_le_bytes();
    [b'R', b'L', b'Y', b'1', role as u8, 0, group[0], group[1]]
}

pub struct Connections<'a> {
    endpoint: &'a Endpoint,
    common: &'a Common,
    /// `None` for idle sessions.
    load: Option<&'a Load>,
    /// The address for subscribers and callees, if they use another node.
    far: Option<SocketAddr>,
}

/// Where there are only topics: the kinds of topic that a connection subscribes and publishes to.
type Kinds = (Option<&'static str>, Option<&'static str>);

impl<'a> Connections<'a> {
    /// # Errors
    /// The options do not fit the protocol.
    pub fn new(
        endpoint: &'a Endpoint,
        common: &'a Common,
        load: Option<&'a Load>,
    ) -> Result<Self, OptionsError> {
        let far = if load.is_some() { common.far()? } else { None };
        let connections = Self { endpoint, common, load, far };
        connections.mqtt_mistake().map_or(Ok(connections), |why| Err(OptionsError(why.into())))
    }

    fn mqtt_mistake(&self) -> Option<&'static str> {
        let Common { mqtt, serializer, prefix, realm, authid, .. } = self.common;
        if !self.common.is_mqtt() && self.peer() != Some(PeerName::Mqtt) {
            (*mqtt != MqttOptions::default()).then_some("the options for MQTT need --protocol mqtt")
        } else if *serializer != SerializerName::Msgpack || self.load.is_some_and(|load| load.relay) {
            Some("--serializer and --relay are for WAMP")
        } else if mqtt.lasting && !mqtt.version(self.peer().is_some()).is_v5() {
            Some("--lasting needs --mqtt-version 5: in earlier versions the sessions would stay behind")
        } else if check_topic(prefix.as_bytes()).is_err() {
            Some("--prefix must be an MQTT topic, without + and #")
        } else {
            let is_long = [prefix, realm].into_iter().chain(authid).any(|name| name.len() > NAME_BYTES_MAX);
            is_long.then_some("--prefix, --realm or --authid is too long for MQTT")
        }
    }

    fn peer(&self) -> Option<PeerName> {
        self.load?.peer
    }

    /// Whether messages arrive as bare payloads.
    pub fn is_bare(&self) -> bool {
        self.peer().is_some() || self.common.is_mqtt()
    }

    pub fn plan(&self, serializer: Serializer, setup: Setup, role: RelayRole, group: u32) -> ClientPlan {
        self.plan_below(serializer, setup, role, group, Below::Nothing)
    }

    /// As [`Connections::plan`], for a connection that uses topics below that of its group.
    pub fn plan_below(
        &self,
        serializer: Serializer,
        setup: Setup,
        role: RelayRole,
        group: u32,
        below: Below,
    ) -> ClientPlan {
        let serves = setup != Setup::Nothing;
        let kinds = match role {
            _ if self.load.is_none() => (serves.then_some("idle"), None),
            RelayRole::Sink => (Some("topic"), None),
            RelayRole::Source => (None, Some("topic")),
            RelayRole::Both if serves => (Some("call"), Some("result")),
            RelayRole::Both => (Some("result"), Some("call")),
        };
        let opening = match self.peer() {
            Some(PeerName::Nats) => self.other(Protocol::Nats, kinds, group, below),
            Some(PeerName::Redis) => self.other(Protocol::Redis, kinds, group, below),
            _ if self.is_bare() => self.mqtt(kinds, group, below),
            _ if self.load.is_some_and(|load| load.relay) => {
                Opening::Relay { preamble: preamble(role, group) }
            }
            _ => Opening::Session {
                realm: self.common.realm.clone(),
                authid: self.common.authid.clone(),
                host: self.endpoint.host.clone(),
                path: self.endpoint.path.clone(),
                setup,
            },
        };
        let address = self.far.filter(|_| serves);
        ClientPlan { address, framing: self.endpoint.framing, serializer, opening }
    }

    fn other(&self, protocol: Protocol, (subscribe, publish): Kinds, group: u32, below: Below) -> Opening {
        let topic = |kind: &str| format!("{}.{kind}.{group}", self.common.prefix);
        let publish = publish.map(topic).map(|topic| match below {
            Below::Own { publisher, count } => {
                Envelope::in_turn(&own_topic(&topic, '.', publisher, 0, count), count, self.payload_bytes())
            }
            Below::Nothing | Below::All => Envelope::new(protocol, &topic, self.payload_bytes()),
        });
        let subscribe = subscribe.map(|kind| topic(kind) + if below == Below::All { ".>" } else { "" });
        Opening::Peer(PeerPlan { protocol, subscribe, publish })
    }

    fn mqtt(&self, (subscribe, publish): Kinds, group: u32, below: Below) -> Opening {
        let Common { mqtt, prefix, realm, authid, .. } = self.common;
        let in_realm = || format!("{realm}/{}", authid.as_deref().unwrap_or_default());
        Opening::Mqtt(MqttPlan {
            version: mqtt.version(self.peer().is_some()),
            qos: mqtt.qos(),
            is_persistent: mqtt.lasting,
            // Every broker must accept 23 letters and digits.
            client_id: format!("loadgen{:016x}", fastrand::u64(..)),
            user_name: if realm == REALM { authid.clone() } else { Some(in_realm()) },
            filters: subscribe.map(|kind| mqtt.filters(prefix, kind, group, below)).unwrap_or_default(),
            topics: publish.map(|kind| mqtt.topics(prefix, kind, group, below)).unwrap_or_default(),
            payload_bytes: self.payload_bytes(),
            upgrade: (self.endpoint.host.clone(), self.endpoint.path.clone()),
        })
    }

    fn payload_bytes(&self) -> usize {
        self.load.map_or(0, |load| load.payload)
    }
}

/// Two names with their suffixes fit into an MQTT string.
const NAME_BYTES_MAX: usize = 32_000;
