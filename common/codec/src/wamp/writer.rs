//! Sinks that serialize the values from [`transcode`](super::transcode).

use super::reader::{Fault, Sink};
use super::value::Scalar;
use arrayvec::ArrayVec;
use base::limits::DEPTH_MAX;
use std::marker::PhantomData;
use std::ops::Range;

/// How a format writes the parts of a value. Each function appends to `out`.
pub(super) trait Format {
    /// The largest count that a list's or dictionary's one-byte header holds; `None` where headers hold none.
    const SMALL_COUNT_MAX: Option<usize>;

    fn scalar(out: &mut Vec<u8>, value: Scalar<'_>);
    fn uint(out: &mut Vec<u8>, value: u64);
    fn str(out: &mut Vec<u8>, value: &str);
    /// The header of a dictionary or list of `count` entries or elements.
    fn begin(out: &mut Vec<u8>, dict: bool, count: usize);
    /// Writes the separator before an element, key or value that follows `items` others in its container.
    #[inline(always)]
    fn separate(_out: &mut Vec<u8>, _dict: bool, _items: usize) {}
    #[inline(always)]
    fn end(_out: &mut Vec<u8>, _dict: bool) {}

    /// A list of `elements`, which `put` writes.
    #[inline]
    fn list<V>(out: &mut Vec<u8>, elements: &[V], put: impl Fn(&mut Vec<u8>, &V)) {
        Self::begin(out, false, elements.len());
        for (index, element) in elements.iter().enumerate() {
            Self::separate(out, false, index);
            put(out, element);
        }
        Self::end(out, false);
    }

    /// A dictionary of `entries`, whose values `put` writes.
    #[inline]
    fn dict<K: AsRef<str>, V>(out: &mut Vec<u8>, entries: &[(K, V)], put: impl Fn(&mut Vec<u8>, &V)) {
        Self::begin(out, true, entries.len());
        for (index, (key, value)) in entries.iter().enumerate() {
            Self::separate(out, true, 2 * index);
            Self::str(out, key.as_ref());
            Self::separate(out, true, 2 * index + 1);
            put(out, value);
        }
        Self::end(out, true);
    }
}

/// Writes a value in any format.
///
/// In binary formats, a container of unknown length gets a one-byte header, filled in at its end. Headers
/// that turn out to need more bytes are noted and widened together by [`Writer::finish`], in one pass from
/// the back: widening each at its end would move the innermost bytes once a level.
pub(super) struct Writer<'o, F> {
    out: &'o mut Vec<u8>,
    open: ArrayVec<Container, DEPTH_MAX>,
    wide: Vec<Container>,
    format: PhantomData<F>,
}

struct Container {
    /// Where its one-byte header is; `None` when the header was written with a count or holds none.
    header: Option<usize>,
    dict: bool,
    /// Elements so far; keys and values of a dictionary count apart.
    items: usize,
}

impl<'o, F: Format> Writer<'o, F> {
    pub fn new(out: &'o mut Vec<u8>) -> Self {
        Self { out, open: ArrayVec::new(), wide: Vec::new(), format: PhantomData }
    }

    /// To be called after the value.
    pub fn finish(self) {
        if !self.wide.is_empty() {
            widen::<F>(self.out, self.wide);
        }
    }

    #[inline(always)]
    fn item(&mut self) {
        if let Some(container) = self.open.last_mut() {
            F::separate(self.out, container.dict, container.items);
            container.items += 1;
        }
    }
}

impl Container {
    #[inline]
    fn count(&self) -> usize {
        if self.dict { self.items / 2 } else { self.items }
    }
}

impl<F: Format> Sink for Writer<'_, F> {
    #[inline(always)]
    fn scalar(&mut self, value: Scalar<'_>) -> Result<(), Fault> {
        self.item();
        F::scalar(self.out, value);
        Ok(())
    }

    #[inline]
    fn begin(&mut self, dict: bool, count: Option<usize>) -> Result<(), Fault> {
        self.item();
        let header = self.out.len();
        let header = (count.is_none() && F::SMALL_COUNT_MAX.is_some()).then_some(header);
        F::begin(self.out, dict, count.unwrap_or(0));
        self.open.try_push(Container { header, dict, items: 0 }).map_err(|_| Fault::Depth)
    }

    #[inline]
    fn end(&mut self) -> Result<(), Fault> {
        let container = self.open.pop().expect("every end follows its beginning");
        F::end(self.out, container.dict);
        let Some(header) = container.header else { return Ok(()) };
        let count = container.count();
        if Some(count) > F::SMALL_COUNT_MAX {
            self.wide.push(container);
        } else {
            // An empty container's header plus its count is the header of that count in both formats.
            self.out[header] += count as u8;
        }
        Ok(())
    }
}

/// Gives each of the `wide` containers, noted at their ends, a header that holds its count.
#[cold]
fn widen<F: Format>(out: &mut Vec<u8>, mut wide: Vec<Container>) {
    wide.sort_unstable_by_key(|container| container.header);
    let mut header = Vec::with_capacity(HEADER_BYTES_MAX);
    let mut source = out.len();
    let extra: usize = wide
        .iter()
        .map(|container| {
            header.clear();
            F::begin(&mut header, container.dict, container.count());
            header.len() - 1
        })
        .sum();
    let mut target = source + extra;
    out.resize(target, 0);
    for container in wide.iter().rev() {
        let at = container.header.expect("only headers without a count are noted");
        let behind = at + 1;
        target -= source - behind;
        out.copy_within(behind..source, target);
        header.clear();
        F::begin(&mut header, container.dict, container.count());
        target -= header.len();
        out[target..target + header.len()].copy_from_slice(&header);
        source = at;
    }
    debug_assert_eq!(source, target, "all room made was used");
}

const HEADER_BYTES_MAX: usize = 9;

/// Copies a value except for its [odd](Sink::odd) and [senseless](Sink::senseless) parts.
pub(super) struct Mender<'s, F> {
    source: &'s [u8],
    out: Vec<u8>,
    /// This many bytes of the source were copied or replaced.
    done: usize,
    /// The next string replaces an odd part.
    is_odd: bool,
    format: PhantomData<F>,
}

impl<'s, F: Format> Mender<'s, F> {
    pub fn new(source: &'s [u8]) -> Self {
        Self { source, out: Vec::with_capacity(source.len()), done: 0, is_odd: false, format: PhantomData }
    }

    /// The whole value.
    pub fn finish(mut self) -> Vec<u8> {
        self.out.extend_from_slice(&self.source[self.done..]);
        self.out
    }
}

impl<F: Format> Sink for Mender<'_, F> {
    const MENDS: bool = true;

    fn odd(&mut self, place: Range<usize>) {
        self.senseless(place);
        self.is_odd = true;
    }

    fn senseless(&mut self, place: Range<usize>) {
        // The replaced part may have had a tag that was dropped.
        self.out.extend_from_slice(self.source.get(self.done..place.start).unwrap_or_default());
        self.done = place.end;
    }

    fn scalar(&mut self, value: Scalar<'_>) -> Result<(), Fault> {
        if std::mem::take(&mut self.is_odd) {
            F::scalar(&mut self.out, value);
        }
        Ok(())
    }
}
