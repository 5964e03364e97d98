//! Offers the cluster's restart lock to FleetLock clients that have no certificate, such as Zincati. It forwards only
//! the protocol's two routes to fleetd.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, Result};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use hostos_api::update::{ErrorBody, PRE_REBOOT, PROTOCOL_HEADER, STEADY_STATE};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, TcpStream};

use crate::cluster;
use crate::host::Host;
use crate::http::Service;

const CONNECTIONS: usize = 64;
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(30);
const BODY_LIMIT: usize = 4096;

pub(crate) fn serve(host: &Host, address: SocketAddr) -> Result<()> {
    let fleet =
        &cluster::fleet(host)?.context("this machine is not in a cluster, which would keep the lock")?;
    host.runtime.block_on(async {
        let listener =
            TcpListener::bind(address).await.with_context(|| format!("cannot listen on {address}"))?;
        println!("serving FleetLock on http://{}", listener.local_addr()?);
        let incoming = stream::poll_fn(|context| listener.poll_accept(context).map(Some));
        let handle = async |accepted| match accepted {
            Ok((stream, _)) => connection(fleet, stream).await,
            Err(_) => tokio::time::sleep(Duration::from_secs(1)).await,
        };
        incoming.for_each_concurrent(CONNECTIONS, &handle).await;
        Ok(())
    })
}

async fn connection(fleet: &Service<'_>, stream: TcpStream) {
    let service = hyper::service::service_fn(|request| async {
        let unavailable =
            |_| error(StatusCode::SERVICE_UNAVAILABLE, "store_unavailable", "fleetd does not answer");
        let (status, body) = relay(fleet, request).await.unwrap_or_else(unavailable);
        let mut response = Response::new(Full::new(body));
        *response.status_mut() = status;
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        Ok::<_, Infallible>(response)
    });
    let served = http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(stream), service);
    // A client that goes away repeats its request.
    let _ = tokio::time::timeout(CONNECTION_TIMEOUT, served).await;
}

async fn relay(fleet: &Service<'_>, request: Request<Incoming>) -> reqwest::Result<(StatusCode, Bytes)> {
    let (head, body) = request.into_parts();
    if ![PRE_REBOOT, STEADY_STATE].contains(&head.uri.path()) {
        return Ok(error(StatusCode::NOT_FOUND, "not_found", "there is no such route"));
    }
    let Ok(body) = Limited::new(body, BODY_LIMIT).collect().await else {
        return Ok(error(StatusCode::BAD_REQUEST, "decode_error", "the body is too long or incomplete"));
    };
    let mut relayed = fleet.request(head.method, head.uri.path()).body(body.to_bytes());
    if let Some(value) = head.headers.get(PROTOCOL_HEADER) {
        relayed = relayed.header(PROTOCOL_HEADER, value);
    }
    let response = relayed.send().await?;
    Ok((response.status(), response.bytes().await?))
}

fn error(status: StatusCode, kind: &str, value: &str) -> (StatusCode, Bytes) {
    let body = ErrorBody { kind: kind.to_owned(), value: value.to_owned() };
    (status, serde_json::to_vec(&body).unwrap_or_default().into())
}
