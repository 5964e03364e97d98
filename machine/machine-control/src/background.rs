//! Starts the watcher and the file server, which must run from the moment that a local machine's QEMU starts. Both are
//! hidden commands of this program. `machine-workstation` has their code and explains why [`Shield`] is needed.

use std::ffi::OsString;
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::Path;
use std::process::{Command, Stdio};

use machine_core::driver::MachineDir;
use nix::sys::signal::{SigSet, SigmaskHow, Signal};

use crate::failure::Failure;
use crate::machine::Machine;

/// The signals that systemd sends to the processes of a session.
pub const SIGNALS: [Signal; 2] = [Signal::SIGTERM, Signal::SIGHUP];
/// The watcher's lock file in the machine's directory. It holds the pid of the watched QEMU.
const LOCK: &str = "watcher.lock";

/// A guard that blocks the [`SIGNALS`] in the processes that this thread starts.
pub struct Shield {
    previous_mask: SigSet,
}

impl Shield {
    pub fn raise() -> Self {
        Self {
            previous_mask: SigSet::from_iter(SIGNALS)
                .thread_swap_mask(SigmaskHow::SIG_BLOCK)
                .expect("the mask is valid"),
        }
    }
}

impl Drop for Shield {
    fn drop(&mut self) {
        self.previous_mask.thread_set_mask().expect("the mask is valid");
    }
}

/// Starts a watcher for a running machine that has no watcher yet.
pub(crate) fn ensure_watcher(machine: &Machine, _shield: &Shield) -> Result<(), Failure> {
    let Some(pid) = hypervisor_pid(machine) else { return Ok(()) };
    let name = &machine.record.name;
    let failed = |error: io::Error| {
        Failure::because(format!("`{name}` will not be shut down with this workstation"), &error)
    };
    let lock = open_lock(&machine.place.dir.join(LOCK), pid).map_err(failed)?;
    match lock.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => return Ok(()),
        Err(TryLockError::Error(error)) => return Err(failed(error)),
    }
    let mut command = Command::new(std::env::current_exe().map_err(failed)?);
    command.arg("-s").arg(&machine.place.store).args(["watch-machine", name.as_str()]);
    // The watcher has no log, since it must work on a full disk.
    command.current_dir(&machine.place.dir).stdin(lock).stdout(Stdio::null()).stderr(Stdio::null());
    command.spawn().map(drop).map_err(failed)
}

/// Returns whether a watcher runs for the machine with this directory.
pub fn has_watcher(dir: &Path) -> bool {
    File::open(dir.join(LOCK))
        .is_ok_and(|lock| matches!(lock.try_lock_shared(), Err(TryLockError::WouldBlock)))
}

/// Opens the watcher's lock file for the QEMU with this `pid`. Each run of the machine gets a new file, because the
/// watcher of the previous run may still hold its lock on the old file.
fn open_lock(path: &Path, pid: i32) -> io::Result<File> {
    let pid = pid.to_string();
    if !fs::read_to_string(path).is_ok_and(|watched| watched == pid) {
        machine_store::write_atomic(path, pid.as_bytes(), 0o600).map_err(io::Error::other)?;
    }
    File::options().write(true).open(path)
}

/// Returns the hypervisor's pid, or `None` unless the machine runs on this workstation.
pub fn hypervisor_pid(machine: &Machine) -> Option<i32> {
    machine.driver.live(&machine.place)["Pid"].as_i64()?.try_into().ok()
}

/// Returns the command by which a driver starts the file server of a virtiofs device.
pub fn server_command(place: &MachineDir) -> Vec<OsString> {
    let Ok(program) = std::env::current_exe() else { return Vec::new() };
    vec![
        program.into(),
        "-s".into(),
        place.store.clone().into(),
        "serve-directory".into(),
        place.name.as_str().into(),
    ]
}
