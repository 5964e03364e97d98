//! Runs Debian's `docker-registry` on loopback, and builds a small image to push to it.

use std::net::{Ipv4Addr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use test_kit::{Daemon, free_port};

use crate::{Workstation, eventually, ran};

/// A registry that ends when it is dropped.
pub struct Registry {
    _process: Daemon,
    port: u16,
    dir: tempfile::TempDir,
}

impl Registry {
    /// Starts a registry on a free port.
    ///
    /// # Errors
    /// There is no `docker-registry` (`cargo xtask setup --references` fetches it), or it does not start.
    pub fn start() -> Result<Self> {
        Self::start_with("")
    }

    /// Starts a registry with further lines in the `http` section of its configuration.
    ///
    /// # Errors
    /// The registry is not installed, or does not start.
    pub fn start_with(http: &str) -> Result<Self> {
        Self::start_on(free_port(), http)
    }

    /// Starts a registry on a given port, for a test with its own network.
    ///
    /// # Errors
    /// The registry is not installed, or does not start.
    pub fn start_on(port: u16, http: &str) -> Result<Self> {
        let dir = tempfile::Builder::new().prefix("rmachine-registry-").tempdir()?;
        let config = dir.path().join("config.yml");
        let data = dir.path().join("data");
        std::fs::write(
            &config,
            format!(
                "version: 0.1\nlog:\n  level: error\nstorage:\n  filesystem:\n    rootdirectory: {}\n\
                 http:\n  addr: 127.0.0.1:{port}\n{http}",
                data.display()
            ),
        )?;
        let mut command = Command::new("docker-registry");
        command.arg("serve").arg(config);
        let process =
            Daemon::spawn(&mut command).context("no docker-registry: `cargo xtask setup --references`")?;
        let registry = Self { _process: process, port, dir };
        eventually("the registry listens", Duration::from_secs(20), || {
            TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_ok()
        })?;
        Ok(registry)
    }

    /// Returns the registry's port on loopback.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the registry's address as a machine on the user network sees it.
    #[must_use]
    pub fn from_machine(&self) -> String {
        format!("10.0.2.2:{}", self.port)
    }

    /// Pushes a busybox image under this name through the machine's engine, and removes it from that engine. Returns
    /// the image's full name.
    ///
    /// # Errors
    /// A docker command fails.
    pub fn fill(&self, here: &Workstation, machine: &str, name: &str) -> Result<String> {
        let image = format!("{}/{name}", self.from_machine());
        here.docker(machine, &["import", &busybox(self.dir.path())?.to_string_lossy(), &image])?;
        here.docker(machine, &["push", &image])?;
        here.docker(machine, &["rmi", &image])?;
        Ok(image)
    }
}

/// Writes a tar archive of busybox and its applets into `dir`, for `docker import`.
///
/// # Errors
/// Busybox is not installed, or the disk is full.
pub fn busybox(dir: &Path) -> Result<PathBuf> {
    let program = ran(Command::new("sh").args(["-c", "command -v busybox"]))?.stdout_if_ok("busybox")?;
    archive(dir, Path::new(program.trim()))
}

/// Writes a busybox archive for `arm64` or `armhf` into a subdirectory of that name.
///
/// # Errors
/// `cargo xtask test --arch arm64` has not fetched that busybox, or the disk is full.
pub fn busybox_for(dir: &Path, arch: &str) -> Result<PathBuf> {
    let own = std::env::current_exe()?;
    let program =
        own.ancestors().map(|dir| dir.join(format!("references/busybox-{arch}"))).find(|it| it.exists());
    archive(
        &dir.join(arch),
        &program.with_context(|| format!("no busybox for {arch}: `cargo xtask test --arch arm64`"))?,
    )
}

fn archive(dir: &Path, program: &Path) -> Result<PathBuf> {
    let root = dir.join("root");
    let bin = root.join("bin");
    for dir in ["bin", "etc", "tmp"] {
        std::fs::create_dir_all(root.join(dir))?;
    }
    let names = ran(Command::new("busybox").arg("--list"))?.stdout_if_ok("busybox --list")?;
    std::fs::copy(program, bin.join("busybox"))?;
    for name in names.lines().filter(|name| *name != "busybox") {
        std::os::unix::fs::symlink("busybox", bin.join(name))?;
    }
    let archive = dir.join("root.tar");
    let mut tar = Command::new("tar");
    tar.args(["--owner=0", "--group=0", "-C"]).arg(&root).arg("-cf").arg(&archive).arg(".");
    ran(&mut tar)?.stdout_if_ok("tar")?;
    Ok(archive)
}
