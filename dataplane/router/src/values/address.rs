//! The address of a publication's copy that is for one member of a shared subscription.
//!
//! It precedes the packed options on the way to the member's shard. Nodes that know no MQTT have no members,
//! so they never get one.
//! ```text
//! MARK │ group u64 │ member u64 │ key u64 │ tries u8 │ flags u8 │ packed options
//! ```

use crate::values::Published;
use crate::values::extra::take;

/// No packed options begin with these flags.
const MARK: [u8; 2] = [0, 0x80];

#[derive(Clone, Copy, Debug, Default)]
pub struct Address {
    pub group: u64,
    pub member: u64,
    /// Sets the order in which the members are tried.
    pub key: u64,
    /// Members chosen so far.
    pub(crate) tries: u8,
    /// One of them was not allowed to get the message.
    pub(crate) was_denied: bool,
}

impl Address {
    pub const BYTES: usize = MARK.len() + 3 * 8 + 2;

    /// The copy of a publication for this address. `extra` is an empty buffer.
    pub(crate) fn wrap<'a>(&self, published: &Published<'a>, extra: &'a mut Vec<u8>) -> Published<'a> {
        extra.extend_from_slice(&MARK);
        extra.extend_from_slice([self.group, self.member, self.key].map(u64::to_le_bytes).as_flattened());
        extra.extend([self.tries, u8::from(self.was_denied) | u8::from(published.is_acknowledged) << 1]);
        extra.extend_from_slice(published.extra);
        Published { extra, ..*published }
    }

    /// Undoes [`Address::wrap`]; `None` for a publication to all subscribers.
    #[inline]
    pub fn split<'a>(copy: &Published<'a>) -> Option<(Self, Published<'a>)> {
        let mut extra = copy.extra.strip_prefix(&MARK)?;
        let mut number = || take(&mut extra).map(u64::from_le_bytes);
        let (group, member, key) = (number()?, number()?, number()?);
        let [tries, flags] = take(&mut extra)?;
        let address = Self { group, member, key, tries, was_denied: flags & 1 != 0 };
        Some((address, Published { extra, is_acknowledged: flags & 2 != 0, ..*copy }))
    }
}
