//! HTTP/1 for the gateway and for WAMP's HTTP transports (WAMP, advanced profile, "HTTP Longpoll Transport";
//! RFC 9110 and 9112; server-sent events as in the HTML standard, 9.2). The server's side, sans-IO.
//!
//! ```text
//! bytes ─▶ Reader::head ─▶ Head ─▶ Reader::body ─▶ the request's body        answer, event, chunk ─▶ bytes
//! ```
//! Invariants: no byte is kept before the bound of its head or body was compared; a request whose end two
//! parsers could see in two places is refused; after a refusal nothing is read as another request.

pub mod answer;
mod body;
mod date;
mod head;
mod id;
mod open;
mod problem;
mod reader;
mod request;
pub mod response;
mod target;

pub use date::Date;
pub use head::{Content, Head, Length, media_type};
pub use id::TransportId;
pub use open::{OPEN_BYTES_MAX, Opening, opened, parse_open};
pub use problem::Problem;
pub use reader::Reader;
pub use request::{HeaderRoom, Request, header_text, requested_path, unescaped};
pub use target::{Action, Kind, Method, Target, is_request, is_transport_path};

#[cfg(test)]
mod tests;
