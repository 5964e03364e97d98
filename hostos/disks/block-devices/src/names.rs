//! The names that udev gives a device below `/dev/disk`.

use std::fs::{self, File};
use std::path::Path;

use rustix::fs::{Advice, fadvise};

use crate::probe::probe_at;
use crate::{disk_of, partition, property, sys};

/// Returns the links that lead to a device, relative to `/dev/disk`, such as `by-label/my\x20data`.
///
/// A partition's contents are read through the device of the whole disk, because the kernel cannot reread the partition
/// table while a partition is open.
#[must_use]
pub fn links_of(device: &Path) -> Vec<String> {
    if !crate::may_be_examined(device) {
        return Vec::new();
    }
    let number = |name: &str| text(&sys(device).join(name)).parse::<u64>().unwrap_or(0);
    let start = number("start") * 512;
    let size = number("size") * 512;
    let disk = disk_of(device).map_or_else(|| device.to_owned(), |(disk, _)| disk);
    let content = (size > 0).then(|| File::open(&disk).ok()).flatten().and_then(|file| {
        if disk != device {
            // The disk's cache does not see what was written to a partition.
            let _ = fadvise(&file, 0, None, Advice::DontNeed);
        }
        probe_at(&file, start, size).ok()
    });
    let content = content.filter(|found| found.format != "linux_raid_member").unwrap_or_default();
    let tags = [
        ("label", content.label),
        ("uuid", content.uuid),
        ("partlabel", property(device, "PARTNAME").unwrap_or_default()),
        ("partuuid", partition::uuid_of(device).unwrap_or_default()),
    ];
    let tags = tags.into_iter().filter(|(_, value)| !matches!(value.as_str(), "" | "." | ".."));
    hardware_links(device)
        .into_iter()
        .chain(tags.map(|(by, value)| format!("by-{by}/{}", escape(&value))))
        .collect()
}

/// Returns a device's links in `by-id` and `by-path`, which need no access to the disk.
pub(crate) fn hardware_links(device: &Path) -> Vec<String> {
    if let Some((disk, number)) = disk_of(device) {
        return hardware_links(&disk).into_iter().map(|link| format!("{link}-part{number}")).collect();
    }
    let Ok(directory) = fs::canonicalize(sys(device)) else { return Vec::new() };
    let ids = ids(&directory).into_iter().map(|id| format!("by-id/{id}"));
    ids.chain(paths(&directory).into_iter().map(|path| format!("by-path/{path}"))).collect()
}

fn ids(directory: &Path) -> Vec<String> {
    let read = |name: &str| text(&directory.join(name));
    let page = |number: &str| fs::read(directory.join(format!("device/vpd_pg{number}"))).unwrap_or_default();
    let mut ids = Vec::new();
    let mut add = |prefix: &str, parts: &[&str]| {
        let parts: Vec<_> = parts.iter().map(|part| plain(part)).collect();
        if !parts.iter().any(String::is_empty) {
            ids.push(format!("{prefix}{}", parts.join("_")));
        }
    };
    add("virtio-", &[&read("serial")]);
    add("dm-name-", &[&read("dm/name")]);
    add("dm-uuid-", &[&read("dm/uuid")]);
    let vendor = read("device/vendor");
    let model = read("device/model");
    let namespace = read("nsid");
    if !namespace.is_empty() {
        add("nvme-", &[&read("wwid")]);
        add("nvme-", &[&model, &read("device/serial")]);
        add("nvme-", &[&model, &read("device/serial"), &namespace]);
    }
    // VPD page 0x89 contains the ATA IDENTIFY data, in which the two bytes of each word are swapped.
    if let Some(identity) = page("89").get(60..154) {
        let swapped: Vec<u8> = (0..identity.len()).map(|at| identity[at ^ 1]).collect();
        add("ata-", &[&String::from_utf8_lossy(&swapped[54..]), &String::from_utf8_lossy(&swapped[20..40])]);
    }
    add("scsi-S", &[&vendor, &model, &String::from_utf8_lossy(page("80").get(4..).unwrap_or_default())]);
    let designators = page("83");
    let mut rest = designators.get(4..).unwrap_or_default();
    while let [_, kind, _, length, tail @ ..] = rest
        && let Some((value, next)) = tail.split_at_checked(usize::from(*length))
    {
        let hex = value.iter().fold(String::new(), |text, byte| format!("{text}{byte:02x}"));
        // Bits 4 and 5 are zero if the designator identifies the disk itself, as opposed to its port.
        match kind & 0x3f {
            0 => add("scsi-0", &[&vendor, &model, &String::from_utf8_lossy(value)]),
            1 => add("scsi-1", &[&String::from_utf8_lossy(value)]),
            2 => add("scsi-2", &[&hex]),
            3 => {
                add("scsi-3", &[&hex]);
                add("wwn-0x", &[&hex]);
            }
            _ => {}
        }
        rest = next;
    }
    ids
}

/// Returns a disk's `by-path` names. Xen disks are supported, as are virtio, NVMe, ATA and plain SCSI disks on PCI. Any
/// other disk gets no name rather than a wrong name.
fn paths(directory: &Path) -> Vec<String> {
    let parts: Vec<&str> = directory.iter().filter_map(|part| part.to_str()).collect();
    if let Some(disk) = parts.iter().find(|part| part.starts_with("vbd-")) {
        return vec![format!("xen-{disk}")];
    }
    let is_pci = |part: &&str| matches!(part.as_bytes(), [_, _, _, _, b':', _, _, b':', _, _, b'.', _]);
    let Some(at) = parts.iter().rposition(is_pci) else { return Vec::new() };
    let card = format!("pci-{}", parts[at]);
    let is_virtio = parts.get(at + 1).is_some_and(|part| part.starts_with("virtio"));
    match &parts[at + 1 + usize::from(is_virtio)..] {
        ["block", _] if is_virtio => vec![format!("virtio-{card}"), card],
        ["nvme", _, _] => vec![format!("{card}-nvme-{}", text(&directory.join("nsid")))],
        [_, _, address, "block", _] => {
            Vec::from_iter(address.split_once(':').map(|(_, rest)| format!("{card}-scsi-0:{rest}")))
        }
        [port, _, _, address, "block", _] if port.starts_with("ata") => {
            let port = text(&Path::new("/sys/class/ata_port").join(port).join("port_no"));
            let target = address.split(':').nth(2).unwrap_or("0");
            let short = (target == "0").then(|| format!("{card}-ata-{port}"));
            short.into_iter().chain([format!("{card}-ata-{port}.{target}")]).collect()
        }
        _ => Vec::new(),
    }
}

fn text(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_default().trim().to_owned()
}

fn is_allowed(character: char) -> bool {
    character.is_ascii_alphanumeric() || "#+-.:=@_".contains(character) || !character.is_ascii()
}

/// Sanitises an id. An underscore replaces each run of blanks and each character that is not allowed.
fn plain(text: &str) -> String {
    let words: Vec<_> = text.trim_matches('\0').split_whitespace().collect();
    words.join("_").replace(|character: char| !is_allowed(character), "_")
}

/// Escapes a label, writing `\xNN` for each character that is not allowed.
fn escape(text: &str) -> String {
    text.chars()
        .map(|it| if is_allowed(it) { it.to_string() } else { format!("\\x{:02x}", it as u32) })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_label_cannot_leave_its_directory() {
        assert_eq!(escape("../my größe\\"), r"..\x2fmy\x20größe\x5c");
    }

    #[test]
    fn a_scsi_disk_has_an_id_for_each_of_its_own_designators() {
        let disk = tempfile::tempdir().unwrap();
        fs::create_dir(disk.path().join("device")).unwrap();
        let page = b"\0\x83\0\0\x02\0\0\x0412/4\x01\x03\0\x02\x50\x0a\x01\x93\0\x01\x07\x01\x03\0\x20cut";
        for (name, bytes) in [("vendor", &b"HC      \n"[..]), ("model", b"Big  Volume\n"), ("vpd_pg83", page)]
        {
            fs::write(disk.path().join("device").join(name), bytes).unwrap();
        }
        assert_eq!(ids(disk.path()), ["scsi-0HC_Big_Volume_12_4", "scsi-3500a", "wwn-0x500a"]);
    }

    #[test]
    fn a_path_names_the_controller_and_the_address_behind_it() {
        let path =
            |below: &str| paths(&Path::new("/sys/devices/pci0000:00/0000:00:05.0").join(below)).join(" ");
        assert_eq!(path("virtio2/block/vda"), "virtio-pci-0000:00:05.0 pci-0000:00:05.0");
        assert_eq!(
            path("0000:01:00.0/virtio3/host2/target2:0:0/2:0:0:1/block/sda"),
            "pci-0000:01:00.0-scsi-0:0:0:1"
        );
        assert_eq!(path("usb1/1-1/1-1:1.0/host4/target4:0:0/4:0:0:0/block/sdb"), "");
    }
}
