//! A Docker Remote API client that keeps one Unix socket connection alive and reads each response completely.

use std::io::Read;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use blocking_http::{Request, Response};
use serde_json::Value;

const VERSION: &str = "/v1.41";
/// The request timeout, which exceeds the duration of any measured operation.
const TIMEOUT: Duration = Duration::from_secs(600);
const BUFFER: usize = 256 * 1024;

/// The body of a request.
pub(crate) enum Body<'a> {
    Nothing,
    Json(&'a Value),
    Tar(&'a [u8]),
    /// A tar stream and its length in bytes.
    Stream(&'a mut dyn Read, u64),
}

/// One connection to an engine.
pub(crate) struct Client {
    path: PathBuf,
    stream: Option<UnixStream>,
    buffer: Vec<u8>,
}

impl Client {
    pub(crate) fn new(socket: &Path) -> Self {
        Self { path: socket.to_owned(), stream: None, buffer: Vec::new() }
    }

    /// Sends a request whose response is JSON or empty.
    pub(crate) fn call(&mut self, method: &str, path: &str, body: Body<'_>) -> Result<Value> {
        let bytes = self.bytes(method, path, body)?;
        // A stream of JSON objects fails to parse and becomes null. No caller needs such a response.
        Ok(serde_json::from_slice(&bytes).unwrap_or(Value::Null))
    }

    /// Sends a request and returns the raw response body.
    pub(crate) fn bytes(&mut self, method: &str, path: &str, body: Body<'_>) -> Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.read(method, path, body, &mut |piece| bytes.extend_from_slice(piece))?;
        Ok(bytes)
    }

    /// Sends a request whose response is a stream of JSON objects. Fails if any object reports an error.
    pub(crate) fn progress(&mut self, method: &str, path: &str, body: Body<'_>) -> Result<()> {
        let bytes = self.bytes(method, path, body)?;
        refuse_errors(method, path, &bytes)
    }

    /// Sends a request and passes each chunk of the response to `take`.
    pub(crate) fn read(
        &mut self,
        method: &str,
        path: &str,
        body: Body<'_>,
        take: &mut dyn FnMut(&[u8]),
    ) -> Result<()> {
        let reported = || format!("{method} {path}");
        let mut response = self.send(request(method, path), body).with_context(reported)?;
        self.buffer.resize(BUFFER, 0);
        loop {
            match response.read(&mut self.buffer).with_context(reported)? {
                0 => break,
                count => take(&self.buffer[..count]),
            }
        }
        if response.header("Connection") != Some("close") {
            self.stream = Some(response.into_stream().into_inner());
        }
        Ok(())
    }

    /// Sends a request that hijacks the connection, and reads until the engine closes it.
    pub(crate) fn hijack(socket: &Path, path: &str, body: &Value) -> Result<Vec<u8>> {
        let upgrade = request("POST", path).header("Connection", "Upgrade").header("Upgrade", "tcp");
        let response =
            Self::new(socket).send(upgrade, Body::Json(body)).with_context(|| format!("POST {path}"))?;
        Ok(response.into_bytes(u64::MAX)?)
    }

    /// Sends a request. A status of 400 or above becomes an error with the body as its message.
    fn send(&mut self, request: Request, body: Body<'_>) -> Result<Response<UnixStream>> {
        let stream = self.stream.take().map_or_else(|| self.connect(), Ok)?;
        let typed = |kind| request.clone().header("Content-Type", kind);
        let response = match body {
            Body::Nothing => request.send(stream, &[]),
            Body::Json(value) => typed("application/json").send(stream, &serde_json::to_vec(value)?),
            Body::Tar(mut bytes) => typed("application/x-tar").send_chunked(stream, &mut bytes),
            Body::Stream(reader, length) => {
                typed("application/x-tar").send_chunked(stream, &mut reader.take(length))
            }
        }?;
        match response.status {
            status @ 400.. => bail!("{status} {}", std::io::read_to_string(response)?.trim()),
            _ => Ok(response),
        }
    }

    fn connect(&self) -> Result<UnixStream> {
        let stream = UnixStream::connect(&self.path)
            .with_context(|| format!("could not connect to {}", self.path.display()))?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_write_timeout(Some(TIMEOUT))?;
        Ok(stream)
    }
}

fn request(method: &str, path: &str) -> Request {
    Request::new(method, "engine", &format!("{VERSION}{path}"))
        .header("Connection", "keep-alive")
        // dockerd requires this header for a push and ignores it elsewhere. The value is `{}` in base64.
        .header("X-Registry-Auth", "e30=")
}

/// Fails if any object in a progress stream reports an error.
fn refuse_errors(method: &str, path: &str, stream: &[u8]) -> Result<()> {
    let text = String::from_utf8_lossy(stream);
    match text.lines().find(|line| line.contains("\"errorDetail\"")) {
        Some(line) => bail!("{method} {path}: {line}"),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, Write as _};

    use super::*;

    #[test]
    fn one_connection_serves_all_requests_and_an_error_has_its_reason() {
        let (stream, server) = UnixStream::pair().unwrap();
        let responses = [
            "200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nab\r\n0\r\n\r\n",
            "404 Not Found\r\nContent-Length: 4\r\n\r\nnone",
        ];
        let server = std::thread::spawn(move || {
            for response in responses {
                BufReader::new(&server).lines().map(Result::unwrap).find(String::is_empty).unwrap();
                write!(&server, "HTTP/1.1 {response}").unwrap();
            }
        });
        let mut client = Client { stream: Some(stream), ..Client::new(Path::new("")) };
        assert_eq!(client.bytes("GET", "/x", Body::Nothing).unwrap(), b"ab");
        let error = client.bytes("GET", "/x", Body::Nothing).unwrap_err();
        assert_eq!(format!("{error:#}"), "GET /x: 404 none");
        server.join().unwrap();
    }
}
