//! The messages between the brokers of two shards.

use crate::mesh::{Owner, PublishedSpan, RouteSpan, Span};
use base::ids::RealmId;

/// The member of a shared subscription that a copy of a publication is for.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Address {
    pub group: u64,
    pub member: u64,
    /// Sets the order in which the members are tried.
    pub key: u64,
    /// Members chosen so far.
    pub tries: u8,
    /// One of them was not allowed to get the message.
    pub was_denied: bool,
}

/// How the home shard retains an event. It is packed, because its padding would enlarge every item.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(Rust, packed(4))]
pub struct RetainTerms {
    /// A session that must not receive it, or 0.
    pub except: u64,
    pub published_ms: u64,
    pub backdated_ticks: u16,
    /// 0 means without expiry.
    pub ttl_ms: u64,
    /// The publisher waits for [`RetainedItem::Stored`].
    pub is_awaited: bool,
}

/// Names one request of a subscriber for retained events.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReplayId {
    pub owner: Owner,
    pub subscription: u64,
    pub token: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RetainedItem {
    /// Asks the home shard of the topic to retain an event.
    Retain {
        realm: RealmId,
        published: PublishedSpan,
        terms: RetainTerms,
    },
    /// The event is stored durably, unless `refusal` gives a reason.
    Stored {
        publication: u64,
        refusal: Option<Span>,
    },
    /// Asks for a page of the retained events of a subscription. The answer is `Found` for each, then `End`.
    Ask {
        id: ReplayId,
        route: RouteSpan,
        authid: Span,
        is_stored: bool,
        authrole: Span,
        after: Span,
    },
    Found {
        id: ReplayId,
        published: PublishedSpan,
    },
    /// The answer is `End`, which arrives behind all events that the receiver has sent so far.
    Sync {
        id: ReplayId,
    },
    /// `after` is the last topic checked if a page follows, and empty otherwise.
    End {
        id: ReplayId,
        after: Span,
    },
    /// A value that another node has retained, for subscribers that may have missed it.
    Late {
        realm: RealmId,
        published: PublishedSpan,
        except: u64,
    },
}
