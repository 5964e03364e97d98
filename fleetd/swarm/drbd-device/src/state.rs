//! Parses what `drbdsetup` prints about a resource.

use replication_core::{Device, Disk, Link};

/// Parses the output of `events2 --now --statistics`. Returns `None` if it lists no resource.
pub(crate) fn parse(listing: &str) -> Option<Device> {
    let field = |object: &str, key: &str| {
        let line = listing.lines().find(|line| line.split(' ').nth(1) == Some(object))?;
        line.split(' ').find_map(|word| word.strip_prefix(key)?.strip_prefix(':'))
    };
    let number = |object, key| field(object, key).and_then(|text| text.parse::<u64>().ok()).unwrap_or(0);
    let mut device = Device::default();
    device.is_primary = field("resource", "role")? == "Primary";
    device.is_suspended = field("resource", "suspended").is_some_and(|reason| reason != "no");
    let disk = field("device", "disk");
    device.disk = match disk {
        Some("UpToDate" | "Consistent") => Disk::Consistent,
        None | Some("Diskless" | "Failed") => Disk::Failed,
        Some(_) => Disk::Inconsistent,
    };
    device.size = number("device", "size") << 10;
    let replication = field("peer-device", "replication");
    device.link = match (field("connection", "connection"), field("peer-device", "peer-disk")) {
        (None | Some("StandAlone"), _) => Link::StandAlone,
        (Some("Connected"), Some("Diskless" | "Failed")) => Link::Degraded,
        (Some("Connected"), _) if device.disk == Disk::Failed => Link::Degraded,
        (Some("Connected"), Some("UpToDate"))
            if disk == Some("UpToDate") && replication == Some("Established") =>
        {
            Link::Mirroring
        }
        // Until the copies have exchanged their bitmaps, neither knows how much differs.
        (Some("Connected"), _) if replication.is_some_and(|it| it == "Off" || it.starts_with("WF")) => {
            Link::Syncing(0)
        }
        (Some("Connected"), _) => {
            let size = number("device", "size").max(1);
            let done = size.saturating_sub(number("peer-device", "out-of-sync"));
            Link::Syncing((done * 100 / size).min(99) as u8)
        }
        (Some(_), _) => Link::Connecting,
    };
    Some(device)
}

/// Adds the first two UUIDs in the output of `get-gi`. Their lowest bit only says whether the device was the primary.
pub(crate) fn add_generations(device: &mut Device, identifiers: &str) {
    let mut uuids = identifiers.trim().split(':').map(|text| u64::from_str_radix(text, 16).unwrap_or(0) & !1);
    device.data = uuids.next().unwrap_or(0);
    device.parent = uuids.next().unwrap_or(0);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Recorded from DRBD 8.4.11, without some of the counters.
    const MIRRORING: &str = "\
exists resource name:r0 role:Primary suspended:no write-ordering:flush
exists connection name:r0 peer-node-id:0 conn-name:peer connection:Connected role:Secondary congested:no
exists device name:r0 volume:0 minor:0 disk:UpToDate size:67544 read:67672 written:0 al-suspended:no blocked:no
exists peer-device name:r0 volume:0 replication:Established peer-disk:UpToDate resync-suspended:no out-of-sync:0
exists -
";

    fn with(changes: &[(&str, &str)]) -> Device {
        parse(&changes.iter().fold(MIRRORING.to_owned(), |text, (old, new)| text.replace(old, new))).unwrap()
    }

    #[test]
    fn only_two_disks_that_are_up_to_date_are_mirroring() {
        let device = with(&[]);
        assert!(device.is_primary && !device.is_suspended);
        assert_eq!((device.disk, device.link), (Disk::Consistent, Link::Mirroring));
        assert_eq!(with(&[("Established", "WFBitMapS")]).link, Link::Syncing(0));
        assert_eq!(with(&[("peer-disk:UpToDate", "peer-disk:Diskless")]).link, Link::Degraded);
        assert_eq!(with(&[(" disk:UpToDate", " disk:Failed")]).link, Link::Degraded);
        let syncing = [("peer-disk:UpToDate", "peer-disk:Inconsistent"), ("sync:0", "sync:16886")];
        assert_eq!(with(&syncing).link, Link::Syncing(75));
    }

    #[test]
    fn a_lost_peer_and_a_missing_resource_are_recognised() {
        let device =
            with(&[("Primary suspended:no", "Primary suspended:fencing"), (":Connected", ":BrokenPipe")]);
        assert_eq!((device.is_suspended, device.link), (true, Link::Connecting));
        assert_eq!(parse("exists -\n"), None);
    }

    #[test]
    fn the_role_is_no_part_of_a_generation() {
        let mut device = Device::default();
        add_generations(&mut device, "00E440BA20C135EB:44C1D090D2C63E0B:EE0F5CC0067B8A75:0:1:1:1:0:0:0:0\n");
        assert_eq!((device.data, device.parent), (0x00E4_40BA_20C1_35EA, 0x44C1_D090_D2C6_3E0A));
    }
}
