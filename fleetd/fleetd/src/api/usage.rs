//! Serves `/metrics`, `metrics/history` and `metrics/readings`, which report the resource usage of this machine or of
//! the machine given by `machineID`. `metrics-recorder` takes the measurements.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use fleet_join::{CertificateRole, MemberRole};
use fleet_registry::Snapshot;
use http::{Request, StatusCode};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use metrics_api::{HistoryQuery, ParseError, Probe, Reading};
use metrics_recorder::Recorder;

use super::api_error::{ApiError, api_error};
use super::machines::called;
use super::peer::{PASSED_ON, PeerRequest};
use super::reply::{self, Reply};
use super::{Api, Role, query};

const MAX_RESPONSE: usize = 16 << 20;
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// Creates this machine's metrics recorder. It reads from the engine of swarm mode, unless `FLEET_ENGINE_SOCKET` names
/// the socket of another engine, such as dockerd.
pub(crate) fn recorder(swarm_engine: Option<PathBuf>) -> Recorder {
    let engine = std::env::var_os("FLEET_ENGINE_SOCKET").map(PathBuf::from).or(swarm_engine);
    Recorder::new(engine, "/var/lib/docker".into())
}

impl Api {
    pub(super) async fn prometheus(&self, request: &Request<Incoming>) -> Result<Reply, ApiError> {
        Ok(reply::text(match self.of_other_machine(request).await? {
            Some(page) => String::from_utf8_lossy(&page).into_owned(),
            None => {
                let backups =
                    self.backups.get().map(|backups| backups.report().prometheus()).unwrap_or_default();
                self.metrics.render(&self.registry.operations())
                    + &backups
                    + &Box::pin(self.volume_metrics()).await
                    + &self.recorder.prometheus().await
            }
        }))
    }

    pub(super) async fn history(&self, request: &Request<Incoming>) -> Result<Reply, ApiError> {
        let selection = HistoryQuery::parse(|name| query(request, name).pop())?;
        Ok(match self.of_other_machine(request).await? {
            Some(history) => json_reply(history),
            None => reply::json(&self.recorder.history(&selection)),
        })
    }

    /// Probes this machine's workloads by sending requests to their ports. Because of those requests, the client needs
    /// more than read access.
    pub(super) async fn probe(&self, role: &Role, request: &Request<Incoming>) -> Result<Reply, ApiError> {
        let Role::Known(CertificateRole::Admin | CertificateRole::Machine { role: MemberRole::Manager, .. }) =
            role
        else {
            return Err(api_error(
                StatusCode::FORBIDDEN,
                "only managers and administrators may take readings",
            ));
        };
        let parameter = |name| query(request, name).pop().unwrap_or_default();
        let metric = match parameter("metric").as_str() {
            "" => None,
            selector => Some((selector.parse()?, parameter("url").parse()?)),
        };
        Ok(reply::json(&self.recorder.readings(Probe { workload: parameter("workload"), metric }).await))
    }

    /// Forwards the request to the machine whose id or host name is in the `machineID` parameter. Returns `None` if
    /// this machine should answer the request itself.
    pub(super) async fn of_other_machine(
        &self,
        request: &Request<Incoming>,
    ) -> Result<Option<Bytes>, ApiError> {
        let name = query(request, "machineID").pop().unwrap_or_default();
        if name.is_empty() || name == self.machine || request.headers().contains_key(PASSED_ON) {
            return Ok(None);
        }
        let snapshot = self.registry.snapshot_of_machines().await?;
        let by_hostname = || snapshot.machines.iter().find(|(_, record)| record.hostname == name);
        let Some((id, _)) = snapshot.machines.get_key_value(&name).or_else(by_hostname) else {
            return Err(api_error(StatusCode::NOT_FOUND, &format!("machine {name} is not registered")));
        };
        if *id == self.machine {
            return Ok(None);
        }
        let response =
            self.fetch(&snapshot, id, request.uri().path_and_query().map_or("/", |it| it.as_str())).await;
        response.map(Some).map_err(|message| api_error(StatusCode::BAD_GATEWAY, &message))
    }

    /// The body of a successful GET on another machine.
    pub(super) async fn fetch(
        &self,
        snapshot: &Snapshot,
        machine: &str,
        path: &str,
    ) -> Result<Bytes, String> {
        let body = async {
            let address = snapshot.machines.get(machine).context("it is lost")?.api.strip_prefix("https://");
            let (address, identity) = address
                .zip(self.identity())
                .context("it cannot be reached; set listen and tls_* on all machines")?;
            let response = PeerRequest::get(address, path).open(identity).await?;
            anyhow::ensure!(
                response.status() != StatusCode::NOT_FOUND,
                "its fleetd is too old for this; upgrade it"
            );
            anyhow::ensure!(response.status().is_success(), "it answers {}", response.status());
            let body = Limited::new(response.into_body(), MAX_RESPONSE).collect();
            anyhow::Ok(
                tokio::time::timeout(BODY_TIMEOUT, body)
                    .await?
                    .map_err(anyhow::Error::from_boxed)?
                    .to_bytes(),
            )
        };
        body.await.map_err(|error| format!("machine {}: {error:#}", called(snapshot, machine)))
    }
}

impl fleet_autoscale::Machines for Api {
    async fn readings(
        &self,
        snapshot: &Snapshot,
        machine: &str,
        probe: &Probe,
    ) -> Result<Vec<Reading>, String> {
        if machine == self.machine {
            return Ok(self.recorder.readings(probe.clone()).await);
        }
        let body = self.fetch(snapshot, machine, &probe_path(probe)).await?;
        serde_json::from_slice(&body).map_err(|_| "its machine sent invalid readings".to_owned())
    }
}

fn probe_path(probe: &Probe) -> String {
    let mut query = form_urlencoded::Serializer::new(String::new());
    if let Some((selector, endpoint)) = &probe.metric {
        query.append_pair("metric", selector.as_str()).append_pair("url", endpoint.as_str());
    }
    format!("/fleet/v1/metrics/readings?{}", query.append_pair("workload", &probe.workload).finish())
}

pub(super) fn json_reply(body: Bytes) -> Reply {
    reply::with_body(StatusCode::OK, "application/json", Full::new(body).boxed())
}

impl From<ParseError> for ApiError {
    fn from(error: ParseError) -> Self {
        api_error(StatusCode::BAD_REQUEST, &error.to_string())
    }
}
