//! Hosted nodes: every machine of an rmachine cluster is automatically a swarm node.
//!
//! `engine` serves the socket through which the engine calls this node. On a machine that rmachine configured, `follow`
//! applies the role, root CA and lock setting that the swarm specifies, and `moves` handles address changes. Daemons
//! that were configured by hand are left as they are.

mod engine;
mod follow;
pub(crate) mod moves;

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use fleet_registry::MachineRecord;
use swarm_node::address::DEFAULT_PORT;
use swarm_node::hosted::keys::Keys;
use swarm_node::hosted::settings;
use tokio::net::TcpListener;

use super::{Node, Setup};
use crate::config::{Cli, Config};
use crate::session::Session;
use crate::{api, sign_off};
pub(crate) use engine::EngineSocket;
pub(crate) use follow::Follower;

/// The default directory of the sockets, below the engine's default exec root.
const DEFAULT_DIRECTORY: &str = "/run/docker/swarm";
const FLEET_SOCKET: &str = "/run/fleet.sock";
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Returns the node's setup. Returns `None` if the machine has no member certificate or no API port, or if this process
/// is not the machine's main fleetd.
pub(crate) fn setup(config: &Config, cli: &Cli, record: &MachineRecord) -> Option<Setup> {
    let identity = crate::renewal::identity_of(config)?;
    let directory = directory(config, cli)?;
    let address: SocketAddr = record.api.strip_prefix("https://")?.parse().ok()?;
    let worker_units = !cli.no_worker_units;
    Some(Setup {
        directory,
        address,
        data_address: address.ip(),
        standalone: false,
        local_addresses: identity.path(".local-addresses"),
        identity,
        stores: stores(config),
        worker_units,
        initial: None,
    })
}

fn directory(config: &Config, cli: &Cli) -> Option<PathBuf> {
    cli.swarm_directory.clone().or_else(|| is_main(config).then(|| PathBuf::from(DEFAULT_DIRECTORY)))
}

pub(crate) fn is_main(config: &Config) -> bool {
    config.etcd_key_prefix == fleet_registry::DEFAULT_PREFIX
        && config.listen.iter().any(|it| it == FLEET_SOCKET)
}

/// Whether the machine's daemons are as rmachine configured them, so that fleetd may change them.
pub(crate) fn is_managed(config: &Config) -> bool {
    let files = ["ca.pem", "cert.pem", "key.pem"].map(|name| Some(Keys::default().path(name)));
    is_main(config)
        && config.tls == files
        && config.etcd_tls == files
        && config.discovery.is_none()
        && stores(config).len() == config.etcd_servers.len()
        && settings::are_rmachines()
}

fn stores(config: &Config) -> Vec<SocketAddr> {
    config.etcd_servers.iter().filter_map(|url| url.strip_prefix("https://")?.parse().ok()).collect()
}

/// Adds the path of the CA's key to the configuration. A worker's configuration omits this path, but the worker needs
/// it once it is promoted and receives the key.
pub(crate) fn complete(mut config: Config) -> Config {
    if is_managed(&config) {
        config.authority_key.get_or_insert_with(|| Keys::default().path("ca-key.pem"));
    }
    config
}

/// When fleetd is signalled to exit, either stops the swarm's tasks or leaves them running. Like units, tasks are
/// stopped if fleetd's service is stopped for good. They are also stopped if the machine is shutting down or its disk
/// has failed.
pub(crate) async fn depart(config: &Config, session: &Session) {
    let Some(node) = &session.node else { return };
    // If rmachine configured the service, its name is known and need not be read from the control group.
    let job = match "fleet.service".parse() {
        Ok(service) if is_managed(config) => sign_off::job_of(config, service).await,
        _ => sign_off::own_job(config).await,
    };
    let is_stopped = job.as_deref() == Some("stop");
    node.depart(!is_stopped).await;
    // The machine's lease lasts until its units have stopped, and the node must get no tasks meanwhile.
    let lease = session.lease.borrow().as_ref().map(|lease| lease.id());
    if is_stopped && let Some(lease) = lease {
        swarm_agent::departure::withdraw(node.machine(), session.registry.client(), lease).await;
    }
}

/// Serves the API on port 2377 too, since that is the usual port for `docker swarm join`. The port is not opened if the
/// host's container engine is not ours, or if that engine belongs to a separate swarm.
pub(crate) async fn serve_default_port(node: Arc<Node>, on_all_addresses: bool) {
    if !on_all_addresses || node.membership.setup.address.port() == DEFAULT_PORT {
        return;
    }
    loop {
        if node.membership.engine_socket().exists() && !node.lacks_engine() {
            // Behind NAT the host does not have the address that it advertises.
            let bound = TcpListener::bind((Ipv4Addr::UNSPECIFIED, DEFAULT_PORT)).await;
            let failed_before = node.lacks_default_port.swap(bound.is_err(), Ordering::Relaxed);
            match bound {
                Ok(listener) => return api::serve_tls(listener, node.membership.api.clone()).await,
                Err(_) if failed_before => {}
                Err(error) => {
                    tracing::warn!(%error, port = DEFAULT_PORT, "could not listen for joins; trying again")
                }
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
