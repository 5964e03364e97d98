//! Tests the programs that install scripts use for disks, swap, accounts, units and shutdown. These tests need a
//! machine.

use std::time::Duration;

use anyhow::Result;
use system_tests::{Plain, ran};

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/configs/installer.sh");
const OPERATOR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/configs/operator.sh");
const GLIBC: [&str; 2] = ["/lib64/ld-linux-x86-64.so.2", "/lib/x86_64-linux-gnu/libc.so.6"];

#[test]
fn an_install_script_finds_its_programs() -> Result<()> {
    let machine = Plain::new()?.disk(256)?;
    std::fs::File::create(machine.path("data.img"))?.set_len(64 << 20)?;
    let drive = format!("if=none,id=data,format=raw,file={}", machine.path("data.img").display());
    let config = machine.open_config()?.text();
    let machine = machine
        .with(&["-drive", &drive, "-device", "virtio-blk-pci,drive=data,serial=data"])
        .config(&config)?;
    let mut running = machine.start()?;
    running.reached("ready")?;
    // This workstation's `true` is dynamically linked, so copy glibc and its loader too.
    ran(running.copier("scp").args(GLIBC).args([SCRIPT, OPERATOR, "/bin/true", "core@127.0.0.1:/tmp"]))?
        .stdout_if_ok("scp")?;
    running.ssh("cd /tmp && sudo sh -ex installer.sh >&2 && sudo sh -ex operator.sh >&2")?;
    running.try_ssh("sudo shutdown -h now")?;
    running.ended(Duration::from_secs(60))
}
