//! Tests that a bare machine boots by PXE, installs itself as its group specifies, reinstalls on request, and then
//! boots without the server.

use std::fs::{self, File};
use std::path::Path;

use anyhow::Result;
use serde_json::{Value, json};
use system_tests::{Cluster, Workstation};

use super::bare::{Computer, DISK};
use super::{Process, TIMEOUT, read_log, wait_for_line};

const MAC: &str = "52:54:00:00:00:21";

/// The QEMU devices for a SCSI disk, as in most clouds. The image must be able to find the driver for this kind of disk
/// too.
const SCSI: &str = "virtio-scsi-pci -device scsi-hd";

fn start<'a>(store: &'a Path, disk: &str, more: &str) -> Result<Computer<'a>> {
    let hardware = format!(
        "-no-reboot -device {disk},drive=disk,bootindex=1 \
         -netdev stream,id=n,server=off,addr.type=unix,addr.path=clusters/lab/switch.sock \
         -device virtio-net-pci,netdev=n,mac={MAC},{more}"
    );
    Computer::start(store, &hardware)
}

/// Boots the machine from the network with `metadata` in its Matchbox group, and waits until the machine has installed
/// itself and restarts.
fn install(here: &Workstation, metadata: &Value, disk: &str, network: &str) -> Result<()> {
    let store = here.store();
    let group = json!({ "profile": "own", "selector": { "mac": MAC }, "metadata": metadata });
    for (dir, content) in [("groups", group), ("profiles", json!({ "id": "own" }))] {
        fs::create_dir_all(store.join(dir))?;
        fs::write(store.join(dir).join("own.json"), content.to_string())?;
    }
    let mut serve = here.command(&["pxe", "serve", "--cluster", "lab", "--matchbox"]);
    let log = File::create(store.join("server.log"))?;
    let _server = Process { child: serve.arg(store).stdout(log.try_clone()?).stderr(log).spawn()? };
    // Firmware tries the network only once.
    wait_for_line(&["serving machines"], || read_log(&store.join("server.log")))?;
    let mut machine = start(store, disk, network)?;
    machine.shows(&["rmachine: ", "installed"])?;
    anyhow::ensure!(machine.console().contains("is installed on /dev/"), "{}", machine.console());
    system_tests::eventually("it restarts", TIMEOUT, || machine.is_off())
}

#[test]
fn a_machine_installed_by_pxe_boots_from_its_disk_as_the_same_member() -> Result<()> {
    let cluster = Cluster::create("lab", &["head"], &[])?;
    let here = &cluster.here;
    let store = cluster.here.store();
    let disk = File::create(store.join(DISK))?;
    disk.set_len(2 << 30)?;
    install(here, &json!({ "install_disk": "/dev/sda" }), SCSI, "bootindex=2")?;
    // A virtio disk is already visible when the booting system looks for its state partition. The system must leave the
    // first installation's state alone.
    install(
        here,
        &json!({ "install_disk": "/dev/vda", "install_again": 1 }),
        "virtio-blk-pci",
        "bootindex=0",
    )?;

    disk.set_len(3 << 30)?;
    let machine = start(store, SCSI, "romfile= -bios /usr/share/ovmf/OVMF.fd")?;
    machine.shows(&["rmachine: release", "in slot A"])?;
    let release = here.rmachine(&["inspect", "--format", "{{.Driver.Image}}", "head"])?;
    let status =
        || here.try_rmachine(&["status", "--cluster", "lab"]).map(|ran| ran.stdout).unwrap_or_default();
    wait_for_line(&["pxe-000021", "Running", release.trim()], status)
}
