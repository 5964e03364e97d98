//! Tests features that depend on kernel modules: packet filters in containers, existing disks, RAID and NFS.
//!
//! The steps are the scripts in `tests/storage`.

use std::process::Command;
use std::time::Instant;

use anyhow::{Result, ensure};
use serde_json::json;
use system_tests::{Plain, ran};

const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/storage");

/// The script that creates the disks, and a busybox image with this host's `nft` and `iptables`.
const PREPARE: &str = r#"
    for disk in xfs btrfs-1 btrfs-2; do zstd -qd --sparse "$1/$disk.img.zst" -o $disk.img; done
    truncate -s 32M blank-1.img blank-2.img
    mkdir -p sent root/bin root/run; cp "$1"/*.sh "$1"/*.rules "$1"/recorded/* sent
    cp "$(command -v busybox)" root/bin
    for name in sh cat ip sleep; do ln -s busybox root/bin/$name; done
    programs="/usr/sbin/nft /usr/sbin/xtables-nft-multi /usr/sbin/xtables-legacy-multi"
    libraries=$(ldd $programs /usr/lib/x86_64-linux-gnu/xtables/* | grep -o '/[^ ]* (0x' | cut -d ' ' -f 1 | sort -u)
    cp -L --parents $programs $libraries /etc/protocols root
    cp -r --parents /usr/lib/x86_64-linux-gnu/xtables root
    tar -C root -cf sent/tools.tar ."#;

#[test]
fn filters_disks_and_nfs_load_their_modules_on_demand() -> Result<()> {
    let mut machine = Plain::new()?.disk(256)?;
    let mut prepare = Command::new("sh");
    ran(prepare.args(["-ec", PREPARE, "sh", FILES]).current_dir(machine.path("")))?
        .stdout_if_ok("prepare")?;
    for disk in ["xfs", "btrfs-1", "btrfs-2", "blank-1", "blank-2"] {
        let drive = format!("if=none,id={disk},format=raw,file={}.img", machine.path(disk).display());
        machine = machine.with(&[
            "-drive",
            &drive,
            "-device",
            &format!("virtio-blk-pci,drive={disk},serial={disk}"),
        ]);
    }
    let members = ["/dev/disk/by-id/virtio-blank-1", "/dev/disk/by-id/virtio-blank-2"];
    let mut config = machine
        .open_config()?
        .set("/storage", "raid", json!([{ "name": "mirror", "level": "raid1", "devices": members }]))
        .set("/storage", "filesystems", json!([]));
    for (name, device, format) in
        [("xfs", "/dev/disk/by-label/old-xfs", "xfs"), ("mirror", "/dev/md/mirror", "ext4")]
    {
        let path = format!("/var/mnt/{name}");
        let unit = format!("[Mount]\nWhat={device}\nWhere={path}\n[Install]\nWantedBy=local-fs.target\n");
        config = config
            .push("/storage/filesystems", json!({ "device": device, "format": format, "path": path }))
            .file(&format!("{path}/file"), 0o644, name)
            .unit(&format!("var-mnt-{name}.mount"), &unit);
    }
    let machine = machine.config(&config.text())?;
    let mut running = machine.start()?;
    running.reached("ready")?;
    let loaded = running.ssh("cut -d ' ' -f 1 /proc/modules")?;
    for unused in ["btrfs", "nfs", "cifs", "dm_mod", "x_tables", "hv_vmbus"] {
        ensure!(!loaded.lines().any(|module| module == unused), "{unused} is loaded: {loaded}");
    }
    ran(running.copier("scp").arg("-r").arg(machine.path("sent")).arg("core@127.0.0.1:/tmp"))?
        .stdout_if_ok("scp")?;
    for script in ["filters.sh", "disks.sh", "nfs.sh"] {
        let start = Instant::now();
        running.as_root(&format!("cd /tmp/sent && sh -ex {script} >&2"))?.stdout_if_ok(script)?;
        eprintln!("{script}: {:.0?}", start.elapsed());
    }
    running.as_root("sync")?;
    running.cut_power()?;

    // This boot assembles the mirror from /etc/mdadm.conf, without the Ignition config.
    let mut running = machine.start()?;
    running.reached("ready")?;
    ensure!(running.ssh("cat /mnt/mirror/file")? == "mirror");
    Ok(())
}
