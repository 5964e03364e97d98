//! Chooses the disk to install on. A wrong guess destroys data, so an ambiguous choice is an error.

use install_api::{Content, Disk, Firmware, Hardware};

#[derive(Debug)]
pub(crate) struct Choice<'a> {
    pub(crate) disk: &'a Disk,
    /// Whether this machine was installed on the disk before, at least in part.
    pub(crate) is_own: bool,
}

impl Choice<'_> {
    pub(crate) fn needs_consent(&self) -> bool {
        self.disk.content != Content::Empty && !self.is_own
    }

    /// The name by which a later boot finds the disk.
    pub(crate) fn stable_name(&self) -> &str {
        let ids = &self.disk.ids;
        ids.iter().find(|id| id.starts_with("/dev/disk/by-id/")).or(ids.first()).unwrap_or(&self.disk.path)
    }
}

/// Chooses the disk. `named` is the user's choice, and `former` is the [`Choice::stable_name`] from an earlier
/// installation of this machine. An error is worded to be printed after the prefix "no disk was chosen:".
pub(crate) fn choose<'a>(
    disks: &'a [Disk],
    named: Option<&str>,
    former: Option<&str>,
) -> Result<Choice<'a>, String> {
    // If the former disk holds data, it is no longer this machine's. Something else wrote that data, because an
    // interrupted installation counts as empty.
    let own = former.and_then(|name| by_name(disks, name).ok()).filter(|disk| disk.content != Content::Data);
    let disk = match (named, own) {
        (Some(name), _) => by_name(disks, name)?,
        (None, Some(disk)) => disk,
        (None, None) => only_fitting(disks)?,
    };
    let is_rival =
        |other: &&Disk| !other.boot_medium && other.content == Content::Installation && *other != disk;
    if let Some(rival) = disks.iter().find(is_rival) {
        return Err(format!(
            "{} holds an rmachine installation, which could boot instead of {}; install on it, or take it out",
            rival.path, disk.path
        ));
    }
    Ok(Choice { disk, is_own: own == Some(disk) })
}

/// Returns a warning if the firmware could boot another disk instead of `chosen`. Under UEFI it does not, because the
/// installation puts its own entry first in the boot order. A BIOS does not reveal its order.
pub(crate) fn boot_order_warning(hardware: &Hardware, chosen: &Disk) -> Option<String> {
    let is_rival = |disk: &&Disk| disk.has_boot_code && !disk.boot_medium && *disk != chosen;
    let rivals: Vec<&str> = hardware.disks.iter().filter(is_rival).map(|disk| disk.path.as_str()).collect();
    if hardware.firmware != Firmware::Bios || rivals.is_empty() {
        return None;
    }
    Some(format!(
        "the BIOS could boot {} instead; put this disk first in its boot order: {chosen}",
        rivals.join(" or ").replace(char::is_control, " ")
    ))
}

fn by_name<'a>(disks: &'a [Disk], name: &str) -> Result<&'a Disk, String> {
    match disks.iter().filter(|disk| disk.is_named(name)).collect::<Vec<_>>()[..] {
        [disk] if disk.is_candidate() => Ok(disk),
        [_] => Err(format!("{name} is not usable")),
        [] => Err(format!("there is no disk {name}")),
        _ => Err(format!("several disks are named {name}")),
    }
}

/// Selects the only empty disk, or else the only disk. A USB disk is used only if the user names it.
fn only_fitting(disks: &[Disk]) -> Result<&Disk, String> {
    // A disk that only lacks a driver still counts, so that `--metal-erase` never falls back to the disk beside it.
    let is_fixed = |disk: &&Disk| !disk.boot_medium && !disk.removable && disk.content != Content::Unusable;
    let fixed: Vec<&Disk> = disks.iter().filter(is_fixed).collect();
    let is_empty = |disk: &&Disk| disk.is_candidate() && disk.content == Content::Empty;
    let empty: Vec<&Disk> = fixed.iter().copied().filter(is_empty).collect();
    if empty.is_empty()
        && let Some(disk) = fixed.iter().find(|disk| !disk.is_candidate())
    {
        return Err(format!("{} is not usable", disk.path));
    }
    match (&empty[..], &fixed[..]) {
        ([disk], _) | (_, [disk]) => Ok(disk),
        (_, []) => Err("the computer has no usable built-in disk".to_owned()),
        ([], _) => Err(format!("all {} disks hold data", fixed.len())),
        _ => Err(format!("{} disks are empty", empty.len())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs `choose` on one disk for each word in `kinds`, named `sda`, `sdb` and so on. Returns the chosen disk's
    /// path, followed by `?` if using it needs the user's consent, or else the start of the error message.
    fn outcome(kinds: &str, named: Option<&str>, former: Option<&str>) -> String {
        let disk = |(kind, letter)| {
            let mut disk = Disk::default();
            disk.path = format!("/dev/sd{letter}");
            disk.ids = vec![format!("/dev/disk/by-id/{letter}"), "/dev/disk/by-id/twin".into()];
            disk.removable = kind == "usb";
            disk.boot_medium = kind == "medium";
            disk.missing_drivers.extend((kind == "driverless").then(|| "mvsas".to_owned()));
            disk.content = match kind {
                "empty" | "usb" | "driverless" => Content::Empty,
                "installed" => Content::Installation,
                "tiny" => Content::Unusable,
                _ => Content::Data,
            };
            disk
        };
        let disks: Vec<Disk> = kinds.split_whitespace().zip('a'..).map(disk).collect();
        match choose(&disks, named, former) {
            Ok(choice) => format!("{}{}", choice.disk.path, if choice.needs_consent() { "?" } else { "" }),
            Err(reason) => reason.split(',').next().unwrap().to_owned(),
        }
    }

    #[test]
    fn without_a_name_only_one_answer_counts() {
        for (kinds, expected) in [
            ("data empty usb tiny medium", "/dev/sdb"),
            ("medium data usb", "/dev/sdb?"),
            ("installed", "/dev/sda?"),
            ("empty empty data", "2 disks are empty"),
            ("data data", "all 2 disks hold data"),
            ("usb medium tiny", "the computer has no usable built-in disk"),
            ("installed empty", "/dev/sda holds an rmachine installation"),
            ("driverless", "/dev/sda is not usable"),
            ("driverless empty", "/dev/sdb"),
            ("data driverless", "/dev/sdb is not usable"),
        ] {
            assert_eq!(outcome(kinds, None, None), expected, "{kinds}");
        }
    }

    #[test]
    fn a_name_is_no_consent() {
        for (name, expected) in [
            ("sdb", "/dev/sdb?"),
            ("/dev/disk/by-id/c", "/dev/sdc"),
            ("sdd", "sdd is not usable"),
            ("sde", "sde is not usable"),
            ("sdf", "there is no disk sdf"),
            ("twin", "several disks are named twin"),
        ] {
            assert_eq!(outcome("empty data usb medium driverless", Some(name), None), expected);
        }
    }

    #[test]
    fn earlier_consent_holds_only_for_the_same_disk() {
        assert_eq!(outcome("empty installed", None, Some("/dev/sdb")), "/dev/sdb");
        assert_eq!(outcome("empty data", None, Some("/dev/disk/by-id/b")), "/dev/sda");
        assert_eq!(outcome("data", None, Some("/dev/sda")), "/dev/sda?");
        assert_eq!(outcome("installed", None, Some("/dev/disk/by-id/gone")), "/dev/sda?");
        assert_eq!(outcome("empty data", Some("sdb"), Some("/dev/sda")), "/dev/sdb?");
    }

    #[test]
    fn another_disk_that_a_bios_can_boot_is_a_warning() {
        let mut hardware = Hardware::default();
        for (name, has_boot_code) in [("chosen", true), ("old", true), ("data", false), ("medium", true)] {
            let mut disk = Disk::default();
            disk.path = name.into();
            disk.has_boot_code = has_boot_code;
            disk.boot_medium = name == "medium";
            hardware.disks.push(disk);
        }
        let warning = |hardware: &Hardware| boot_order_warning(hardware, &hardware.disks[0]);
        assert!(warning(&hardware).unwrap().starts_with("the BIOS could boot old instead"));
        hardware.firmware = Firmware::Uefi;
        assert_eq!(warning(&hardware), None);
        hardware.firmware = Firmware::Bios;
        hardware.disks.remove(1);
        assert_eq!(warning(&hardware), None);
    }
}
