//! Proves which machine is at an address: by the id in its cluster certificate, or by its pinned ssh host key.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use fleet_join::CertificateRole;
use machine_control::context::Context;
use machine_control::machine::Machine;
use machine_control::{ssh, tasks};
use machine_core::files::KNOWN_HOSTS;
use machine_core::ports::FLEET_PORT;
use machine_ssh::{HostKey, Session, Target};
use net_tls::Tls;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

/// The connect timeout, which allows for one lost SYN. It can be this short because the kernel accepts a connection
/// however busy the daemon is.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1500);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// A member, as its certificate describes it.
pub(super) struct Holder {
    pub(super) id: String,
    pub(super) names: Vec<String>,
}

/// Returns the id in a machine's cluster certificate.
pub(super) fn id_of(machine: &Machine) -> String {
    machine.capabilities().fleet_id
}

pub(super) fn is_at(context: &Context, machine: &Machine, address: Ipv4Addr) -> bool {
    match holder(context, machine, (address, FLEET_PORT).into()) {
        Some(holder) => holder.id == id_of(machine),
        None => log_in(machine, address).is_some(),
    }
}

/// Returns the member of this machine's cluster whose fleetd listens at an address.
pub(super) fn holder(context: &Context, machine: &Machine, address: SocketAddr) -> Option<Holder> {
    let ca = context.store.cluster(machine.record.host_options.cluster.as_ref()?).join("ca.pem");
    let connector = TlsConnector::from(Tls::from_files(&ca, None, None).ok()?.for_protocol(b"http/1.1"));
    tasks::runtime().ok()?.block_on(async {
        let stream = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await.ok()?.ok()?;
        // Verify against 127.0.0.1, which every member's certificate contains. The real address may be missing, because
        // a worker needs a quorum to get a certificate for a new address.
        let handshake = connector.connect(Ipv4Addr::LOCALHOST.into(), stream);
        let stream = timeout(HANDSHAKE_TIMEOUT, handshake).await.ok()?.ok()?;
        let certificate = stream.get_ref().1.peer_certificates()?.first()?;
        let CertificateRole::Machine { id, .. } = CertificateRole::of(certificate)? else { return None };
        Some(Holder { id, names: fleet_join::names_of(certificate) })
    })
}

/// Logs in to the machine over ssh at `address`, to verify its pinned host key. Returns `None` if the login fails or no
/// host key is pinned.
fn log_in(machine: &Machine, address: Ipv4Addr) -> Option<()> {
    let endpoint = machine.driver.ssh()?;
    let known_hosts = std::fs::read_to_string(machine.place.dir.join(KNOWN_HOSTS)).ok()?;
    let target = Target {
        address: (address, endpoint.port).into(),
        user: endpoint.user,
        private_key: std::fs::read_to_string(ssh::key_path(machine).ok()?).ok()?,
        host_key: Some(HostKey::from_known_hosts(&known_hosts).ok()?),
        limit: HANDSHAKE_TIMEOUT,
    };
    tasks::runtime().ok()?.block_on(async {
        let session = Session::connect(&target).await;
        session.inspect_err(|error| tracing::debug!(%error, "machine not confirmed")).ok()?.close().await;
        Some(())
    })
}
