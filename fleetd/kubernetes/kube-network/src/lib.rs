//! Connects a Kubernetes node to other nodes' pods and to Services, in place of flannel and kube-proxy.
//!
//! ```text
//! Nodes ───────────────────── nodes ───────────────▶ routes, VXLAN or WireGuard, the table `kube-nodes`
//! Services, EndpointSlices ── services ── rules ───▶ the table `kube-services`
//!                                 ├────── flows ───▶ deletion of stale UDP conntrack entries
//!                                 └────── health ──▶ listeners for `healthCheckNodePort`
//! NetworkPolicies, Pods ───── policies ────────────▶ the tables `kube-policy`, `kube-sources`; pod admission
//! ```
//!
//! All decisions are pure functions of these collections. Packets never pass through this process, and it removes
//! nothing when it ends, so pods and Services keep working without it. Only IPv4, TCP and UDP are proxied.
//!
//! [`Agent`] provides all features. [`prepare`] and [`run`] provide only unencrypted routes and Services.

mod agent;
mod flows;
mod health;
mod kernel;
mod nodes;
mod policies;
mod report;
mod rules;
mod services;

use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Duration;

use engine_net::dual_stack::pods::peers::{OVERHEAD, Uplink};
use engine_net::dual_stack::pods::{self, CniDirectories, PodError};
use engine_net::dual_stack::{Monitor, NetError};
use kube_client::objects::{EndpointSlice, Node, Service};
use kube_client::{BoxFuture, Cache, Caches, Snapshot};
use tokio::time::sleep;

pub use agent::Agent;
pub use engine_net::dual_stack::Subnet;

/// The interval of the periodic check. The check looks for lost routes, for earlier failures, and for ports that other
/// programs have taken or freed.
const RECHECK: Duration = Duration::from_secs(10);
/// The pause after an update. Changes that arrive during the pause are applied together.
const PAUSE: Duration = Duration::from_millis(50);

/// The fixed network settings of a node.
#[derive(Debug, Clone)]
pub struct Settings {
    pub node_name: String,
    /// The node's `InternalIP`.
    pub node_address: Ipv4Addr,
    /// The address range of all nodes' pods.
    pub pods: Subnet,
    pub services: Subnet,
    /// Where cluster DNS listens on the node's address. Other hosts cannot reach it.
    pub dns_port: u16,
    /// CNI plugins connect pods and nodes. Services are still proxied.
    pub cni: bool,
    /// Whether to tunnel even to nodes of the same subnet. Clouds need this, because a cloud's network drops packets
    /// whose addresses the provider did not assign.
    pub always_tunnel: bool,
}

/// Why a node's network could not be prepared or removed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    #[error("the node's address {address} is in Kubernetes' range {range}; give the machine another address")]
    Overlap { address: Ipv4Addr, range: Subnet },
    #[error("could not find the node's interface")]
    Interface(#[source] NetError),
    #[error("could not pass the pod network's settings to the engine")]
    Engine(#[source] PodError),
    #[error("could not remove the pod network")]
    Remove(#[source] PodError),
}

/// Tells the engine how to connect pods. `exec_root` is the engine's exec root. After every boot, call this before
/// kubelet starts.
pub fn prepare(settings: &Settings, exec_root: &Path) -> Result<(), Error> {
    engine_settings(settings, OVERHEAD)?.write(exec_root).map_err(Error::Engine)
}

fn engine_settings(settings: &Settings, overhead: u32) -> Result<pods::Settings, Error> {
    const JUMBO: u32 = 9000;
    let address = settings.node_address;
    if let Some(range) = [settings.pods, settings.services].into_iter().find(|it| it.contains(address.into()))
    {
        return Err(Error::Overlap { address, range });
    }
    // Pods always leave room for the tunnel: a node that needs it may join at any time.
    let mtu = Uplink::find(address).map_err(Error::Interface)?.mtu.min(JUMBO).saturating_sub(overhead);
    let cni = settings.cni.then(CniDirectories::default);
    Ok(pods::Settings::new(settings.pods, mtu, cni))
}

/// Applies the cached objects to the kernel whenever they change, until the future is dropped. Failures are logged and
/// retried.
pub fn run(settings: Settings, caches: Caches) -> BoxFuture<'static, ()> {
    follow(kernel::Kernel::new(settings, report::Report::default()), caches)
}

fn follow(mut kernel: kernel::Kernel, mut caches: Caches) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut health = health::Servers::default();
        let monitor = Monitor::new().ok();
        loop {
            let objects = Objects::latest(&mut caches);
            // Keep the previous process's rules until all three caches are synced.
            if objects.nodes.is_synced() && objects.services.is_synced() && objects.slices.is_synced() {
                let update = tokio::task::spawn_blocking(move || (kernel.update(&objects), kernel));
                let checks;
                (checks, kernel) = update.await.expect("an update does not panic");
                health.update(checks);
                sleep(PAUSE).await;
            }
            tokio::select! {
                () = changed(&mut caches.nodes) => {}
                () = changed(&mut caches.services) => {}
                () = changed(&mut caches.endpoint_slices) => {}
                () = firewall_changed(monitor.as_ref()) => {}
                () = sleep(RECHECK) => {}
            }
        }
    })
}

/// Removes everything that this crate and the engine have set up for pods. Before calling this, stop the pods and drop
/// the future from [`run`].
pub fn remove(exec_root: &Path) -> Result<(), Error> {
    pods::remove(exec_root).and_then(|()| Ok(kernel::remove_tables()?)).map_err(Error::Remove)
}

/// The cluster at one moment.
struct Objects {
    nodes: Snapshot<Node>,
    services: Snapshot<Service>,
    slices: Snapshot<EndpointSlice>,
}

impl Objects {
    fn latest(caches: &mut Caches) -> Self {
        Self {
            nodes: caches.nodes.borrow_and_update().clone(),
            services: caches.services.borrow_and_update().clone(),
            slices: caches.endpoint_slices.borrow_and_update().clone(),
        }
    }
}

async fn changed<T>(cache: &mut Cache<T>) {
    if cache.changed().await.is_err() {
        std::future::pending::<()>().await;
    }
}

async fn firewall_changed(monitor: Option<&Monitor>) {
    if let Some(monitor) = monitor
        && monitor.changed().await.is_ok()
    {
        return;
    }
    std::future::pending::<()>().await;
}
