//! PID 1 of a machine. It mounts filesystems, loads modules, sets up the state disk and the network, applies the
//! config, and then starts the units.
//!
//! [`run`] never returns while it is PID 1. A machine either reaches the state that its config declares, or reports why
//! not, on the console and to its creator.

mod bad_disk;
mod boot;
mod certificates;
mod clock;
mod config;
mod disk_links;
mod disk_timeout;
mod early;
mod etc;
mod failure;
mod guest_agent;
mod identity;
mod installer;
mod keep;
mod kernel_arguments;
mod kernel_log;
mod login;
mod network;
mod os_release;
mod own_disk;
mod power;
mod ready;
mod reclaim;
mod recovery;
mod report;
mod root_image;
mod searches;
mod settings;
mod sleep;
mod space;
mod state;
mod state_disk;
mod system;
mod takeover;
mod template;
mod units;
mod watchdog;
mod wipe;
mod workstation;

use std::ffi::OsString;
use std::process::ExitCode;

use nix::sys::signal::SigSet;

pub use certificates::update_ca_certificates;
pub use disk_links::udevadm;
pub use guest_agent::guest_agent;
pub use hostos_net::networkctl;
pub use kernel_settings::sysctl;

use crate::report::Reporter;

/// Runs as PID 1. Fails with a message in any other process.
pub fn run(args: Vec<OsString>) -> ExitCode {
    // Kernel parameters that the kernel does not know arrive as arguments: they are not for PID 1.
    drop(args);
    if std::process::id() != 1 {
        eprintln!(
            "hostos-init: this is PID 1 of a machine; to check a config, use `hostos ignition validate`"
        );
        return ExitCode::from(2);
    }
    // Ansible and installers read /proc/1/comm to learn whether to call `systemctl`.
    if let Err(error) = nix::sys::prctl::set_name(c"systemd") {
        eprintln!("hostos-init: cannot set its name: {error}");
    }
    // The supervisor gets signals from the kernel in its own way; no other thread may take them.
    if let Err(error) = SigSet::all().thread_block() {
        eprintln!("hostos-init: cannot block signals: {error}");
    }
    for console in hostos_stage1::console::all().iter().filter(|console| !console.is_screen()) {
        // Sets the speed before the first message. The port may not exist.
        drop(console.prepare());
    }
    let reporter = Reporter::start();
    failure::report_panics(&reporter);
    boot::boot(&reporter)
}
