//! Lists of origins, and which web pages count as clients of this machine.
//!
//! A browser connects from a loopback address for every page that it shows. So the address says nothing about
//! who wrote the request: `Origin` does, and `Host` where a page has its own name resolve to this machine
//! (DNS rebinding).

use std::net::IpAddr;

/// Whether a list admits an origin, by name or by `*`.
pub fn admits(list: &[String], origin: &[u8]) -> bool {
    list.iter().any(|entry| entry == "*") || names(list, origin)
}

/// Whether a list has this origin or a pattern for it. `*` alone names none.
pub fn names(list: &[String], origin: &[u8]) -> bool {
    let Ok(origin) = str::from_utf8(origin) else { return false };
    let covers = |entry: &str| Parts::of(entry).zip(Parts::of(origin)).is_some_and(|(it, of)| it.covers(of));
    list.iter().any(|entry| entry != "*" && (entry.eq_ignore_ascii_case(origin) || covers(entry)))
}

/// Whether a request may come from a page that is neither served by this machine nor named in the list.
/// Without an `origin` its `host` decides, because browsers leave `Origin` out of requests to a page's own
/// host.
pub fn is_foreign(list: &[String], origin: Option<&[u8]>, host: &[u8]) -> bool {
    let Ok(host) = str::from_utf8(host) else { return true };
    let (name, _) = split_port(host);
    let Some(origin) = origin else {
        let mut entries = list.iter().filter_map(|entry| Parts::of(entry));
        return !is_private(name) && !entries.any(|entry| entry.covers_name(name));
    };
    let is_local = |page: Parts<'_>| {
        page.scheme == "file"
            || is_loopback(page.name)
            || page.name.eq_ignore_ascii_case(name) && is_private(name)
    };
    !str::from_utf8(origin).ok().and_then(Parts::of).is_some_and(is_local) && !names(list, origin)
}

/// `*`, `null`, or scheme, host and perhaps port (RFC 6454, 6.1). The host may begin with `*.`, and the port
/// may be `*`.
pub fn is_entry(text: &str) -> bool {
    let is_plain =
        |rest: &str| rest.bytes().all(|octet| octet.is_ascii_graphic() && !b"/?#@,".contains(&octet));
    let is_full = |Parts { scheme, name, port }| {
        let name = name.strip_prefix("*.").unwrap_or(name);
        [scheme, name].iter().all(|part| !part.is_empty() && !part.contains('*'))
            && (matches!(port, "" | "*") || port.parse::<u16>().is_ok())
    };
    matches!(text, "*" | "null")
        || text.len() <= ENTRY_BYTES_MAX
            && text.split_once("://").is_some_and(|(_, rest)| is_plain(rest))
            && Parts::of(text).is_some_and(is_full)
}

#[derive(Clone, Copy)]
struct Parts<'a> {
    scheme: &'a str,
    name: &'a str,
    /// Empty for the default of the scheme.
    port: &'a str,
}

impl<'a> Parts<'a> {
    fn of(origin: &'a str) -> Option<Self> {
        let (scheme, rest) = origin.split_once("://")?;
        // Some libraries send a URL.
        let (name, port) = split_port(rest.split('/').next()?);
        let is_default = matches!((scheme, port), ("http", "80") | ("https", "443"));
        Some(Self { scheme, name, port: if is_default { "" } else { port } })
    }

    fn covers(self, origin: Parts<'_>) -> bool {
        self.scheme.eq_ignore_ascii_case(origin.scheme)
            && self.covers_name(origin.name)
            && (self.port == "*" || self.port == origin.port)
    }

    fn covers_name(self, name: &str) -> bool {
        match self.name.strip_prefix('*') {
            Some(domain) => is_below(name, domain),
            None => self.name.eq_ignore_ascii_case(name),
        }
    }
}

fn split_port(host: &str) -> (&str, &str) {
    host.rsplit_once(':').filter(|(_, port)| !port.contains(']')).unwrap_or((host, ""))
}

/// `domain` begins with its dot.
fn is_below(name: &str, domain: &str) -> bool {
    let end = name.len().checked_sub(domain.len()).filter(|at| *at > 0).and_then(|at| name.get(at..));
    end.is_some_and(|end| end.eq_ignore_ascii_case(domain))
}

fn address(name: &str) -> Option<IpAddr> {
    name.strip_prefix('[').and_then(|name| name.strip_suffix(']')).unwrap_or(name).parse().ok()
}

fn is_loopback(name: &str) -> bool {
    name.eq_ignore_ascii_case("localhost")
        || is_below(name, ".localhost")
        || address(name).is_some_and(|ip| ip.to_canonical().is_loopback() || ip.is_unspecified())
}

/// Whether the name cannot be registered in public DNS.
fn is_private(name: &str) -> bool {
    !name.contains('.')
        || address(name).is_some()
        || PRIVATE_DOMAINS.iter().any(|domain| is_below(name, domain))
}

/// Reserved, so that no registry sells names below them.
const PRIVATE_DOMAINS: [&str; 3] = [".localhost", ".internal", ".test"];
const ENTRY_BYTES_MAX: usize = 255;

#[cfg(test)]
mod tests {
    use super::*;

    fn list() -> Vec<String> {
        ["*", "https://*.app.example", "http://dev.example:*", "https://shop.example:443"]
            .map(String::from)
            .into()
    }

    #[test]
    fn patterns_name_subdomains_and_ports() {
        for origin in
            ["https://a.b.App.example", "http://dev.example", "http://dev.example:3", "https://shop.example"]
        {
            assert!(names(&list(), origin.as_bytes()), "{origin}");
        }
        for origin in [
            "https://app.example",
            "https://xapp.example",
            "http://a.app.example",
            "https://a.app.example:444",
            "https://a.app.example.other.example",
            "*",
        ] {
            assert!(!names(&list(), origin.as_bytes()), "{origin}");
        }
        assert!(list().iter().all(|entry| is_entry(entry)) && is_entry("http://[::1]"));
        for entry in ["https://*", "https://a*.example", "https://a.*.example", "*://a", "http://a:8*"] {
            assert!(!is_entry(entry), "{entry}");
        }
    }

    #[test]
    fn pages_are_foreign_unless_local_or_named() {
        for (origin, host, expected) in [
            (None, "localhost:1", false),
            (None, "[::1]:1", false),
            (None, "", false),
            (None, "host.docker.internal:1", false),
            (None, "shop.example:1", false),
            (None, "page.example:1", true),
            (None, "localhost.page.example", true),
            (Some("http://localhost:3000"), "127.0.0.1:1", false),
            (Some("http://[::1]:3000"), "127.0.0.1:1", false),
            (Some("https://box:1"), "box:1", false),
            (Some("https://www.app.example"), "127.0.0.1:1", false),
            (Some("http://page.example:1"), "page.example:1", true),
            (Some("http://192.0.2.1"), "127.0.0.1:1", true),
            (Some("http://127.0.0.1.page.example"), "127.0.0.1:1", true),
            (Some("null"), "localhost", true),
            (Some(""), "localhost", true),
        ] {
            let found = is_foreign(&list(), origin.map(str::as_bytes), host.as_bytes());
            assert_eq!(found, expected, "{origin:?} {host}");
        }
    }
}
