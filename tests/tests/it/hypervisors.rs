//! Tests our disk images under Debian's libvirt and Vagrant, with the scripts in `tests/hypervisors`.

use std::process::Command;

use anyhow::{Result, ensure};
use system_tests::{Release, Workstation, debian_root};

const PACKAGES: &str = "libvirt-daemon libvirt-daemon-driver-qemu libvirt-daemon-driver-network \
    libvirt-daemon-driver-storage libvirt-clients qemu-system-x86 qemu-utils dnsmasq-base iproute2 e2fsprogs \
    vagrant vagrant-libvirt systemd-container- logrotate- polkitd- ovmf-";

#[test]
fn libvirt_uses_the_agent_and_only_a_template_changes_identity() -> Result<()> {
    run("libvirt.sh", "host.qcow2", "#cloud-config\nhostname: original\n")
}

#[test]
fn vagrant_brings_a_box_up() -> Result<()> {
    run("vagrant.sh", "host.box", "#cloud-config\nwrite_files: [{path: /etc/from-config, content: here}]\n")
}

fn run(story: &str, disk: &str, config: &str) -> Result<()> {
    let root = debian_root("hypervisor", &Vec::from_iter(PACKAGES.split_whitespace()))?;
    let here = Workstation::new()?;
    let work = tempfile::tempdir()?;
    std::fs::write(work.path().join("config"), config)?;
    let mut write = here.command(&["image", "disk", disk, "--ignition", "config", "--image"]);
    write.arg(Release::find()?.dir().canonicalize()?).current_dir(work.path());
    ensure!(write.status()?.success(), "could not write {disk}");
    let enter = concat!(env!("CARGO_MANIFEST_DIR"), "/hypervisors/enter");
    ensure!(Command::new(enter).arg(root).arg(work.path()).arg(story).status()?.success(), "{story} failed");
    Ok(())
}
