//! Provides this machine's id, name and address, and records its progress towards joining the cluster.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::path::Path;

use anyhow::{Context as _, Result, bail};
use discovery_core::Peer;
use serde::{Deserialize, Serialize};
use swarm_node::hosted::keys::Keys;

use crate::survey::{Answer, PORT};
use crate::{REQUEST_TIMEOUT, Settings};

const RECORD: &str = "/var/lib/fleet/discovery.json";

/// The discovery state that survives a restart. Each step saves this state as its last action, so an interrupted step
/// is repeated.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Machine {
    pub(crate) peer: Peer,
    pub(crate) name: String,
    pub(crate) stage: Stage,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Stage {
    /// The machine is not in a cluster.
    Searching,
    /// The machine has a worker's certificate, and has yet to start fleetd.
    Joining,
    /// The machine has created the CA, and has yet to start the store and fleetd.
    Bootstrapping,
    /// The machine waits for enough workers to choose the other managers from.
    Choosing,
    /// These machines are still to be promoted.
    Promoting(Vec<String>),
    /// Discovery is over, and does not resume even if the machine is removed from the cluster.
    Done,
}

impl Machine {
    pub(crate) fn load() -> Result<Option<Self>> {
        let failed = || format!("could not read {RECORD}");
        match fs::read(RECORD) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            bytes => serde_json::from_slice(&bytes.with_context(failed)?).with_context(failed),
        }
    }

    /// Gives the host a unique id and name. The firmware's UUID is not used as the id, because several machines may
    /// share it, and because a wiped machine must not be mistaken for the member that it was before.
    pub(crate) async fn create(settings: &Settings) -> Result<Self> {
        let address = own_address(settings).await?;
        let has_disk = has_disk()?;
        let id = if has_disk {
            hex::encode(rand::random::<[u8; 16]>())
        } else {
            // A diskless machine derives its ID, so that it returns as the same worker after each boot.
            let text = format!("{} {address}", settings.cluster);
            hex::encode(&ring::digest::digest(&ring::digest::SHA256, text.as_bytes()).as_ref()[..16])
        };
        // Several machines may have got the same name from DHCP or from the config, but names in a cluster must be
        // unique.
        let given = nix::unistd::gethostname()?.to_string_lossy().into_owned();
        let stem = given.split('.').next().filter(|label| *label != "localhost").unwrap_or(&settings.cluster);
        let name = format!("{stem:.56}-{id:.6}");
        write("/etc/machine-id", &format!("{id}\n"))?;
        write("/etc/hostname", &format!("{name}\n"))?;
        nix::unistd::sethostname(&name).context("could not set the host name")?;
        let machine = Self { peer: Peer::new(id, address, has_disk), name, stage: Stage::Searching };
        machine.save().map(|()| machine)
    }

    pub(crate) fn save(&self) -> Result<()> {
        write(RECORD, &serde_json::to_string(self)?)
    }

    pub(crate) fn certificate_names(&self) -> [String; 5] {
        [&self.name, &self.peer.address.to_string(), "localhost", "127.0.0.1", "::1"].map(str::to_owned)
    }

    pub(crate) fn answer(&self) -> Answer {
        let mut peer = self.peer.clone();
        let mut is_manager = false;
        // fleetd may have changed the role or the CA since the machine joined.
        if let (Some(cluster), Ok(credentials)) = (&mut peer.cluster, Keys::default().load()) {
            *cluster = swarm_node::fingerprint(&credentials.issuer);
            is_manager = credentials.issuer_key.is_some();
        }
        let host_key = fs::read_to_string("/etc/ssh/ssh_host_ed25519_key.pub").unwrap_or_default();
        Answer { peer, name: self.name.clone(), is_manager, host_key }
    }
}

/// Returns this machine's address. If the settings list one of this host's addresses, that address is used. Otherwise,
/// the result is the source address with which the host reaches the listed machines or the token service.
pub(crate) async fn own_address(settings: &Settings) -> Result<Ipv4Addr> {
    // Connecting a UDP socket sends nothing; it only looks up the route.
    let source_for = |address: &Ipv4Addr| {
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
        socket.connect((*address, PORT)).and_then(|()| socket.local_addr()).ok().map(|own| own.ip())
    };
    if let Some(own) = settings.addresses.iter().find(|address| UdpSocket::bind((**address, 0)).is_ok()) {
        return Ok(*own);
    }
    let source = match (settings.addresses.iter().find_map(source_for), &settings.token) {
        (Some(source), _) => source,
        (None, Some(token)) => {
            let (host, port) = token.endpoint()?;
            let failed = || format!("the token service at {host}:{port} does not answer");
            let stream = tokio::time::timeout(REQUEST_TIMEOUT, net_transport::dial::tcp(&host, port)).await;
            stream.with_context(failed)?.with_context(failed)?.local_addr()?.ip()
        }
        (None, None) => bail!("this machine has no route to any listed address"),
    };
    match source {
        IpAddr::V4(address) => Ok(address),
        IpAddr::V6(_) => bail!("the token service is reached by IPv6, but members need IPv4 addresses"),
    }
}

/// Returns whether `/var` is on a disk. Without a disk, the image keeps it in memory.
fn has_disk() -> Result<bool> {
    let mounts = fs::read_to_string("/proc/mounts").context("could not read /proc/mounts")?;
    Ok(!mounts.lines().any(|mount| mount.split(' ').skip(1).take(2).eq(["/var", "tmpfs"])))
}

/// Replaces a file that holds no secret.
fn write(path: impl AsRef<Path>, text: &str) -> Result<()> {
    let path = path.as_ref();
    let directory = path.parent().map_or(Ok(()), fs::create_dir_all);
    directory
        .and_then(|()| fleet_join::write_durably(path, text.as_bytes(), 0o644))
        .with_context(|| format!("could not write {}", path.display()))
}
