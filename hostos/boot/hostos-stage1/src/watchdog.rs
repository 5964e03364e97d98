//! Enforces the deadline by which an update on trial must be confirmed.
//!
//! Stage 1 arms the kernel's software watchdog, and nothing ever feeds it. If anything hangs after that, the machine is
//! reset and the boot loader counts the attempt. The updater disarms the watchdog when it confirms the update.

use std::error::Error;
use std::ffi::CString;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

use nix::kmod::{ModuleInitFlags, finit_module};

use crate::modules;

/// The software watchdog's device. No other watchdog driver is loaded earlier.
const DEVICE: &str = "watchdog0";

/// Returns the time limit in seconds that the boot loader set for this boot, if an update is on trial.
#[must_use]
pub fn trial_seconds() -> Option<u16> {
    let line = fs::read_to_string("/proc/cmdline").ok()?;
    line.split_whitespace().rev().find_map(|word| word.strip_prefix("rmachine.trial=")?.parse().ok())
}

/// Loads the watchdog from the module directory `tree` and starts it.
pub fn arm(tree: &Path, seconds: u16) -> Result<(), Box<dyn Error>> {
    let list = fs::read_to_string(tree.join("load.trial"))?;
    let mut files = list.lines().map(|name| tree.join(name));
    let softdog = files.next_back().ok_or("the release has no watchdog module")?;
    files.try_for_each(|dependency| modules::load(&dependency).map(drop))?;
    // With `soft_panic`, a timeout causes a kernel panic, which prints the reason on the console and still restarts the
    // machine.
    let parameters = CString::new(format!("soft_margin={seconds} soft_panic=1"))?;
    finit_module(File::open(softdog)?, &parameters, ModuleInitFlags::empty())?;
    // Opening the device starts the watchdog. It keeps running because the device is closed without the magic
    // character; the kernel logs "watchdog did not stop!".
    File::options().write(true).open(Path::new("/dev").join(DEVICE))?;
    Ok(())
}

/// Stops the watchdog whose device is in the directory `devices`.
pub fn disarm(devices: &Path) -> io::Result<()> {
    File::options().write(true).open(devices.join(DEVICE))?.write_all(b"V")
}
