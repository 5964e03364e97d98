//! Injects faults into a node by killing its daemons, disconnecting its network or cutting its power.

use std::net::Ipv4Addr;

use crate::namespaces::Namespaces;
use crate::{Node, eventually};

impl Node {
    /// The ids of a program's processes in the node's own process namespace.
    #[must_use]
    pub fn pids(&self, program: &str) -> Vec<String> {
        let listed = self.must(&format!("grep -sx {program} /proc/[0-9]*/comm | cut -d/ -f3"));
        listed.lines().map(str::to_owned).collect()
    }

    /// Kills `fleetd` or `kvd`. Its parent, if that runs, starts it again.
    pub fn kill(&self, program: &str) {
        self.pids(program).iter().for_each(|pid| self.signal("KILL", pid));
    }

    /// Kills the engine alone.
    pub fn kill_engine(&self) {
        self.signal("KILL", &self.must("cat /run/docker.pid"));
    }

    /// Stops the engine as a service manager does.
    pub fn stop_engine(&self) {
        self.signal("TERM", &self.must("cat /run/docker.pid"));
    }

    /// Kills the engine, fleetd and kvd, but leaves containers running. [`Node::start_engine`] restarts all three.
    pub fn kill_daemons(&self) {
        self.kill_engine();
        self.kill("fleetd");
        self.kill("kvd");
    }

    fn signal(&self, signal: &str, pid: &str) {
        self.shell(&format!("kill -{signal} {pid}"));
        eventually("the process ends", || !self.shell(&format!("kill -0 {pid}")).status.success());
    }

    /// Drops all packets to and from other nodes.
    pub fn disconnect(&self) {
        self.switch.configure(&format!("ip link set {} nomaster", self.name));
    }

    /// Undoes [`Node::disconnect`].
    pub fn reconnect(&self) {
        self.switch.configure(&format!("ip link set {} master switch", self.name));
    }

    /// Replaces the running node's address, and announces the new address as a DHCP client does.
    pub fn renumber(&mut self, address: Ipv4Addr) {
        self.namespaces().configure(&format!(
            "ip address del {}/24 dev eth0; ip address add {address}/24 dev eth0; busybox arping -qU -c 1 -w 1 -I eth0 {address}",
            self.address
        ));
        self.address = address;
    }

    /// Kills all processes of the node without notifying other nodes. Its data root stays.
    pub fn power_off(&self) {
        self.switch.configure(&format!("ip link delete {}", self.name));
        self.namespaces().end();
    }

    /// Boots the node after [`Node::power_off`].
    pub fn power_on(&self) {
        *self.namespaces() = Namespaces::new(&self.name);
        self.plug_in();
        self.start_engine();
    }
}
