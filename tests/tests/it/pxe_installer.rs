//! Tests that each kind of firmware boots the installer from the `metal` driver's embedded server, on a network with
//! its own router.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use machine_pxe::installer::{Options, Server, Stage};
use system_tests::lan::{Boot, INTERFACE, Lan};
use system_tests::{Release, eventually};

const STEP: Duration = Duration::from_secs(300);

fn starts_the_installer(firmware: Boot, release: &Release) -> Result<()> {
    let lan = Lan::new()?;
    let store = tempfile::tempdir()?;
    let config = r#"{"ignition":{"version":"3.3.0"}}"#.to_owned();
    let options = Options::new(INTERFACE, release.dir().to_owned(), config, store.path());
    let server = Server::start(options).map_err(anyhow::Error::msg)?;
    let mut computer = lan.computer(firmware)?;
    let mac = computer.mac().parse()?;
    server.pick(mac);
    computer.power_on()?;
    let start = Instant::now();
    for stage in [Stage::Loader, Stage::Kernel, Stage::Started] {
        eventually(&stage.to_string(), STEP, || {
            let seen = server.computer(mac).context("it has not requested a boot")?;
            ensure!(seen.stage >= stage && seen.address == Some(computer.address()), "{seen:?}");
            // Once the computer starts its first download, the router must not give its address to another computer.
            let log = lan.router_log();
            ensure!(log.contains(&format!("DHCPACK(br0) {} {mac}", computer.address())), "{log}");
            Ok(())
        })?;
        eprintln!("{stage} after {:?}", start.elapsed());
    }
    Ok(())
}

#[test]
fn bios() -> Result<()> {
    starts_the_installer(Boot::Bios, &Release::find()?)
}

#[test]
fn uefi() -> Result<()> {
    starts_the_installer(Boot::Uefi, &Release::find()?)
}

#[test]
fn secure_boot() -> Result<()> {
    starts_the_installer(Boot::SecureBoot, &Release::metal()?)
}
