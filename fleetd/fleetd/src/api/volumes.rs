//! Serves `volumes`, an extension to fleet's API, on managers.
//!
//! | request | body | effect |
//! | --- | --- | --- |
//! | `GET volumes` | | lists the volumes, and the replicas that wait for data or have left some behind |
//! | `POST volumes/ID/move` | `MoveRequest` | begins a move, and returns the volumes that take part |
//! | `POST volumes/ID/restore` | `RestoreRequest` | begins a restore, and returns the volume that gets the data |
//! | `DELETE volumes/ID/transfer` | | gives up a move or a restore |
//! | `DELETE volumes/ID` | | forgets the volume |
//!
//! A request that every manager would refuse gets the status 422.

use http::{Method, Request, StatusCode};
use hyper::body::Incoming;

use super::Api;
use super::api_error::{ApiError, api_error, body_of, understood};
use super::reply::{self, Reply};

/// The size of the largest request, which holds a volume's record with its labels.
const MAX_BODY: usize = 256 << 10;

impl Api {
    pub(super) async fn volumes(&self, path: &str, request: Request<Incoming>) -> Result<Reply, ApiError> {
        let node = match self.node() {
            Some(node) if !self.signer().is_worker() => node,
            _ => return Err(api_error(StatusCode::NOT_FOUND, "this machine is not a manager of a swarm")),
        };
        let control = &node.control;
        let method = request.method().clone();
        let body = body_of(request, MAX_BODY).await?;
        let done = |()| reply::empty(StatusCode::NO_CONTENT);
        let outcome = match (method, path.split_once('/').unwrap_or((path, ""))) {
            (Method::GET, ("", "")) => control.volumes().await.map(|report| reply::json(&report)),
            (Method::POST, (id, "move")) => {
                let request = understood(serde_json::from_slice(&body))?;
                control.move_volume(id, &request).await.map(|volumes| reply::json(&volumes))
            }
            (Method::POST, (id, "restore")) => {
                let request = understood(serde_json::from_slice(&body))?;
                control.restore_volume(id, &request).await.map(|volumes| reply::json(&volumes))
            }
            (Method::DELETE, (id, "transfer")) => control.cancel_transfer(id).await.map(done),
            (Method::DELETE, (id, "")) if !id.is_empty() => control.forget_volume(id).await.map(done),
            (_, (_, "" | "move" | "restore" | "transfer")) => {
                let message = "method not supported against this resource";
                return Err(api_error(StatusCode::METHOD_NOT_ALLOWED, message));
            }
            _ => return Err(api_error(StatusCode::NOT_FOUND, "")),
        };
        outcome.map_err(|error| {
            let status = StatusCode::from_u16(error.status).unwrap_or(StatusCode::SERVICE_UNAVAILABLE);
            api_error(status, &error.message)
        })
    }
}
