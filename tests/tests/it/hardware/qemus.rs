//! Runs the same everyday tasks on each supported QEMU release, as an ordinary user.

use std::fs;

use anyhow::{Result, ensure};
use system_tests::{Workstation, busybox};

use super::DAYS_WORK;

#[test]
fn a_project_runs_on_qemu_7() -> Result<()> {
    a_project_runs_on(7)
}

#[test]
fn a_project_runs_on_qemu_10() -> Result<()> {
    a_project_runs_on(10)
}

#[test]
fn a_project_runs_on_qemu_11() -> Result<()> {
    a_project_runs_on(11)
}

fn a_project_runs_on(release: u32) -> Result<()> {
    let here = Workstation::unprivileged()?;
    here.use_qemu(&format!("qemu-{release}"))?;
    let version = here.sh("qemu-system-x86_64 --version")?;
    ensure!(version.contains(&format!("version {release}.")), "{version}");
    fs::copy(busybox(tempfile::tempdir()?.path())?, here.home().join("root.tar"))?;
    here.sh(&format!("rmachine create dev; PORT={}\n{DAYS_WORK}", test_kit::free_port())).map(drop)
}
