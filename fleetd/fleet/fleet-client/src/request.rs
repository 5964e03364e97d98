//! A request to fleetd, and how it is encoded.

use std::io;

use bytes::Bytes;
use http::{Method, header};
use serde_json::json;
use swarm_api::volumes::{MoveRequest, RestoreRequest};

pub(crate) const BASE: &str = fleet_api::BASE_PATHS[0];

/// A request that can be sent again, or to several members.
#[derive(Clone)]
#[non_exhaustive]
pub struct Request {
    pub method: Method,
    /// The whole path and the query, encoded.
    pub target: String,
    /// The JSON body, or empty.
    pub body: Bytes,
}

impl Request {
    /// Creates a request. `path` is relative to the API's prefix, as in `/units?nextPageToken=…`.
    pub fn new(method: Method, path: &str) -> Self {
        Self::verbatim(method, &format!("{BASE}{path}"))
    }

    /// Creates a request for any route on fleetd's port. No prefix is added to `target`.
    pub fn verbatim(method: Method, target: &str) -> Self {
        Self { method, target: target.to_owned(), body: Bytes::new() }
    }

    pub fn get(path: &str) -> Self {
        Self::new(Method::GET, path)
    }

    pub fn with_body(self, json: impl Into<Bytes>) -> Self {
        Self { body: json.into(), ..self }
    }

    /// Requests the problems of `machine`, or by default of the machine that receives the request.
    pub fn health(machine: Option<&str>) -> Self {
        Self::get(&machine.map_or_else(|| "/health".to_owned(), |id| format!("/health?machineID={id}")))
    }

    /// Starts or ends the draining of a machine.
    pub fn drain(machine: &str, draining: bool) -> Self {
        Self::new(if draining { Method::PUT } else { Method::DELETE }, &format!("/drain/{machine}"))
    }

    /// Removes a machine from the cluster.
    pub fn remove_machine(machine: &str, force: bool) -> Self {
        Self::new(Method::DELETE, &format!("/machines/{machine}{}", if force { "?force=true" } else { "" }))
    }

    /// Begins to move a volume.
    pub fn move_volume(id: &str, request: &MoveRequest) -> Self {
        Self::new(Method::POST, &format!("/volumes/{id}/move")).with_body(json!(request).to_string())
    }

    /// Begins to restore a backup of a volume.
    pub fn restore_volume(id: &str, request: &RestoreRequest) -> Self {
        Self::new(Method::POST, &format!("/volumes/{id}/restore")).with_body(json!(request).to_string())
    }

    /// Gives up a volume's move or restore.
    pub fn cancel_transfer(id: &str) -> Self {
        Self::new(Method::DELETE, &format!("/volumes/{id}/transfer"))
    }

    /// Deletes a volume's record.
    pub fn forget_volume(id: &str) -> Self {
        Self::new(Method::DELETE, &format!("/volumes/{id}"))
    }

    /// Builds the HTTP request. It accepts trailers, because a journal response ends with a trailer that holds the exit
    /// code.
    pub fn encode(self) -> io::Result<http::Request<Bytes>> {
        http::Request::builder()
            .method(self.method)
            .uri(self.target)
            .header(header::HOST, "fleetd")
            .header(header::CONTENT_TYPE, "application/json")
            .header(header::TE, "trailers")
            .body(self.body)
            .map_err(io::Error::other)
    }
}
