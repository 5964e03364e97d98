//! Tests the manual's provisioning files from `docs/examples`, unchanged, on one machine.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, anyhow, ensure};
use system_tests::{Plain, ran};

const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/configs/manual");
const EXAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/examples");

/// The script that creates a disk, and a busybox image with the programs that `wg-quick` needs.
const PREPARE: &str = r#"
    truncate -s 512M data.img
    mkdir -p root/bin root/run root/usr/local/bin; cp "$1/effects.sh" .
    cp "$(command -v busybox)" root/bin
    for name in sh cat httpd nc readlink sed seq sleep sort stat timeout wget; do ln -s busybox root/bin/$name; done
    cp -L $(for name in wg wg-quick ip; do command -v $name; done) root/usr/local/bin
    cp /usr/sbin/xtables-nft-multi root/usr/local/bin/iptables
    cp /bin/bash root/bin
    libraries=$(ldd root/usr/local/bin/* /bin/bash | grep -o '/[^ ]* (0x' | cut -d ' ' -f 1 | sort -u)
    cp -L --parents $libraries /usr/lib/x86_64-linux-gnu/xtables/libxt_MASQUERADE.so root
    tar -C root -cf tools.tar ."#;

#[test]
fn the_examples_of_the_manual_have_their_effect() -> Result<()> {
    let machine = Plain::new()?.disk(256)?;
    let mut prepare = Command::new("sh");
    ran(prepare.args(["-ec", PREPARE, "sh", FILES]).current_dir(machine.path("")))?
        .stdout_if_ok("prepare")?;
    let path = Path::new(FILES).join("all.bu");
    let butane = std::fs::read_to_string(&path)?.replace("KEY", &format!("{:?}", machine.key()?.trim()));
    let parsed = config_file::parse(butane.as_bytes(), &path, Some(Path::new(EXAMPLES)))
        .map_err(|rejected| anyhow!("{rejected}"))?;
    let drive = format!("if=none,id=data,format=raw,file={}", machine.path("data.img").display());
    let machine = machine
        .with(&["-drive", &drive, "-device", "virtio-blk-pci,drive=data"])
        .config(&serde_json::to_string(&parsed.config)?)?;
    let mut running = machine.start()?;
    running.reached("ready")?;
    let files = ["effects.sh", "tools.tar"].map(|name| machine.path(name));
    ran(running.copier("scp").args(files).arg("core@127.0.0.1:/tmp"))?.stdout_if_ok("scp")?;
    running.ssh("cd /tmp && sudo sh -ex effects.sh >&2")?;

    // Check the effects of `hardened-ssh.bu`.
    let started = || running.ssh("systemctl show -p MainPID app");
    let before = started()?;
    ensure!(running.as_user("deploy", "echo free")?.stdout_if_ok("deploy")?.is_empty());
    ensure!(started()? != before, "the forced command did not restart the application");
    let refused = running.as_user("ops", "true")?;
    ensure!(refused.stderr.contains("Permission denied"), "{refused:?}");
    Ok(())
}
