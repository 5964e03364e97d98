//! The persistent state of a standalone node. It consists of `node.json` and two files about the node's addresses.
//! Managers also have `store/` and `crl.pem`.
//!
//! `node.json` is replaced as a whole, and its presence makes the host a node. The daemons read their keys from copies
//! in the run directory, which is in memory, so that a locked manager has no unencrypted keys on its disk.

use std::fs::{self, DirBuilder};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use fleet_join::{Authority, Joined, MemberRole};
use serde::{Deserialize, Serialize};

use crate::address::Addresses;
use crate::record::TrustReport;
use crate::{Key, fingerprint};

const FORMAT: u32 = 1;
const PURPOSE: &str = "the node's state";

/// A standalone node.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeState {
    /// The node id, which is also the machine id.
    pub id: String,
    pub addresses: Addresses,
    /// Where the store served clients when it was last reached.
    pub stores: Vec<SocketAddr>,
    /// kvd's `--initial-cluster`, once this node is a member of the store.
    pub initial_cluster: Option<String>,
    pub credentials: Credentials,
}

/// Certificates and keys, in PEM form.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credentials {
    pub role: MemberRole,
    pub roots: Vec<String>,
    /// The root that signed `certificate`. Managers have its key.
    pub issuer: String,
    pub certificate: String,
    pub key: String,
    pub issuer_key: Option<String>,
}

impl Credentials {
    /// Builds credentials from the result of a join or a renewal.
    #[must_use]
    pub fn new(joined: Joined, roots: Vec<String>) -> Self {
        let Joined { authority: issuer, certificate, key, role, authority_key: issuer_key } = joined;
        Self { role, roots, issuer, certificate, key, issuer_key }
    }

    /// Signs a new certificate for a manager if the current certificate is outside its validity period or does not name
    /// `address`. The usual renewal cannot work in those cases, because the store would reject the manager.
    pub fn revived(&self, id: &str, address: Option<IpAddr>) -> Result<Option<Self>> {
        let (_, pem) = x509_parser::pem::parse_x509_pem(self.certificate.as_bytes())?;
        let names = fleet_join::names_of(&pem.contents);
        match address.filter(|address| !names.iter().any(|name| name.parse() == Ok(*address))) {
            Some(address) => self.signed_for(id, &[address.to_string(), "127.0.0.1".to_owned()]),
            None if pem.parse_x509()?.validity().is_valid() => Ok(None),
            None => self.signed_for(id, &names),
        }
    }

    /// Signs a manager's next certificate for `names`, with the same lifetime as its current certificate. Returns
    /// `None` on a worker.
    pub(crate) fn signed_for(&self, id: &str, names: &[String]) -> Result<Option<Self>> {
        let (MemberRole::Manager, Some(key)) = (self.role, &self.issuer_key) else { return Ok(None) };
        let (_, pem) = x509_parser::pem::parse_x509_pem(self.certificate.as_bytes())?;
        let certificate = pem.parse_x509()?;
        let validity = certificate.validity();
        let life = validity.not_after.to_datetime() - validity.not_before.to_datetime();
        let joined =
            crate::certify(&Authority::load(&self.issuer, key)?, id, names, life.max(time::Duration::HOUR))?;
        Ok(Some(Self::new(joined, self.roots.clone())))
    }

    /// All roots as one file, the issuer first.
    pub(crate) fn bundle(&self) -> String {
        self.roots
            .iter()
            .filter(|root| **root != self.issuer)
            .fold(self.issuer.clone(), |all, root| all + root)
    }

    /// Returns the trust report that a root rotation waits for.
    #[must_use]
    pub fn report(&self) -> TrustReport {
        TrustReport {
            roots: self.roots.iter().map(|it| fingerprint(it)).collect(),
            issuer: fingerprint(&self.issuer),
        }
    }
}

/// The content of `node.json`, apart from its `format` field.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Stored {
    /// The unencrypted state, used without autolock.
    Plain(Box<NodeState>),
    /// The state, sealed under the unlock key.
    Locked(String),
}

#[derive(Serialize, Deserialize)]
struct Versioned<T> {
    format: u32,
    node: T,
}

/// Opens [`Stored::Locked`]; `None` with the wrong key.
#[must_use]
pub fn unlock(sealed: &str, key: &Key) -> Option<NodeState> {
    serde_json::from_str(&key.open_text(PURPOSE, sealed).ok()?).ok()
}

/// The two directories of a standalone node. Errors name the file.
#[derive(Clone, Debug)]
pub struct Directories {
    /// The persistent directory, below the engine's data root.
    pub state: PathBuf,
    /// The runtime directory, below the engine's exec root.
    pub run: PathBuf,
}

impl Directories {
    /// Reads `node.json`; `None` outside a swarm.
    pub fn load(&self) -> Result<Option<Stored>> {
        let path = self.state.join("node.json");
        let bytes = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.with_context(|| format!("could not read {}", path.display()))?,
        };
        let damaged =
            || format!("{} is damaged; restore it, or run `docker swarm leave --force`", path.display());
        let Versioned::<Option<serde_json::Value>> { format, node } =
            serde_json::from_slice(&bytes).with_context(damaged)?;
        if format > FORMAT {
            bail!(
                "{} has format {format}, this release knows up to {FORMAT}: use a newer one",
                path.display()
            );
        }
        serde_json::from_value(node.unwrap_or_default()).map(Some).with_context(damaged)
    }

    /// Writes `node.json`, sealed if there is an unlock key.
    pub fn save(&self, state: &NodeState, unlock_key: Option<&Key>) -> Result<()> {
        let node = match unlock_key {
            Some(key) => Stored::Locked(key.seal_text(PURPOSE, &serde_json::to_string(state)?)),
            None => Stored::Plain(Box::new(state.clone())),
        };
        write_secret(
            &self.state.join("node.json"),
            &serde_json::to_string_pretty(&Versioned { format: FORMAT, node })?,
        )
    }

    /// A file that [`Directories::expose`] writes: `ca.pem`, `identity.pem` or `ca-key.pem`.
    #[must_use]
    pub fn tls(&self, name: &str) -> PathBuf {
        self.run.join("tls").join(name)
    }

    /// The list of revoked certificates that kvd reads.
    #[must_use]
    pub fn revocations(&self) -> PathBuf {
        self.state.join("crl.pem")
    }

    pub(crate) fn address_choice(&self) -> PathBuf {
        self.state.join(".address-choice.json")
    }

    /// Returns the path of the file that [`note_local`](crate::relocation::note_local) writes.
    #[must_use]
    pub fn local_addresses(&self) -> PathBuf {
        self.state.join(".local-addresses")
    }

    /// kvd's data directory.
    #[must_use]
    pub fn store(&self) -> PathBuf {
        self.state.join("store")
    }

    /// Puts the credentials where the daemons read them.
    pub fn expose(&self, credentials: &Credentials) -> Result<()> {
        let Credentials { certificate, key, issuer_key, .. } = credentials;
        write(&self.tls("ca.pem"), &credentials.bundle())?;
        write(&self.tls("identity.pem"), &format!("{certificate}{key}"))?;
        match issuer_key {
            Some(key) => write(&self.tls("ca-key.pem"), key),
            None => remove(&self.tls("ca-key.pem")),
        }
    }

    /// Removes the copies of the credentials.
    pub fn conceal(&self) -> Result<()> {
        remove(&self.run.join("tls"))
    }

    /// Removes the files that only a manager has.
    pub fn erase_store(&self) -> Result<()> {
        remove(&self.store()).and(remove(&self.revocations()))
    }

    /// Removes all files of the node. Files that dockerd left in the same directory are kept.
    pub fn erase(&self) -> Result<()> {
        erase(&self.state.join("node.json"))?;
        self.erase_store().and(self.conceal()).and(remove(&self.run.join("units")))?;
        remove(&self.run.join("fleet.sock"))
            .and(remove(&self.address_choice()))
            .and(remove(&self.local_addresses()))?;
        let _ = fs::remove_dir(&self.state);
        Ok(())
    }
}

/// Replaces a file that only its owner may read, and creates its directory.
pub fn write(path: &Path, text: &str) -> Result<()> {
    write_by(path, || fleet_join::write_durably(path, text.as_bytes(), 0o600))
}

/// Replaces a file as [`write`] does, and overwrites the keys that it held.
pub(crate) fn write_secret(path: &Path, text: &str) -> Result<()> {
    write_by(path, || fleet_join::write_secret(path, text.as_bytes()))
}

fn write_by(path: &Path, replace: impl FnOnce() -> io::Result<()>) -> Result<()> {
    let created = path.parent().map_or(Ok(()), |it| DirBuilder::new().recursive(true).mode(0o700).create(it));
    created.and_then(|()| replace()).with_context(|| format!("could not write {}", path.display()))
}

/// Removes a file or a directory that holds keys, and overwrites them.
pub(crate) fn erase(path: &Path) -> Result<()> {
    fleet_join::erase(path).with_context(|| format!("could not erase {}", path.display()))
}

pub(crate) fn remove(path: &Path) -> Result<()> {
    match if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) } {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.with_context(|| format!("could not remove {}", path.display())),
    }
}
