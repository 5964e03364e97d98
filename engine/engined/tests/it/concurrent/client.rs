//! Sends HTTP requests directly to the engine's socket, because Docker's client takes longer to start than the engine
//! takes to respond.

use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::Duration;

use serde_json::Value;

use crate::engine::Engine;

pub(super) struct Client {
    socket: PathBuf,
}

#[derive(Debug)]
pub(super) struct Answer {
    pub(super) status: u16,
    pub(super) body: String,
}

impl Client {
    pub(super) fn of(engine: &Engine) -> Client {
        Client { socket: engine.socket() }
    }

    /// Sends a request. Returns `None` if no complete answer arrives.
    pub(super) fn send(&self, method: &str, path: &str, body: &[u8]) -> Option<Answer> {
        let stream = UnixStream::connect(&self.socket).ok()?;
        stream.set_read_timeout(Some(Duration::from_secs(120))).ok()?;
        let kind = if body.starts_with(b"{") { "application/json" } else { "application/x-tar" };
        let request = blocking_http::Request::new(method, "engine", &format!("/v1.41{path}"));
        let response = request.header("Content-Type", kind).send(stream, body).ok()?;
        let status = response.status;
        Some(Answer {
            status,
            body: String::from_utf8_lossy(&response.into_bytes(1 << 24).ok()?).into_owned(),
        })
    }

    /// Sends a request that must succeed.
    pub(super) fn must(&self, method: &str, path: &str) -> Value {
        expect_success(path, self.send(method, path, &[]))
    }

    pub(super) fn must_post(&self, path: &str, body: &Value) -> Value {
        expect_success(path, self.send("POST", path, body.to_string().as_bytes()))
    }

    /// Removes every object except the busybox image.
    pub(super) fn remove_everything(&self) {
        for container in items(&self.must("GET", "/containers/json?all=1")) {
            self.must("DELETE", &format!("/containers/{}?force=1", text(&container["Id"])));
        }
        let images = self.must("GET", "/images/json");
        let tags = items(&images).flat_map(|image| items(&image["RepoTags"])).map(text);
        for tag in tags.filter(|tag| !["busybox:latest", "<none>:<none>"].contains(&tag.as_str())) {
            self.must("DELETE", &format!("/images/{tag}"));
        }
        for kind in ["networks", "volumes", "images"] {
            self.must("POST", &format!("/{kind}/prune"));
        }
    }
}

impl Answer {
    /// Whether the request succeeded. A progress stream reports its failure in the body.
    pub(super) fn is_success(&self) -> bool {
        self.status < 300 && !self.body.contains("errorDetail")
    }

    pub(super) fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_default()
    }
}

fn expect_success(path: &str, answer: Option<Answer>) -> Value {
    match answer {
        Some(answer) if answer.is_success() => answer.json(),
        other => panic!("{path}: {other:?}"),
    }
}

/// The items of an array, which Docker writes as `null` when it is empty.
pub(super) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

pub(super) fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}
