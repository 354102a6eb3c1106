//! Taking requests out of a received stream, one at a time.

use super::body::Body;
use super::head::{Head, Length};
use super::problem::Problem;
use std::borrow::Cow;

/// Takes requests out of a stream: a head by [`Reader::head`], then, once its bound was set, its body. An
/// idle one owns no heap memory. After an error the stream cannot go on.
#[derive(Debug, Default)]
pub struct Reader {
    head: Vec<u8>,
    body: Option<Body>,
}

impl Reader {
    /// Between two requests.
    pub const fn is_idle(&self) -> bool {
        self.head.is_empty() && self.body.is_none()
    }

    /// Bytes of heap memory held for an incomplete request.
    pub fn buffered_bytes(&self) -> usize {
        self.head.capacity() + self.body.as_ref().map_or(0, Body::held_bytes)
    }

    /// The next head, of at most `bytes_max` bytes. `chunk` is advanced past what was taken; `Ok(None)` means
    /// that it is used up.
    pub fn head(&mut self, chunk: &mut &[u8], bytes_max: usize) -> Result<Option<Head>, Problem> {
        self.head_in_place(chunk, bytes_max)?.map(|bytes| Head::parse(&bytes)).transpose()
    }

    /// The bytes of the next head, which are copied only if they come in pieces.
    pub fn head_in_place<'c>(
        &mut self,
        chunk: &mut &'c [u8],
        bytes_max: usize,
    ) -> Result<Option<Cow<'c, [u8]>>, Problem> {
        if self.head.is_empty() {
            // Empty lines before a request are ignored (RFC 9112, 2.2).
            let start = chunk.iter().position(|octet| !matches!(octet, b'\r' | b'\n'));
            *chunk = &chunk[start.unwrap_or(chunk.len())..];
        }
        let held = self.head.len();
        let within = &chunk[..chunk.len().min(bytes_max.saturating_sub(held))];
        if held > 0 {
            self.head.extend_from_slice(within);
        }
        let all = if held > 0 { &self.head } else { within };
        let mut end = None;
        for at in memchr::memchr_iter(b'\n', within).map(|at| held + at) {
            // Parsers that disagree about a lone LF allow request smuggling.
            if at == 0 || all[at - 1] != b'\r' {
                return Err(Problem::Malformed("lines must end with CR LF"));
            }
            if all[..=at].ends_with(b"\r\n\r\n") {
                end = Some(at + 1);
                break;
            }
        }
        let Some(end) = end else {
            if all.len() >= bytes_max {
                return Err(Problem::HeadTooLarge);
            }
            if held == 0 {
                self.head.extend_from_slice(within);
            }
            *chunk = &[];
            return Ok(None);
        };
        *chunk = &chunk[end - held..];
        self.head.truncate(end);
        Ok(Some(if held > 0 { std::mem::take(&mut self.head).into() } else { within[..end].into() }))
    }

    /// A body follows the head that was read, of at most `bytes_max` bytes.
    pub fn expect(&mut self, length: Length, bytes_max: usize) -> Result<(), Problem> {
        self.body = Some(Body::new(length, bytes_max)?);
        Ok(())
    }

    /// As [`Reader::body`], without a copy if `chunk` has all of it.
    pub fn body_in_place<'c>(&mut self, chunk: &mut &'c [u8]) -> Result<Option<Cow<'c, [u8]>>, Problem> {
        let length = self.body.as_ref().and_then(Body::untouched_length);
        let Some((body, rest)) = length.and_then(|length| chunk.split_at_checked(length)) else {
            return Ok(self.body(chunk)?.map(Cow::Owned));
        };
        (self.body, *chunk) = (None, rest);
        Ok(Some(body.into()))
    }

    /// The body, once it is whole. `chunk` is advanced past what was taken.
    pub fn body(&mut self, chunk: &mut &[u8]) -> Result<Option<Vec<u8>>, Problem> {
        let Some(body) = &mut self.body else { return Ok(Some(Vec::new())) };
        if !body.take(chunk)? {
            return Ok(None);
        }
        Ok(self.body.take().map(Body::into_bytes))
    }
}
