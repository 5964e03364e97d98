//! The hardware description that `hostos hardware` prints as JSON or as text.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A computer's hardware. A text field is empty if the firmware or device does not report it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Hardware {
    /// Whether the computer runs the installer rather than an installed system.
    pub installer: bool,
    /// The computer's vendor and model.
    pub model: String,
    /// The CPU architecture: `amd64` or `arm64`.
    pub arch: String,
    /// The CPU model.
    pub cpu_model: String,
    /// The number of logical CPUs.
    pub cpus: usize,
    /// The bytes of memory that the kernel can use.
    pub memory: u64,
    /// The firmware mode in which the computer booted.
    pub firmware: Firmware,
    /// The computer's network cards.
    pub cards: Vec<Card>,
    /// The computer's disks, without CD drives and empty card readers.
    pub disks: Vec<Disk>,
}

/// How a computer booted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Firmware {
    /// The computer booted without UEFI.
    #[default]
    Bios,
    /// The computer booted by UEFI, without Secure Boot.
    Uefi,
    /// The computer booted by UEFI, with Secure Boot.
    SecureBoot,
}

/// A network card.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Card {
    /// The card's interface name.
    pub name: String,
    /// The card's MAC address, such as `52:54:00:ab:cd:ef`.
    pub mac: String,
    /// The kernel's driver.
    pub driver: String,
    /// Whether the card is up and has a link.
    pub connected: bool,
    /// The card's IPv4 addresses, such as `192.168.1.20/24`.
    pub addresses: Vec<String>,
    /// Whether the card can wake the computer on a magic packet.
    pub wake_on_lan: bool,
}

/// A whole disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Disk {
    /// The disk's device in this boot, such as `/dev/sda`.
    pub path: String,
    /// The disk's links below `/dev/disk/by-id` and `/dev/disk/by-path`, which are the same in every boot.
    pub ids: Vec<String>,
    /// The disk's size in bytes.
    pub size: u64,
    /// The disk's model.
    pub model: String,
    /// Whether the disk is removable or attached by USB.
    pub removable: bool,
    /// Whether the running system booted from this disk.
    pub boot_medium: bool,
    /// What the disk holds, which shows whether an installation would destroy data.
    pub content: Content,
    /// A human-readable description of the disk's content: the filesystems, the installed release, or why the disk is
    /// unusable.
    pub detail: String,
    /// The kernel modules that the disk needs, and that an installed system does not have while it looks for its disk.
    pub missing_drivers: Vec<String>,
    /// Whether the disk's first sector holds a program that a BIOS would start.
    pub has_boot_code: bool,
}

/// What a disk holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Content {
    /// The disk is blank or holds an interrupted installation.
    Empty,
    /// An installation of rmachine, which only `--wipe` overwrites.
    Installation,
    /// The disk cannot take an installation: it is too small, read-only, unreadable, or the installer's medium.
    Unusable,
    /// Other data, which only `--wipe` overwrites.
    #[default]
    #[serde(other)]
    Data,
}

impl Disk {
    /// Returns whether `name` is the disk's path or one of its ids, with or without the directory.
    #[must_use]
    pub fn is_named(&self, name: &str) -> bool {
        self.ids.iter().chain([&self.path]).any(|path| path == name || path.rsplit('/').next() == Some(name))
    }

    /// Returns whether the disk can take an installation, if necessary with `--wipe`.
    #[must_use]
    pub fn is_candidate(&self) -> bool {
        !self.boot_medium && self.content != Content::Unusable && self.missing_drivers.is_empty()
    }
}

/// Formats the hardware as several lines, without a final newline.
impl fmt::Display for Hardware {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Model:     {}", list(&[if self.model.is_empty() { "unknown" } else { &self.model }]))?;
        writeln!(f, "CPUs:      {}", list(&[&self.cpus.to_string(), &self.arch, &self.cpu_model]))?;
        writeln!(f, "Memory:    {:.1} GiB", self.memory as f64 / f64::from(1 << 30))?;
        write!(f, "Firmware:  {}", self.firmware)?;
        for card in &self.cards {
            write!(f, "\nCard:      {card}")?;
        }
        for disk in &self.disks {
            write!(f, "\nDisk:      {disk}")?;
            if let Some(id) = disk.ids.first() {
                write!(f, "\n           {id}")?;
            }
        }
        Ok(())
    }
}

impl fmt::Display for Firmware {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Bios => "BIOS",
            Self::Uefi => "UEFI",
            Self::SecureBoot => "UEFI with Secure Boot",
        })
    }
}

impl fmt::Display for Card {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let link = if self.connected { "" } else { "no link" };
        let wake = if self.wake_on_lan { "Wake-on-LAN" } else { "" };
        f.pad(&list(&[&self.name, &self.mac, &self.driver, link, &self.addresses.join(", "), wake]))
    }
}

/// Formats the disk as one line, with its size in the units that manufacturers use.
impl fmt::Display for Disk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let size = format!("{:.1} GB", self.size as f64 / 1e9);
        let removable = if self.removable { "removable" } else { "" };
        let booted = if self.boot_medium { "boot medium" } else { "" };
        let content = match self.content {
            Content::Empty => "empty",
            Content::Installation => "holds an rmachine installation",
            Content::Unusable => "not usable",
            Content::Data => "holds data",
        };
        f.write_str(&list(&[&self.path, &size, &self.model, removable, booted, content]))?;
        if !self.detail.is_empty() {
            write!(f, " ({})", list(&[&self.detail]))?;
        }
        if !self.missing_drivers.is_empty() {
            let drivers = list(&[&self.missing_drivers.join(" and ")]);
            write!(f, ", not usable (an installed system lacks {drivers} to boot from it)")?;
        }
        Ok(())
    }
}

/// Joins the non-empty parts with commas. Control characters are replaced with spaces, because labels and models come
/// from devices and are shown on terminals.
fn list(parts: &[&str]) -> String {
    let parts: Vec<_> = parts.iter().copied().filter(|part| !part.is_empty()).collect();
    parts.join(", ").replace(char::is_control, " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_content_is_never_taken_for_empty() {
        for text in ["{}", r#"{"content": "of-a-later-release", "colour": "red"}"#] {
            assert_eq!(serde_json::from_str::<Disk>(text).unwrap().content, Content::Data);
        }
    }

    #[test]
    fn a_disk_answers_only_to_its_whole_names() {
        let disk =
            Disk { path: "/dev/sda".into(), ids: vec!["/dev/disk/by-id/ata-X_1".into()], ..Disk::default() };
        assert!(
            ["/dev/sda", "sda", "ata-X_1", "/dev/disk/by-id/ata-X_1"].iter().all(|name| disk.is_named(name))
        );
        assert!(!["", "sd", "da", "ata-X"].iter().any(|name| disk.is_named(name)));
    }
}
