//! A driver that runs machines as QEMU processes of the current user. It needs neither a daemon nor root, and listens
//! only on loopback.
//!
//! Each machine has a directory with its disk, config, sockets and logs. QEMU is started detached in that directory and
//! uses only relative paths, so the directory can be moved. A machine counts as running if QEMU answers on its socket
//! with the machine's UUID; a pid alone is not enough.
//!
//! Keys, certificates, ssh and the store's records are handled by other crates.

mod accel;
mod backlog;
mod boot;
mod check;
mod command;
mod config;
mod control;
mod crash;
mod default_size;
mod directories;
mod disk;
mod disk_header;
mod driver;
mod file_server;
mod flags;
mod forward;
mod kernel_arguments;
mod kind;
mod launch;
mod pause;
mod process;
mod qmp;
mod ready;
mod resources;
mod running;
mod silence;
mod version;

pub use accel::{Accel, Verdict};
pub use boot::Boot;
pub use config::{
    ENGINE_PORT, FLEET_PORT, KV_PORT, Network, PortRange, QemuConfig, QemuOptions, SSH_PORT, mac,
};
pub use control::{sweep, sweep_orphans};
pub use directories::socket as directory_socket;
pub use disk_header::DiskHeader;
pub use driver::QemuDriver;
pub use kind::DRIVER;
pub use qmp::{Qmp, QmpError};
pub use running::{Ports, RunningQemu};

/// The name of the driver, as given after `-d`.
pub const NAME: &str = "qemu";

/// Files in a machine's directory.
pub mod files {
    pub use machine_core::files::{
        CONFIG, DISK, HYPERVISOR_LOG as QEMU_LOG, IDENTITY, PORTS_LOG, REPORT, SERIAL,
    };

    /// Control socket, for the holder of the machine's lock.
    pub const CONTROL: &str = "qmp.sock";
    /// The control socket for short queries.
    pub const QUERY: &str = "query.sock";
    /// The guest's console.
    pub const CONSOLE: &str = "serial.sock";
    /// QEMU's process id.
    pub const PID: &str = "qemu.pid";
}
