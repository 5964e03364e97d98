//! Tests arm64 machines, alone and together with x86 machines. Only `cargo xtask test --arch arm64` runs these tests.

mod cluster;
mod emulation;
mod machine;

use std::time::Duration;

use anyhow::Result;
use system_tests::{Workstation, busybox, busybox_for};

const TIMEOUT: Duration = Duration::from_secs(240);

/// Creates a workstation for an ordinary user who has images for both architectures. The home directory holds the root
/// file systems of three container images: `root.tar` for amd64, `arm64/root.tar` and `armhf/root.tar`.
fn workstation() -> Result<Workstation> {
    let here = Workstation::unprivileged()?;
    here.add_arm64()?;
    busybox(here.home())?;
    for arch in ["arm64", "armhf"] {
        busybox_for(here.home(), arch)?;
    }
    Ok(here)
}

/// Runs a script whose `docker` talks to a machine.
fn on(here: &Workstation, machine: &str, script: &str) -> Result<String> {
    here.sh(&format!("eval \"$(rmachine env --shell sh {machine})\"\n{script}"))
}
