//! A DHCP lease, and the directory that keeps it over restarts and reboots.

use std::fs;
use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use replace_file::Durability;
use serde::{Deserialize, Serialize};

/// What a DHCP server granted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    /// The machine's address.
    pub address: Ipv4Addr,
    /// Length of the network's prefix.
    pub prefix: u8,
    /// Default route, if there is one.
    pub router: Option<Ipv4Addr>,
    /// Further routes.
    #[serde(default)]
    pub routes: Vec<LeaseRoute>,
    /// Name servers in the server's order.
    pub dns: Vec<Ipv4Addr>,
    /// Search domain.
    pub domain: Option<String>,
    /// Name that the server gives the machine.
    pub hostname: Option<String>,
    /// Time servers.
    pub ntp: Vec<Ipv4Addr>,
    /// The network's MTU.
    #[serde(default)]
    pub mtu: Option<u16>,
    /// The server that granted the lease.
    pub server: Ipv4Addr,
    /// When the lease was granted, in seconds since 1970 by the machine's clock.
    #[serde(default)]
    pub granted: u64,
    /// How long the lease lasts from the moment it was granted.
    pub duration: Duration,
    /// The time after which the lease is renewed.
    pub renew_after: Duration,
    /// The time after which the client tries to extend the lease with any server.
    pub rebind_after: Duration,
}

/// A lease with its search list. Its stored form can also be read as a plain [`Lease`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Grant {
    #[serde(flatten)]
    pub(crate) lease: Lease,
    #[serde(default)]
    pub(crate) search: Vec<String>,
}

impl From<Lease> for Grant {
    fn from(lease: Lease) -> Self {
        Self { lease, search: Vec::new() }
    }
}

/// A route that a DHCP server names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseRoute {
    /// The address of the destination network.
    pub destination: Ipv4Addr,
    /// The prefix length of the destination network.
    pub prefix: u8,
    /// The next hop, or 0.0.0.0 for a network on the link itself.
    pub gateway: Ipv4Addr,
}

impl Lease {
    /// Whether `address` is on the link itself.
    #[must_use]
    pub fn is_near(&self, address: Ipv4Addr) -> bool {
        let host = 32 - u32::from(self.prefix.min(32));
        (address.to_bits() ^ self.address.to_bits()).checked_shr(host).unwrap_or(0) == 0
    }

    /// Whether the lease is still valid at `now`, in seconds since 1970. A clock that has gone back does not invalidate
    /// the lease.
    #[must_use]
    pub fn holds_at(&self, now: u64) -> bool {
        now.saturating_sub(self.granted) < self.duration.as_secs()
    }

    /// Returns the lease's age at `now`, which is in seconds since 1970.
    #[must_use]
    pub fn age_at(&self, now: u64) -> Duration {
        Duration::from_secs(now.saturating_sub(self.granted))
    }
}

/// Keeps the last lease of each link in one directory, as `LINK.json`.
#[derive(Clone, Debug)]
pub struct LeaseStore {
    dir: PathBuf,
}

impl LeaseStore {
    /// Creates a store in `dir`. The directory is created when the first lease is saved.
    #[must_use]
    pub fn new(dir: &Path) -> Self {
        Self { dir: dir.to_owned() }
    }

    /// Loads the last lease of the link `name`. An unreadable file counts as no lease.
    #[must_use]
    pub fn load(&self, name: &str) -> Option<Lease> {
        self.load_grant(name).map(|grant| grant.lease)
    }

    pub(crate) fn load_grant(&self, name: &str) -> Option<Grant> {
        serde_json::from_slice(&fs::read(self.path(name)).ok()?).ok()
    }

    /// Saves `lease` without syncing, so that the boot does not wait for the disk. Losing the file in a power cut costs
    /// only a request to the server.
    pub fn save(&self, name: &str, lease: &Lease) -> io::Result<()> {
        self.save_grant(name, &lease.clone().into())
    }

    pub(crate) fn save_grant(&self, name: &str, grant: &Grant) -> io::Result<()> {
        fs::create_dir_all(&self.dir)?;
        replace_file::replace(&self.path(name), serde_json::to_vec(grant)?, 0o666, Durability::Unsynced)
    }

    /// Deletes the lease of the link `name`, after its server has revoked it.
    pub fn forget(&self, name: &str) {
        // A failure is harmless: the client would request the stale lease again, and the server would refuse it.
        let _ = fs::remove_file(self.path(name));
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{name}.json"))
    }
}
