//! A machine of an rmachine cluster is a node without another step. It enters and leaves with its cluster.

use std::net::SocketAddr;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fleet_registry::MachineRecord;
use http::Request;
use swarm_node::address::DEFAULT_PORT;
use tokio::net::TcpListener;
use tokio::sync::watch;

use super::error::status;
use super::socket::{self, Phase};
use super::{Node, Result, Setup};
use crate::api::{self, reply::Reply};
use crate::config::{Cli, Config};

/// Below the default exec root of the engine.
const DEFAULT_DIRECTORY: &str = "/run/docker/swarm";
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// `None` unless the machine has a member's certificate and a port, and this is its one main fleetd.
pub(crate) fn setup(config: &Config, cli: &Cli, record: &MachineRecord) -> Option<Setup> {
    crate::renewal::identity_of(config)?;
    let is_main = config.etcd_key_prefix == fleet_registry::DEFAULT_PREFIX
        && config.listen.iter().any(|it| it == "/run/fleet.sock");
    let directory =
        cli.swarm_directory.clone().or_else(|| is_main.then(|| PathBuf::from(DEFAULT_DIRECTORY)))?;
    let address: SocketAddr = record.api.strip_prefix("https://")?.parse().ok()?;
    let worker_units = !cli.no_worker_units;
    Some(Setup {
        directory,
        address,
        data_address: address.ip(),
        standalone: false,
        worker_units,
        initial: None,
    })
}

/// Serves the engine until it is cancelled. A failure costs swarm mode only.
pub(crate) async fn serve(node: Arc<Node>, on_all_addresses: bool) {
    match listen(&node.membership.setup.directory).await {
        Ok(listener) => {
            let (_sender, phase) = watch::channel(Phase::Active(Arc::clone(&node)));
            let engine = socket::serve(listener, move |request| route(phase.clone(), request));
            tokio::join!(engine, serve_default_port(&node, on_all_addresses));
        }
        Err(error) => tracing::warn!(error = %format!("{error:#}"), "swarm mode is unavailable"),
    }
}

async fn listen(directory: &Path) -> Result<tokio::net::UnixListener> {
    directory.parent().map(std::fs::create_dir_all).transpose()?;
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    api::bind_unix(&directory.join("cluster.sock")).await
}

/// People join at port 2377 from habit. It is left alone on a host whose engine is not ours.
async fn serve_default_port(node: &Node, on_all_addresses: bool) {
    while !node.membership.engine_socket().exists() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    if on_all_addresses
        && let Ok(listener) = TcpListener::bind((node.membership.setup.address.ip(), DEFAULT_PORT)).await
    {
        api::serve_tls(listener, node.membership.api.clone()).await;
    }
}

async fn route(phase: watch::Receiver<Phase>, request: Request<Bytes>) -> Result<Reply> {
    match request.uri().path() {
        "/swarm/init" | "/swarm/join" => Err(status(
            503,
            "This node is already part of a swarm. It is a machine of an rmachine cluster: \"docker node ls\" lists \
             the others, and \"rmachine cluster recover\" restores a lost quorum.",
        )),
        "/swarm/leave" => Err(status(
            409,
            "This node is a machine of an rmachine cluster. Use \"rmachine cluster leave NAME\", or \"fleetctl leave\" on it.",
        )),
        "/swarm/unlock" => Err(status(409, "swarm is not locked")),
        _ => socket::route(phase, request).await,
    }
}
