//! What is known of machines that boot from the network: who may, how far each came, and the one-time
//! secrets. The inventory is a file that server and commands change in turns; time and randomness come in.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::net::Ipv4Addr;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use replace_file::Durability;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use crate::Mac;

/// Seconds from the script to the config: a kernel and an initramfs are loaded in between.
const SECRET_LIFE: u64 = 600;
/// Unapproved machines are forgotten when there are more.
const MAX_MACHINES: usize = 4096;
const HAS_PROFILE: &str = "has the config of its profile";

/// Everybody who asked.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inventory {
    /// By hardware address.
    pub machines: BTreeMap<Mac, Known>,
}

/// One machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Known {
    /// Its hardware address.
    pub mac: Mac,
    /// Its firmware's identity.
    pub uuid: Option<Uuid>,
    /// What it is to be called.
    pub name: Option<String>,
    /// Whether it may boot.
    pub approval: Approval,
    /// How far it came.
    pub progress: Progress,
    /// The address it was given.
    pub address: Option<Ipv4Addr>,
    /// When it was last heard of, in seconds since 1970.
    pub seen: u64,
    /// What it did then.
    pub did: String,
    /// The query of its request for a boot script: labels that select its group.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Why it cannot boot, whether it is approved or not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trouble: Option<String>,
    /// Whether it runs a script that asks again every few seconds until it is approved.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub held: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    secret: Option<Secret>,
    /// Entries of 0.4.0 and before have none, and keep their firmware's UUID as their id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    id: Option<Uuid>,
    /// The digest of the secret of its last boot, which is still good for reporting an installation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    spent: Option<String>,
    /// Set once it has reported an installation: the `install_again` of its group at that time, or empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) installed: Option<String>,
}

/// Whether a machine may boot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Approval {
    /// It may not.
    No,
    /// The next time.
    Once,
    /// Always.
    Always,
}

/// How far a machine came.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Progress {
    /// It asked and waits for approval.
    Discovered,
    /// It may boot.
    Approved,
    /// It received its boot script.
    Loading,
    /// It has its config.
    Configured,
    /// The cluster sees it.
    Joined,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Secret {
    sha256: String,
    until: u64,
}

/// Why a machine is not given its config.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    /// It is not approved.
    #[error("this machine is not approved")]
    Unapproved,
    /// It is another machine than the one that was heard of.
    #[error("this is another machine")]
    Foreign,
    /// The secret was used, ran out, or never was.
    #[error("this secret was used already, or is too old")]
    Spent,
}

impl Inventory {
    /// Reads the inventory, lets `work` change it, and writes it, under a lock.
    ///
    /// # Errors
    /// The file cannot be read, locked or written.
    pub fn update<T>(path: &Path, work: impl FnOnce(&mut Self) -> T) -> io::Result<T> {
        let lock = File::options()
            .create(true)
            .truncate(false)
            .write(true)
            .mode(0o600)
            .open(path.with_extension("lock"))?;
        lock.lock()?;
        let mut inventory = Self::read(path)?;
        let before = inventory.clone();
        let done = work(&mut inventory);
        if inventory != before {
            replace_file::replace(path, serde_json::to_vec_pretty(&inventory)?, 0o666, Durability::OldOrNew)?;
        }
        Ok(done)
    }

    /// The inventory as it is.
    ///
    /// # Errors
    /// It cannot be read, or is damaged.
    pub fn read(path: &Path) -> io::Result<Self> {
        match fs::read(path) {
            Ok(bytes) => Ok(serde_json::from_slice(&bytes)?),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(error),
        }
    }

    /// Takes notice of a machine that asks.
    pub fn hear(&mut self, mac: Mac, uuid: Option<Uuid>, now: u64) -> &mut Known {
        if self.machines.len() >= MAX_MACHINES && !self.machines.contains_key(&mac) {
            self.machines.retain(|_, known| known.approval != Approval::No);
        }
        let known = self.machines.entry(mac).or_insert_with(|| Known::new(mac));
        known.seen = now;
        known.uuid = known.uuid.or(uuid);
        (known.trouble, known.held) = (None, false);
        known
    }

    /// Lets a machine boot, whether it was heard of or not, and even if it is installed.
    pub fn approve(&mut self, mac: Mac, name: Option<String>, approval: Approval) {
        let known = self.machines.entry(mac).or_insert_with(|| Known::new(mac));
        known.approval = approval;
        known.installed = None;
        known.name = name.or(known.name.take());
        if known.progress == Progress::Discovered {
            known.progress = Progress::Approved;
        }
    }

    /// Gives a machine that may boot a new secret, and takes back the one before.
    ///
    /// # Errors
    /// It may not, or it is another one than was heard of under that address.
    pub fn give_secret(
        &mut self,
        mac: Mac,
        uuid: Option<Uuid>,
        random: [u8; 16],
        now: u64,
    ) -> Result<String, Refused> {
        let known = self.machines.get_mut(&mac).ok_or(Refused::Unapproved)?;
        if known.approval == Approval::No {
            return Err(Refused::Unapproved);
        }
        if uuid.is_some() && known.uuid.is_some() && uuid != known.uuid {
            return Err(Refused::Foreign);
        }
        known.uuid = known.uuid.or(uuid);
        let secret = hex::encode(random);
        known.secret = Some(Secret { sha256: digest(&secret), until: now + SECRET_LIFE });
        known.installed = None;
        known.did(Progress::Loading, "was told what to load", now);
        Ok(secret)
    }

    /// Notes that a machine got the config that its profile names by itself; that uses up an approval for once.
    pub fn served(&mut self, mac: Mac, now: u64) {
        if let Some(known) = self.machines.get_mut(&mac) {
            if known.approval == Approval::Once {
                known.approval = Approval::No;
            }
            known.did(Progress::Loading, HAS_PROFILE, now);
        }
    }

    /// The machine whose secret this is, which stays good.
    ///
    /// # Errors
    /// No machine has this secret.
    pub fn owner(&self, secret: &str, now: u64) -> Result<&Known, Refused> {
        let digest = digest(secret);
        let is_it = |known: &&Known| {
            known.secret.as_ref().is_some_and(|kept| kept.sha256 == digest && kept.until > now)
        };
        self.machines.values().find(is_it).ok_or(Refused::Spent)
    }

    /// Takes a secret for good; its machine gets its config this once.
    ///
    /// # Errors
    /// The secret is spent or expired.
    pub fn spend(&mut self, secret: &str, now: u64) -> Result<Known, Refused> {
        let mac = self.owner(secret, now)?.mac;
        let known = self.machines.get_mut(&mac).ok_or(Refused::Spent)?;
        known.spent = known.secret.take().map(|secret| secret.sha256);
        if known.approval == Approval::Once {
            known.approval = Approval::No;
        }
        known.did(Progress::Configured, "has its config", now);
        Ok(known.clone())
    }

    /// The machine that got its last config for this secret.
    pub(crate) fn booted_with(&mut self, secret: &str) -> Option<&mut Known> {
        let digest = Some(digest(secret));
        self.machines.values_mut().find(|known| known.spent == digest)
    }

    /// Notes the address that another DHCP server gave to a machine.
    pub(crate) fn locate(&mut self, mac: Mac, address: Ipv4Addr) {
        for known in self.machines.values_mut() {
            if known.mac == mac {
                known.address = Some(address);
            } else if known.address == Some(address) {
                known.address = None;
            }
        }
    }
}

impl Known {
    fn new(mac: Mac) -> Self {
        Self {
            mac,
            uuid: None,
            name: None,
            approval: Approval::No,
            progress: Progress::Discovered,
            address: None,
            seen: 0,
            did: "asked".into(),
            labels: BTreeMap::new(),
            trouble: None,
            held: false,
            secret: None,
            id: Some(id_of(mac)),
            spent: None,
            installed: None,
        }
    }

    /// What fleet and the journal call it.
    #[must_use]
    pub fn machine_id(&self) -> Uuid {
        let firmware = self.uuid.filter(|uuid| !uuid.is_nil());
        self.id.or(firmware).unwrap_or_else(|| id_of(self.mac))
    }

    /// Whether it has reported an installation, and is left to boot from its disk.
    #[must_use]
    pub fn is_installed(&self) -> bool {
        self.installed.is_some()
    }

    /// Whether its boot is complete: it has joined, or has the config of a profile that joins no cluster.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.progress == Progress::Joined || self.did == HAS_PROFILE
    }

    /// Notes that it came so far.
    pub fn did(&mut self, progress: Progress, what: &str, now: u64) {
        self.progress = progress;
        self.trouble = None;
        self.did = what.to_owned();
        self.seen = now;
    }
}

/// Boards of one model often share their firmware's UUID, but no two on a network share a hardware address.
fn id_of(mac: Mac) -> Uuid {
    let mut bytes = [0; 16];
    bytes.copy_from_slice(&Sha256::digest(mac.0)[..16]);
    Uuid::from_bytes(bytes)
}

fn digest(secret: &str) -> String {
    hex::encode(Sha256::digest(secret))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAC: Mac = Mac([2, 0, 0, 0, 0, 1]);

    #[test]
    fn boards_with_one_uuid_are_two_machines_and_stored_ones_keep_their_ids() {
        let uuid = Uuid::from_u128(7);
        let mut inventory = Inventory::default();
        let [first, second] = [MAC, Mac([2; 6])].map(|mac| inventory.hear(mac, Some(uuid), 0).machine_id());
        assert_ne!(first, second);
        let mut stored = serde_json::to_value(&inventory.machines[&MAC]).unwrap();
        assert_eq!(Known::deserialize(&stored).unwrap().machine_id(), first);
        stored.as_object_mut().unwrap().remove("id");
        assert_eq!(Known::deserialize(&stored).unwrap().machine_id(), uuid);
    }

    #[test]
    fn an_unknown_machine_is_noted_and_not_served() {
        let mut inventory = Inventory::default();
        assert_eq!(inventory.hear(MAC, None, 5).progress, Progress::Discovered);
        assert_eq!(inventory.give_secret(MAC, None, [1; 16], 6), Err(Refused::Unapproved));
    }

    #[test]
    fn a_secret_works_once_and_not_for_long() {
        let mut inventory = Inventory::default();
        let uuid = Some(Uuid::from_u128(7));
        inventory.hear(MAC, uuid, 0);
        inventory.approve(MAC, Some("metal1".into()), Approval::Always);
        let first = inventory.give_secret(MAC, uuid, [1; 16], 0).expect("approved");
        let second = inventory.give_secret(MAC, uuid, [2; 16], 0).expect("firmware asks twice");
        assert_eq!(inventory.spend(&first, 1).map(|known| known.mac), Err(Refused::Spent), "taken back");
        assert_eq!(inventory.spend(&second, 1).expect("good").name.as_deref(), Some("metal1"));
        assert_eq!(inventory.spend(&second, 1), Err(Refused::Spent), "used");
        let third = inventory.give_secret(MAC, uuid, [3; 16], 10).expect("it boots again");
        assert_eq!(inventory.spend(&third, 10 + SECRET_LIFE), Err(Refused::Spent), "too old");
        assert_eq!(inventory.give_secret(MAC, Some(Uuid::from_u128(8)), [4; 16], 0), Err(Refused::Foreign));
    }

    #[test]
    fn an_approval_for_once_is_used_up() {
        let mut inventory = Inventory::default();
        inventory.approve(MAC, None, Approval::Once);
        let secret = inventory.give_secret(MAC, None, [1; 16], 0).expect("approved");
        inventory.spend(&secret, 1).expect("good");
        assert_eq!(inventory.give_secret(MAC, None, [2; 16], 2), Err(Refused::Unapproved));
    }

    #[test]
    fn the_book_is_kept() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("pxe.json");
        Inventory::update(&path, |inventory| inventory.approve(MAC, None, Approval::Once)).expect("written");
        let read = Inventory::read(&path).expect("read");
        assert_eq!(read.machines[&MAC].approval, Approval::Once);
    }
}
