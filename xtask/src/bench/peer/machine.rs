//! The interface through which the benchmark controls our machine and the Debian guest. Each machine has a home
//! directory, in which the benchmark runs that machine's commands.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::bench::create::debian::free_port;
use crate::bench::guest::SIZE;
use crate::{cargo, fetch, setup};

/// The timeout of each script, which suffices even on a busy computer.
const SCRIPT_TIMEOUT: &str = "10m";

/// The script that starts QEMU for our machine and for the peer's. It turns on thread names, and attaches the
/// benchmark's programs as a second disk.
const QEMU: &str = r#"#!/bin/sh
case "$*" in *vhost-user-fs-pci,*) ;; *) exec qemu-system-x86_64 "$@" ;; esac
exec qemu-system-x86_64 "$@" -name debug-threads=on -device virtio-blk-pci,drive=tools \
    -drive "if=none,id=tools,format=raw,readonly=on,file=${0%/*}/inputs/tools.img"
"#;

/// A machine under measurement. Dropping it ends its processes.
pub(super) trait Machine: Sync {
    fn home(&self) -> &Home;

    /// Creates the machine, and points `docker` at it.
    fn create(&mut self) -> Result<()>;

    fn stop(&mut self) -> Result<()>;

    /// Starts a stopped machine, so that `docker` works again.
    fn start(&mut self) -> Result<()>;

    /// Imports `inputs/shop.tar` as `debian-shop`, by the machine's fastest method.
    fn import_shop(&self) -> Result<()>;
}

/// A home directory. Containers can mount its subdirectory `share`.
pub(super) struct Home {
    pub(super) dir: PathBuf,
    /// The port on which the shop is published.
    port: u16,
}

impl Home {
    pub(super) fn create(dir: PathBuf, inputs: &Path) -> Result<Self> {
        for name in ["share", ".docker"] {
            fs::create_dir_all(dir.join(name))
                .with_context(|| format!("could not create {}", dir.display()))?;
        }
        let client = setup::references_dir().join("usr/bin/docker-current").canonicalize();
        let client = client.context("Docker's client is missing; run `cargo xtask setup --references`")?;
        symlink(client.with_file_name("cli-plugins"), dir.join(".docker/cli-plugins"))?;
        symlink(client, dir.join("docker"))?;
        symlink(inputs, dir.join("inputs"))?;
        fs::write(dir.join("qemu"), QEMU)?;
        fetch::make_executable(&dir.join("qemu"))?;
        Ok(Self { dir: dir.canonicalize()?, port: free_port()? })
    }

    /// The output of a script that must succeed.
    pub(super) fn sh(&self, script: &str) -> Result<String> {
        cargo::output(self.command("timeout").args(["--foreground", SCRIPT_TIMEOUT, "sh", "-ec", script]))
    }

    /// Builds a command, preferring the programs in the home directory.
    pub(super) fn command(&self, program: &str) -> Command {
        let mut path = self.dir.clone().into_os_string();
        path.push(":");
        path.push(setup::path_with_references());
        let mut command = Command::new(program);
        command.current_dir(&self.dir).env_clear().env("HOME", &self.dir).env("PATH", path).envs(SIZE);
        command.env("CHECKOUT", cargo::root()).env("PORT", self.port.to_string());
        command.env("RMACHINE_STORAGE_PATH", self.dir.join("store"));
        command.envs(std::env::var_os("RMACHINE_IMAGE").map(|image| ("RMACHINE_IMAGE", image)));
        command
    }
}
