//! Writes runs of PUBLISH packets. A run is encoded once for all receivers that get it in the same form.

use crate::conn::delivery::for_many;
use crate::conn::mqtt::window::id_after;
use crate::conn::outbound::Outbound;
use codec::mqtt::{Hop, Publish, Qos, Version};
use router::env::pool::{Pool, Segment};

/// The packets of a run. The first has the id of `head`, and the others follow it.
pub(super) struct Packets<'a> {
    pub version: Version,
    /// Without a payload.
    pub head: Publish<'a>,
    pub hop: Hop<'a>,
    pub payloads: &'a [&'a [u8]],
}

/// The forms in which the current run has been encoded.
#[derive(Debug, Default)]
pub(super) struct Encodings {
    forms: Vec<Encoded>,
    /// Where the packets of each form have their ids.
    ids_at: Vec<usize>,
}

#[derive(Debug)]
struct Encoded {
    form: Form,
    bytes: Segment,
    /// The id of its first packet.
    id: u16,
    /// The place of its first entry in `ids_at`.
    first: usize,
}

/// MQTT 5 or not, the QoS, and the retain flag.
type Form = (bool, Qos, bool);

impl Packets<'_> {
    fn form(&self) -> Form {
        (self.version.is_v5(), self.head.qos, self.head.retain)
    }

    /// Appends the packets. `id_at` is told the place of each id in `out`.
    #[inline]
    pub fn write(&self, out: &mut Vec<u8>, mut id_at: impl FnMut(usize)) {
        let mut id = self.head.id;
        // Payloads of one length have the same bytes before them, but for the id.
        for equal in self.payloads.chunk_by(|one, other| one.len() == other.len()) {
            let start = out.len();
            Publish { id, payload: equal[0], ..self.head }.write_head(self.version, &self.hop, out);
            let head = start..out.len();
            out.extend_from_slice(equal[0]);
            let packet_bytes = out.len() - start;
            for payload in &equal[1..] {
                out.extend_from_within(head.clone());
                out.extend_from_slice(payload);
            }
            if self.head.qos == Qos::Zero {
                continue;
            }
            let length_bytes = 1 + out[start + 1..].iter().take_while(|byte| **byte >= 0x80).count();
            let first = start + 1 + length_bytes + 2 + self.head.topic.len();
            for at in (0..equal.len()).map(|count| first + count * packet_bytes) {
                out[at..at + 2].copy_from_slice(&id.to_be_bytes());
                id = id_after(id, 1);
                id_at(at);
            }
        }
    }
}

impl Encodings {
    /// Queues the whole current run, which has neither an alias nor subscription identifiers.
    #[inline]
    pub fn queue(&mut self, pool: &mut Pool, packets: &Packets<'_>, out: &mut Outbound) {
        let form = packets.form();
        let known = self.forms.iter().position(|known| known.form == form);
        let place = known.unwrap_or_else(|| self.encode(pool, form, packets));
        let (encoded, id) = (&self.forms[place], packets.head.id);
        if let Segment::Shared(bytes) = &encoded.bytes
            && encoded.id == id
        {
            return out.append_shared(pool, bytes.clone());
        }
        out.append(pool, |out| {
            let start = out.len();
            out.extend_from_slice(encoded.bytes.as_slice());
            if encoded.id != id && packets.head.qos != Qos::Zero {
                for (count, at) in self.ids_at[encoded.first..][..packets.payloads.len()].iter().enumerate() {
                    out[start + at..][..2].copy_from_slice(&id_after(id, count).to_be_bytes());
                }
            }
        });
    }

    #[inline(never)]
    fn encode(&mut self, pool: &mut Pool, form: Form, packets: &Packets<'_>) -> usize {
        let (mut bytes, first) = (pool.buffer(), self.ids_at.len());
        packets.write(&mut bytes, |at| self.ids_at.push(at));
        let bytes = for_many(pool, bytes);
        self.forms.push(Encoded { form, bytes, id: packets.head.id, first });
        self.forms.len() - 1
    }

    /// The first id of the current run in this form, if it has been encoded.
    #[inline]
    pub fn id_of(&self, packets: &Packets<'_>) -> Option<u16> {
        self.forms.iter().find(|known| known.form == packets.form()).map(|known| known.id)
    }

    /// Ends the current run.
    #[inline]
    pub fn clear(&mut self, pool: &mut Pool) {
        while let Some(Encoded { bytes, .. }) = self.forms.pop() {
            pool.put_segment_back(bytes);
        }
        self.ids_at.clear();
    }
}
