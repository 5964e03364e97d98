//! Shared checks for machines that joined a cluster by themselves, by any method.

use std::os::unix::fs::{MetadataExt as _, chown};
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};

use crate::{Workstation, eventually, ran};

const LIMIT: Duration = Duration::from_secs(120);

/// Checks that the machine is listed as running, and works with `ssh`, `ip`, `logs`, `env` and `use`.
pub fn is_ordinary(here: &Workstation, name: &str) -> Result<()> {
    is_listed(here, name, "Running v")?;
    let host_name = here.rmachine(&["ssh", name, "sudo hostname"])?;
    let address = here.rmachine(&["ip", name])?;
    let addresses = here.rmachine(&["ssh", name, "ip address"])?;
    ensure!(addresses.contains(&format!(" {}/", address.trim())), "{address} is not in {addresses}");
    ensure!(here.docker(name, &["info", "--format", "{{.Name}}"])? == host_name, "another engine answers");
    ensure!(here.rmachine(&["logs", name])?.lines().count() > 10, "its log is missing");
    let home = here.store().join("home");
    std::fs::create_dir_all(&home)?;
    chown(&home, Some(here.store().metadata()?.uid()), None)?;
    let at_home = |command: &mut Command| {
        let path = std::env::var_os("PATH").unwrap_or_default();
        ran(command.env_clear().env("HOME", &home).env("PATH", path))?.stdout_if_ok("use")
    };
    at_home(&mut here.command(&["use", name]))?;
    let context = format!("--context=rmachine-{name}");
    ensure!(at_home(Command::new("docker").args([&context, "info", "--format", "{{.Name}}"]))? == host_name);
    at_home(&mut here.command(&["use", "--unset"]))?;
    for list in ["ps", "images"] {
        let listed = here.docker(name, &[list, "-a"])?;
        ensure!(!listed.contains("rmachine-login"), "the first login left something behind: {listed}");
    }
    Ok(())
}

/// Checks that `restart` returns once the machine has booted again.
pub fn restarts(here: &Workstation, name: &str) -> Result<()> {
    let boot = || here.rmachine(&["ssh", name, "cat /proc/sys/kernel/random/boot_id"]);
    let before = boot()?;
    here.rmachine(&["restart", name])?;
    ensure!(boot()? != before, "`{name}` has not booted again");
    is_ordinary(here, name)
}

/// Checks that the machine is listed as stopped, as after a power cut.
pub fn is_stopped(here: &Workstation, name: &str) -> Result<()> {
    is_listed(here, name, "Stopped")?;
    let login = here.try_rmachine(&["ssh", name, "true"])?;
    ensure!(login.stderr.contains("is not running"), "{login:?}");
    Ok(())
}

/// Checks that `rm` removes the machine, and that `ls` does not bring it back.
pub fn is_removed(here: &Workstation, name: &str) -> Result<()> {
    here.rmachine(&["rm", "-y", name])?;
    let names = here.rmachine(&["ls", "--format", "{{.Name}}"])?;
    ensure!(names.lines().all(|line| line != name), "`{name}` is still listed");
    Ok(())
}

fn is_listed(here: &Workstation, name: &str, state: &str) -> Result<()> {
    let expected = format!("{name} {state}");
    eventually(&expected, LIMIT, || {
        let list =
            here.rmachine(&["ls", "--format", "{{.Name}} {{.State}} {{.DockerVersion}} {{.Error}}"])?;
        ensure!(list.lines().any(|line| line.starts_with(&expected)), "{list}");
        Ok(())
    })
}
