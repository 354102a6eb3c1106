//! The requests of an MQTT client that wait for a WAMP procedure.

use codec::mqtt::Qos;
use codec::topics::Format;
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub struct Calls {
    open: BTreeMap<u64, Reply>,
    last_id: u64,
    bytes: usize,
    /// How far the latest request has come, for when it has waited for the authorizer.
    pub progress: Progress,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Progress {
    #[default]
    NoCall,
    /// The authorizer decides about the call.
    Asked,
    Called,
}

/// Where and how an answer is sent.
#[derive(Debug)]
pub struct Reply {
    pub topic: String,
    pub correlation_data: Option<Vec<u8>>,
    pub qos: Qos,
    /// That of the request.
    pub format: Format,
}

impl Reply {
    fn bytes(&self) -> usize {
        size_of::<Self>() + self.topic.len() + self.correlation_data.as_ref().map_or(0, Vec::len)
    }
}

impl Calls {
    /// The id of a new call; `None` if too many wait.
    pub fn open(&mut self, reply: Reply) -> Option<u64> {
        self.bytes = Some(self.bytes + reply.bytes()).filter(|bytes| *bytes <= BYTES_MAX)?;
        self.last_id += 1;
        self.open.insert(self.last_id, reply);
        Some(self.last_id)
    }

    pub fn get(&self, id: u64) -> Option<&Reply> {
        self.open.get(&id)
    }

    pub fn close(&mut self, id: u64) -> Option<Reply> {
        self.open.remove(&id).inspect(|reply| self.bytes -= reply.bytes())
    }
}

const BYTES_MAX: usize = 1 << 20;
