//! Serves the cluster-wide Docker endpoint (`swarm-endpoint`) on fleet's port. This module authorizes the endpoint's
//! clients, and connects the endpoint to the nodes.
//!
//! | connection | from | to |
//! | --- | --- | --- |
//! | the Docker API | an administrator, a manager, or a user within its role | a manager |
//! | a tunnel to the engine | the same | any node |

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use fleet_join::{CertificateRole, MemberRole};
use swarm_api::ApiError;
use swarm_control::{Control, Reservations};
use swarm_endpoint::port::{self, Purpose};
use swarm_endpoint::{BoxFuture, Claim, Cluster, Endpoint, Member, Settings, Stream};
use tokio::net::{TcpStream, UnixStream};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::{Membership, Node};
use crate::access::docker::Person;
use crate::api::{Api, Role};
use crate::view::View;

/// The store prefix of the cluster endpoint's settings. Workers have no access to this prefix, or to the prefix of
/// container names (`NAMES`).
const SETTINGS: &str = "/_rmachine/cluster/endpoint/";
const NAMES: &str = "/_rmachine/cluster/container-name/";
const CLAIM_TTL: Duration = Duration::from_secs(10);
/// The timeout for reading the store, after which the last known values are used.
const STORE_TIMEOUT: Duration = Duration::from_secs(1);
/// How often open connections are checked, and therefore how long a demoted or removed manager keeps its connections.
const RECHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Serves a TLS connection if it is meant for the cluster endpoint or the engine. Any other connection is returned to
/// the caller.
pub(crate) async fn intercept(api: &Api, role: &Role, stream: Stream) -> Option<Stream> {
    let (purpose, stream) = port::classify(stream).await.ok()?;
    if purpose == Purpose::Other {
        return Some(stream);
    }
    let guard = |node: &Arc<Node>| Box::new(Person::new(api, role, node));
    let is_person = !matches!(role, Role::Known(CertificateRole::Machine { .. }));
    let serving: BoxFuture<'_, ()> = match admit(api, role, purpose).await {
        Err(error) => {
            if error.status == 403 {
                api.audit(role, "connect to the Docker API", Some(&error.message));
            }
            Box::pin(port::reject(stream, error))
        }
        Ok(node) if purpose == Purpose::Docker && is_person => {
            Arc::clone(&node.endpoint).serve_guarded(stream, guard(&node))
        }
        Ok(node) if api.caller.is_some() => Arc::clone(&node.endpoint).serve_guarded_tunnel(
            stream,
            guard(&node),
            node.membership.engine_socket(),
        ),
        Ok(node) if purpose == Purpose::Docker => Arc::clone(&node.endpoint).serve(stream),
        Ok(node) => {
            let socket = node.membership.engine_socket();
            Box::pin(async move { port::serve_tunnel(stream, &socket).await })
        }
    };
    let revoked = async {
        sleep(RECHECK_INTERVAL).await;
        while admit(api, role, purpose).await.is_ok() {
            sleep(RECHECK_INTERVAL).await;
        }
    };
    tokio::select! {
        () = serving => None,
        () = revoked => None,
    }
}

async fn admit(api: &Api, role: &Role, purpose: Purpose) -> Result<Arc<Node>, ApiError> {
    let node = api.node().ok_or_else(|| ApiError::new(503, "this machine does not serve swarm mode"))?;
    api.check_serial().await.map_err(|reason| ApiError::new(403, reason))?;
    let user = api.user().await.map_err(|reason| ApiError::new(403, reason))?;
    let is_permitted = match role {
        _ if user.is_some() => true,
        Role::Known(CertificateRole::Admin) => true,
        Role::Known(CertificateRole::Machine { id, role: MemberRole::Manager }) => {
            node.membership.is_still_manager(id).await
        }
        _ => false,
    };
    if !is_permitted {
        return Err(ApiError::new(
            403,
            "this needs the certificate of an administrator or a manager of the cluster: see `rmachine env --swarm`",
        ));
    }
    if purpose == Purpose::Docker && !node.is_manager() {
        return Err(ApiError::new(
            503,
            "this machine is a worker: the cluster's Docker endpoint is on its managers",
        ));
    }
    Ok(node)
}

impl Node {
    /// Connects to the engine of a registered node. Only a manager can connect to another node.
    pub(crate) async fn connect_engine(&self, machine: &str) -> Result<Stream> {
        let membership = &self.membership;
        let record = timeout(STORE_TIMEOUT, membership.api.registry.machine(machine)).await;
        let registered = record.ok().and_then(|record| address_of(&record.ok()??));
        let address = registered.or_else(|| membership.managers.borrow().get(machine).copied());
        membership.connect_engine(machine, address).await
    }
}

impl Membership {
    /// Returns whether a machine is still a manager. Without a quorum, the last known list of managers is used. That is
    /// safe because no manager can be removed without a quorum.
    pub(super) async fn is_still_manager(&self, machine: &str) -> bool {
        if machine == self.api.machine {
            return self.api.signer().signs();
        }
        let is_listed = || self.managers.borrow().contains_key(machine);
        if !is_listed() {
            let _ = timeout(STORE_TIMEOUT, self.read_managers()).await;
        }
        is_listed()
            && !matches!(timeout(STORE_TIMEOUT, self.api.registry.is_removed(machine)).await, Ok(Ok(true)))
    }

    /// Connects to the engine of a node through the node's fleetd at `address`.
    async fn connect_engine(&self, machine: &str, address: Option<SocketAddr>) -> Result<Stream> {
        if machine == self.api.machine {
            return Ok(Box::new(
                UnixStream::connect(self.engine_socket()).await.context("its engine is down")?,
            ));
        }
        let address = address.context("it is down")?;
        let identity = self.api.identity().context("this node has no certificate")?;
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let stream =
            tokio_rustls::TlsConnector::from(identity.client).connect(address.ip().into(), stream).await?;
        // A machine reports its own address, and could report another's.
        let peer =
            stream.get_ref().1.peer_certificates().and_then(|chain| CertificateRole::of(chain.first()?));
        ensure!(
            matches!(peer, Some(CertificateRole::Machine { id, .. }) if id == machine),
            "another machine answers at {address}"
        );
        Ok(port::open_tunnel(Box::new(stream)).await?)
    }
}

pub(super) fn new(membership: &Arc<Membership>, control: &Control) -> Arc<Endpoint> {
    let membership = Arc::clone(membership);
    let control = control.clone();
    Endpoint::new(Arc::new(Nodes { membership, control, last: watch::Sender::default() }))
}

struct Nodes {
    membership: Arc<Membership>,
    control: Control,
    last: watch::Sender<LastRead>,
}

#[derive(Default)]
struct LastRead {
    addresses: BTreeMap<String, SocketAddr>,
    units: Reservations,
    settings: Vec<kv_client::KeyValue>,
}

impl Nodes {
    async fn read(&self) -> Result<()> {
        let (fleet, settings, synchronised) = tokio::join!(
            self.membership.api.registry.snapshot(),
            self.membership.cluster.client().get_prefix(SETTINGS),
            self.control.read(|_| Ok(())),
        );
        let fleet = fleet?;
        let settings = settings?;
        let () = synchronised?;
        self.last.send_modify(|last| {
            last.addresses
                .extend(fleet.machines.iter().filter_map(|(id, it)| Some((id.clone(), address_of(it)?))));
            last.units = View::new(fleet).for_swarm().reserved;
            last.settings = settings.kvs;
        });
        Ok(())
    }

    /// Returns the address of a member's fleetd. If that address has not been read from the store, assumes that the
    /// member's fleetd listens on the same port as this node's.
    fn address(&self, member: &Member) -> Option<SocketAddr> {
        let known = self.last.borrow().addresses.get(&member.id).copied();
        known.or_else(|| {
            Some(SocketAddr::new(member.host.parse().ok()?, self.membership.setup.address.port()))
        })
    }

    async fn try_claim(&self, name: &str) -> Result<Claim> {
        let client = self.membership.cluster.client();
        let lease = client.lease(CLAIM_TTL).await?;
        Ok(match client.try_lock(&format!("{NAMES}{name}"), &lease).await? {
            Some(_) => Claim::Held(Box::pin(async { drop(lease.revoke().await) })),
            None => Claim::Taken,
        })
    }
}

fn address_of(machine: &fleet_registry::MachineRecord) -> Option<SocketAddr> {
    machine.api.strip_prefix("https://")?.parse().ok()
}

impl Cluster for Nodes {
    fn refresh(&self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async { self.read().await.map_err(|error| format!("{error:#}")) })
    }

    fn members(&self) -> Vec<Member> {
        self.control.last_seen(|state| {
            Member::of_swarm(state, &self.last.borrow().units, &self.membership.api.machine)
        })
    }

    fn settings(&self) -> Result<Settings, String> {
        let mut settings = Settings::default();
        for pair in &self.last.borrow().settings {
            let [key, value] = [&pair.key, &pair.value].map(|bytes| String::from_utf8_lossy(bytes));
            let outcome = settings.set(key.trim_start_matches(SETTINGS), value.trim());
            outcome.map_err(|error| format!("the key {key} of the store: {error}"))?;
        }
        Ok(settings)
    }

    fn connect<'a>(&'a self, member: &'a Member) -> BoxFuture<'a, Result<Stream, String>> {
        let connecting = self.membership.connect_engine(&member.id, self.address(member));
        Box::pin(async { connecting.await.map_err(|error| format!("{error:#}")) })
    }

    fn claim<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Claim> {
        Box::pin(async { self.try_claim(name).await.unwrap_or(Claim::Unguarded) })
    }

    fn has_reported_volume(&self, machine: &str, name: &str) -> bool {
        self.control.has_reported_volume(machine, name)
    }
}
