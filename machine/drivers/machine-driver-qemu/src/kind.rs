//! Defines the entry for `qemu` in rmachine's table of drivers, and its capabilities as a hypervisor.

use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;

use clap::{Args, Command};
use machine_core::boot::{BootWatch, Phase};
use machine_core::driver::{Driver, DriverError, Forward, MachineDir, Protocol};
use machine_driver::{
    Attachment, CreateRequest, DriverInfo, DriverKind, Hypervisor, LocalNetwork, PortTable, RunningMachine,
    Scope, Sizing,
};
use machine_types::MachineName;
use serde::Deserialize;
use serde_json::Value;
use uuid::Uuid;

use crate::default_size::DefaultSize;
use crate::flags::Qemu;
use crate::{
    DiskHeader, FLEET_PORT, KV_PORT, Network, PortRange, Ports, QemuConfig, QemuDriver, QemuOptions,
    RunningQemu, files,
};

/// The driver `qemu`.
pub const DRIVER: &dyn DriverKind = &Kind;

/// The address of every machine in QEMU's user network.
const USER_NETWORK_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 0, 2, 15);

struct Kind;

impl DriverKind for Kind {
    fn info(&self) -> DriverInfo {
        DriverInfo {
            name: crate::NAME,
            summary: "a virtual machine on this workstation",
            scope: Scope::Machine,
            sizing: Sizing::CommonFlags,
        }
    }

    fn add_flags(&self, command: Command) -> Result<Command, DriverError> {
        Ok(Qemu::augment_args(command))
    }

    fn configure(&self, request: &CreateRequest<'_>) -> Result<Box<dyn Driver>, DriverError> {
        let flags: Qemu = machine_driver::flags::parse(request.flags)?;
        let switch = request.switch.as_deref();
        flags.check(switch)?;
        if flags.has_fixed_port() && request.count > 1 {
            return Err(DriverError::failed("several machines cannot share one port of this workstation")
                .hint("leave out the port, or create one machine at a time"));
        }
        let workstation = request.workstation;
        let (image, arch) = workstation.release_for(flags.image.as_deref(), workstation.requested_arch())?;
        let defaults = QemuConfig::new(request.machine.name.as_str(), request.machine.id, &image);
        let mut config = flags.apply(defaults, arch, switch)?;
        // Programs that call docker-machine, such as GitLab's runner, create many machines one by one.
        let is_single = switch.is_none() && request.count == 1 && !workstation.is_docker_machine();
        let size = if is_single { DefaultSize::on_this_workstation() } else { DefaultSize::SMALL };
        config.memory = request.size.memory.or(flags.qemu_memory).unwrap_or(size.memory);
        config.cpu = request.size.cpus.or(flags.qemu_cpu_count).unwrap_or(size.cpus_for(config.memory));
        config.disk_size = request.size.disk.unwrap_or(config.disk_size);
        let directories = workstation.shared_directories(&config.ssh_user)?;
        Ok(Box::new(QemuDriver::new(config).with_options(QemuOptions {
            arch,
            directories,
            ..flags.options()
        })))
    }

    fn load(&self, _machine: &MachineDir, data: Value) -> Result<Box<dyn Driver>, DriverError> {
        Ok(Box::new(QemuDriver::load(data)?))
    }

    fn resume(&self, request: &CreateRequest<'_>, data: Value) -> Result<Box<dyn Driver>, DriverError> {
        self.load(request.machine, data)
    }

    fn hypervisor(&self) -> Option<&dyn Hypervisor> {
        Some(self)
    }
}

impl Hypervisor for Kind {
    fn kill_orphans(&self, dir: &Path) -> usize {
        crate::sweep_orphans(dir)
    }

    fn kill_unrecorded(&self, dir: &Path) -> Result<(), DriverError> {
        crate::sweep(dir)
    }

    fn network(&self, data: &Value) -> LocalNetwork {
        match Network::deserialize(&data["Network"]).unwrap_or_default() {
            Network::User => LocalNetwork::Isolated,
            Network::Cluster => LocalNetwork::Switch,
            Network::Bridge | Network::Tap => LocalNetwork::Lan,
        }
    }

    fn lan_address(&self, machine: &MachineDir) -> Option<IpAddr> {
        let mut boot = BootWatch::default();
        boot.feed(&std::fs::read(machine.dir.join(files::REPORT)).ok()?);
        let Phase::Ready { addresses, .. } = boot.phase() else { return None };
        addresses.iter().copied().find(|address| *address != USER_NETWORK_ADDRESS)
    }

    fn attach(&self, data: Value, attachment: Attachment) -> Result<Value, DriverError> {
        let driver = QemuDriver::load(data)?;
        let mut config = driver.config().clone();
        for port in [KV_PORT, FLEET_PORT] {
            if attachment == Attachment::Detached {
                config.forwards.retain(|forward| forward.guest_port != port);
            } else if !config.forwards.iter().any(|forward| forward.guest_port == port) {
                config.open(port, 0);
            }
        }
        if let Attachment::Switch(socket) = attachment {
            config.network = Network::Cluster;
            config.network_switch = socket;
        } else if config.network == Network::Cluster {
            config.network = Network::User;
            config.network_switch = String::new();
        }
        Ok(driver.with_config(config).data())
    }

    fn forwards_published_ports(&self, data: &Value) -> bool {
        data["NoAutoPorts"] != true
    }

    fn waits_for_space(&self, machine: &MachineDir) -> bool {
        crate::pause::waits_for_space(machine)
    }

    fn claim(
        &self,
        machine: &MachineDir,
        data: Value,
    ) -> Result<Option<Box<dyn RunningMachine>>, DriverError> {
        let range = QemuDriver::load(data)?.config().local_ports.unwrap_or_default();
        Ok(RunningQemu::claim(machine)?.map(|inner| Box::new(InRange { inner, range }) as _))
    }

    /// Imports a machine's settings. A setting is dropped if it names a program, a file or a device on the exporting
    /// workstation.
    fn import(
        &self,
        name: &MachineName,
        id: Uuid,
        image: &str,
        exported: Value,
        disk: &Path,
    ) -> Result<Value, DriverError> {
        let disk = DiskHeader::read(disk)
            .map_err(|error| DriverError::failed("its disk is unusable").source(error))?;
        if !disk.is_alone {
            return Err(DriverError::failed("its disk names files outside of it, which cannot be trusted")
                .hint("use a file that `rmachine export` wrote"));
        }
        let driver = QemuDriver::load(exported)?;
        let exported = driver.config().clone();
        let &QemuOptions { arch, boot, next, .. } = driver.options();
        let mut config = QemuConfig {
            program: arch.qemu_program().into(),
            ssh_user: exported.ssh_user,
            memory: exported.memory,
            cpu: exported.cpu,
            disk_size: disk.size / 1_000_000,
            cmdline: exported.cmdline,
            kernel_arguments: exported.kernel_arguments,
            ..QemuConfig::new(name.as_str(), id, image)
        };
        for forward in exported.forwards {
            // Forward from the loopback address, and keep the host port number if that port is free.
            if !config.forwards.iter().any(|own| own.guest_port == forward.guest_port) {
                config.forwards.push(Forward { host_address: config.ip_address, ..forward });
            }
        }
        Ok(QemuDriver::new(config)
            .with_options(QemuOptions { arch, boot, next, ..QemuOptions::default() })
            .data())
    }
}

/// A QEMU process or its port table, together with the range of host ports that the machine may use.
struct InRange<T> {
    inner: T,
    range: PortRange,
}

impl AsFd for InRange<RunningQemu> {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.inner.as_fd()
    }
}

impl RunningMachine for InRange<RunningQemu> {
    fn ports(&self) -> Result<Box<dyn PortTable>, DriverError> {
        Ok(Box::new(InRange { inner: self.inner.ports()?, range: self.range }))
    }
}

impl PortTable for InRange<Ports> {
    fn all(&mut self) -> Result<Vec<Forward>, DriverError> {
        self.inner.all()
    }

    fn open(&mut self, forward: &Forward) -> Result<bool, DriverError> {
        self.inner.open(forward)
    }

    fn open_anywhere(&mut self, protocol: Protocol, guest_port: u16) -> Result<Forward, DriverError> {
        self.inner.open_anywhere(protocol, guest_port, self.range)
    }

    fn close(&mut self, forward: &Forward) -> Result<(), DriverError> {
        self.inner.close(forward)
    }

    fn raise_backlogs(&mut self) -> bool {
        self.inner.raise_backlogs()
    }
}
