//! Sends HTTP requests to the engine's unix socket, opening one connection per request.

use std::io::{self, BufReader, Read};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;

use base64::Engine as _;
use blocking_http::{Request, Response};
use engine_api::ApiVersion;
use serde_json::Value;

/// A client for the engine's Unix socket.
#[derive(Debug, Clone)]
pub(crate) struct Client {
    socket: PathBuf,
    version: ApiVersion,
}

/// A response whose body is still to be read.
pub(crate) struct Reply {
    response: Response<UnixStream>,
}

/// An error that is shown to the user.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CliError {
    #[error("Cannot connect to the Docker daemon at unix://{0}. Is the docker daemon running?")]
    NoEngine(String),
    #[error("Error response from daemon: {text}")]
    Daemon { text: String, status: u16 },
    /// A failure with the exit code that the stock client would use.
    #[error("{text}")]
    Ended { text: String, code: u8 },
    /// A 404 response to a HEAD request, which has no body with a message.
    #[error("it does not exist")]
    Missing,
    #[error("{0}")]
    Usage(String),
    /// An invalid `--format` template. `doing` is the operation that failed: `parse` or `execute`.
    #[error("template parsing error: template: :1: {reason}")]
    Template { reason: String, doing: &'static str },
    /// A flag that does not parse.
    #[error("{0}")]
    Flag(String),
    #[error("the connection to the engine broke: {0}")]
    Broken(#[from] io::Error),
}

impl Client {
    /// Creates a client for `host`, falling back to `DOCKER_HOST` and then to the default socket.
    pub(crate) fn open(host: Option<&String>) -> Result<Client, CliError> {
        let host =
            host.cloned().or_else(|| std::env::var("DOCKER_HOST").ok().filter(|host| !host.is_empty()));
        let version = ApiVersion::v1(41);
        let Some(host) = host else { return Ok(Client { socket: "/var/run/docker.sock".into(), version }) };
        match host.strip_prefix("unix://") {
            Some(path) => Ok(Client { socket: path.into(), version }),
            None => Err(CliError::Usage(format!(
                "this client speaks to unix:// sockets only, not to {host}: use the stock client for that"
            ))),
        }
    }

    /// Returns a client that uses the engine's newest API version. Older versions lack some fields of a service.
    pub(crate) fn recent(&self) -> Client {
        Client { version: engine_api::API_VERSION, ..self.clone() }
    }

    pub(crate) fn get(&self, path: &str) -> Result<Value, CliError> {
        self.json("GET", path, Body::None)
    }

    pub(crate) fn list(&self, path: &str) -> Result<Vec<Value>, CliError> {
        Ok(self.get(path)?.as_array_mut().map(std::mem::take).unwrap_or_default())
    }

    /// Opens a new connection to the engine.
    pub(crate) fn connect(&self) -> Result<UnixStream, CliError> {
        UnixStream::connect(&self.socket).map_err(|_| CliError::NoEngine(self.socket.display().to_string()))
    }

    /// Sends a request; an answer of 400 and above is a [`CliError::Daemon`].
    pub(crate) fn send(&self, method: &str, path: &str, body: Body<'_>) -> Result<Reply, CliError> {
        self.send_with(method, path, "", body)
    }

    /// Sends a request with registry credentials, which are omitted if they are empty.
    pub(crate) fn send_with(
        &self,
        method: &str,
        path: &str,
        registry_auth: &str,
        body: Body<'_>,
    ) -> Result<Reply, CliError> {
        let stream = self.connect()?;
        let mut request = Request::new(method, "docker", &format!("/v{}{path}", self.version));
        if !registry_auth.is_empty() {
            request = request.header("X-Registry-Auth", registry_auth);
        }
        if let Body::Hijack(_) = body {
            request = request.header("Connection", "Upgrade").header("Upgrade", "tcp");
        }
        let answer = Reply {
            response: match body {
                Body::None => request.send(stream, b"")?,
                Body::Json(value) | Body::Hijack(value) => request
                    .header("Content-Type", "application/json")
                    .send(stream, value.to_string().as_bytes())?,
                Body::Stream(source) => {
                    request.header("Content-Type", "application/x-tar").send_chunked(stream, source)?
                }
            },
        };
        if method == "HEAD" && answer.response.status == 404 {
            return Err(CliError::Missing);
        }
        let answer_status = answer.response.status;
        if answer_status >= 400 {
            let value: Value = serde_json::from_slice(&answer.bytes()?).unwrap_or_default();
            let text = value["message"].as_str().unwrap_or("the request failed").to_owned();
            return Err(CliError::Daemon { text, status: answer_status });
        }
        Ok(answer)
    }

    pub(crate) fn json(&self, method: &str, path: &str, body: Body<'_>) -> Result<Value, CliError> {
        let bytes = self.send(method, path, body)?.bytes()?;
        Ok(serde_json::from_slice(&bytes).unwrap_or_default())
    }
}

/// The body of a request.
pub(crate) enum Body<'a> {
    None,
    Json(&'a Value),
    /// A JSON body, after which the connection is upgraded to a raw stream.
    Hijack(&'a Value),
    Stream(&'a mut dyn Read),
}

impl Reply {
    /// Decodes the path metadata from the response to a HEAD or GET of an archive.
    pub(crate) fn path_stat(&self) -> io::Result<Value> {
        let bytes = base64::engine::general_purpose::STANDARD
            .decode(self.response.header("x-docker-container-path-stat").unwrap_or_default());
        let bytes = bytes.map_err(|_| io::Error::other("the engine reported nothing of the path"))?;
        Ok(serde_json::from_slice(&bytes)?)
    }

    /// Returns a reader for the response body.
    pub(crate) fn into_reader(self) -> impl Read {
        self.response
    }

    /// Returns the underlying connection, for use as a raw stream after a hijack.
    pub(crate) fn into_stream(self) -> BufReader<UnixStream> {
        self.response.into_stream()
    }

    pub(crate) fn bytes(mut self) -> io::Result<Vec<u8>> {
        let mut all = Vec::new();
        self.response.read_to_end(&mut all)?;
        Ok(all)
    }

    /// Passes each chunk of the body to `take` as it arrives.
    pub(crate) fn each(&mut self, take: &mut dyn FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
        let mut buffer = vec![0; 64 * 1024];
        loop {
            match self.response.read(&mut buffer)? {
                0 => return Ok(()),
                n => take(&buffer[..n])?,
            }
        }
    }
}

/// Formats a local I/O error as Go does.
pub(crate) fn reason(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::NotFound => "no such file or directory".into(),
        io::ErrorKind::PermissionDenied => "permission denied".into(),
        io::ErrorKind::IsADirectory => "is a directory".into(),
        _ => error.to_string(),
    }
}

/// Escapes text for use in a query string.
pub(crate) fn escape(text: &str) -> String {
    let keep = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.' | b'~' | b'/' | b':');
    text.bytes().map(|b| if keep(b) { char::from(b).to_string() } else { format!("%{b:02X}") }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_are_escaped() {
        assert_eq!(escape("a b&c=d/e:1"), "a%20b%26c%3Dd/e:1");
    }
}
