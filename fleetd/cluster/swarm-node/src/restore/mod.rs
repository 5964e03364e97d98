//! Replaces the store of an rmachine cluster, for `cluster restore` and `cluster recover`. A recovery is a restore of
//! one manager's own data onto that manager alone.
//!
//! 1. The workstation reads the managers' present data and their [`Testimony`], and writes the [`corrections`] into the
//!    snapshot. No uncorrected data is ever served.
//! 2. It delivers the snapshot with a [`Request`] to every manager, to the [first](Request::is_first) one last. Until
//!    then nothing has changed, and from then on the workstation is not needed.
//! 3. The first manager replaces its store at once. Each of the others does so when it sees the request's id in
//!    another manager's store. A manager keeps its request on disk, and continues after a reboot ([`pending`]).
//!
//! The new store gets a quorum only when the old store has lost it, so the two never accept writes at the same time.

pub mod corrections;
pub mod keys;
pub mod pending;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use access_core::users::Users;
use serde::{Deserialize, Serialize};

use crate::hosted;
use crate::voters::url;

/// The directory on a manager that holds the request, its snapshot, and replaced stores.
pub const DIRECTORY: &str = "/var/lib/kv-restore";
/// The variable that names the snapshot from which kvd creates its state.
pub const SNAPSHOT_VARIABLE: &str = "ETCD_INITIAL_SNAPSHOT";
/// kvd's variables that would contradict [`Request::store_settings`].
pub const FORMER_VARIABLES: [&str; 2] = ["ETCD_DISCOVERY", "ETCD_BUMP_REVISION"];

/// The request to one manager to start a new store from a snapshot.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Request {
    /// The operation's id, in hexadecimal digits. It is also the new store's token, so that no member of the old store
    /// can talk to the new store.
    pub id: String,
    /// The name of the manager that gets this request.
    pub name: String,
    /// The addresses of the new store's members, by name.
    pub members: BTreeMap<String, Ipv4Addr>,
    /// Whether this manager begins without waiting for another.
    pub is_first: bool,
    /// Whether the workstation has a copy of the data that is replaced. If not, the manager never deletes that data.
    pub is_copied: bool,
    /// The signed revocation lists that match the snapshot, in PEM.
    pub revocations: String,
    /// The users in the snapshot.
    pub users: Users,
}

impl Request {
    /// Returns where the manager keeps the snapshot until the new store serves.
    #[must_use]
    pub fn snapshot(&self) -> PathBuf {
        Path::new(DIRECTORY).join(format!("{}.db", self.id))
    }

    /// Returns where the manager moves the store that this request replaces.
    #[must_use]
    pub fn replaced(&self) -> PathBuf {
        Path::new(DIRECTORY).join(format!("replaced-{}", self.id))
    }

    /// Returns the assignments that make kvd bootstrap the new store. Its other settings stay.
    #[must_use]
    pub fn store_settings(&self) -> Vec<String> {
        let peer_url = |address: &Ipv4Addr| url(hosted::ports((*address).into()).peers);
        let members: Vec<String> =
            self.members.iter().map(|(name, address)| format!("{name}={}", peer_url(address))).collect();
        let own = self.members.get(&self.name).map(peer_url).unwrap_or_default();
        vec![
            format!("ETCD_NAME={}", self.name),
            format!("ETCD_INITIAL_ADVERTISE_PEER_URLS={own}"),
            format!("ETCD_INITIAL_CLUSTER={}", members.join(",")),
            "ETCD_INITIAL_CLUSTER_STATE=new".to_owned(),
            format!("ETCD_INITIAL_CLUSTER_TOKEN={}", self.id),
            format!("{SNAPSHOT_VARIABLE}={}", self.snapshot().display()),
        ]
    }
}

/// What a machine knows of revocations apart from its store. These files outlive a damaged store, and may be newer than
/// the store of a manager that was off.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct Testimony {
    /// The machine's copy of the users.
    pub users: Users,
    /// A manager's revocation lists, in PEM.
    pub revocations: String,
    /// The names of the machine's files that could not be read, so that what they held is missing here.
    pub damaged: Vec<String>,
}

impl Testimony {
    /// The name of the file with the users, among a machine's keys.
    pub const USERS: &str = "users.json";
    /// The name of the file with the revocation lists.
    pub const REVOCATIONS: &str = "crl.pem";

    /// Builds a testimony from a machine's files. `read` returns a file's text, or `None` if there is no such file.
    pub fn of<E>(read: impl Fn(&str) -> Result<Option<String>, E>) -> Self {
        let mut testimony = Self::default();
        match read(Self::USERS).map(|text| text.map(|text| serde_json::from_str(&text))) {
            Ok(None) => {}
            Ok(Some(Ok(users))) => testimony.users = users,
            Ok(Some(Err(_))) | Err(_) => testimony.damaged.push(Self::USERS.to_owned()),
        }
        let revocations = read(Self::REVOCATIONS);
        if !revocations.as_ref().is_ok_and(|text| text.as_deref().is_none_or(is_intact)) {
            testimony.damaged.push(Self::REVOCATIONS.to_owned());
        }
        testimony.revocations = revocations.ok().flatten().unwrap_or_default();
        testimony
    }

    /// Returns the serial numbers in those revocation lists that can be read.
    fn revoked_serials(&self) -> BTreeSet<String> {
        lists(&self.revocations).flatten().flatten().collect()
    }
}

/// Returns the serial numbers of each revocation list in `pem`, or `None` for a list that is damaged.
fn lists(pem: &str) -> impl Iterator<Item = Option<Vec<String>>> {
    pem.split_inclusive("-----END X509 CRL-----").filter(|text| !text.trim().is_empty()).map(|text| {
        let (_, block) = x509_parser::pem::parse_x509_pem(text.as_bytes()).ok()?;
        let (_, list) = x509_parser::parse_x509_crl(&block.contents).ok()?;
        Some(list.iter_revoked_certificates().map(|it| hex::encode(it.raw_serial())).collect())
    })
}

fn is_intact(pem: &str) -> bool {
    !pem.trim().is_empty() && lists(pem).all(|list| list.is_some())
}

/// The value of [`keys::ORIGIN`]: the operation that started the present store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Origin {
    /// The id of the operation's requests.
    pub id: String,
    /// The checksum of the snapshot before its corrections, in hexadecimal digits.
    pub source: String,
}

impl Origin {
    /// Reads the origin from the connected member, which needs no quorum. Returns `None` if the store was never
    /// replaced.
    ///
    /// # Errors
    /// Fails if the member does not answer.
    pub async fn read(client: &kv_client::Client) -> anyhow::Result<Option<Self>> {
        crate::cluster::Cluster(client.clone()).get_local(keys::ORIGIN).await
    }
}

/// Removes the floating addresses from a backup.
pub fn remove_floating_addresses(snapshot: &mut kv_snapshot::Snapshot) -> std::io::Result<()> {
    for address in snapshot.get_prefix(floating_core::PREFIX)? {
        snapshot.delete(String::from_utf8_lossy(&address.key).into_owned())?;
    }
    Ok(())
}
