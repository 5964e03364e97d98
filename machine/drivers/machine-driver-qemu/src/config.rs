//! The settings of a QEMU machine that are stored in `config.json`. The first keys match docker-machine's.

use std::net::{IpAddr, Ipv4Addr};
use std::str::FromStr;

use hostos_api::Arch;
use hostos_config::KernelArguments;
pub use machine_core::cluster::mac;
use machine_core::directory::Directory;
use machine_core::driver::{Forward, Protocol};
pub use machine_core::ports::{ENGINE_PORT, FLEET_PORT, KV_PORT, SSH_PORT};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::accel::Accel;
use crate::boot::Boot;

/// The kind of network that a machine is attached to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Network {
    /// QEMU's user-mode network for outbound traffic, with port forwards on loopback for inbound traffic.
    #[default]
    User,
    /// The user-mode network, and a second interface on the cluster's switch.
    Cluster,
    /// The user-mode network, and a second interface on a bridge of this workstation. Needs privileges.
    Bridge,
    /// The user-mode network, and a second interface on a tap device of this workstation. Needs privileges.
    Tap,
}

/// Ports of this workstation that a machine may take.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct PortRange {
    /// The lowest port.
    pub first: u16,
    /// The highest port, which is greater than `first`.
    pub last: u16,
}

/// The default range lies above the well-known ports and below the ephemeral ports.
impl Default for PortRange {
    fn default() -> Self {
        Self { first: 20_000, last: 31_999 }
    }
}

impl FromStr for PortRange {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let ports =
            text.split_once('-').and_then(|(first, last)| Some((first.parse().ok()?, last.parse().ok()?)));
        match ports {
            // At least two ports are needed: one for SSH and one for the engine.
            Some((first, last)) if 0 < first && first < last => Ok(Self { first, last }),
            _ => {
                Err(format!("`{text}` is not a valid range of at least two ports: write it like 30000-30999"))
            }
        }
    }
}

impl TryFrom<String> for PortRange {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<PortRange> for String {
    fn from(range: PortRange) -> Self {
        format!("{}-{}", range.first, range.last)
    }
}

/// The settings of a QEMU machine that are stored in `config.json`, in addition to its [`QemuOptions`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct QemuConfig {
    /// The address on this workstation where the machine's ports are forwarded.
    #[serde(rename = "IPAddress")]
    pub ip_address: IpAddr,
    /// The machine's name, for scripts that read it here.
    pub machine_name: String,
    /// User to log in as.
    #[serde(rename = "SSHUser")]
    pub ssh_user: String,
    /// The forwarded ssh port on this workstation, or 0 before the first start.
    #[serde(rename = "SSHPort")]
    pub ssh_port: u16,
    /// Private key, relative to the store.
    #[serde(rename = "SSHKeyPath")]
    pub ssh_key_path: String,
    /// The forwarded engine port on this workstation, or 0 before the first start.
    pub engine_port: u16,
    /// The memory in MiB.
    pub memory: u32,
    /// Number of virtual CPUs.
    #[serde(rename = "CPU")]
    pub cpu: u32,
    /// The size of the state disk in MB.
    pub disk_size: u64,
    /// The QEMU executable.
    pub program: String,
    /// The kind of network that the machine is attached to.
    pub network: Network,
    /// The bridge to join with [`Network::Bridge`].
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub network_bridge: String,
    /// The tap device to use with [`Network::Tap`].
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub network_interface: String,
    /// The socket of the switch to join, relative to the store, if `network` uses a switch.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub network_switch: String,
    /// The accelerator that the user requested.
    pub accel: Accel,
    /// The accelerator of the last start: `kvm` or `tcg`.
    pub accel_used: String,
    /// Why the last start chose its accelerator.
    pub accel_reason: String,
    /// The release that the machine boots: a directory in the store's `images/`.
    pub image: String,
    /// The MAC address of the machine's first interface.
    pub mac: String,
    /// The port forwards into the machine.
    pub forwards: Vec<Forward>,
    /// The guest ports for which the user chose the host port. These forwards must never move to another host port.
    pub pinned: Vec<u16>,
    /// Ports of this workstation to choose from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub local_ports: Option<PortRange>,
    /// QEMU's cache mode for the disk, or empty for the default.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub cache_mode: String,
    /// QEMU's I/O mode for the disk, or empty for the default.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub io_mode: String,
    /// Additional kernel arguments.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub cmdline: String,
    /// The kernel arguments that the Ignition config requests, once the machine has reported them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kernel_arguments: Option<KernelArguments>,
}

/// Further settings, stored in the same JSON object as [`QemuConfig`]. New settings go here, so that existing
/// `QemuConfig` struct literals keep compiling.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
#[non_exhaustive]
pub struct QemuOptions {
    /// The machine's architecture, which [`QemuConfig::program`] must emulate.
    #[serde(default, skip_serializing_if = "Arch::is_amd64")]
    pub arch: Arch,
    /// How the machine boots. With a boot disk, [`QemuConfig::image`] is the release that rmachine installed last.
    #[serde(default, skip_serializing_if = "Boot::is_direct")]
    pub boot: Boot,
    /// Whether automatic port forwarding is off. Otherwise, the ports that containers publish are forwarded from this
    /// workstation.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_auto_ports: bool,
    /// The directories of this workstation that are shared with the machine.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub directories: Vec<Directory>,
    /// The resources that the machine gets at its next start, if they differ from the current ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<Next>,
}

/// The resources that a machine gets at its next start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Next {
    /// The memory in MiB.
    pub memory: u32,
    /// Number of virtual CPUs.
    #[serde(rename = "CPU")]
    pub cpu: u32,
    /// The size of the state disk in MB.
    pub disk_size: u64,
}

impl QemuConfig {
    /// An amd64 machine with 1 GiB, one CPU and the defaults of the other flags.
    #[must_use]
    pub fn new(name: &str, id: Uuid, image: &str) -> Self {
        let mut config = Self {
            ip_address: IpAddr::V4(Ipv4Addr::LOCALHOST),
            machine_name: name.to_owned(),
            ssh_user: "core".into(),
            ssh_port: 0,
            ssh_key_path: format!("machines/{name}/id_ed25519"),
            engine_port: 0,
            memory: 1024,
            cpu: 1,
            disk_size: 20_000,
            program: Arch::Amd64.qemu_program().into(),
            network: Network::User,
            network_bridge: String::new(),
            network_interface: String::new(),
            network_switch: String::new(),
            accel: Accel::Auto,
            accel_used: String::new(),
            accel_reason: String::new(),
            image: image.to_owned(),
            mac: mac(id, 0),
            forwards: Vec::new(),
            pinned: Vec::new(),
            local_ports: None,
            cache_mode: String::new(),
            io_mode: String::new(),
            cmdline: String::new(),
            kernel_arguments: None,
        };
        config.open(SSH_PORT, 0);
        config.open(ENGINE_PORT, 0);
        config
    }

    /// Adds a port forward on loopback. A host port other than 0 is the user's choice and never moves.
    pub fn open(&mut self, guest_port: u16, host_port: u16) {
        self.forwards.retain(|forward| forward.guest_port != guest_port);
        self.forwards.push(Forward {
            protocol: Protocol::Tcp,
            host_address: self.ip_address,
            host_port,
            guest_port,
        });
        if host_port != 0 {
            self.pinned.push(guest_port);
        }
        self.note_ports();
    }

    /// Copies the forwarded ssh and engine ports to the keys where old scripts look for them.
    pub(crate) fn note_ports(&mut self) {
        let host_port = |guest_port| {
            let found = self.forwards.iter().find(|forward| forward.guest_port == guest_port);
            found.map_or(0, |forward| forward.host_port)
        };
        self.ssh_port = host_port(SSH_PORT);
        self.engine_port = host_port(ENGINE_PORT);
    }
}

#[cfg(test)]
mod tests {
    use machine_core::driver::Driver as _;
    use machine_driver::Attachment;

    use super::*;
    use crate::{DRIVER, QemuDriver};

    #[test]
    fn a_literal_of_the_first_release_compiles() {
        let new = QemuConfig::new("w1", Uuid::nil(), "x");
        let literal = QemuConfig {
            ip_address: IpAddr::V4(Ipv4Addr::LOCALHOST),
            machine_name: "w1".into(),
            ssh_user: "core".into(),
            ssh_port: 0,
            ssh_key_path: "machines/w1/id_ed25519".into(),
            engine_port: 0,
            memory: 1024,
            cpu: 1,
            disk_size: 20_000,
            program: "qemu-system-x86_64".into(),
            network: Network::User,
            network_bridge: String::new(),
            network_interface: String::new(),
            network_switch: String::new(),
            accel: Accel::Auto,
            accel_used: String::new(),
            accel_reason: String::new(),
            image: "x".into(),
            mac: mac(Uuid::nil(), 0),
            forwards: new.forwards.clone(),
            pinned: Vec::new(),
            local_ports: None,
            cache_mode: String::new(),
            io_mode: String::new(),
            cmdline: String::new(),
            kernel_arguments: None,
        };
        assert_eq!(QemuDriver::new(literal).data(), serde_json::to_value(new).expect("plain JSON"));
    }

    #[test]
    fn options_are_stored_beside_the_config_and_survive_its_changes() {
        let mut stored = QemuDriver::new(QemuConfig::new("w1", Uuid::nil(), "x")).data();
        stored["Boot"] = "uefi".into();
        stored["NoAutoPorts"] = true.into();
        stored["Arch"] = "arm64".into();
        stored["Next"] = serde_json::json!({ "Memory": 2048, "CPU": 2, "DiskSize": 40_000 });
        let driver = QemuDriver::load(stored.clone()).expect("it reads");
        assert_eq!((driver.data(), driver.options().boot), (stored.clone(), Boot::Uefi));
        assert_eq!(driver.arch(), Arch::Arm64);
        let name = "w2".parse().expect("a name");
        let hypervisor = DRIVER.hypervisor().expect("it is one");
        let attached = hypervisor.attach(stored, Attachment::Detached);
        for changed in [driver.renamed(&name), driver.copied(&name, Uuid::max()), attached] {
            assert_eq!(
                QemuDriver::load(changed.expect("it works")).expect("it reads").options(),
                driver.options()
            );
        }
    }

    #[test]
    fn a_range_of_ports_has_room_for_two() {
        let range: PortRange = "30000-30001".parse().expect("a range");
        assert_eq!(String::from(range), "30000-30001");
        for bad in ["", "30000", "0-10", "30000-30000", "30001-30000", "1-70000", "a-b"] {
            assert!(bad.parse::<PortRange>().is_err(), "{bad}");
        }
    }
}
