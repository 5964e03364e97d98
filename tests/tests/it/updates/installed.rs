//! A bare machine comes by PXE, installs itself as its group requests, and boots without the server.

use std::fs::{self, File};
use std::process::{Command, Stdio};

use anyhow::Result;
use serde_json::json;
use system_tests::Cluster;

use super::{Process, TIMEOUT, wait_for_line};

const MAC: &str = "52:54:00:00:00:21";

/// Its disk is SCSI, as in most clouds, so the driver has to be found too.
fn start(cluster: &Cluster, more: &str) -> Result<Process> {
    let arguments = format!(
        "-nodefaults -no-reboot -display none -machine q35,sata=off -cpu max,erms=off -m 1024 -serial file:console \
         -netdev stream,id=n,server=off,addr.type=unix,addr.path=clusters/lab/switch.sock -device virtio-rng-pci \
         -drive if=none,id=d,format=raw,file=disk.raw -device virtio-scsi-pci -device scsi-hd,drive=d,bootindex=0 \
         -device virtio-net-pci,netdev=n,mac={MAC},{more}"
    );
    let mut qemu = Command::new("qemu-system-x86_64");
    Ok(Process(
        qemu.args(arguments.split(' ')).current_dir(cluster.here.store()).stdin(Stdio::null()).spawn()?,
    ))
}

#[test]
fn a_machine_installed_by_pxe_boots_from_its_disk_as_the_same_member() -> Result<()> {
    let cluster = Cluster::create("lab", &["head"], &[])?;
    let (here, store) = (&cluster.here, cluster.here.store());
    let console =
        || String::from_utf8_lossy(&fs::read(store.join("console")).unwrap_or_default()).into_owned();
    let group =
        json!({ "profile": "own", "selector": { "mac": MAC }, "metadata": { "install_disk": "/dev/sda" } });
    for (dir, content) in [("groups", group), ("profiles", json!({ "id": "own" }))] {
        fs::create_dir(store.join(dir))?;
        fs::write(store.join(dir).join("own.json"), content.to_string())?;
    }
    let disk = File::create(store.join("disk.raw"))?;
    disk.set_len(2 << 30)?;

    let mut serve = here.command(&["pxe", "serve", "--cluster", "lab", "--matchbox"]);
    let log = File::create(store.join("server.log"))?;
    let server = Process(serve.arg(store).stdout(log.try_clone()?).stderr(log).spawn()?);
    // Firmware tries the network only once.
    wait_for_line(&["serving machines"], || {
        fs::read_to_string(store.join("server.log")).unwrap_or_default()
    })?;
    let mut machine = start(&cluster, "bootindex=1")?;
    wait_for_line(&["rmachine: ", "installed"], console)?;
    anyhow::ensure!(console().contains("is installed on /dev/sda"), "{}", console());
    system_tests::eventually("it restarts", TIMEOUT, || matches!(machine.0.try_wait(), Ok(Some(_))))?;
    drop(server);

    disk.set_len(3 << 30)?;
    let _machine = start(&cluster, "romfile= -bios /usr/share/ovmf/OVMF.fd")?;
    wait_for_line(&["rmachine: release", "in slot A"], console)?;
    let release = here.rmachine(&["inspect", "--format", "{{.Driver.Image}}", "head"])?;
    let status =
        || here.try_rmachine(&["status", "--cluster", "lab"]).map(|ran| ran.stdout).unwrap_or_default();
    wait_for_line(&["pxe-000021", "Running", release.trim()], status)
}
