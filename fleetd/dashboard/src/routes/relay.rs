//! Forwards the calls that the page needs to the engines and to fleet. All other calls are rejected, because some `GET`
//! requests return join tokens or files.

use std::io::SeekFrom;
use std::time::Duration;

use http::Request;
use hyper::body::Incoming;
use tokio::io::{AsyncReadExt as _, AsyncSeekExt as _};

use super::{Access, Dashboard, MAX_REQUEST};
use crate::endpoint::read_body;
use crate::error::{Error, Result};
use crate::{Machine, Reply, reply};

const NOT_RELAYED: Error = Error::Forbidden("the dashboard does not pass this call on");
/// How much of a console's history is shown, in bytes.
const CONSOLE_TAIL: u64 = 128 << 10;

pub(super) async fn to_engine(
    machine: &Machine,
    segments: &[&str],
    request: Request<Incoming>,
) -> Result<Reply> {
    let engine =
        machine.engine.as_ref().ok_or_else(|| Error::NotFound(format!("the engine of {}", machine.name)))?;
    // The engine decodes `%2F` to a slash, so an id that contains it could select a different route.
    if !segments.iter().all(|it| it.bytes().all(|byte| byte.is_ascii_alphanumeric())) {
        return Err(NOT_RELAYED);
    }
    let (head, body) = request.into_parts();
    let bare = engine_client::Request::new(head.method.clone(), format!("/{}", segments.join("/")));
    let query = head.uri.query().unwrap_or_default();
    let request = match (head.method.as_str(), segments) {
        (
            "GET",
            ["containers", _, "json" | "logs"]
            | ["services", _]
            | ["services", _, "logs"]
            | ["metrics", "history"],
        ) => bare.with_query(query),
        ("POST", ["containers", _, "start" | "stop" | "restart"] | ["services", _, "update"]) => {
            let mut request = bare.with_query(query);
            request.set_json(read_body(body, MAX_REQUEST).await?);
            request
        }
        // The query is dropped, so that the request can remove neither a running container nor a volume.
        ("DELETE", ["containers", _]) => bare,
        _ => return Err(NOT_RELAYED),
    };
    let response = engine.call_engine(request).await;
    response
        .map(reply::relay)
        .map_err(|error| Error::Unreachable(format!("{} does not answer: {error}", machine.name)))
}

impl Dashboard {
    /// Forwards a request to fleetd. `resource` is the path below `/fleet/v1/`.
    pub(crate) async fn relay_to_fleet(
        &self,
        access: Access,
        resource: &str,
        request: Request<Incoming>,
    ) -> Result<Reply> {
        access.permit(request.method())?;
        let cluster = self.cluster()?;
        let (head, body) = request.into_parts();
        let path = format!("/{resource}?{}", head.uri.query().unwrap_or_default());
        let request = fleet_client::Request::new(head.method.clone(), &path);
        let response = match (head.method.as_str(), resource.split('/').next()) {
            ("GET", Some("units" | "why" | "journal" | "metrics")) => cluster.get(request).await,
            ("GET", _) if resource == "access/audit" => cluster.get(request).await,
            ("PUT", Some("units" | "drain")) | ("DELETE", Some("drain")) => {
                cluster.change(request.with_body(read_body(body, MAX_REQUEST).await?)).await
            }
            _ => return Err(NOT_RELAYED),
        };
        response.map(reply::relay).map_err(|error| Error::Unreachable(format!("no member answers: {error}")))
    }
}

pub(super) async fn console(machine: &Machine) -> Result<Reply> {
    let missing = || Error::NotFound(format!("the console of {}", machine.name));
    let path = machine.console.clone().ok_or_else(missing)?;
    let mut file = tokio::fs::File::open(&path).await.map_err(|_| missing())?;
    Ok(reply::stream(|browser| async move {
        let mut position = file.metadata().await.ok()?.len().saturating_sub(CONSOLE_TAIL);
        file.seek(SeekFrom::Start(position)).await.ok()?;
        // The file is rewritten from the beginning when the machine starts. The stream then ends, and the page
        // reconnects.
        while tokio::fs::metadata(&path).await.ok()?.len() >= position {
            let mut chunk = Vec::new();
            position += (&mut file).take(CONSOLE_TAIL).read_to_end(&mut chunk).await.ok()? as u64;
            browser.send(chunk.into()).await.ok()?;
            tokio::time::sleep(Duration::from_millis(150)).await;
        }
        None
    }))
}
