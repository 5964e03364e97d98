//! Machines move from Linux 6.1 to 6.12 and back, with their data.

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt as _;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::json;
use system_tests::{Config, Release, Workstation, busybox, eventually};

/// The command that prints the kernel's series (such as `6.1`) and the contents of a file in a container. It also
/// verifies the checksum of a file that spans both disks of a linear RAID array. That check matters because Debian's
/// kernel 6.12 has no driver for such an array.
const SURVEY: &str =
    "uname -r | cut -d . -f 1,2; docker exec web cat /note; cd /var/mnt/joined && sha256sum -c sum";

#[test]
fn a_machine_upgrades_and_returns() -> Result<()> {
    let here = create_on_the_older_kernel("kernel")?;
    here.rmachine(&["upgrade", "m"])?;
    is_whole_on(&here, "6.12")?;
    here.rmachine(&["upgrade", "--image", &older_image()?, "m"])?;
    is_whole_on(&here, "6.1")
}

#[test]
fn a_boot_disk_upgrades_and_rolls_back() -> Result<()> {
    let here = create_on_the_older_kernel("bios")?;
    here.rmachine(&["upgrade", "m"])?;
    is_whole_on(&here, "6.12")?;
    here.as_root("m", "hostos update rollback")?;
    is_whole_on(&here, "6.1")
}

fn older_image() -> Result<String> {
    Ok(Release::find()?.dir().with_file_name("vm-6.1").display().to_string())
}

fn create_on_the_older_kernel(boot: &str) -> Result<Workstation> {
    let here = Workstation::new()?;
    let path = |name: &str| here.store().join(name).display().to_string();
    let mut qemu = "#!/bin/sh\nexec qemu-system-x86_64 \"$@\"".to_owned();
    for disk in ["one", "two"] {
        File::create(path(disk))?.set_len(32 << 20)?;
        qemu += &format!(" -drive if=none,id={disk},format=raw,file={}", path(disk));
        qemu += &format!(" -device virtio-blk-pci,drive={disk},serial={disk}");
    }
    fs::write(path("qemu"), qemu)?;
    fs::set_permissions(path("qemu"), fs::Permissions::from_mode(0o755))?;
    let members = ["/dev/disk/by-id/virtio-two", "/dev/disk/by-id/virtio-one"];
    let mount = "[Mount]\nWhat=/dev/md/joined\nWhere=/var/mnt/joined\n[Install]\nWantedBy=local-fs.target\n";
    let config = Config::default()
        .set("/storage", "raid", json!([{ "name": "joined", "level": "linear", "devices": members }]))
        .set("/storage", "filesystems", json!([{ "device": "/dev/md/joined", "format": "ext4" }]))
        .unit("var-mnt-joined.mount", mount);
    fs::write(path("config.ign"), config.text())?;
    let hardware = ["--qemu-boot", boot, "--qemu-program", &path("qemu")];
    let software = ["--qemu-image", &older_image()?, "--ignition", &path("config.ign")];
    here.rmachine(&[&["create"][..], &hardware, &software, &["m"]].concat())?;
    here.docker("m", &["import", &busybox(here.store())?.to_string_lossy(), "box"])?;
    here.as_root(
        "m",
        "docker run -d --init --name web --restart always box sleep 1d && docker exec web sh -c 'echo kept >/note' && \
         cd /var/mnt/joined && head -c 34M /dev/urandom >data && sha256sum data >sum",
    )?;
    is_whole_on(&here, "6.1")?;
    Ok(here)
}

fn is_whole_on(here: &Workstation, series: &str) -> Result<()> {
    eventually(&format!("the data is there on {series}"), Duration::from_secs(120), || {
        let seen = here.as_root("m", SURVEY)?;
        ensure!(seen == format!("{series}\nkept\ndata: OK\n"), "{seen}");
        Ok(())
    })
}
