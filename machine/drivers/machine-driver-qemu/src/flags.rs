//! The flags of the `qemu` driver. They include the applicable flags of the third-party QEMU driver.

use std::path::PathBuf;

use clap::Args;
use hostos_api::Arch;
use machine_core::driver::DriverError;
use machine_core::size;

use crate::{Accel, ENGINE_PORT, FLEET_PORT, KV_PORT, Network, PortRange, QemuConfig, QemuOptions, SSH_PORT};

/// Flags of the driver qemu.
#[derive(Debug, Args)]
#[command(next_help_heading = "Driver qemu")]
pub(crate) struct Qemu {
    /// Memory in MiB, or with a unit: 512M, 2G [default: as --memory]
    #[arg(long, value_name = "MIB", value_parser = size::mebibytes)]
    #[arg(env = "QEMU_MEMORY", hide_env_values = true)]
    pub(crate) qemu_memory: Option<u32>,
    /// Number of virtual CPUs [default: as --cpus]
    #[arg(long, value_name = "COUNT", env = "QEMU_CPU_COUNT", hide_env_values = true)]
    pub(crate) qemu_cpu_count: Option<u32>,
    /// Size of the state disk in MB, or with a unit: 20G; allocated as it fills
    #[arg(long, default_value = "20000", value_name = "MB", value_parser = size::megabytes)]
    qemu_disk_size: u64,
    /// Accelerator: auto, kvm or tcg
    #[arg(long, default_value = "auto", value_name = "NAME")]
    qemu_accel: Accel,
    /// Host image: a directory, or an id or version from `image ls`
    #[arg(long = "qemu-image", value_name = "IMAGE")]
    pub(crate) image: Option<String>,
    /// Boot method: kernel (fastest), or bios or uefi to boot a self-updating disk
    #[arg(long, default_value = "kernel", value_name = "HOW")]
    qemu_boot: crate::Boot,
    /// Emulator [default: qemu-system-x86_64 or qemu-system-aarch64]
    #[arg(long, value_name = "PROGRAM")]
    qemu_program: Option<String>,
    /// Network: shared (the default), user (isolated), cluster (the
    /// default with --cluster), bridge or tap (both need privileges)
    #[arg(long, value_name = "NAME")]
    qemu_network: Option<String>,
    /// Bridge to join with --qemu-network bridge
    #[arg(long, default_value = "br0", value_name = "NAME")]
    qemu_network_bridge: String,
    /// Interface to use with --qemu-network tap
    #[arg(long, default_value = "tap0", value_name = "NAME")]
    qemu_network_interface: String,
    /// Local port to forward to the engine [default: a free port]
    #[arg(long, value_name = "PORT")]
    qemu_engine_port: Option<u16>,
    /// Local port to forward to the ssh server [default: a free port]
    #[arg(long, value_name = "PORT")]
    qemu_ssh_port: Option<u16>,
    /// Additional port of the machine to forward from loopback
    #[arg(long, value_name = "[HOST:]GUEST")]
    qemu_open_port: Vec<String>,
    /// Do not forward the ports that containers publish
    #[arg(long)]
    no_auto_ports: bool,
    /// Range of local ports to use for forwarding [default: 20000-31999]
    #[arg(long, value_name = "FIRST-LAST", env = "QEMU_LOCALPORTS", hide_env_values = true)]
    qemu_localports: Option<PortRange>,
    /// User to log in as; created unless it is core or root
    #[arg(long, default_value = "core", value_name = "USER", env = "QEMU_SSH_USER")]
    #[arg(hide_env_values = true)]
    qemu_ssh_user: String,
    /// Disk cache mode: default, none, writethrough, writeback, directsync or unsafe
    #[arg(long, default_value = "default", value_name = "MODE")]
    #[arg(value_parser = ["default", "none", "writethrough", "writeback", "directsync", "unsafe"])]
    #[arg(hide_possible_values = true)]
    qemu_cache_mode: String,
    /// Disk I/O mode: threads, or native (requires cache mode none or directsync)
    #[arg(long, default_value = "threads", value_name = "MODE")]
    #[arg(value_parser = ["threads", "native"], hide_possible_values = true)]
    qemu_io_mode: String,
    /// Accepted for compatibility: QEMU never opens a window
    #[arg(long, hide = true)]
    qemu_nographic: bool,
    /// Accepted for compatibility: disks are always virtio
    #[arg(long, hide = true, env = "QEMU_VIRTIO_DRIVES")]
    qemu_virtio_drives: bool,
    /// Refused: a machine has no screen
    #[arg(long, hide = true)]
    qemu_display: bool,
    /// Refused: a machine has no screen
    #[arg(long, hide = true, env = "QEMU_DISPLAY_TYPE")]
    qemu_display_type: Option<String>,
    /// Refused: machines boot rmachine's own host image
    #[arg(long, hide = true, env = "QEMU_BOOT2DOCKER_URL")]
    qemu_boot2docker_url: Option<String>,
    /// Refused: machines are configured by Ignition
    #[arg(long, hide = true)]
    qemu_userdata: Option<PathBuf>,
    /// Refused: the machine's first interface is always QEMU's own network
    #[arg(long, hide = true)]
    qemu_network_address: Option<String>,
    /// Additional kernel arguments
    #[arg(long, default_value = "", value_name = "WORDS", allow_hyphen_values = true)]
    qemu_cmdline: String,
}

impl Qemu {
    /// Applies the flags to a new machine's configuration.
    pub(crate) fn apply(
        &self,
        mut config: QemuConfig,
        arch: Arch,
        switch: Option<&str>,
    ) -> Result<QemuConfig, DriverError> {
        config.disk_size = self.qemu_disk_size;
        config.accel = self.qemu_accel;
        self.qemu_program.as_deref().unwrap_or(arch.qemu_program()).clone_into(&mut config.program);
        config.cmdline.clone_from(&self.qemu_cmdline);
        config.ssh_user.clone_from(&self.qemu_ssh_user);
        config.local_ports = self.qemu_localports;
        config.cache_mode = word_unless(&self.qemu_cache_mode, "default");
        config.io_mode = word_unless(&self.qemu_io_mode, "threads");
        config.network = self.network(switch)?;
        // A QEMU that is too old for a switch still runs single machines.
        let is_default = self.qemu_network.is_none() && switch.is_none();
        if is_default && crate::version::check(config.program.as_ref(), &config).is_err() {
            config.network = Network::User;
        }
        if config.network == Network::Cluster {
            switch.unwrap_or(machine_driver::SHARED_SWITCH).clone_into(&mut config.network_switch);
        }
        if switch.is_some() && config.network != Network::User {
            config.open(KV_PORT, 0);
            config.open(FLEET_PORT, 0);
        }
        match config.network {
            Network::Bridge => config.network_bridge.clone_from(&self.qemu_network_bridge),
            Network::Tap => config.network_interface.clone_from(&self.qemu_network_interface),
            Network::User | Network::Cluster => {}
        }
        for (guest, host) in [(SSH_PORT, self.qemu_ssh_port), (ENGINE_PORT, self.qemu_engine_port)] {
            if let Some(host) = host {
                config.open(guest, host);
            }
        }
        for ports in &self.qemu_open_port {
            let (guest, host) = parse_ports(ports)?;
            config.open(guest, host);
        }
        Ok(config)
    }

    /// The options that the flags choose.
    pub(crate) fn options(&self) -> QemuOptions {
        QemuOptions { boot: self.qemu_boot, no_auto_ports: self.no_auto_ports, ..QemuOptions::default() }
    }

    /// Checks that the flags are supported, and that they name a valid network and valid ports.
    pub(crate) fn check(&self, switch: Option<&str>) -> Result<(), DriverError> {
        self.reject_unsupported()?;
        self.network(switch)?;
        self.qemu_open_port.iter().try_for_each(|ports| parse_ports(ports).map(drop))
    }

    /// Whether the flags fix a host port, so that they can apply to only one machine.
    pub(crate) fn has_fixed_port(&self) -> bool {
        self.qemu_engine_port.or(self.qemu_ssh_port).is_some()
    }

    /// Rejects the third-party driver's flags that would have no effect here.
    fn reject_unsupported(&self) -> Result<(), DriverError> {
        let screen = "leave it out: `rmachine logs` and `rmachine ssh` show what happens";
        for (given, flag, hint) in [
            (self.qemu_display, "--qemu-display", screen),
            (self.qemu_display_type.is_some(), "--qemu-display-type", screen),
            (
                self.qemu_boot2docker_url.is_some(),
                "--qemu-boot2docker-url",
                "choose an image with `--qemu-image`",
            ),
            (self.qemu_userdata.is_some(), "--qemu-userdata", "write an Ignition config: `--ignition FILE`"),
            (
                self.qemu_network_address.is_some(),
                "--qemu-network-address",
                "leave it out: the machine is reached by ports on loopback",
            ),
        ] {
            if given {
                return Err(DriverError::failed(format!("`{flag}` cannot be honoured")).hint(hint));
            }
        }
        Ok(())
    }

    /// Returns the requested network, or else a suitable default.
    pub(crate) fn network(&self, switch: Option<&str>) -> Result<Network, DriverError> {
        let refuse = |message: &str, hint: &str| Err(DriverError::failed(message).hint(hint));
        match (self.qemu_network.as_deref(), switch) {
            (None | Some("cluster"), Some(_)) | (None | Some("shared"), None) => Ok(Network::Cluster),
            (Some("shared"), Some(_)) => {
                refuse("a cluster has a network of its own", "leave out `--qemu-network shared`")
            }
            (Some("user"), _) => Ok(Network::User),
            (Some("bridge"), _) => Ok(Network::Bridge),
            (Some("tap"), _) => Ok(Network::Tap),
            (Some("cluster"), None) => {
                refuse("the network `cluster` needs the name of the cluster", "add `--cluster NAME`")
            }
            (Some(other), _) => refuse(
                &format!("`{other}` is not a network of the driver qemu"),
                "use user, shared, cluster, bridge or tap",
            ),
        }
    }
}

/// Parses `GUEST` or `HOST:GUEST` into the guest port and the host port.
fn parse_ports(text: &str) -> Result<(u16, u16), DriverError> {
    let (host, guest) = text.split_once(':').map_or(("0", text), |(host, guest)| (host, guest));
    match (guest.parse(), host.parse()) {
        (Ok(guest), Ok(host)) if guest != 0 => Ok((guest, host)),
        _ => Err(DriverError::failed(format!("`{text}` is not of the form GUEST or HOST:GUEST"))),
    }
}

/// Returns `word`, or an empty string if `word` equals `default`. Representing the default as an empty string keeps old
/// machine records unchanged.
fn word_unless(word: &str, default: &str) -> String {
    if word == default { String::new() } else { word.to_owned() }
}
