//! A stand-in for Docker Hub, in namespaces that have no other network.
//!
//! Machines inherit the workstation's host names and CAs, so they reach this registry with the manual's commands
//! unchanged.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Result, ensure};
use system_tests::{Registry, busybox, debian_root, ran};
use test_kit::Authority;

const HOST: &str = "registry-1.docker.io";
/// The packages of the image. The list of `tests/shop` is reused because it includes nginx, and other tests have
/// already built that root file system.
const PACKAGES: &str = include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/shop/packages.txt"));

/// Serves the image `nginx` until it is dropped.
pub(super) struct Hub {
    _registry: Registry,
    dir: tempfile::TempDir,
}

impl Hub {
    /// Moves this thread into new namespaces, and starts the registry there.
    pub(super) fn start() -> Result<Self> {
        let debian = debian_root("shop", &Vec::from_iter(PACKAGES.split_whitespace()))?;
        ensure!(test_kit::own_mounts_and_network(), "this test needs root");
        let dir = tempfile::tempdir()?;
        fs::set_permissions(&dir, fs::Permissions::from_mode(0o755))?;
        let (certificate, key) = Authority::new(dir.path(), "manual").issue("hub", "", HOST);
        let tls = format!("  tls: {{certificate: {}, key: {}}}\n", certificate.display(), key.display());
        let registry = Registry::start_on(443, &tls)?;
        busybox(dir.path())?;
        let mut fill = Command::new("sh");
        fill.args(["-ec", include_str!("hub.sh"), "sh", HOST]).arg(debian).current_dir(&dir);
        ran(&mut fill)?.stdout_if_ok("hub.sh")?;
        Ok(Self { _registry: registry, dir })
    }

    /// Returns the path of the CA certificate that the registry's clients must trust.
    pub(super) fn ca(&self) -> PathBuf {
        self.dir.path().join("ca.pem")
    }
}
