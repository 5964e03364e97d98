//! A minimal HTTP client that sends one request per connection, so that tests can see exactly what a server writes.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use blocking_http::Request;

const LIMIT: Duration = Duration::from_secs(20);

/// An HTTP response.
#[derive(Clone, Debug)]
pub struct Answer {
    /// The status.
    pub status: u16,
    /// Headers, names in lower case.
    pub headers: Vec<(String, String)>,
    /// The body.
    pub body: String,
}

impl Answer {
    /// The value of a header.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// The body as JSON.
    ///
    /// # Panics
    /// The body is not valid JSON.
    #[must_use]
    pub fn json(&self) -> serde_json::Value {
        serde_json::from_str(&self.body).unwrap_or_else(|error| panic!("{error}: {:?}", self.body))
    }

    /// Returns the message of an error response in fleet's format.
    #[must_use]
    pub fn message(&self) -> String {
        self.json()["error"]["message"].as_str().unwrap_or_default().to_owned()
    }
}

/// Sends one request. Headers are whole lines (`Content-Type: application/json`).
///
/// # Panics
/// Panics if the server cannot be reached or does not speak HTTP.
#[must_use]
pub fn call(socket: &Path, method: &str, path: &str, headers: &[&str], body: &str) -> Answer {
    let mut stream =
        UnixStream::connect(socket).unwrap_or_else(|error| panic!("{}: {error}", socket.display()));
    stream.set_read_timeout(Some(LIMIT)).expect("a limit");
    exchange(&mut stream, method, path, headers, body)
}

/// Sends one request like [`call`], consuming a connection that is already open.
///
/// # Panics
/// When the server does not speak HTTP.
#[must_use]
pub fn exchange(
    stream: &mut (impl Read + Write),
    method: &str,
    path: &str,
    headers: &[&str],
    body: &str,
) -> Answer {
    let headers = headers.iter().map(|line| line.split_once(':').expect("a header has a colon"));
    let request = headers.fold(Request::new(method, "fleet", path), |request, (name, value)| {
        request.header(name, value.trim())
    });
    let response = request.send(stream, body.as_bytes()).expect("the server answers");
    let headers =
        response.headers().iter().map(|(name, value)| (name.to_ascii_lowercase(), value.clone())).collect();
    let status = response.status;
    let body = response.into_bytes(u64::MAX).expect("the body is whole");
    Answer { status, headers, body: String::from_utf8_lossy(&body).into_owned() }
}
