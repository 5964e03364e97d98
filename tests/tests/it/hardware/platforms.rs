//! Tests the first boot of a boot disk on other platforms' virtual hardware, as far as QEMU can model it. ENA and Xen
//! are not covered.
//!
//! The guests reach no network, so incoming packets cannot make up for a missing source of entropy.

use std::fs;
use std::process::Command;

use anyhow::{Context as _, Result};
use system_tests::{Config, Workstation};

use crate::updates::bare::{Computer, DISK};

/// Proxmox's default hardware: an `x86-64-v2-AES` CPU without RDRAND, and no virtio-rng.
const PROXMOX: &str = "-machine pc -cpu qemu64,+aes,+popcnt,+pni,+sse4.1,+sse4.2,+ssse3 -device pci-bridge,chassis_nr=1 \
                       -device vmgenid -device piix3-usb-uhci -device usb-tablet -device virtio-balloon-pci \
                       -device virtio-blk-pci,drive=disk";
const OTHERS: [(&str, &str); 7] = [
    ("EC2", "-machine pc -cpu Cascadelake-Server,check=off -smp 2 -device nvme,drive=disk,serial=vol0"),
    (
        "Hetzner",
        "-machine q35 -cpu EPYC-Rome,check=off -device virtio-rng-pci -device pcie-root-port,id=pci1,chassis=1 \
         -device virtio-scsi-pci,bus=pci1 -device scsi-hd,drive=disk -device ide-cd",
    ),
    (
        "DigitalOcean",
        "-machine pc -cpu Broadwell,check=off -device VGA -device virtio-scsi-pci -device virtio-blk-pci,drive=disk",
    ),
    ("QEMU's defaults", "-machine pc -cpu qemu64 -device ide-hd,drive=disk"),
    ("q35 with SATA", "-machine q35 -cpu qemu64 -device virtio-rng-pci -device ide-hd,drive=disk"),
    ("all features", "-machine q35 -cpu max -device virtio-blk-pci,drive=disk"),
    (
        "UEFI without entropy",
        "-machine q35 -cpu Nehalem -bios /usr/share/ovmf/OVMF.fd -device virtio-blk-pci,drive=disk,bootindex=0",
    ),
];

/// A unit that shows that the engine answers and the network has an address.
const REPORT: &str = "[Unit]\nWants=docker.service network-online.target\nAfter=docker.service network-online.target\n\
                      [Service]\nExecStart=/bin/sh -c 'docker ps && ip -o address | sed s/^/report:/ >/dev/console'\n\
                      [Install]\nWantedBy=multi-user.target\n";

#[test]
fn the_first_boot_needs_no_source_of_entropy() -> Result<()> {
    boots("qemu-10", PROXMOX)
}

#[test]
fn all_platforms_boot_on_qemu_7() -> Result<()> {
    all_boot("qemu-7")
}

#[test]
fn all_platforms_boot_on_qemu_10() -> Result<()> {
    all_boot("qemu-10")
}

#[test]
fn all_platforms_boot_on_qemu_11() -> Result<()> {
    all_boot("qemu-11")
}

fn all_boot(qemu: &str) -> Result<()> {
    [("Proxmox", PROXMOX)]
        .iter()
        .chain(&OTHERS)
        .try_for_each(|(name, hardware)| boots(qemu, hardware).context(*name))
}

fn boots(qemu: &str, hardware: &str) -> Result<()> {
    let here = Workstation::new()?;
    let path = |name| here.store().join(name).display().to_string();
    fs::write(path("config.ign"), Config::default().unit("report.service", REPORT).text())?;
    here.rmachine(&["image", "disk", "--ignition", &path("config.ign"), &path(DISK)])?;
    let network = "-netdev user,id=net,restrict=on -device virtio-net-pci,netdev=net,romfile=";
    Computer::start_on(Command::new(qemu), here.store(), &format!("{hardware} {network}"))?
        .shows(&["report:", "10.0.2.15"])
}
