//! The inventory of machines that boot from the network: their approval, their progress and their one-time secrets. The
//! server and the commands change its file under a lock. Time and randomness are passed in.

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

/// The lifetime of a secret in seconds. It must cover loading the kernel and the initramfs.
const SECRET_LIFE: u64 = 600;
/// The number of machines beyond which unapproved machines are forgotten.
const MAX_MACHINES: usize = 4096;
const HAS_PROFILE: &str = "has the config of its profile";

/// All machines that have requested a boot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inventory {
    /// The machines by MAC address.
    pub machines: BTreeMap<Mac, Known>,
}

/// A machine in the inventory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Known {
    /// The machine's MAC address.
    pub mac: Mac,
    /// The UUID that the machine's firmware reports.
    pub uuid: Option<Uuid>,
    /// The name to give the machine.
    pub name: Option<String>,
    /// Whether the machine may boot.
    pub approval: Approval,
    /// How far the machine's boot has progressed.
    pub progress: Progress,
    /// The address that the machine was given.
    pub address: Option<Ipv4Addr>,
    /// The time of the machine's last request, in seconds since 1970.
    pub seen: u64,
    /// A description of the machine's last request.
    pub did: String,
    /// The parameters of the machine's request for a boot script, which select its group.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Why the machine cannot boot, regardless of its approval.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trouble: Option<String>,
    /// Whether the machine runs a script that retries every few seconds until it is approved.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub held: bool,
    /// Whether only `--any` or a group has approved the machine, and it has not joined the cluster since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    provisional: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    secret: Option<Secret>,
    /// The machine's id. Entries from 0.4.0 and earlier have none, and use their firmware's UUID instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    id: Option<Uuid>,
    /// The digest of the secret that the last boot has spent. That secret can still be used to report a finished
    /// installation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    spent: Option<String>,
    /// The value (possibly empty) that the group's `install_again` had when the machine reported its installation.
    /// `None` if the machine has not reported an installation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) installed: Option<String>,
}

/// Whether a machine may boot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Approval {
    /// The machine may not boot.
    No,
    /// The machine may boot once.
    Once,
    /// The machine may always boot.
    Always,
}

/// How far a machine's boot has progressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Progress {
    /// The machine has requested a boot and waits for approval.
    Discovered,
    /// The machine may boot.
    Approved,
    /// The machine has received its boot script.
    Loading,
    /// The machine has received its config.
    Configured,
    /// The machine has joined the cluster.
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
    /// The machine is not approved.
    #[error("this machine is not approved")]
    Unapproved,
    /// The request comes from a different machine than the recorded one.
    #[error("this is another machine")]
    Foreign,
    /// The secret is used, expired or unknown.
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

    /// Reads the inventory from its file.
    ///
    /// # Errors
    /// The file cannot be read, or is damaged.
    pub fn read(path: &Path) -> io::Result<Self> {
        match fs::read(path) {
            Ok(bytes) => Ok(serde_json::from_slice(&bytes)?),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(error),
        }
    }

    /// Records a machine's request.
    pub fn hear(&mut self, mac: Mac, uuid: Option<Uuid>, now: u64) -> &mut Known {
        if self.machines.len() >= MAX_MACHINES && !self.machines.contains_key(&mac) {
            self.machines.retain(|_, known| known.approval != Approval::No);
        }
        let known = self.machines.entry(mac).or_insert_with(|| Known::new(mac));
        known.seen = now;
        known.uuid = known.uuid.or(uuid);
        known.trouble = None;
        known.held = false;
        known
    }

    /// Approves a machine, even if it is unknown so far or installed already.
    pub fn approve(&mut self, mac: Mac, name: Option<String>, approval: Approval) {
        let known = self.machines.entry(mac).or_insert_with(|| Known::new(mac));
        known.approval = approval;
        known.provisional = false;
        known.installed = None;
        known.name = name.or(known.name.take());
        if known.progress == Progress::Discovered {
            known.progress = Progress::Approved;
        }
    }

    /// Approves a waiting machine if the server's settings admit it, and takes that approval back once they no longer
    /// do. A machine that has joined or was installed keeps its approval, since it needs the server to come up again.
    pub(crate) fn follow_settings(&mut self, mac: Mac, is_admitted: bool) {
        let Some(known) = self.machines.get_mut(&mac) else { return };
        if is_admitted && known.approval == Approval::No && known.progress == Progress::Discovered {
            known.approval = Approval::Always;
            known.progress = Progress::Approved;
            known.provisional = true;
            known.installed = None;
        } else if !is_admitted && known.provisional && !known.is_installed() {
            known.approval = Approval::No;
            known.progress = Progress::Discovered;
            known.provisional = false;
            known.secret = None;
        }
    }

    /// Gives an approved machine a new secret, and revokes the previous secret.
    ///
    /// # Errors
    /// The machine is not approved, or differs from the machine recorded for that MAC address.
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

    /// Records that a machine got the config that its profile names. This uses up a one-time approval.
    pub fn served(&mut self, mac: Mac, now: u64) {
        if let Some(known) = self.machines.get_mut(&mac) {
            if known.approval == Approval::Once {
                known.approval = Approval::No;
            }
            known.did(Progress::Loading, HAS_PROFILE, now);
        }
    }

    /// Returns the machine that owns this secret, without spending the secret.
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

    /// Spends a secret and returns its machine, which may then get its config once.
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

    /// Returns the machine that used this secret to fetch its latest config.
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
            provisional: false,
            secret: None,
            id: Some(id_of(mac)),
            spent: None,
            installed: None,
        }
    }

    /// Returns the machine's id in fleet and in the journal.
    #[must_use]
    pub fn machine_id(&self) -> Uuid {
        let firmware = self.uuid.filter(|uuid| !uuid.is_nil());
        self.id.or(firmware).unwrap_or_else(|| id_of(self.mac))
    }

    /// Whether the machine has reported an installation, and is left to boot from its disk.
    #[must_use]
    pub fn is_installed(&self) -> bool {
        self.installed.is_some()
    }

    /// Returns whether the machine's boot is complete: it has joined the cluster, or has received the config of a
    /// profile that joins no cluster.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.progress == Progress::Joined || self.did == HAS_PROFILE
    }

    /// Records the machine's progress.
    pub fn did(&mut self, progress: Progress, what: &str, now: u64) {
        self.progress = progress;
        self.provisional &= progress != Progress::Joined;
        self.trouble = None;
        self.did = what.to_owned();
        self.seen = now;
    }
}

/// Derives a machine's id from its MAC address. The firmware's UUID is unsuitable, since boards of one model often
/// share it.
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
