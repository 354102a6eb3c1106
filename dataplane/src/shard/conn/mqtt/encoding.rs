//! Writes runs of PUBLISH packets. A run is encoded once for all receivers that get it in the same form.

use crate::shard::conn::delivery::SHARE_BYTES_MIN;
use crate::shard::conn::mqtt::window::id_after;
use crate::shard::conn::outbound::Outbound;
use crate::shard::core::pool::{Pool, Segment};
use common::mqtt::{Hop, Publish, Qos, Version};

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
    /// Each with the place of its first entry in `ids_at`.
    forms: Vec<(Form, Segment, usize)>,
    /// Where the packets of each form have their ids.
    ids_at: Vec<usize>,
}

/// MQTT 5 or not, the QoS, and the retain flag.
type Form = (bool, Qos, bool);

impl Packets<'_> {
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
        let form = (packets.version.is_v5(), packets.head.qos, packets.head.retain);
        let known = self.forms.iter().position(|(known, ..)| *known == form);
        let place = known.unwrap_or_else(|| self.encode(pool, form, packets));
        match &self.forms[place] {
            (_, Segment::Shared(bytes), _) => out.append_shared(pool, bytes.clone()),
            (_, Segment::Owned(bytes), first) => {
                out.append(pool, |out| {
                    let start = out.len();
                    out.extend_from_slice(bytes);
                    if packets.head.qos != Qos::Zero {
                        let (copy, id) = (&mut out[start..], packets.head.id);
                        for (count, &at) in self.ids_at[*first..][..packets.payloads.len()].iter().enumerate()
                        {
                            copy[at..at + 2].copy_from_slice(&id_after(id, count).to_be_bytes());
                        }
                    }
                });
            }
        }
    }

    #[inline(never)]
    fn encode(&mut self, pool: &mut Pool, form: Form, packets: &Packets<'_>) -> usize {
        let (mut bytes, first) = (pool.buffer(), self.ids_at.len());
        packets.write(&mut bytes, |at| self.ids_at.push(at));
        let is_shared = packets.head.qos == Qos::Zero && bytes.len() >= SHARE_BYTES_MIN;
        let bytes = if is_shared { Segment::Shared(pool.share(bytes)) } else { Segment::Owned(bytes) };
        self.forms.push((form, bytes, first));
        self.forms.len() - 1
    }

    /// Ends the current run.
    #[inline]
    pub fn clear(&mut self, pool: &mut Pool) {
        while let Some((_, bytes, _)) = self.forms.pop() {
            pool.put_segment_back(bytes);
        }
        self.ids_at.clear();
    }
}
