//! `[drain]`: the pace at which a node that stops sends its clients away.

use super::kind::Kind::{Integer, Time};
use super::kind::{HOUR, ms};
use super::table::table;
use std::time::Duration;

table! {
    /// How a node that stops sends its clients away. `/ready` goes off at once. By default all clients leave
    /// at once too.
    "[drain]" Drain {
        /// How long the node goes on accepting and serving clients after `/ready` has gone off.
        ///
        /// Set it to the time that your load balancer needs to notice.
        pause: Duration = "0s", Time(ms(0), HOUR), Now;
        /// Sessions that are ended each second after the pause; 0: all at once.
        ///
        /// Choose a rate of logins that the other nodes bear beside their work.
        rate: u32 = 0, Integer(0, 10_000_000), Now;
        /// Longest time for ending sessions at that rate. The rest then leave at once.
        ///
        /// A stop takes up to `pause`, this time and `timeouts.drain`.
        spread_max: Duration = "1m", Time(ms(0), HOUR), Now;
    }
}

impl Drain {
    /// The longest time from the order to stop until the last clients are told.
    pub fn lead_max(&self) -> Duration {
        self.pause + if self.rate > 0 { self.spread_max } else { Duration::ZERO }
    }
}
