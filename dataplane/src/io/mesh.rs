//! The queues between the shards of a node: one single-producer queue per ordered pair, bounded in
//! batches and in bytes.
//!
//! Each shard also has flags that the others write: which queues may hold batches, which shards wait for
//! room, and whether the shard sleeps. A sleeping shard is woken once.
//!
//! No wake-up is lost, because both sides write before they read (sequentially consistent). A shard marks
//! itself as asleep, then checks its flags; a sender sets the flags, then checks whether the shard sleeps. A
//! sender that finds a queue full sets the flag for room, then checks the queue again before it sleeps; the
//! receiver takes batches, then checks that flag.

use crate::io::wake::Waker;
use base::ids::{SHARDS_MAX, ShardId, ShardSet};
use rtrb::{Consumer, Producer, RingBuffer};
use std::os::fd::RawFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU64, Ordering, fence};

const WORDS: usize = SHARDS_MAX / 64;
/// Emptied batches on their way back to one shard.
const RETURNS_MAX: usize = 4;

/// Flags of a shard that other shards write, on their own cache lines.
#[repr(align(128))]
struct Flags {
    /// Shards whose queue to this one may hold batches.
    ready: SharedSet,
    /// Shards that wait for room in their queue to this one.
    room_wanted: SharedSet,
    asleep: AtomicBool,
    /// The descriptor of the shard's ring for `IORING_OP_MSG_RING`, or -1.
    ring: AtomicI32,
    waker: Waker,
}

/// A set with many writers and one reader.
#[derive(Default)]
struct SharedSet([AtomicU64; WORDS]);

/// One shard's ends of its queues.
pub struct Mesh<B> {
    pub me: ShardId,
    flags: Arc<[Flags]>,
    /// By target; `None` for the shard itself.
    senders: Vec<Option<Sender<B>>>,
    /// By source; `None` for the shard itself.
    receivers: Vec<Option<Consumer<B>>>,
    /// By shard. One that sends more batches than it gets would otherwise allocate them anew.
    returns: Arc<[crossbeam_channel::Sender<B>]>,
    returned: crossbeam_channel::Receiver<B>,
    /// Sources with batches left over from the last turn.
    unfinished: ShardSet,
    /// Targets whose queue was full at the last attempt to send.
    full: ShardSet,
}

/// The sending end of a queue. It counts bytes in two halves, so it seldom reads the receiver's position.
struct Sender<B> {
    queue: Producer<B>,
    half_bytes_max: usize,
    /// Bytes and batches of the half that is being filled.
    bytes: usize,
    batches: usize,
    /// Set when a half is full: the next one begins once no more batches than these are queued.
    queued_max: Option<usize>,
}

impl<B> Sender<B> {
    #[inline]
    fn has_room(&self) -> bool {
        let queued = || self.queue.buffer().capacity() - self.queue.slots();
        !self.queue.is_full() && self.queued_max.is_none_or(|most| queued() <= most)
    }

    fn push(&mut self, batch: B, bytes: usize) {
        assert!(self.queue.push(batch).is_ok(), "the caller checks has_room");
        (self.bytes, self.batches, self.queued_max) = (self.bytes + bytes, self.batches + 1, None);
        if self.bytes >= self.half_bytes_max {
            (self.bytes, self.queued_max) = (0, Some(std::mem::take(&mut self.batches)));
        }
    }
}

/// How to wake a shard that sleeps.
#[derive(Debug)]
pub enum Wake {
    Ring(RawFd),
    /// With [`Mesh::waker`].
    Waker,
}

/// Creates queues for `entries` batches and about `bytes_max` bytes between `wakers.len()` shards. Index `i`
/// has the ends of shard `i`.
pub fn mesh<B>(entries: usize, bytes_max: usize, wakers: &[Waker]) -> Vec<Mesh<B>> {
    let shards = wakers.len();
    let flags: Arc<[Flags]> = wakers
        .iter()
        .map(|waker| Flags {
            ready: SharedSet::default(),
            room_wanted: SharedSet::default(),
            asleep: AtomicBool::new(false),
            ring: AtomicI32::new(-1),
            waker: waker.clone(),
        })
        .collect();
    let (returns, returned): (Vec<_>, Vec<_>) =
        (0..shards).map(|_| crossbeam_channel::bounded(RETURNS_MAX)).unzip();
    let returns: Arc<[_]> = returns.into();
    let mut ends: Vec<Mesh<B>> = (returned.into_iter().enumerate())
        .map(|(me, returned)| Mesh {
            returns: returns.clone(),
            returned,
            me: ShardId(me as u8),
            flags: flags.clone(),
            senders: Vec::new(),
            receivers: Vec::new(),
            unfinished: ShardSet::EMPTY,
            full: ShardSet::EMPTY,
        })
        .collect();
    for from in 0..shards {
        for to in 0..shards {
            let (sender, receiver) = (from != to).then(|| RingBuffer::new(entries.max(1))).unzip();
            let half_bytes_max = bytes_max / 2;
            let new = |queue| Sender { queue, half_bytes_max, bytes: 0, batches: 0, queued_max: None };
            ends[from].senders.push(sender.map(new));
            ends[to].receivers.push(receiver);
        }
    }
    ends
}

impl<B> Mesh<B> {
    fn own_flags(&self) -> &Flags {
        &self.flags[self.me.index()]
    }

    #[inline]
    pub fn is_only_shard(&self) -> bool {
        self.flags.len() == 1
    }

    /// Sets the ring that other shards post messages to; `None` before the ring closes.
    pub fn set_ring(&self, ring: Option<RawFd>) {
        self.own_flags().ring.store(ring.unwrap_or(-1), Ordering::Release);
    }

    /// The targets passed to the latest [`Mesh::set_full`].
    #[inline]
    pub fn full(&self) -> ShardSet {
        self.full
    }

    /// Stores which targets have a full queue, and asks them for a wake-up once there is room.
    pub fn set_full(&mut self, full: ShardSet) {
        self.full = full;
        for to in full.iter() {
            self.flags[to.index()].room_wanted.insert(self.me);
        }
    }

    #[inline]
    pub fn has_room(&self, to: ShardId) -> bool {
        self.senders[to.index()].as_ref().is_some_and(Sender::has_room)
    }

    /// Queues a batch. Returns how to wake the target if it sleeps. Check [`Mesh::has_room`] first.
    pub fn push(&mut self, to: ShardId, batch: B, bytes: usize) -> Option<Wake> {
        self.senders[to.index()].as_mut().expect("no shard sends to itself").push(batch, bytes);
        let flags = &self.flags[to.index()];
        flags.ready.insert(self.me);
        flags.wake()
    }

    /// The shards that may have sent batches. Pass each of them to [`Mesh::take`].
    #[inline]
    pub fn ready(&mut self) -> ShardSet {
        if self.is_only_shard() {
            return ShardSet::EMPTY;
        }
        let ready = self.own_flags().ready.take().union(self.unfinished);
        self.unfinished = ShardSet::EMPTY;
        ready
    }

    /// Takes up to `max` batches from a shard and returns their number. If more are left, the shard stays
    /// ready. A batch that `each` returns goes back to the shard, without waking it.
    pub fn take(&mut self, from: ShardId, max: usize, mut each: impl FnMut(B) -> Option<B>) -> usize {
        let Some(receiver) = self.receivers[from.index()].as_mut() else { return 0 };
        let mut taken = 0;
        while taken < max
            && let Ok(batch) = receiver.pop()
        {
            if let Some(emptied) = each(batch) {
                // If it has enough, this one is freed.
                let _ = self.returns[from.index()].try_send(emptied);
            }
            taken += 1;
        }
        if !receiver.is_empty() {
            self.unfinished = self.unfinished.with(from);
        }
        taken
    }

    pub fn take_returned(&self) -> Option<B> {
        self.returned.try_recv().ok()
    }

    /// The sleeping shards that wait for room. Call it after taking batches, and wake them.
    pub fn waiting_senders(&self) -> Vec<(ShardId, Wake)> {
        // Batches must be taken before the flags are read.
        fence(Ordering::SeqCst);
        let room_wanted = &self.own_flags().room_wanted;
        if room_wanted.is_empty() {
            return Vec::new();
        }
        let wake = |shard: ShardId| Some((shard, self.flags[shard.index()].wake()?));
        room_wanted.take().iter().filter_map(wake).collect()
    }

    /// Marks this shard as asleep. Returns false if there is something to do. Call [`Mesh::end_sleep`]
    /// afterwards in both cases.
    #[inline]
    pub fn begin_sleep(&self) -> bool {
        if self.is_only_shard() {
            return true;
        }
        let own_flags = self.own_flags();
        own_flags.asleep.store(true, Ordering::SeqCst);
        // A receiver clears the flag whenever it takes batches, even too few to make room.
        self.full.iter().for_each(|to| self.flags[to.index()].room_wanted.insert(self.me));
        fence(Ordering::SeqCst);
        own_flags.ready.is_empty()
            && self.unfinished.is_empty()
            && !self.full.iter().any(|to| self.has_room(to))
    }

    #[inline]
    pub fn end_sleep(&self) {
        if !self.is_only_shard() {
            self.own_flags().asleep.store(false, Ordering::Relaxed);
        }
    }

    /// The waker of another shard, for when its ring cannot be used.
    pub fn waker(&self, shard: ShardId) -> &Waker {
        &self.flags[shard.index()].waker
    }
}

impl Flags {
    /// How to wake the shard if it sleeps. Returns `Some` only once per sleep.
    fn wake(&self) -> Option<Wake> {
        if !self.asleep.load(Ordering::SeqCst) || !self.asleep.swap(false, Ordering::SeqCst) {
            return None;
        }
        Some(match self.ring.load(Ordering::Acquire) {
            -1 => Wake::Waker,
            ring => Wake::Ring(ring),
        })
    }
}

impl SharedSet {
    fn insert(&self, shard: ShardId) {
        self.0[shard.index() / 64].fetch_or(1 << (shard.index() % 64), Ordering::SeqCst);
    }

    #[inline]
    fn is_empty(&self) -> bool {
        self.0.iter().all(|word| word.load(Ordering::SeqCst) == 0)
    }

    #[inline]
    fn take(&self) -> ShardSet {
        let mut all = 0;
        for (index, word) in self.0.iter().enumerate() {
            // Reading first avoids a write to the shared cache line in most turns.
            if word.load(Ordering::Relaxed) != 0 {
                all |= u128::from(word.swap(0, Ordering::SeqCst)) << (64 * index);
            }
        }
        ShardSet(all)
    }
}

const _: () = assert!(WORDS * 64 == SHARDS_MAX);

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::fd::AsRawFd;

    fn pair(entries: usize) -> (Mesh<u32>, Mesh<u32>) {
        let wakers = [Waker::new().expect("waker"), Waker::new().expect("waker")];
        let mut ends = mesh(entries, 1_000, &wakers).into_iter();
        (ends.next().expect("first"), ends.next().expect("second"))
    }

    const A: ShardId = ShardId(0);
    const B: ShardId = ShardId(1);

    #[test]
    fn batches_arrive_in_order_and_remaining_ones_stay_ready() {
        let (mut a, mut b) = pair(8);
        for n in 0..5 {
            assert!(a.push(B, n, 1).is_none(), "no shard sleeps");
        }
        let mut got = Vec::new();
        assert_eq!(b.ready(), ShardSet::one(A));
        assert_eq!(
            b.take(A, 3, |n| {
                got.push(n);
                None
            }),
            3
        );
        assert!(!b.begin_sleep());
        assert_eq!(b.ready(), ShardSet::one(A));
        b.take(A, 3, |n| {
            got.push(n);
            None
        });
        assert_eq!(got, [0, 1, 2, 3, 4]);
        assert!(b.ready().is_empty() && b.begin_sleep());
    }

    #[test]
    fn a_stalled_shard_is_sent_a_bounded_number_of_bytes() {
        for (bytes, expected) in [(100, [10, 5]), (300, [4, 2]), (5_000, [2, 1])] {
            let (mut a, mut b) = pair(256);
            let mut fill = || std::iter::from_fn(|| a.has_room(B).then(|| a.push(B, 0, bytes))).count();
            assert_eq!(fill(), expected[0]);
            b.take(A, expected[1] - 1, |_| None);
            assert_eq!(fill(), 0);
            b.take(A, 1, |_| None);
            assert_eq!(fill(), expected[1]);
        }
    }

    #[test]
    fn a_sleeping_shard_is_woken_once() {
        let (mut a, b) = pair(8);
        assert!(b.begin_sleep());
        assert!(matches!(a.push(B, 1, 1), Some(Wake::Waker)), "no ring is set");
        assert!(a.push(B, 2, 1).is_none());
        b.end_sleep();
        b.set_ring(Some(7));
        assert!(!b.begin_sleep(), "a batch is ready");
        assert!(matches!(a.push(B, 3, 1), Some(Wake::Ring(7))));
    }

    #[test]
    fn a_shard_waiting_for_room_is_woken() {
        let (mut a, mut b) = pair(1);
        a.push(B, 1, 1);
        assert!(!a.has_room(B));
        a.set_full(ShardSet::one(B));
        assert!(a.begin_sleep());
        let from = b.ready();
        assert_eq!(from, ShardSet::one(A));
        b.take(A, 1, |_| None);
        assert!(matches!(b.waiting_senders()[..], [(A, _)]));
        a.end_sleep();
        assert!(!a.begin_sleep(), "there is room for the waiting batch");
    }

    #[test]
    fn a_shard_is_woken_although_the_first_batches_taken_made_no_room() {
        let (mut a, mut b) = pair(256);
        while a.has_room(B) {
            a.push(B, 0, 100);
        }
        a.set_full(ShardSet::one(B));
        b.take(A, 1, |_| None);
        assert!(b.waiting_senders().is_empty() && a.begin_sleep());
        b.take(A, 100, |_| None);
        assert!(matches!(b.waiting_senders()[..], [(A, _)]));
    }

    #[test]
    fn no_wake_up_is_lost_between_threads() {
        const BATCHES: u32 = 20_000;
        let (mut a, mut b) = pair(4);
        let sender = std::thread::spawn(move || {
            let mut next = 0;
            while next < BATCHES {
                if a.has_room(B) {
                    if a.push(B, next, 1).is_some() {
                        a.waker(B).wake();
                    }
                    next += 1;
                    continue;
                }
                a.set_full(ShardSet::one(B));
                sleep(&a);
                a.set_full(ShardSet::EMPTY);
            }
        });
        let mut expected = 0;
        while expected < BATCHES {
            for from in b.ready().iter() {
                b.take(from, 3, |n| {
                    assert_eq!(n, expected);
                    expected += 1;
                    None
                });
                b.waiting_senders().iter().for_each(|(shard, _)| b.waker(*shard).wake());
            }
            if expected < BATCHES {
                sleep(&b);
            }
        }
        sender.join().expect("sender");
    }

    /// Blocks on the shard's own waker. A lost wake-up fails the test after ten seconds.
    fn sleep(end: &Mesh<u32>) {
        if end.begin_sleep() {
            let waker = end.waker(end.me);
            let mut poll = libc::pollfd { fd: waker.watched().as_raw_fd(), events: libc::POLLIN, revents: 0 };
            // SAFETY: one pollfd that lives across the call.
            assert_eq!(unsafe { libc::poll(&raw mut poll, 1, 10_000) }, 1, "a wake-up was lost");
            waker.clear();
        }
        end.end_sleep();
    }

    #[test]
    fn a_few_emptied_batches_go_back_to_their_sender() {
        let wakers = [Waker::new().unwrap(), Waker::new().unwrap()];
        let mut ends = mesh::<usize>(64, usize::MAX, &wakers);
        (0..RETURNS_MAX + 4).for_each(|n| _ = ends[0].push(ShardId(1), n, 0));
        ends[1].take(ShardId(0), usize::MAX, Some);
        assert!(std::iter::from_fn(|| ends[0].take_returned()).eq(0..RETURNS_MAX));
    }
}
