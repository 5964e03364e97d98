//! Tests network boot into a cluster, using QEMU machines that have only a network card.

use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use system_tests::{Cluster, Workstation, eventually, joined};

struct KillOnDrop {
    child: Child,
}

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        // Send SIGTERM rather than SIGKILL, so that `pxe try` can stop its QEMU.
        let _ = Command::new("kill").arg(self.child.id().to_string()).status();
        let _ = self.child.wait();
    }
}

const UEFI: &str = "/usr/share/ovmf/OVMF.fd";

/// Starts a diskless machine that is connected to the cluster's switch.
fn bare(here: &Workstation, mac: &str, firmware: Option<&str>) -> Result<KillOnDrop> {
    let netdev = "stream,id=n0,server=off,addr.type=unix,addr.path=clusters/pxe/switch.sock";
    let device = format!("virtio-net-pci,netdev=n0,mac={mac},bootindex=0");
    let mut command = Command::new("qemu-system-x86_64");
    command.args(["-machine", "q35", "-m", "1024", "-display", "none", "-serial", "null"]);
    command.args(["-cpu", "max,erms=off,fsrm=off"]);
    command.args(["-nodefaults", "-netdev", netdev, "-device", &device, "-device", "virtio-rng-pci"]);
    if let Some(firmware) = firmware {
        command.args(["-bios", firmware]);
    }
    command.current_dir(here.store()).stdin(Stdio::null());
    Ok(KillOnDrop { child: command.spawn().context("no QEMU")? })
}

fn serve(here: &Workstation) -> Result<KillOnDrop> {
    let server = KillOnDrop { child: here.command(&["pxe", "serve", "--cluster", "pxe"]).spawn()? };
    eventually("it serves", Duration::from_secs(60), || {
        here.store().join("clusters/pxe/pxe.address").exists()
    })?;
    Ok(server)
}

#[test]
fn bare_machines_join_by_bios_and_uefi_and_unknown_ones_do_not() -> Result<()> {
    let cluster = Cluster::create("pxe", &["head"], &[])?;
    let here = &cluster.here;
    let _server = serve(here)?;
    let pxe = |words: &[&str]| here.rmachine(&[&["pxe"], words].concat());
    let bios = KillOnDrop { child: here.command(&["pxe", "try", "--mac", "52:54:00:00:00:01"]).spawn()? };
    let unknown = bare(here, "52:54:00:00:00:09", None)?;
    let listed = |words: &str| pxe(&["ls"]).is_ok_and(|text| text.lines().any(|line| line.contains(words)));
    eventually("it waits", Duration::from_secs(120), || listed("pxe approve 52:54:00:00:00:01"))?;
    pxe(&["approve", "52:54:00:00:00:01", "--name", "metal1"])?;
    eventually("metal1 joined", Duration::from_secs(240), || listed("metal1") && listed("joined"))?;
    ensure!(listed("52:54:00:00:00:09   -   "), "an unknown machine got a name");
    let unit = cluster.unit_file(
        "m.service",
        "[Service]\nExecStart=/bin/sleep 1d\n[X-Fleet]\nMachineMetadata=provider=pxe\n",
    )?;
    cluster.fleetctl(&["start", &unit])?;
    eventually("it runs units", Duration::from_secs(60), || {
        cluster.machine_of("m.service").as_deref() == Some("metal1")
    })?;
    ensure!(
        cluster
            .fleetctl(&["list-members"])?
            .lines()
            .any(|line| line.contains("worker") && line.contains("metal1"))
    );
    eventually("both are nodes of a swarm", Duration::from_secs(60), || {
        let nodes =
            here.docker("head", &["node", "ls", "--format", "{{.Hostname}} {{.Status}} {{.ManagerStatus}}"]);
        nodes.is_ok_and(|nodes| nodes.trim() == "head Ready Leader\nmetal1 Ready")
    })?;
    no_key_was_made_for_it(&here.store().join("clusters/pxe/pxe/metal1"))?;
    joined::is_ordinary(here, "metal1")?;
    joined::is_removed(here, "metal1")?;
    ensure!(!listed("metal1"), "a removed machine may still boot");
    drop((bios, unknown));

    ensure!(std::path::Path::new(UEFI).exists(), "{UEFI} is missing");
    pxe(&["approve", "52:54:00:00:00:02", "--name", "metal2"])?;
    let _uefi = bare(here, "52:54:00:00:00:02", Some(UEFI))?;
    eventually("metal2 joined", Duration::from_secs(300), || listed("metal2") && listed("joined"))?;
    Ok(())
}

#[test]
fn a_diskless_machine_is_followed_through_a_restart_and_a_power_cut() -> Result<()> {
    let cluster = Cluster::create("pxe", &["head"], &[])?;
    let here = &cluster.here;
    let _server = serve(here)?;
    here.rmachine(&["pxe", "approve", "52:54:00:00:00:01", "--name", "metal"])?;
    let computer = bare(here, "52:54:00:00:00:01", None)?;
    eventually("it has joined", Duration::from_secs(240), || {
        here.rmachine(&["pxe", "ls"]).is_ok_and(|list| list.contains("joined"))
    })?;
    has_new_keys_after_a_restart(here, "metal")?;
    drop(computer);
    joined::is_stopped(here, "metal")?;

    cluster.pull_the_plug("head")?;
    let list = here.try_rmachine(&["ls"])?;
    ensure!(list.stdout.contains("is out of reach") && list.took < Duration::from_secs(5), "{list:?}");
    Ok(())
}

fn has_new_keys_after_a_restart(here: &Workstation, name: &str) -> Result<()> {
    // The machine has no record yet, because `ls` has not been run.
    eventually("it can be logged in to", Duration::from_secs(60), || {
        here.rmachine(&["ssh", name, "true"]).map(drop)
    })?;
    let pinned = || std::fs::read(here.machine_dir(name).join("known_hosts"));
    let before = pinned()?;
    joined::restarts(here, name)?;
    ensure!(pinned()? != before, "a machine without a disk has kept its host key");
    Ok(())
}

/// Checks that the store has only the machine's login key, since the machine creates its own identity keys.
fn no_key_was_made_for_it(dir: &std::path::Path) -> Result<()> {
    let mut names: Vec<String> = std::fs::read_dir(dir)?
        .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
        .collect::<Result<_>>()?;
    names.sort();
    ensure!(names == ["id_ed25519", "id_ed25519.pub"], "{names:?}");
    Ok(())
}
