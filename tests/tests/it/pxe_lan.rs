//! Tests `pxe serve --listen`, run by an ordinary user. Computers on a real network join a cluster whose manager is on
//! the same network.

use std::fs;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::json;
use system_tests::lan::{Boot, Computer, Lan, ROUTER, WORKSTATION};
use system_tests::{Config, Workstation, eventually, joined};
use test_kit::{Daemon, contains};

const BOOT: Duration = Duration::from_secs(600);

#[test]
fn beside_a_router_a_group_installs_a_worker_that_then_boots_from_its_disk() -> Result<()> {
    let lan = Lan::new()?;
    let (_manager, here) = &cluster(&lan)?;
    let mut computer = lan.computer(Boot::Bios)?;
    let group = json!({ "profile": "own", "selector": { "mac": computer.mac() }, "metadata": { "install_disk": "/dev/vda" } });
    here.sh("mkdir groups profiles ignition")?;
    for (file, text) in [
        ("groups/rack.json", group.to_string()),
        ("profiles/own.json", json!({ "id": "own", "ignition_id": "rack.ign" }).to_string()),
        ("ignition/rack.ign", Config::default().file("/etc/rack", 0o644, "7").text()),
    ] {
        fs::write(here.home().join(file), text)?;
    }
    let server = serve(here, "--proxy --matchbox . --image $RMACHINE_IMAGE")?;
    computer.power_on()?;
    eventually("it is installed", BOOT, || contains(&server.log(), "boots from its disk"))?;
    computer.wait_for("in slot A", BOOT)?;
    let url = format!("http://{WORKSTATION}/ignition?mac={}", computer.mac());
    let answer = system_tests::ran(lan.on_router("curl").args(["-sS", "--noproxy", "*", "-m", "60", &url]))?;
    ensure!(answer.stdout == "this is another machine\n", "another host got its config: {answer:?}");

    let name = "pxe-770002";
    joined::is_ordinary(here, name)?;
    ensure!(here.rmachine(&["ip", name])?.trim() == computer.address().to_string());
    ensure!(here.rmachine(&["ssh", name, "cat /etc/rack"])? == "7");
    ensure!(here.sh("find .rmachine -user root")?.is_empty(), "the storage path is not the user's alone");
    Ok(())
}

#[test]
fn without_a_router_a_diskless_worker_joins_under_secure_boot() -> Result<()> {
    let lan = Lan::new()?;
    let (_manager, here) = &cluster(&lan)?;
    here.add_metal()?;
    lan.stop_router();
    // The manager has the first address of this range.
    let server = serve(here, &format!("--range 192.168.77.101-192.168.77.110 --dns {ROUTER}"))?;
    let mut computer = lan.computer(Boot::SecureBoot)?.disks(&[])?;
    here.rmachine(&["pxe", "approve", &computer.mac(), "--name", "worker"])?;
    computer.power_on()?;
    eventually("it joins", BOOT, || contains(&server.log(), "worker: joined the cluster"))?;

    joined::is_ordinary(here, "worker")?;
    ensure!(here.rmachine(&["ip", "worker"])?.trim() == "192.168.77.102");
    let network = here.rmachine(&["ssh", "worker", "cat /etc/resolv.conf; ip route"])?;
    for line in [format!("nameserver {ROUTER}"), format!("default via {ROUTER}")] {
        ensure!(network.contains(&line), "{network}");
    }
    Ok(())
}

/// Creates a cluster with one computer as its manager. Before adding that computer, checks that `pxe serve` refuses a
/// cluster without a manager.
fn cluster(lan: &Lan) -> Result<(Computer, Workstation)> {
    let here = Workstation::unprivileged()?;
    lan.allow_sudo(&here)?;
    here.rmachine(&["cluster", "create", "home"])?;
    let refusal = here.sh(&format!("! timeout 20 rmachine pxe serve --listen {WORKSTATION} --proxy 2>&1"))?;
    ensure!(refusal.contains("has no manager"), "{refusal}");

    let key = here.sh("ssh-keygen -q -t ed25519 -N '' -f key; cat key.pub")?;
    let mut manager = lan
        .computer(Boot::Kernel { ignition: Config::default().key(&key).text(), arguments: String::new() })?;
    manager.power_on()?;
    let address = manager.address();
    eventually("the manager answers", BOOT, || {
        system_tests::first_bytes(&format!("{address}:22"), 4).map(drop)
    })?;
    here.sh(&format!(
        "rmachine create -d generic --generic-ip-address {address} --generic-ssh-user core --generic-ssh-key key \
         --cluster home head"
    ))?;
    Ok((manager, here))
}

fn serve(here: &Workstation, flags: &str) -> Result<Daemon> {
    let command = format!("exec rmachine pxe serve --listen {WORKSTATION} {flags}");
    let mut server = Daemon::spawn(here.as_user("sh").args(["-c", &command]))?;
    eventually("the server starts", BOOT, || {
        server.has_ended() || server.log().contains("serving machines")
    })?;
    ensure!(!server.has_ended(), "{}", server.log());
    Ok(server)
}
