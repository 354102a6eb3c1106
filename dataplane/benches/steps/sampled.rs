//! The cases in which somebody watches the traffic of the realm, and sees its payloads.

use crate::Node;
use model::security::order::{Asker, Order, Reply};
use model::uplink::{ReplyTo, ToControl, UplinkId};
use shard::Machine;
use shard::feed::{FeedDown, FeedUp};

impl Node {
    /// The clock stands still, so the lease never ends.
    pub(crate) fn sampled(mut self) -> Self {
        let order = Order {
            asker: Asker { realm: "realm1".to_owned(), ..Asker::default() },
            procedure: "survey.watch.extended".to_owned(),
            args: String::new(),
            kwargs: r#"{"options": {"reader": "ann", "seconds": 60}}"#.to_owned(),
        };
        self.shard.feed(self.now, FeedDown::Order(ReplyTo { link: UplinkId(1), id: 1 }, Box::new(order)));
        let reply = std::iter::from_fn(|| self.shard.take_feed()).find_map(|up| match up {
            FeedUp::Send { message: ToControl::Reply { reply, .. }, .. } => Some(reply),
            _ => None,
        });
        assert!(matches!(reply, Some(Reply::Done { result }) if result.contains("60000")));
        self
    }
}
