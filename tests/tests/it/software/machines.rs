//! A test site of QEMU machines created by `rmachine create --cluster`.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::Result;
use system_tests::{Cluster, Web, Workstation};

use super::{NODES, Site};

/// Machines of the image under test.
pub struct Machines {
    /// The cluster, for operations that only rmachine can perform.
    pub cluster: Cluster,
    dir: tempfile::TempDir,
    slowdown: u32,
}

impl Machines {
    /// Creates the cluster `site`, passing `flags` to `create`. Each machine has 1 GiB of memory unless the flags say
    /// otherwise.
    pub fn new(flags: &[&str]) -> Result<Self> {
        let cluster = Cluster { here: Workstation::new()?, name: "site" };
        let create = ["create", "-d", "qemu", "--timeout", "300", "--cluster", cluster.name];
        cluster.here.rmachine(&[&create, flags, &NODES].concat())?;
        // Three emulated machines may have to share two cores.
        Self::of(cluster, 6)
    }

    /// Leaves all intervals as users have them, for a measurement.
    pub fn without_slowdown(self) -> Self {
        Self { slowdown: 1, ..self }
    }

    /// Takes over a cluster whose machines are [`NODES`].
    pub fn of(cluster: Cluster, slowdown: u32) -> Result<Self> {
        let site = Self { cluster, dir: tempfile::tempdir()?, slowdown };
        site.wait_until_ready()?;
        Ok(site)
    }
}

impl Site for Machines {
    fn dir(&self) -> &Path {
        self.dir.path()
    }

    fn client(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.current_dir(self.dir()).env("DOCKER_CONFIG", self.dir()).stdin(Stdio::null());
        command
    }

    fn slowdown(&self) -> u32 {
        self.slowdown
    }

    fn docker_env(&self, node: &str) -> Result<String> {
        self.cluster.here.rmachine(&["env", "--shell", "sh", node])
    }

    fn address(&self, node: &str) -> Result<Ipv4Addr> {
        Ok(self.sh(node, "docker info --format '{{.Swarm.NodeAddr}}'")?.parse()?)
    }

    fn endpoint(&self, node: &str, port: u16) -> Result<SocketAddr> {
        Ok(self.cluster.here.rmachine(&["port", "add", node, &port.to_string()])?.trim().parse()?)
    }

    fn as_root(&self, node: &str, script: &str) -> Result<String> {
        Ok(self.cluster.here.as_root(node, script)?.trim_end().to_owned())
    }

    /// Imports the image over plain HTTP, since TLS is slow on an emulated machine.
    fn import(&self, node: &str, archive: &Path, image: &str) -> Result<()> {
        let web = Web::serve_files([("/image.tar".to_owned(), std::fs::read(archive)?)].into())?;
        self.sh(node, &format!("docker import {} {image}", web.from_machine("/image.tar"))).map(drop)
    }

    fn power_off(&self, node: &str) -> Result<()> {
        self.cluster.here.rmachine(&["kill", "-f", node]).map(drop)
    }

    fn power_on(&self, node: &str) -> Result<()> {
        self.cluster.here.rmachine(&["start", node]).map(drop)
    }

    fn link(&self, node: &str, up: bool) -> Result<()> {
        self.cluster.link(node, up)
    }
}
