//! Finds the disk that holds the old system, beneath any partitions, LVM, RAID and encryption, and determines how our
//! kernel can identify that disk.
//!
//! Two kernels may number disks differently, so a device name does not identify a disk across the kexec.

use std::collections::BTreeSet;
use std::fmt;

use install_api::takeover::Drivers;
use serde::{Deserialize, Serialize};

use crate::facts::modules;
use crate::{Facts, Obstacle};

const SYSTEM_MOUNTS: [&str; 4] = ["/", "/boot", "/boot/efi", "/efi"];
const NAME_IT: &str = "name the whole disk that the firmware boots from with `--hostos-disk`";

/// A whole disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Disk {
    name: String,
    size: u64,
    /// The digest of the disk's first two sectors, which hold the id of its partition table.
    head: String,
    serial: String,
    modules: Vec<String>,
}

/// The disk to erase, and what the user should know about it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Choice {
    /// The disk to erase.
    pub disk: Disk,
    /// The mount points of the filesystems that are wholly or partly on the disk.
    pub mounts: Vec<String>,
    /// The old system's other disks. The firmware might still boot the old system from one of them.
    pub others: Vec<String>,
}

/// Chooses the `named` disk, such as `/dev/sda`, or else the only disk that holds the old system.
pub fn choose(facts: &Facts, named: Option<&str>) -> Result<Choice, Obstacle> {
    let all = all(facts);
    let mounts_on = |disk: &Disk| -> Vec<String> {
        let is_on_it =
            |[_, number, source]: &[&str; 3]| devices_below(facts, number, source).contains(&*disk.name);
        facts.rows("mount").filter(is_on_it).map(|[target, ..]| target.to_owned()).collect()
    };
    let holds_system =
        |disk: &&Disk| mounts_on(disk).iter().any(|target| SYSTEM_MOUNTS.contains(&target.as_str()));
    let of_system: Vec<&Disk> = all.iter().filter(holds_system).collect();
    let unknown = |problem: &str| Obstacle::new(format!("{problem}; the server has {}", list(&all)), NAME_IT);
    let disk = match (named, of_system.as_slice()) {
        (Some(named), _) => {
            let found = all.iter().find(|disk| disk.path() == named);
            found.ok_or_else(|| unknown(&format!("{named} is not a whole disk")))?
        }
        (None, [only]) => only,
        (None, []) => return Err(unknown("no disk is known to hold the running system")),
        (None, several) => {
            return Err(Obstacle::new(format!("the system is on several disks: {}", list(several)), NAME_IT));
        }
    };
    disk.find_again(facts)?;
    let others = of_system.iter().filter(|other| other.name != disk.name).map(|other| other.path());
    Ok(Choice { disk: disk.clone(), mounts: mounts_on(disk), others: others.collect() })
}

impl Disk {
    /// Returns the disk's device path under the kernel that reported it.
    #[must_use]
    pub fn path(&self) -> String {
        format!("/dev/{}", self.name)
    }

    /// Finds this disk in the facts of another boot, and fails if the match is uncertain.
    pub fn find_again(&self, facts: &Facts) -> Result<Self, Obstacle> {
        let mut found = all(facts);
        found.retain(|other| {
            other.size == self.size && other.head == self.head && other.serial == self.serial
        });
        match found.as_slice() {
            [only] => Ok(only.clone()),
            [] => Err(Obstacle::new(
                format!("our system does not find {self}; it has {}", list(&all(facts))),
                "if a driver is missing, name a `metal` image with `--hostos-image`",
            )),
            twins => Err(Obstacle::new(
                format!("these disks cannot be told apart: {}", list(twins)),
                "detach all but one of them for the installation",
            )),
        }
    }

    /// Returns the kernel drivers that are needed to boot from this disk but are missing from a release's `drivers`.
    #[must_use]
    pub fn missing_drivers(&self, drivers: &Drivers) -> Vec<String> {
        let lacking = self.modules.iter().filter(|module| !drivers.boot.contains(*module));
        lacking.map(|module| format!("{module} for {}", self.path())).collect()
    }
}

impl fmt::Display for Disk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.serial.is_empty() { "" } else { ", " };
        write!(f, "{} ({:.1} GB{separator}{})", self.path(), self.size as f64 / 1e9, self.serial)
    }
}

fn all(facts: &Facts) -> Vec<Disk> {
    let disks = facts.rows("disk").map(|[name, sectors, head, drivers, serial]| Disk {
        name: name.to_owned(),
        size: sectors.parse::<u64>().unwrap_or(0).saturating_mul(512),
        head: head.to_owned(),
        serial: serial.to_owned(),
        modules: modules(drivers),
    });
    disks.filter(|disk| disk.size > 0).collect()
}

/// Returns all block devices that underlie a mount. The mount's device is looked up by its device `number`, or else by
/// its `source` name. Both are needed: Btrfs reports no real device number, and `/dev/root` is not a real device name.
fn devices_below<'a>(facts: &'a Facts, number: &str, source: &'a str) -> BTreeSet<&'a str> {
    let by_number = facts.rows("block").find(|[_, own]| *own == number);
    let mut pending = vec![by_number.map_or(source.trim_start_matches("/dev/"), |[name, _]| name)];
    let mut found = BTreeSet::new();
    while let Some(device) = pending.pop() {
        if device.is_empty() || found.contains(device) {
            continue;
        }
        found.insert(device);
        pending.extend(facts.rows("below").filter(|[upper, _]| *upper == device).map(|[_, lower]| lower));
        let pools = facts.lists("pool").filter(|members| members.iter().any(|member| member == device));
        pending.extend(pools.flatten().map(String::as_str));
    }
    found
}

fn list(disks: &[impl fmt::Display]) -> String {
    if disks.is_empty() {
        return "no disk".to_owned();
    }
    disks.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}
