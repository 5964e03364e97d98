//! Tests a server's bond, VLAN, firewall and disk links, configured by the files in `tests/configs/servers`.

use std::io::Write as _;
use std::os::unix::net::UnixStream;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::json;
use system_tests::{Plain, data_url, eventually, ran};

const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/configs/servers");

const PREPARE: &str = r#"
    truncate -s 32M late.img parts.img
    mkdir -p root/bin root/www; cp "$1/network.sh" .; echo served > root/www/page
    cp "$(command -v busybox)" root/bin
    for name in sh httpd ip ping sleep timeout wget; do ln -s busybox root/bin/$name; done
    tar -C root -cf tools.tar ."#;

/// QEMU's arguments for the server's hardware: a network card with two ports and a card with one port, all on the same
/// hub, plus a SCSI controller without disks, and a disk.
const HARDWARE: &str = "-device pcie-root-port,id=riser,chassis=1 \
    -netdev hubport,id=a,hubid=0 -device virtio-net-pci,netdev=a,romfile=,bus=riser,addr=0.0,multifunction=on \
    -netdev hubport,id=b,hubid=0 -device virtio-net-pci,netdev=b,romfile=,bus=riser,addr=0.1 \
    -netdev hubport,id=c,hubid=0 -device virtio-net-pci,netdev=c,romfile=,addr=14 \
    -device virtio-scsi-pci,addr=15 -drive if=none,id=late,format=raw,file=DIR/late.img \
    -drive if=none,id=parts,format=raw,file=DIR/parts.img -device virtio-blk-pci,drive=parts,serial=parts \
    -monitor unix:DIR/monitor,server=on,wait=off";

#[test]
fn a_bond_a_firewall_and_disk_links_have_their_effect() -> Result<()> {
    let machine = Plain::new()?.disk(256)?;
    let directory = machine.path("");
    ran(Command::new("sh").args(["-ec", PREPARE, "sh", FILES]).current_dir(&directory))?
        .stdout_if_ok("prepare")?;
    let mut merged = Vec::new();
    for name in ["bonded-address.bu", "firewall.bu"] {
        merged.push(json!({ "source": data_url(&std::fs::read_to_string(format!("{FILES}/{name}"))?) }));
    }
    let partition = json!({ "label": "first", "number": 1, "guid": "0fc63daf-0000-4772-8e79-3d69d8477de4" });
    let filesystem = json!({ "device": "/dev/disk/by-partlabel/first", "format": "ext4", "label": "inside" });
    let config = machine
        .open_config()?
        .set("/ignition", "config", json!({ "merge": merged }))
        .set(
            "/storage",
            "disks",
            json!([{ "device": "/dev/disk/by-id/virtio-parts", "partitions": [partition] }]),
        )
        .set("/storage", "filesystems", json!([filesystem]));
    let hardware = HARDWARE.replace("DIR/", &directory.to_string_lossy());
    let machine = machine.with(&hardware.split_whitespace().collect::<Vec<_>>()).config(&config.text())?;
    let mut running = machine.start()?;
    running.reached("ready")?;
    ensure!(running.report("warning").is_none(), "{:?}", running.reports());
    let mut monitor = UnixStream::connect(machine.path("monitor"))?;
    monitor.write_all(b"device_add scsi-hd,drive=late,serial=late,wwn=0x5000c50000000001\n")?;
    let files = ["network.sh", "tools.tar"].map(|name| machine.path(name));
    ran(running.copier("scp").args(files).arg("core@127.0.0.1:/tmp"))?.stdout_if_ok("scp")?;
    running.as_root("cd /tmp && sh -ex network.sh >&2")?.stdout_if_ok("network.sh")?;
    running.cut_power()?;

    // The script left a rule that cannot be loaded.
    let mut running = machine.start()?;
    let failure = running.reached("failed")?.to_string();
    ensure!(failure.contains("the firewall does not start"), "{failure}");
    // The firewall comes first, so its failure is reported before any socket listens.
    eventually("ssh answers", Duration::from_secs(60), || running.ssh("true").is_ok())?;
    let journal = running.ssh("sudo journalctl -b -u iptables-restore")?;
    ensure!(journal.contains("rules-save:19: the match `geoip` is not supported"), "{journal}");
    ensure!(journal.contains("only ssh is allowed"), "{journal}");
    Ok(())
}

#[test]
fn the_manual_shows_these_files() -> Result<()> {
    let manual = std::fs::read_to_string(format!("{FILES}/../../../docs/guides/host-network.md"))?;
    for name in ["bonded-address.bu", "firewall.bu"] {
        ensure!(manual.contains(&std::fs::read_to_string(format!("{FILES}/{name}"))?), "{name} differs");
    }
    Ok(())
}
