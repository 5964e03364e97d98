//! Basic facts about the running machine, and the final step of a shutdown.

use std::fs;
use std::sync::LazyLock;
use std::time::Duration;

use nix::sys::reboot::{RebootMode, reboot};
use nix::unistd::sync;

/// Version of the userland.
pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The kernel's command line.
pub(crate) static COMMAND_LINE: LazyLock<String> =
    LazyLock::new(|| fs::read_to_string("/proc/cmdline").unwrap_or_default());

/// Milliseconds since the kernel started.
pub(crate) fn uptime_ms() -> u64 {
    let now = nix::time::clock_gettime(nix::time::ClockId::CLOCK_BOOTTIME);
    now.map_or(0, |now| u64::try_from(Duration::from(now).as_millis()).unwrap_or(u64::MAX))
}

/// Returns the kernel's release, as `uname -r` prints it.
pub(crate) fn kernel_release() -> String {
    fs::read_to_string("/proc/sys/kernel/osrelease").map(|text| text.trim().to_owned()).unwrap_or_default()
}

/// Powers off, halts or restarts the machine. All data must already be on disk.
pub(crate) fn end(mode: RebootMode) -> ! {
    sync();
    let _ = reboot(mode);
    loop {
        // Only a kernel that cannot power off gets here.
        std::thread::sleep(Duration::from_secs(3600));
    }
}
