//! Defaults that grow with `listener.message_max`, so that one key raises the size of messages.

use super::bridge::Bridge;
use super::file::Config;
use super::node::Memory;
use super::reader::Source;
use super::session::{Limits, SlowReceiver};

impl Config {
    /// The longest message that the node accepts. Without listeners, only its bridge sends any.
    pub fn message_max(&self) -> u32 {
        let of_bridge = || self.outbound.bridge.answer_max.max(Bridge::default().answer_max);
        self.listeners.iter().map(|listener| listener.message_max).max().unwrap_or_else(of_bridge)
    }
}

/// Raises the bounds that would refuse the longest message, unless the file sets them.
pub(super) fn raise_defaults(config: &mut Config, source: &Source<'_>) {
    let message_max = config.message_max();
    if !source.section(Limits::TABLE).has("retained_event_max") {
        let own = &mut config.limits.retained_event_max;
        *own = message_max.min(RETAINED_EVENT_BYTES_MAX).max(*own);
    }
    if !source.section(Bridge::TABLE).has("answer_max") {
        let own = &mut config.outbound.bridge.answer_max;
        *own = message_max.max(*own);
    }
    // A file made by `signalbox config default` spells these defaults out. They still count as defaults,
    // since the node could not start with them.
    let (default, written) = (SlowReceiver::default(), config.slow_receiver.clone());
    let slow = &mut config.slow_receiver;
    if slow.queue_max == default.queue_max {
        slow.queue_max = slow.queue_max.max(2 * message_max);
    }
    if slow.reply_reserve == default.reply_reserve {
        slow.reply_reserve = slow.reply_reserve.max(message_max);
    }
    if *slow != written && !source.section(Memory::TABLE).has("max") {
        let queues = SHARDS_ASSUMED * (u64::from(slow.queue_max) + u64::from(slow.reply_reserve));
        config.memory.max = config.memory.max.max(queues).max(config.memory_min());
    }
}

/// The upper bound of `limits.retained_event_max`.
const RETAINED_EVENT_BYTES_MAX: u32 = 4 << 20;
/// The default memory holds a full queue on this many shards; the machine is not known here.
const SHARDS_ASSUMED: u64 = 64;

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    fn sizes(text: &str) -> [u64; 5] {
        let config = Config::parse(text, Path::new("test.toml")).expect(text);
        let SlowReceiver { queue_max, reply_reserve, .. } = config.slow_receiver;
        let (retained, answer) = (config.limits.retained_event_max, config.outbound.bridge.answer_max);
        [queue_max.into(), reply_reserve.into(), retained.into(), answer.into(), config.memory.max]
            .map(|bytes: u64| bytes >> 20)
    }

    #[test]
    fn one_key_raises_the_size_of_messages() {
        assert_eq!(sizes("[[listener]]\nmessage_max = \"1KiB\""), [4, 1, 1, 1, 1_024]);
        assert_eq!(sizes("[[listener]]\nmessage_max = \"3MiB\""), [6, 3, 3, 3, 1_024]);
        assert_eq!(sizes("[[listener]]\nmessage_max = \"16MiB\""), [32, 16, 4, 16, 3_072]);
    }

    #[test]
    fn keys_that_the_file_sets_keep_their_values() {
        let text = "slow_receiver = { queue_max = \"40MiB\", reply_reserve = \"1MiB\" }\n\
            limits.retained_event_max = \"1MiB\"\nbridge.answer_max = \"2MiB\"\nmemory.max = \"1GiB\"\n\
            [[listener]]\nmessage_max = \"16MiB\"";
        assert_eq!(sizes(text), [40, 16, 1, 2, 1_024]);
    }
}
