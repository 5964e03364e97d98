//! Tests a store that holds many machines.

use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use system_tests::Workstation;

#[test]
fn eight_parallel_creates_on_a_fresh_store_share_one_authority() -> Result<()> {
    let here = Workstation::new()?;
    let url = "tcp://127.0.0.1:1";
    let names: Vec<String> = (1..=8).map(|n| format!("m{n}")).collect();
    let creates: Vec<_> = names
        .iter()
        .map(|name| here.command(&["create", "-d", "none", "--url", url, name]).stderr(Stdio::null()).spawn())
        .collect::<Result<_, _>>()?;
    for mut create in creates {
        ensure!(create.wait()?.success());
    }
    let authority = std::fs::read(here.store().join("certs/ca.pem"))?;
    for name in &names {
        let dir = here.machine_dir(name);
        ensure!(std::fs::read(dir.join("ca.pem"))? == authority, "{name} has another authority");
        let verified = std::process::Command::new("openssl")
            .arg("verify")
            .arg("-CAfile")
            .arg(here.store().join("certs/ca.pem"))
            .arg(dir.join("cert.pem"))
            .output()
            .context("openssl is needed")?;
        ensure!(verified.status.success(), "{name}: {verified:?}");
    }
    Ok(())
}
