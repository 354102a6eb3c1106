//! Credentials in the headers of the HTTP request with which a client connects.

use super::request::authority_at;
use std::collections::BTreeMap;
use std::fmt;

#[derive(Clone, PartialEq, Eq, Default)]
pub struct Credentials {
    /// The values of `Cookie` and `Authorization`; empty if there is none.
    pub cookie: String,
    pub authorization: String,
    /// The other headers, as lines `name:value`, without those that only set up a WebSocket.
    others: String,
    /// The page that a browser sent them for, unless it is of the host that it asks.
    foreign_origin: Option<Vec<u8>>,
}

impl Credentials {
    /// `None` if the request has no headers that a login could use.
    pub(crate) fn read(headers: &[httparse::Header<'_>]) -> Option<Box<Self>> {
        let values = |name: &'static str| {
            headers.iter().filter(move |it| it.name.eq_ignore_ascii_case(name)).map(|it| it.value)
        };
        // A proxy that speaks HTTP/2 to the browser may pass on each cookie by itself.
        let cookie = values("cookie").map(String::from_utf8_lossy).collect::<Vec<_>>().join("; ");
        let authorization = String::from_utf8_lossy(values("authorization").next().unwrap_or_default());
        let mut others = String::with_capacity(OTHERS_BYTES);
        for header in headers.iter().filter(|header| is_other(header.name)) {
            others.extend([header.name, ":", &*String::from_utf8_lossy(header.value), "\n"]);
        }
        if cookie.is_empty() && authorization.is_empty() && others.is_empty() {
            return None;
        }
        let is_own = |origin: &[u8]| {
            let both = authority_at(origin).zip(values("host").next());
            both.is_some_and(|(at, host)| origin[at..].eq_ignore_ascii_case(host))
        };
        let foreign_origin = values("origin").find(|origin| !is_own(origin)).map(<[u8]>::to_vec);
        Some(Box::new(Self { cookie, authorization: authorization.into_owned(), others, foreign_origin }))
    }

    /// The headers for an authenticator, by their names in lower case. Repeated ones are joined by commas.
    pub fn headers(&self) -> BTreeMap<String, String> {
        let own = [("cookie", &*self.cookie), ("authorization", &*self.authorization)];
        let own = own.into_iter().filter(|(_, value)| !value.is_empty());
        let mut headers = BTreeMap::<String, String>::new();
        for (name, value) in own.chain(self.others.lines().filter_map(|line| line.split_once(':'))) {
            let entry = headers.entry(name.to_ascii_lowercase());
            entry.and_modify(|list| list.extend([", ", value])).or_insert_with(|| value.to_owned());
        }
        headers
    }

    /// Keeps only `Cookie` and `Authorization`.
    pub fn drop_other_headers(&mut self) {
        self.others = String::new();
    }

    /// Whether the credentials may be used. A browser adds them to the requests of any page, so a
    /// cross-origin request needs an origin that `is_named` accepts.
    pub fn are_trusted(&self, is_named: impl Fn(&[u8]) -> bool) -> bool {
        self.foreign_origin.as_deref().is_none_or(is_named)
    }

    /// The value of the cookie that holds a ticket for this realm.
    pub fn ticket(&self, realm: &str) -> Option<&str> {
        Self::ticket_in(&self.cookie, realm)
    }

    /// As [`Credentials::ticket`], in the value of a `Cookie` header.
    pub fn ticket_in<'a>(header: &'a str, realm: &str) -> Option<&'a str> {
        let is_ticket =
            |name: &str| matches!(name.strip_suffix(realm), Some("signalbox_ticket_" | "bondy_ticket_"));
        let mut cookies = header.split(';').filter_map(|cookie| cookie.trim().split_once('='));
        cookies.find(|(name, _)| is_ticket(name)).map(|(_, value)| value.trim_matches('"'))
    }

    /// The bearer token (RFC 6750, 2.1).
    pub fn bearer(&self) -> Option<&str> {
        let (scheme, token) = self.authorization.split_once(' ')?;
        scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
    }
}

fn is_other(name: &str) -> bool {
    const WEBSOCKET: &str = "sec-websocket-";
    let is_of_websocket =
        name.get(..WEBSOCKET.len()).is_some_and(|start| start.eq_ignore_ascii_case(WEBSOCKET));
    let is = |other: &&str| name.eq_ignore_ascii_case(other);
    !is_of_websocket && !["cookie", "authorization", "connection", "upgrade"].iter().any(is)
}

/// Enough for the headers of most clients.
const OTHERS_BYTES: usize = 128;

/// Does not show the secrets.
impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Credentials")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(headers: &[(&str, &str)]) -> Option<Box<Credentials>> {
        let headers = headers.iter().map(|&(name, value)| httparse::Header { name, value: value.as_bytes() });
        Credentials::read(&headers.collect::<Vec<_>>())
    }

    #[test]
    fn tickets_are_found_by_realm_among_other_cookies() {
        assert_eq!(read(&[("Upgrade", "websocket")]), None);
        let found = read(&[
            ("Cookie", "x; signalbox_ticket_ab=1;xsignalbox_ticket_c=3"),
            ("cookie", "bondy_ticket_b=\"2=\""),
            ("Authorization", "bearer  t"),
        ]);
        let found = found.unwrap();
        assert_eq!(["ab", "b", "c"].map(|realm| found.ticket(realm)), [Some("1"), Some("2="), None]);
        assert_eq!(found.bearer(), Some("t"));
    }

    #[test]
    fn an_authenticator_gets_each_header_once() {
        let sent = [("X-User", "a:1"), ("Cookie", "c"), ("x-user", "b"), ("Sec-WebSocket-Key", "random")];
        let mut found = read(&sent).unwrap();
        assert_eq!(format!("{:?}", found.headers()), r#"{"cookie": "c", "x-user": "a:1, b"}"#);
        found.drop_other_headers();
        assert_eq!(format!("{:?}", found.headers()), r#"{"cookie": "c"}"#);
    }

    #[test]
    fn pages_of_other_origins_must_be_named() {
        for (origin, is_trusted) in [
            ("https://A.example", true),
            ("https://named.example", true),
            ("https://a.example:8443", false),
            ("https://a.example.other.example", false),
            ("null", false),
        ] {
            let found = read(&[("Host", "a.example"), ("Origin", origin), ("Cookie", "a=b")]).unwrap();
            assert_eq!(found.are_trusted(|it| it == b"https://named.example"), is_trusted, "{origin}");
        }
    }
}
