//! A site of real daemons in namespaces. The workstation is the network namespace of their switch.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result};
use swarm_tests::{Lab, Node, machines};
use system_tests::ran;

use super::{NODES, Site};

/// Nodes that share this computer's kernel. They need root.
pub struct Namespaces {
    /// The nodes, initially those named in [`NODES`].
    pub nodes: Vec<Node>,
    /// The lab, for adding further nodes.
    pub lab: Lab,
    /// Whether kvd and fleetd are services of a supervisor, as on a machine.
    is_supervised: bool,
    dir: tempfile::TempDir,
}

impl Namespaces {
    /// Creates a site whose nodes have the same files, certificates and services as a cluster's machines.
    pub fn new() -> Result<Self> {
        let mut site = Self::empty(true)?;
        site.nodes = NODES.map(|_| site.lab.node()).into();
        site.nodes.iter().for_each(link_socket);
        machines::provision(&site.nodes, NODES.len());
        site.nodes.iter().for_each(machines::boot);
        site.wait_until_ready()?;
        Ok(site)
    }

    /// Creates a site whose nodes run the program `engine` and form a swarm through Docker's commands. The program must
    /// accept dockerd's flags.
    pub fn of_engine(engine: &Path) -> Result<Self> {
        let mut site = Self::empty(false)?;
        site.nodes = NODES.map(|_| site.lab.node_of(engine)).into();
        site.nodes.iter().for_each(link_socket);
        site.nodes[0].init();
        site.nodes[1..].iter().for_each(|node| node.join(&site.nodes[0], "manager"));
        site.wait_until_ready()?;
        Ok(site)
    }

    fn empty(is_supervised: bool) -> Result<Self> {
        let lab = Lab::new().context("nodes in namespaces need root and the built daemons")?;
        let site = Self { nodes: Vec::new(), lab, is_supervised, dir: tempfile::tempdir()? };
        let address = ["address", "add", "192.168.77.254/24", "dev", "switch"];
        // Otherwise the bridge takes the MAC address of one of its ports, and loses it when that port's node goes away.
        let hardware_address = ["link", "set", "switch", "address", "02:00:00:00:00:fe"];
        for words in [address, hardware_address] {
            ran(site.client("ip").args(words))?.stdout_if_ok("ip")?;
        }
        Ok(site)
    }

    /// The node with this host name.
    pub fn node(&self, name: &str) -> Result<&Node> {
        self.nodes.iter().find(|it| it.name == name).with_context(|| format!("no node is named {name}"))
    }
}

impl Site for Namespaces {
    fn dir(&self) -> &Path {
        self.dir.path()
    }

    fn client(&self, program: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net={}", self.lab.network())).arg(program);
        command.env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default());
        command.current_dir(self.dir()).env("HOME", self.dir()).stdin(Stdio::null());
        command
    }

    fn docker_env(&self, node: &str) -> Result<String> {
        Ok(format!("export DOCKER_HOST='unix://{}'", self.node(node)?.socket().display()))
    }

    fn address(&self, node: &str) -> Result<Ipv4Addr> {
        Ok(self.node(node)?.address)
    }

    fn endpoint(&self, node: &str, port: u16) -> Result<SocketAddr> {
        Ok((self.address(node)?, port).into())
    }

    fn as_root(&self, node: &str, script: &str) -> Result<String> {
        Ok(ran(&mut self.node(node)?.command(script))?.stdout_if_ok(script)?.trim_end().to_owned())
    }

    fn power_off(&self, node: &str) -> Result<()> {
        self.node(node).map(Node::power_off)
    }

    fn power_on(&self, node: &str) -> Result<()> {
        let node = self.node(node)?;
        node.power_on();
        link_socket(node);
        if self.is_supervised {
            machines::boot(node);
        }
        Ok(())
    }

    fn link(&self, node: &str, up: bool) -> Result<()> {
        self.node(node).map(if up { Node::reconnect } else { Node::disconnect })
    }
}

/// Puts the engine's socket where stack files expect it. Each node has a `/run` of its own.
fn link_socket(node: &Node) {
    node.must("ln -sf $PWD/sock /run/docker.sock");
}
