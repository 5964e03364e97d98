//! What a machine reports of itself whenever its fleetd starts. Workstations rely on the report, instead of on what
//! they saw when they installed the machine, because a disk may have moved to another computer since.

use std::path::Path;

use nix::sys::statfs::{BTRFS_SUPER_MAGIC, EXT4_SUPER_MAGIC, XFS_SUPER_MAGIC, statfs};
use serde::{Deserialize, Serialize};

use crate::hosted::keys::Keys;

const CLASS: &str = "/sys/class/net";
/// The hardware type `ARPHRD_ETHER`.
const ETHERNET: &str = "1";
/// The largest number of cards in a report.
const MAX_CARDS: usize = 64;

/// A machine's hardware, release and clock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct MachineReport {
    /// The MAC addresses of its network cards. Releases up to 0.5.0 report none.
    pub cards: Vec<String>,
    /// The release of its daemons.
    pub release: String,
    /// Its clock when it made the report, in seconds since 1970.
    pub time: i64,
    /// Whether its keys are on a disk, so that it never has to join again. Releases up to 0.5.0 do not report this.
    pub keeps_keys: bool,
    /// Whether it notices a new [data key](crate::data_keys). Releases up to 0.5.0 read that key only when they start.
    pub follows_data_key: bool,
}

impl MachineReport {
    pub(crate) fn of_this_machine() -> Self {
        Self {
            cards: cards(Path::new(CLASS), &crate::address::external_interfaces()),
            release: env!("CARGO_PKG_VERSION").to_owned(),
            time: time::OffsetDateTime::now_utc().unix_timestamp(),
            keeps_keys: survives_a_boot(&Keys::default().path("ca.pem")),
            follows_data_key: true,
        }
    }

    /// Drops what exceeds the limit, since a worker can report anything.
    pub(crate) fn limit(&mut self) {
        self.cards.truncate(MAX_CARDS);
    }
}

/// Returns whether a file is known to be on a disk. An overlay does not count, since its changes may be in memory.
fn survives_a_boot(file: &Path) -> bool {
    let of_disks = [EXT4_SUPER_MAGIC, XFS_SUPER_MAGIC, BTRFS_SUPER_MAGIC];
    statfs(file).is_ok_and(|found| of_disks.contains(&found.filesystem_type()))
}

/// Returns the addresses of the Ethernet cards in the directory `class`. On a host that has no card, such as a
/// container, the `external` interfaces stand in.
fn cards(class: &Path, external: &[String]) -> Vec<String> {
    let read = |file: &Path| std::fs::read_to_string(file).ok().map(|text| text.trim().to_owned());
    let all = std::fs::read_dir(class).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut links: Vec<_> = all.filter(|link| link.join("device").exists()).collect();
    if links.is_empty() {
        links.extend(external.iter().map(|name| class.join(name)));
    }
    links.retain(|link| read(&link.join("type")).as_deref() == Some(ETHERNET));
    links.sort();
    links.dedup();
    // A bond gives its address to all its cards, but the firmware still boots and wakes with each card's own.
    let address =
        |link: &Path| read(&link.join("bonding_slave/perm_hwaddr")).or_else(|| read(&link.join("address")));
    links.iter().filter_map(|link| address(link)).collect()
}

#[test]
fn only_real_cards_count_and_each_has_its_own_address() {
    let class = tempfile::tempdir().unwrap();
    let add = |file: &str, text: &str| {
        let path = class.path().join(file);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, format!("{text}\n")).unwrap();
    };
    for (link, address) in [("bond0", "aa"), ("eth0", "aa"), ("eth1", "aa"), ("veth3", "cc")] {
        add(&format!("{link}/type"), ETHERNET);
        add(&format!("{link}/address"), address);
    }
    let external = ["bond0".to_owned()];
    assert_eq!(cards(class.path(), &external), ["aa"]);
    for link in ["eth0", "eth1", "ib0"] {
        add(&format!("{link}/device"), "");
    }
    add("eth1/bonding_slave/perm_hwaddr", "bb");
    add("ib0/type", "32");
    add("ib0/address", "dd");
    assert_eq!(cards(class.path(), &external), ["aa", "bb"]);
}
