//! Serves `volumes`, an extension to fleet's API, on managers.
//!
//! | request | body | effect |
//! | --- | --- | --- |
//! | `GET volumes` | | lists the volumes, whether they are uploaded, and the replicas that wait for data or have left some behind |
//! | `POST volumes/ID/move` | `MoveRequest` | begins a move, and returns the local volumes that take part |
//! | `POST volumes/ID/restore` | `RestoreRequest` | begins a restore, and returns the volume that gets the data |
//! | `POST volumes/ID/promote` | `MoveRequest` | continues a replicated volume with a copy that may be stale |
//! | `DELETE volumes/ID/transfer` | | gives up a move or a restore |
//! | `DELETE volumes/ID` | | forgets the volume |
//!
//! A request that every manager would refuse gets the status 422.

use std::time::{Duration, SystemTime};

use http::{Method, Request, StatusCode};
use hyper::body::Incoming;
use serde_json::json;
use volume_health::{Listing, Uploads};

use super::Api;
use super::api_error::{ApiError, api_error, body_of, understood};
use super::reply::{self, Reply};

/// The size of the largest request, which holds a volume's record with its labels.
const MAX_BODY: usize = 256 << 10;
/// How long the metrics wait for the store. The other metrics matter most when the store has no quorum.
const METRICS_TIMEOUT: Duration = Duration::from_secs(1);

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
            (Method::GET, ("", "")) => match control.volumes().await {
                Ok(report) => {
                    let mut answer = json!(report);
                    answer["uploads"] = json!(self.uploads().await);
                    Ok(reply::json(&answer))
                }
                Err(error) => Err(error),
            },
            (Method::POST, (id, "move")) => {
                let request = understood(serde_json::from_slice(&body))?;
                control.move_volume(id, &request).await.map(|volumes| reply::json(&volumes))
            }
            (Method::POST, (id, "restore")) => {
                let request = understood(serde_json::from_slice(&body))?;
                control.restore_volume(id, &request).await.map(|volumes| reply::json(&volumes))
            }
            (Method::POST, (id, "promote")) => {
                control.promote_copy(id, &understood(serde_json::from_slice(&body))?).await.map(done)
            }
            (Method::DELETE, (id, "transfer")) => control.cancel_transfer(id).await.map(done),
            (Method::DELETE, (id, "")) if !id.is_empty() => control.forget_volume(id).await.map(done),
            (_, (_, "" | "move" | "promote" | "restore" | "transfer")) => {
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

    /// Returns the metrics of all volumes. A worker has none, and neither has a manager without a quorum.
    pub(super) async fn volume_metrics(&self) -> String {
        let render = async {
            if self.signer().is_worker() {
                return None;
            }
            let report = self.node()?.control.volumes().await.ok()?;
            if report.volumes.is_empty() {
                return None;
            }
            let replicated = report.replicated().to_vec();
            let mut listing = Listing::new(report.volumes, self.uploads().await);
            listing.replicated = replicated;
            Some(listing.prometheus(SystemTime::now().into()))
        };
        tokio::time::timeout(METRICS_TIMEOUT, render).await.ok().flatten().unwrap_or_default()
    }

    /// Returns the part of the backup settings that every user may know.
    async fn uploads(&self) -> Uploads {
        match crate::backups::settings(self).await {
            Ok(settings) if settings.uploads_volumes() => {
                Uploads::On { every_seconds: settings.every.as_secs() }
            }
            Ok(settings) if settings.upload.is_some() => Uploads::Off,
            // Nothing is uploaded while the settings cannot be read, which the report about backups explains.
            Ok(_) | Err(_) => Uploads::NoBucket,
        }
    }
}
