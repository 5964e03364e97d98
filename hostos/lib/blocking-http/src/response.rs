//! Reads a response's head immediately, and offers its body through [`Read`], whatever the framing.

use std::io::{self, BufRead, BufReader, Read};

const MAX_HEAD: usize = 64 * 1024;
const MAX_HEADERS: usize = 128;

/// A response whose body has not been read yet. Reading a truncated body is an error.
pub struct Response<S> {
    /// The status code.
    pub status: u16,
    headers: Vec<(String, String)>,
    framing: Framing,
    stream: BufReader<S>,
}

enum Framing {
    /// The number of bytes left in a body of known length.
    Length(u64),
    /// The number of bytes left in the current chunk. Another chunk follows.
    Chunk(u64),
    UntilClose,
}

impl<S: Read> Response<S> {
    /// Reads the head; interim responses other than an upgrade are skipped.
    pub(crate) fn receive(stream: S, method: &str) -> io::Result<Self> {
        let mut response = Self {
            status: 100,
            headers: Vec::new(),
            framing: Framing::UntilClose,
            stream: BufReader::new(stream),
        };
        while matches!(response.status, 100 | 102..200) {
            response.read_head()?;
        }
        let encoding = response.header("Transfer-Encoding").unwrap_or_default().to_ascii_lowercase();
        if method == "HEAD" || matches!(response.status, 204 | 304) {
            response.framing = Framing::Length(0);
        } else if encoding.ends_with("chunked") {
            response.framing = Framing::Chunk(0);
        } else if let Some(length) = response.header("Content-Length") {
            response.framing =
                Framing::Length(length.parse().map_err(|_| invalid("the response has an invalid length"))?);
        }
        Ok(response)
    }

    /// Returns the first header with this name, ignoring case.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers
            .iter()
            .find(|(other, _)| other.eq_ignore_ascii_case(name))
            .map(|(_, value)| value.as_str())
    }

    /// All headers, as they were sent.
    pub fn headers(&self) -> &[(String, String)] {
        &self.headers
    }

    /// Reads the whole body.
    ///
    /// # Errors
    /// Fails if the body is truncated or longer than `limit` bytes.
    pub fn into_bytes(self, limit: u64) -> io::Result<Vec<u8>> {
        let mut body = Vec::new();
        if self.take(limit.saturating_add(1)).read_to_end(&mut body)? as u64 > limit {
            return Err(invalid(&format!("the response is longer than {limit} bytes")));
        }
        Ok(body)
    }

    /// Returns the connection, so that the caller can set a deadline or write to it.
    pub fn stream_mut(&mut self) -> &mut S {
        self.stream.get_mut()
    }

    /// Returns the connection. Its buffer holds any bytes that arrived after the head.
    pub fn into_stream(self) -> BufReader<S> {
        self.stream
    }

    fn read_head(&mut self) -> io::Result<()> {
        let mut head = Vec::new();
        while !self.read_line(&mut head)?.is_empty() {}
        let mut headers = [httparse::EMPTY_HEADER; MAX_HEADERS];
        let mut parsed = httparse::Response::new(&mut headers);
        self.status = parsed
            .parse(&head)
            .ok()
            .and(parsed.code)
            .ok_or_else(|| invalid("the server does not speak HTTP"))?;
        let text = |value| String::from_utf8_lossy(value).trim().to_owned();
        self.headers =
            parsed.headers.iter().map(|header| (header.name.to_owned(), text(header.value))).collect();
        Ok(())
    }

    /// Reads a line into the size-limited buffer `lines`, and returns the line trimmed.
    fn read_line<'a>(&mut self, lines: &'a mut Vec<u8>) -> io::Result<&'a [u8]> {
        let start = lines.len();
        (&mut self.stream).take((MAX_HEAD - start) as u64).read_until(b'\n', lines)?;
        match &lines[start..] {
            [line @ .., b'\n'] => Ok(line.trim_ascii()),
            _ if lines.len() == MAX_HEAD => Err(invalid("the head of the response is too large")),
            _ => Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the server closed the connection")),
        }
    }

    /// Starts the next chunk. It is called only when the reader wants more data, so that one chunk of an event stream
    /// is delivered without waiting for the next.
    fn next_chunk(&mut self) -> io::Result<Framing> {
        let mut lines = Vec::new();
        if self.read_line(&mut lines)?.is_empty() {
            self.read_line(&mut lines)?;
        }
        let line = String::from_utf8_lossy(&lines);
        match u64::from_str_radix(line.split(';').next().unwrap_or_default().trim(), 16) {
            Ok(0) => {
                while !self.read_line(&mut lines)?.is_empty() {}
                Ok(Framing::Length(0))
            }
            Ok(size) => Ok(Framing::Chunk(size)),
            Err(_) => Err(invalid("the response has a broken chunk")),
        }
    }
}

impl<S: Read> Read for Response<S> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if buffer.is_empty() {
            return Ok(0);
        }
        if let Framing::Chunk(0) = self.framing {
            self.framing = self.next_chunk()?;
        }
        match &mut self.framing {
            Framing::Length(0) => Ok(0),
            Framing::Length(left) | Framing::Chunk(left) => {
                match (&mut self.stream).take(*left).read(buffer)? {
                    0 => Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the response ended early")),
                    count => {
                        *left -= count as u64;
                        Ok(count)
                    }
                }
            }
            Framing::UntilClose => match self.stream.read(buffer) {
                // Many servers close TLS without close_notify.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(0),
                other => other,
            },
        }
    }
}

fn invalid(message: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}
