//! The lines of a response head with any status and headers.

/// Appends a status line.
pub fn status(status: u16, out: &mut Vec<u8>) {
    for part in ["HTTP/1.1 ", itoa::Buffer::new().format(status), " ", reason(status), "\r\n"] {
        out.extend_from_slice(part.as_bytes());
    }
}

/// Appends a header whose name and value are known to be well formed.
#[inline]
pub fn header(name: &str, value: &str, out: &mut Vec<u8>) {
    for part in [name, ": ", value, "\r\n"] {
        out.extend_from_slice(part.as_bytes());
    }
}

pub fn content_length(bytes: usize, out: &mut Vec<u8>) {
    header("content-length", itoa::Buffer::new().format(bytes), out);
}

/// Whether a header that others chose can neither add lines nor change where the response ends.
pub fn is_safe(name: &str, value: &str) -> bool {
    const FRAMING: [&str; 6] =
        ["connection", "content-length", "keep-alive", "trailer", "transfer-encoding", "upgrade"];
    !name.is_empty()
        && name.bytes().all(|octet| octet.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&octet))
        && value.bytes().all(|octet| octet == b'\t' || !octet.is_ascii_control())
        && !FRAMING.iter().any(|framing| name.eq_ignore_ascii_case(framing))
}

/// The entity tag of a body; every node computes the same.
pub fn entity_tag(body: &[u8]) -> String {
    format!("\"{}\"", &blake3::hash(body).to_hex()[..24])
}

/// Whether `If-None-Match` lists a tag (RFC 9110, 13.1.2).
pub fn lists_tag(list: &str, tag: &str) -> bool {
    let mut listed = list.split(',').map(|listed| listed.trim().trim_start_matches("W/"));
    listed.any(|listed| listed == "*" || listed == tag.trim_start_matches("W/"))
}

/// Empty for rare statuses, as RFC 9112, 4 allows.
const fn reason(status: u16) -> &'static str {
    match status {
        200 => "OK",
        201 => "Created",
        202 => "Accepted",
        204 => "No Content",
        302 => "Found",
        303 => "See Other",
        304 => "Not Modified",
        400 => "Bad Request",
        401 => "Unauthorized",
        403 => "Forbidden",
        404 => "Not Found",
        405 => "Method Not Allowed",
        406 => "Not Acceptable",
        408 => "Request Timeout",
        409 => "Conflict",
        413 => "Content Too Large",
        415 => "Unsupported Media Type",
        429 => "Too Many Requests",
        431 => "Request Header Fields Too Large",
        500 => "Internal Server Error",
        501 => "Not Implemented",
        502 => "Bad Gateway",
        503 => "Service Unavailable",
        504 => "Gateway Timeout",
        _ => "",
    }
}
