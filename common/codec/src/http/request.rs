//! The head of any request, read in place.

use super::head::{self, Length};
use super::problem::Problem;
use crate::transport::request::{authority_at, path_of};
use base::limits::UPGRADE_HEADERS_MAX;
use percent_encoding::percent_decode_str;
use std::borrow::Cow;

/// Memory for the headers of one [`Request`].
#[derive(Debug)]
pub struct HeaderRoom<'h>([httparse::Header<'h>; UPGRADE_HEADERS_MAX]);

impl Default for HeaderRoom<'_> {
    fn default() -> Self {
        Self([httparse::EMPTY_HEADER; UPGRADE_HEADERS_MAX])
    }
}

/// A checked request head.
pub struct Request<'h> {
    pub method: &'h str,
    /// As it was sent, without the query.
    pub path: &'h str,
    /// Without the question mark.
    pub query: &'h str,
    /// Host and port; empty if a client of HTTP/1.0 names none.
    pub host: &'h str,
    pub origin: Option<&'h str>,
    pub keep_alive: bool,
    pub is_1_1: bool,
    pub length: Length,
    pub expects_continue: bool,
    /// The body has a `Content-Encoding`.
    pub is_encoded: bool,
    headers: &'h [httparse::Header<'h>],
}

impl<'h> Request<'h> {
    /// Reads a whole head: `bytes` end with its empty line.
    pub fn parse<'b: 'h>(bytes: &'b [u8], room: &'h mut HeaderRoom<'b>) -> Result<Self, Problem> {
        let mut request = httparse::Request::new(&mut room.0);
        let fields = head::check(&mut request, bytes)?;
        let (target, is_1_1) = (request.path.unwrap_or_default(), request.version == Some(1));
        let host = fields.host.and_then(|host| str::from_utf8(host).ok()).unwrap_or_default();
        // A proxy in front may have judged the request by the other one.
        if authority(target).is_some_and(|named| !named.eq_ignore_ascii_case(host)) {
            return Err(Problem::Malformed("the request target and Host name different hosts"));
        }
        let request = Self {
            method: request.method.unwrap_or_default(),
            path: path_of(target).ok_or(Problem::Malformed("the request target must be a path or a URL"))?,
            query: target.split_once('?').map_or("", |(_, query)| query),
            host,
            origin: fields.origin()?,
            keep_alive: fields.keep_alive(is_1_1),
            is_1_1,
            length: fields.length(is_1_1)?,
            expects_continue: fields.expects_continue(is_1_1)?,
            is_encoded: fields.is_encoded,
            headers: request.headers,
        };
        if request.values("authorization").nth(1).is_some() {
            return Err(Problem::Malformed("Authorization stands twice"));
        }
        Ok(request)
    }

    /// The first header of this name. A value that is not UTF-8 counts as empty.
    #[inline]
    pub fn header(&self, name: &str) -> Option<&'h str> {
        self.values(name).next()
    }

    /// All headers in their order.
    pub fn headers(&self) -> impl Iterator<Item = (&'h str, Cow<'h, str>)> {
        self.headers.iter().map(|header| (header.name, header_text(header.value)))
    }

    /// All cookies as one header; a proxy that speaks HTTP/2 to the browser may pass on each by itself.
    pub fn cookies(&self) -> Cow<'h, str> {
        let all = self.values("cookie").map(Cow::Borrowed);
        all.reduce(|all, next| all + "; " + next).unwrap_or_default()
    }

    /// The origin of the page for which a browser sent the request, unless it is the requested one. It is
    /// empty if the browser hides it. Links and images send no `Origin`, hence the other headers.
    pub fn foreign_page(&self) -> Option<&'h str> {
        let page = self.origin.or_else(|| {
            let url = self.header("referer")?;
            url.get(..authority_at(url.as_bytes())? + authority(url)?.len())
        });
        match self.header("sec-fetch-site") {
            Some("same-origin" | "none") => None,
            Some(_) => Some(page.unwrap_or_default()),
            None => page.filter(|page| !authority(page).is_some_and(|it| it.eq_ignore_ascii_case(self.host))),
        }
    }

    #[inline]
    fn values(&self, name: &str) -> impl Iterator<Item = &'h str> {
        let named = self.headers.iter().filter(move |header| header.name.eq_ignore_ascii_case(name));
        named.map(|header| str::from_utf8(header.value).unwrap_or_default())
    }
}

/// Shows neither query nor headers, which may hold secrets.
impl std::fmt::Debug for Request<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {:?}", self.method, self.path)
    }
}

/// Reads the value of a header as UTF-8, or else as ISO 8859-1 (RFC 9110, 5.5).
pub fn header_text(value: &[u8]) -> Cow<'_, str> {
    str::from_utf8(value).map_or_else(|_| value.iter().copied().map(char::from).collect(), Cow::Borrowed)
}

/// The path in the first bytes of a request, once its target is complete.
pub fn requested_path(bytes: &[u8]) -> Option<&str> {
    let mut spaces = memchr::memchr_iter(b' ', bytes);
    path_of(str::from_utf8(&bytes[spaces.next()? + 1..spaces.next()?]).ok()?)
}

/// Resolves percent escapes. `None` if one is malformed or the result is not UTF-8.
pub fn unescaped(text: &str) -> Option<Cow<'_, str>> {
    let is_escape = |rest: &str| rest.get(..2).and_then(base::hex::decode_array::<1>).is_some();
    // The crate would keep a malformed escape as text.
    text.split('%').skip(1).all(is_escape).then(|| percent_decode_str(text).decode_utf8().ok())?
}

/// Host and port of a URL.
fn authority(url: &str) -> Option<&str> {
    url[authority_at(url.as_bytes())?..].split(['/', '?']).next()
}
