//! Finds where HTTP/1.1 messages begin and end, without doing I/O.

use std::io::{self, ErrorKind};

use httparse::{Header, Status};

/// The maximum size of a body that is examined.
pub(super) const MAX_BODY: usize = 16 << 20;
const MAX_FIELDS: usize = 128;
/// The maximum length of a chunk's size line with its extensions, and of a trailer.
const MAX_LINE: usize = 4096;

/// The head of a request.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) method: String,
    pub(super) target: String,
    pub(super) body: Body,
    pub(super) expects_continue: bool,
    pub(super) keeps_alive: bool,
    /// The length of the head, in bytes.
    pub(super) length: usize,
}

/// The head of a response.
#[derive(Debug)]
pub(super) struct Response {
    pub(super) status: u16,
    /// The body's framing, or `None` if the rest of the connection is a raw stream.
    pub(super) body: Option<Body>,
    pub(super) keeps_alive: bool,
    pub(super) length: usize,
}

/// What is left of a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Body {
    Bytes(u64),
    ChunkSize,
    Chunk(u64),
    ChunkEnd,
    Trailer,
}

impl Request {
    /// Parses a request's head. Returns `None` until the head is complete.
    pub(super) fn parse(bytes: &[u8]) -> io::Result<Option<Self>> {
        let mut fields = [httparse::EMPTY_HEADER; MAX_FIELDS];
        let mut head = httparse::Request::new(&mut fields);
        let Status::Complete(length) = head.parse(bytes).map_err(malformed)? else { return Ok(None) };
        Ok(Some(Self {
            method: head.method.unwrap_or_default().to_owned(),
            target: head.path.unwrap_or_default().to_owned(),
            body: framing(head.headers)?.unwrap_or(Body::Bytes(0)),
            expects_continue: has_token(head.headers, "expect", "100-continue"),
            keeps_alive: head.version == Some(1) && !has_token(head.headers, "connection", "close"),
            length,
        }))
    }
}

impl Response {
    /// Parses a response's head. Returns `None` until the head is complete.
    pub(super) fn parse(bytes: &[u8], method: &str) -> io::Result<Option<Self>> {
        let mut fields = [httparse::EMPTY_HEADER; MAX_FIELDS];
        let mut head = httparse::Response::new(&mut fields);
        let Status::Complete(length) = head.parse(bytes).map_err(malformed)? else { return Ok(None) };
        let status = head.code.unwrap_or_default();
        let body = match status {
            101 => None,
            100..200 | 204 | 304 => Some(Body::Bytes(0)),
            _ if method == "HEAD" => Some(Body::Bytes(0)),
            _ => framing(head.headers)?,
        };
        let keeps_alive = head.version == Some(1) && !has_token(head.headers, "connection", "close");
        Ok(Some(Self { status, body, keeps_alive, length }))
    }
}

impl Body {
    pub(super) fn is_done(self) -> bool {
        self == Self::Bytes(0)
    }

    /// Returns how many of `bytes` belong to the body. Calls `content` with the body's data, without any chunk framing.
    pub(super) fn advance(&mut self, bytes: &[u8], mut content: impl FnMut(&[u8])) -> io::Result<usize> {
        let mut rest = bytes;
        while !rest.is_empty() && !self.is_done() {
            let used = if let Self::Bytes(left) | Self::Chunk(left) = self {
                let used = rest.len().min(usize::try_from(*left).unwrap_or(usize::MAX));
                content(&rest[..used]);
                *left -= used as u64;
                used
            } else if let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
                *self = self.after_line(&rest[..=end])?;
                end + 1
            } else if rest.len() > MAX_LINE {
                return Err(malformed("a chunk's header is too long"));
            } else {
                break;
            };
            if *self == Self::Chunk(0) {
                *self = Self::ChunkEnd;
            }
            rest = &rest[used..];
        }
        Ok(bytes.len() - rest.len())
    }

    fn after_line(self, line: &[u8]) -> io::Result<Self> {
        match (self, line, httparse::parse_chunk_size(line)) {
            (Self::ChunkEnd, b"\r\n", _) => Ok(Self::ChunkSize),
            (Self::Trailer, b"\r\n", _) => Ok(Self::Bytes(0)),
            (Self::Trailer, ..) => Ok(Self::Trailer),
            (Self::ChunkSize, [first, ..], Ok(Status::Complete((_, size)))) if first.is_ascii_hexdigit() => {
                Ok(if size == 0 { Self::Trailer } else { Self::Chunk(size) })
            }
            _ => Err(malformed("invalid chunked encoding")),
        }
    }
}

/// Builds a message from `head` and a new `body`, and replaces the framing headers in `head` with the new body's
/// `Content-Length`.
pub(super) fn with_body(head: &[u8], body: &[u8]) -> Vec<u8> {
    let is_kept = |line: &&[u8]| {
        let name = line.split(|byte| *byte == b':').next().unwrap_or_default();
        let replaced = ["content-length", "transfer-encoding", "expect"];
        !line.trim_ascii().is_empty() && !replaced.iter().any(|it| name.eq_ignore_ascii_case(it.as_bytes()))
    };
    let mut request: Vec<u8> =
        head.split_inclusive(|byte| *byte == b'\n').filter(is_kept).flatten().copied().collect();
    request.extend(format!("Content-Length: {}\r\n\r\n", body.len()).bytes());
    request.extend(body);
    request
}

/// Builds an error response in the Docker API's format, with the header `Connection: close`.
pub(super) fn error(status: http::StatusCode, method: &str, message: &str) -> Vec<u8> {
    let body = format!("{}\n", serde_json::json!({ "message": message }));
    let fields =
        format!("Content-Type: application/json\r\nContent-Length: {}\r\nConnection: close", body.len());
    format!("HTTP/1.1 {status}\r\n{fields}\r\n\r\n{}", if method == "HEAD" { "" } else { &body }).into_bytes()
}

/// Determines a body's framing from the headers. A message with ambiguous framing is refused, so that the engine sees
/// the same requests as we do.
fn framing(fields: &[Header<'_>]) -> io::Result<Option<Body>> {
    let lengths: Vec<&[u8]> = values(fields, "content-length").collect();
    let codings: Vec<&[u8]> = values(fields, "transfer-encoding").collect();
    match (&lengths[..], &codings[..]) {
        ([], []) => Ok(None),
        ([], [coding]) if coding.eq_ignore_ascii_case(b"chunked") => Ok(Some(Body::ChunkSize)),
        ([length, others @ ..], [])
            if length.iter().all(u8::is_ascii_digit) && others.iter().all(|other| other == length) =>
        {
            Ok(Some(Body::Bytes(String::from_utf8_lossy(length).parse().map_err(malformed)?)))
        }
        _ => Err(malformed("invalid Content-Length or Transfer-Encoding")),
    }
}

fn values<'a>(fields: &'a [Header<'_>], name: &'a str) -> impl Iterator<Item = &'a [u8]> {
    fields.iter().filter(move |field| field.name.eq_ignore_ascii_case(name)).map(|field| field.value)
}

fn has_token(fields: &[Header<'_>], name: &str, token: &str) -> bool {
    let mut tokens = values(fields, name).flat_map(|value| value.split(|byte| *byte == b','));
    tokens.any(|found| found.trim_ascii().eq_ignore_ascii_case(token.as_bytes()))
}

pub(super) fn malformed(reason: impl std::fmt::Display) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, format!("malformed HTTP message: {reason}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chunked_body_ends_at_the_same_byte_however_it_arrives() {
        let bytes = b"3;x=y\r\none\r\nA\r\n0123456789\r\n0\r\nSum: 1\r\n\r\nGET /next";
        for step in 1..bytes.len() {
            let mut body = Body::ChunkSize;
            let mut content = Vec::new();
            let mut used = 0;
            for arrived in (0..bytes.len() + step).step_by(step) {
                let waiting = &bytes[used..arrived.min(bytes.len())];
                used += body.advance(waiting, |part| content.extend_from_slice(part)).unwrap();
            }
            assert!(body.is_done());
            assert_eq!((&content[..], &bytes[used..]), (&b"one0123456789"[..], &b"GET /next"[..]), "{step}");
        }
        for bad in [&b"\r\n"[..], b"x\r\n", b"1\r\nab\r\n", &[b'1'; MAX_LINE + 1]] {
            assert!(Body::ChunkSize.advance(bad, |_| {}).is_err());
        }
    }

    #[test]
    fn ambiguous_requests_are_refused() {
        for fields in [
            "Content-Length: 3\r\nTransfer-Encoding: chunked",
            "Content-Length: 3\r\nContent-Length: 4",
            "Content-Length: +3",
            "Transfer-Encoding: gzip, chunked",
        ] {
            assert!(
                Request::parse(format!("POST / HTTP/1.1\r\n{fields}\r\n\r\n").as_bytes()).is_err(),
                "{fields}"
            );
        }
    }

    #[test]
    fn a_response_without_a_length_is_a_stream_unless_it_cannot_have_a_body() {
        for (method, head, body) in [
            ("POST", "101 UPGRADED", None),
            ("POST", "200 OK", None),
            ("POST", "204 No Content", Some(Body::Bytes(0))),
            ("HEAD", "200 OK\r\nContent-Length: 2", Some(Body::Bytes(0))),
            ("GET", "200 OK\r\nContent-Length: 2", Some(Body::Bytes(2))),
        ] {
            let response = Response::parse(format!("HTTP/1.1 {head}\r\n\r\n").as_bytes(), method);
            assert_eq!(response.unwrap().unwrap().body, body, "{head}");
        }
    }

    #[test]
    fn a_new_body_replaces_the_framing() {
        let head =
            b"POST /a HTTP/1.1\r\ntransfer-encoding: chunked\r\nExpect: 100-continue\r\nHost: d\r\n\r\n";
        assert_eq!(with_body(head, b"{}"), b"POST /a HTTP/1.1\r\nHost: d\r\nContent-Length: 2\r\n\r\n{}");
    }
}
