//! Turns PUBLISH packets into messages, and finds the runs among them.

use crate::conn::mqtt::flow::Flow;
use arrayvec::ArrayVec;
use base::limits::URI_BYTES_MAX;
use base::uri::is_same;
use codec::mqtt::{Error, Frame, Publish, PublishProperties, Qos, Reason, check_topic};
use codec::wamp::BURST_MAX;
use router::env::ShardEnv;
use router::values::delivery::{Delivery, Message, PROPERTIES_BYTES_MAX};

/// The parts of a message that are not in its packet as they are.
#[derive(Debug, Default)]
pub(super) struct Parts {
    topic: String,
    properties: Vec<u8>,
}

/// A client's message.
pub(super) struct Received<'a> {
    pub frame: Frame<'a>,
    pub message: Message<'a>,
    pub id: u16,
    /// It has a response topic.
    pub is_request: bool,
    /// The client says that the payload is UTF-8.
    is_text: bool,
    /// Where the topic ends in the frame's body.
    topic_end: usize,
}

impl<'a> Received<'a> {
    /// # Errors
    /// The client breaks the protocol.
    #[inline(always)]
    pub fn read(
        (env, alias_max): (&ShardEnv, u16),
        flow: &mut Flow,
        (frame, publish): (Frame<'a>, &Publish<'a>),
        parts: &'a mut Parts,
    ) -> Result<Self, Error> {
        let Publish { topic, qos, retain, id, properties, payload, .. } = *publish;
        let message =
            Message { topic: "", delivery: Delivery { qos, retain, ..Delivery::default() }, payload };
        let mut this =
            Self { frame, message, id, is_request: false, is_text: false, topic_end: 2 + topic.len() };
        if properties.is_empty() {
            this.message.topic = check_topic(topic)?;
        } else {
            this.read_properties((env, alias_max), flow, publish, parts)?;
        }
        Ok(this)
    }

    fn read_properties(
        &mut self,
        (env, alias_max): (&ShardEnv, u16),
        flow: &mut Flow,
        publish: &Publish<'a>,
        parts: &'a mut Parts,
    ) -> Result<(), Error> {
        let properties = PublishProperties::read(publish.properties)?;
        if properties.has_subscription_ids {
            return Err(Error::protocol("a client's PUBLISH may not have a subscription identifier"));
        }
        self.message.topic = match properties.topic_alias {
            None => check_topic(publish.topic)?,
            Some(alias) if alias > alias_max => {
                let words = format!("the highest topic alias is {alias_max}");
                return Err(Error::new(Reason::TOPIC_ALIAS_INVALID, words));
            }
            Some(alias) if publish.topic.is_empty() => {
                let unknown = || Error::protocol(format!("topic alias {alias} has not been set"));
                flow.busy().aliases.topic(alias).ok_or_else(unknown)?.clone_into(&mut parts.topic);
                &parts.topic
            }
            Some(_) if publish.topic.len() > URI_BYTES_MAX => {
                let words = format!("a topic may have {URI_BYTES_MAX} bytes");
                return Err(Error::new(Reason::TOPIC_NAME_INVALID, words));
            }
            Some(alias) => {
                let topic = check_topic(publish.topic)?;
                flow.busy().aliases.set(alias, topic);
                topic
            }
        };
        parts.properties.clear();
        parts.properties.shrink_to(2 * PROPERTIES_BYTES_MAX);
        properties.forward(&mut parts.properties);
        self.message.delivery.properties = &parts.properties;
        self.message.delivery.expires_ms = expires_ms(env, properties.message_expiry);
        self.is_request = properties.response_topic.is_some();
        self.is_text = properties.utf8;
        Ok(())
    }

    /// # Errors
    /// The message cannot be passed on.
    #[inline]
    pub fn check(&self) -> Result<(), Error> {
        if !self.has_format(self.message.payload) {
            let words = "the payload is marked as UTF-8 but is not";
            return Err(Error::new(Reason::PAYLOAD_FORMAT_INVALID, words));
        }
        if self.message.delivery.properties.len() > PROPERTIES_BYTES_MAX {
            let words = format!("the properties of a message may have {PROPERTIES_BYTES_MAX} bytes");
            return Err(Error::new(Reason::IMPLEMENTATION_SPECIFIC_ERROR, words));
        }
        Ok(())
    }

    /// The same with other encoded properties.
    pub fn with_properties(&self, properties: &'a [u8]) -> Self {
        let delivery = Delivery { properties, ..self.message.delivery };
        Self { message: Message { delivery, ..self.message }, ..*self }
    }

    #[inline]
    fn has_format(&self, payload: &[u8]) -> bool {
        !self.is_text || std::str::from_utf8(payload).is_ok()
    }

    /// Takes the packets from the start of `rest` that differ from this one only in id and payload.
    #[inline(always)]
    pub fn take_run(
        &self,
        rest: &mut &'a [u8],
        packet_max: usize,
        payloads: &mut ArrayVec<&'a [u8], BURST_MAX>,
        mut found_id: impl FnMut(u16),
    ) {
        let head = &self.frame.body[..self.frame.body.len() - self.message.payload.len()];
        let has_id = self.message.delivery.qos != Qos::Zero;
        let (before, after) =
            if has_id { (&head[..self.topic_end], &head[self.topic_end + 2..]) } else { (head, &[][..]) };
        while !payloads.is_full()
            && rest.first() == Some(&self.frame.first)
            && let Ok(Some((frame, length))) = Frame::read(rest, packet_max)
            && let Some((other, payload)) = frame.body.split_at_checked(head.len())
            && is_same(&other[..before.len()], before)
            && self.has_format(payload)
        {
            if let Some((id, properties)) = other[before.len()..].split_first_chunk() {
                if *id == [0; 2] || !is_same(properties, after) {
                    return;
                }
                found_id(u16::from_be_bytes(*id));
            }
            payloads.push(payload);
            *rest = &rest[length..];
        }
    }
}

/// [`Delivery::expires_ms`] of a message that is published now.
pub(super) fn expires_ms(env: &ShardEnv, expiry_s: Option<u32>) -> u64 {
    expiry_s.map_or(0, |seconds| (env.unix_ms() + u64::from(seconds) * 1_000).max(1))
}
