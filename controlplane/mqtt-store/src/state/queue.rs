//! The messages that wait for one receiver, and the space that all of a partition's messages take.
//!
//! Memory holds only where a payload is. The leader packs long runs of small messages into *pages*, which
//! take the memory of one message.

use crate::command::Options;
use foldhash::HashMap;
use partitions::log::Span;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Item {
    pub span: Span,
    /// Of a page: that of its last message to expire.
    pub expires_ms: u64,
    pub qos: u8,
    pub retain: bool,
    /// Other items may have the same span.
    pub is_shared: bool,
    extras: Option<Box<Extras>>,
}

#[derive(Clone, Default, Debug, Serialize, Deserialize)]
struct Extras {
    identifiers: Vec<u32>,
    /// The shared subscription to which it returns if its receiver leaves.
    group: Option<String>,
    /// Of a page: its messages, without those that were dropped from its front.
    page: Option<Fill>,
}

#[derive(Clone, Copy, Default, Debug, Serialize, Deserialize)]
pub struct Fill {
    pub messages: usize,
    pub bytes: u64,
}

#[derive(Default, Debug, Serialize, Deserialize)]
pub struct Queue {
    items: VecDeque<Item>,
    fill: Fill,
    /// The items at the end that can be packed.
    loose: usize,
    /// No item expires earlier. None: it is empty.
    expires_ms: Option<u64>,
}

#[derive(Default, Debug)]
pub struct Usage {
    pub messages: u64,
    /// Each payload counts once.
    pub payload_bytes: u64,
    /// The number of items of each shared span.
    shared: HashMap<(u64, u32), u32>,
}

impl Item {
    pub fn new(span: Span, options: Options, group: Option<String>, is_shared: bool) -> Self {
        let Options { qos, retain, expires_ms, identifiers } = options;
        let has_extras = !identifiers.is_empty() || group.is_some();
        let extras = has_extras.then(|| Box::new(Extras { identifiers, group, page: None }));
        Self { span, expires_ms, qos, retain, is_shared, extras }
    }

    pub fn options(&self) -> Options {
        let identifiers = self.extras.as_ref().map(|extras| extras.identifiers.clone()).unwrap_or_default();
        Options { qos: self.qos, retain: self.retain, expires_ms: self.expires_ms, identifiers }
    }

    pub fn group(&self) -> Option<&str> {
        self.extras.as_ref()?.group.as_deref()
    }

    pub fn is_page(&self) -> bool {
        self.extras.as_ref().is_some_and(|extras| extras.page.is_some())
    }

    pub fn fill(&self) -> Fill {
        let page = self.extras.as_ref().and_then(|extras| extras.page);
        page.unwrap_or(Fill { messages: 1, bytes: self.span.bytes.into() })
    }

    /// A shared payload would be copied into each page. Others that stay loose leave when their receiver
    /// does.
    fn can_be_packed(&self) -> bool {
        !self.is_shared
            && self.qos > 0
            && self.span.bytes <= PACKED_BYTES_MAX
            && self.extras.as_ref().is_none_or(|extras| extras.group.is_none() && extras.page.is_none())
    }
}

impl Fill {
    pub fn add(&mut self, more: Self) {
        (self.messages, self.bytes) = (self.messages + more.messages, self.bytes + more.bytes);
    }

    pub fn subtract(&mut self, less: Self) {
        (self.messages, self.bytes) = (self.messages - less.messages, self.bytes - less.bytes);
    }

    /// As it counts against the limit of a node.
    pub fn weight(self) -> u64 {
        self.bytes + MESSAGE_BYTES * self.messages as u64
    }
}

impl Queue {
    pub fn fill(&self) -> Fill {
        self.fill
    }

    pub fn items(&self) -> impl Iterator<Item = &Item> {
        self.items.iter()
    }

    pub fn front(&self) -> Option<&Item> {
        self.items.front()
    }

    pub fn expires_ms(&self) -> Option<u64> {
        self.expires_ms
    }

    /// The items that the next pages would have.
    pub fn loose(&self) -> impl ExactSizeIterator<Item = &Item> {
        self.items.range(self.items.len() - self.loose..)
    }

    pub fn push(&mut self, item: Item) {
        self.fill.add(item.fill());
        self.loose = if item.can_be_packed() { self.loose + 1 } else { 0 };
        self.expires_ms = Some(self.expires_ms.map_or(item.expires_ms, |first| first.min(item.expires_ms)));
        if self.items.capacity() == 0 {
            self.items.reserve_exact(1);
        }
        self.items.push_back(item);
    }

    pub fn pop(&mut self) -> Option<Item> {
        let item = self.items.pop_front()?;
        self.fill.subtract(item.fill());
        self.loose = self.loose.min(self.items.len());
        if self.items.is_empty() {
            *self = Self::default();
        }
        Some(item)
    }

    /// Drops the oldest message, and returns its size. Those of a page count as equal.
    pub fn drop_oldest(&mut self, usage: &mut Usage) -> Option<Fill> {
        let page = self.items.front_mut()?.extras.as_mut().and_then(|extras| extras.page.as_mut());
        let Some(page) = page.filter(|page| page.messages > 1) else {
            return self.pop().inspect(|item| usage.remove(item)).map(|item| item.fill());
        };
        let dropped = Fill { messages: 1, bytes: page.bytes / page.messages as u64 };
        page.subtract(dropped);
        self.fill.subtract(dropped);
        usage.messages -= 1;
        Some(dropped)
    }

    pub fn remove_if(&mut self, goes: impl Fn(&Item) -> bool) -> Vec<Item> {
        let (gone, kept): (Vec<_>, Vec<_>) = std::mem::take(self).items.into_iter().partition(goes);
        kept.into_iter().for_each(|item| self.push(item));
        gone
    }

    /// Does nothing if the run has changed since the leader read it.
    pub fn pack(&mut self, usage: &mut Usage, (first, last, count): (Span, Span, usize), page: Span) {
        let start = self.items.len() - self.loose;
        if !(1..=self.loose).contains(&count)
            || (self.items[start].span, self.items[start + count - 1].span) != (first, last)
        {
            return;
        }
        let (mut fill, mut expires_ms) = (Fill::default(), 0);
        for item in self.items.drain(start..start + count) {
            usage.remove(&item);
            fill.add(item.fill());
            expires_ms = expires_ms.max(item.expires_ms);
        }
        let extras = Some(Box::new(Extras { page: Some(fill), ..Extras::default() }));
        let item = Item { span: page, expires_ms, qos: 1, retain: false, is_shared: false, extras };
        usage.add(&item);
        self.items.insert(start, item);
        self.items.shrink_to(self.items.len() + PAGE_MESSAGES_MIN);
        self.loose -= count;
    }

    /// Returns the number of messages that the page has lost.
    pub fn unpack(&mut self, usage: &mut Usage, page: Span, items: Vec<Item>) -> usize {
        let Some(at) = self.items.iter().position(Item::is_page).filter(|at| self.items[*at].span == page)
        else {
            return 0;
        };
        let old = self.items.remove(at).expect("it was just found");
        usage.remove(&old);
        self.fill.subtract(old.fill());
        let (wanted, found) = (old.fill().messages, items.len());
        self.items.rotate_left(at);
        for item in items.into_iter().rev().take(wanted) {
            usage.add(&item);
            self.fill.add(item.fill());
            self.items.push_front(item);
        }
        self.items.rotate_right(at);
        if self.items.is_empty() {
            *self = Self::default();
        }
        wanted.saturating_sub(found)
    }
}

impl Usage {
    pub fn add(&mut self, item: &Item) {
        self.messages += item.fill().messages as u64;
        if item.is_shared {
            let count = self.shared.entry((item.span.index, item.span.offset)).or_default();
            *count += 1;
            if *count > 1 {
                return;
            }
        }
        self.payload_bytes += u64::from(item.span.bytes);
    }

    pub fn remove(&mut self, item: &Item) {
        self.messages -= item.fill().messages as u64;
        let address = (item.span.index, item.span.offset);
        match item.is_shared.then(|| self.shared.get_mut(&address)).flatten() {
            Some(count @ 2..) => return *count -= 1,
            Some(_) => _ = self.shared.remove(&address),
            None => {}
        }
        self.payload_bytes = self.payload_bytes.saturating_sub(item.span.bytes.into());
    }

    pub fn weight(&self) -> u64 {
        self.payload_bytes + MESSAGE_BYTES * self.messages
    }
}

pub const PAGE_MESSAGES_MIN: usize = 64;
const PACKED_BYTES_MAX: u32 = 4 << 10;
/// The charge for a message beside its payload.
const MESSAGE_BYTES: u64 = 64;
