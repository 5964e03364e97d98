//! Writes a request: its head, and a body of known or unknown length.

use std::io::{self, Read, Write};

use crate::response::Response;

/// The head of a request.
#[derive(Clone, Debug)]
pub struct Request {
    method: String,
    target: String,
    headers: Vec<(String, String)>,
}

impl Request {
    /// Creates a request with the headers `Host` and `Connection: close`.
    #[must_use]
    pub fn new(method: &str, host: &str, target: &str) -> Self {
        let target = target.replace(' ', "%20").replace('\r', "%0D").replace('\n', "%0A");
        let request = Self { method: method.to_owned(), target, headers: Vec::new() }.header("Host", host);
        // A tunnel outlives its response.
        if method == "CONNECT" { request } else { request.header("Connection", "close") }
    }

    /// Sets a header, replacing any header of the same name. Line breaks become spaces, to prevent header injection.
    #[must_use]
    pub fn header(mut self, name: &str, value: &str) -> Self {
        self.headers.retain(|(other, _)| !other.eq_ignore_ascii_case(name));
        self.headers.push([name, value].map(|text| text.replace(['\r', '\n'], " ")).into());
        self
    }

    /// Sends the request and reads the head of the response, whatever its status.
    ///
    /// # Errors
    /// Fails if the stream fails or the response is not HTTP.
    pub fn send<S: Read + Write>(mut self, mut stream: S, body: &[u8]) -> io::Result<Response<S>> {
        if !body.is_empty() || !matches!(self.method.as_str(), "GET" | "HEAD" | "CONNECT") {
            self = self.header("Content-Length", &body.len().to_string());
        }
        stream.write_all(&[self.head().as_bytes(), body].concat())?;
        stream.flush()?;
        Response::receive(stream, &self.method)
    }

    /// Like [`Request::send`], with a body of unknown length.
    ///
    /// # Errors
    /// Fails if the stream or `body` fails, or the response is not HTTP. If the server stops reading but responds, the
    /// response is returned, because it explains why the server stopped.
    pub fn send_chunked<S: Read + Write>(
        self,
        mut stream: S,
        body: &mut dyn Read,
    ) -> io::Result<Response<S>> {
        let request = self.header("Transfer-Encoding", "chunked");
        stream.write_all(request.head().as_bytes())?;
        let mut buffer = vec![0; 128 * 1024];
        loop {
            let count = body.read(&mut buffer)?;
            match write_chunk(&mut stream, &buffer[..count]) {
                Ok(()) if count > 0 => {}
                Ok(()) => return Response::receive(stream, &request.method),
                Err(error) => return Response::receive(stream, &request.method).or(Err(error)),
            }
        }
    }

    fn head(&self) -> String {
        let headers: String =
            self.headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
        format!("{} {} HTTP/1.1\r\n{headers}\r\n", self.method, self.target)
    }
}

fn write_chunk(stream: &mut impl Write, chunk: &[u8]) -> io::Result<()> {
    stream.write_all(format!("{:x}\r\n", chunk.len()).as_bytes())?;
    stream.write_all(chunk)?;
    stream.write_all(b"\r\n")?;
    stream.flush()
}
