//! The unit supervisor. It runs and monitors processes as directed by `units-core`, writes the journal, and serves
//! `systemctl` and other clients on a socket.
//!
//! The supervisor has one thread and one event loop (epoll, signalfd), and no async runtime. As PID 1 it is driven by
//! `hostos-init`. With [`Options::below`] it is an ordinary process that uses only one directory.
//!
//! ```no_run
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let mut supervisor = hostos_units::Supervisor::new(hostos_units::Options::system())?;
//! supervisor.on_event(|event| println!("{event:?}"));
//! supervisor.start("multi-user.target")?;
//! let remote = supervisor.remote(); // for other threads: remote.shutdown(…)
//! let next = supervisor.run()?; // Poweroff, Reboot, …
//! # let _ = (remote, next);
//! # Ok(())
//! # }
//! ```
//!
//! The program that embeds the supervisor must set up mounts, modules and networks. The supervisor never uses NSS.
//!
//! Without a runtime, PID 1 needs half a megabyte of private memory. The loop reaps every child, so nothing else in
//! the process may wait for children, and all signals are blocked before the first thread starts.

mod arguments;
mod background;
mod capture;
mod cgroup;
mod clock;
mod conditions;
mod console;
mod containers;
mod control;
mod credentials;
mod directories;
mod dynamic_users;
mod error;
mod fstab;
mod glob;
mod host;
mod identity;
mod install;
mod journal;
mod journalctl;
mod launch;
mod log;
mod lookup;
mod mount;
mod mount_namespace;
mod mounts;
mod notify;
mod open_files;
mod path;
mod poll;
mod remote;
mod sandbox;
mod seccomp;
mod signals;
mod socket;
mod sources;
mod spawn;
mod supervisor;
mod swap;
mod swapon;
mod syslog;
mod system;
mod systemctl;
mod transient;
mod virtualization;
mod wall;
mod zone;

pub use error::SupervisorError;
pub use install::apply_presets;
pub use journalctl::journalctl;
pub use remote::Remote;
pub use supervisor::Supervisor;
pub use swapon::{swapoff, swapon};
pub use systemctl::systemctl;
pub use units_api::{ShutdownAction, UnitState, WireError};
pub use units_core::{Event, Options};
pub use virtualization::detect_virt;
