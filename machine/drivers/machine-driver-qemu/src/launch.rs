//! Recognises a QEMU whose launch is unfinished, because the command that launched it may have been killed.
//!
//! A launch has two stages, and another process can detect each of them:
//!
//! 1. QEMU initialises itself. It may have neither a pid file nor sockets yet, but its log is locked. QEMU inherits the
//!    lock with its standard error, and closes that descriptor when it detaches or exits.
//! 2. The driver grows the disk and opens the ports. Meanwhile, QEMU reports the status [`PRELAUNCH`].
//!
//! The guest runs only after both stages, so an unfinished launch can be discarded without losing data.

use std::fs::{File, TryLockError};
use std::io;
use std::thread;
use std::time::{Duration, Instant};

use machine_core::driver::{DriverError, MachineDir};
use scaled_timeout::scaled;

use crate::files;
use crate::process::Process;

/// QEMU's status until the guest first runs.
pub(crate) const PRELAUNCH: &str = "prelaunch";
/// How long an abandoned QEMU may take to write its pid file and, once it is killed, to exit.
const KILL_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Creates and locks the log that becomes QEMU's standard error.
pub(crate) fn create_locked_log(machine: &MachineDir) -> io::Result<File> {
    let log = File::create(machine.dir.join(files::QEMU_LOG))?;
    log.lock()?;
    Ok(log)
}

/// Returns whether a QEMU has been spawned for the machine, and has neither detached nor exited yet.
pub(crate) fn is_initialising(machine: &MachineDir) -> bool {
    File::open(machine.dir.join(files::QEMU_LOG))
        .is_ok_and(|log| matches!(log.try_lock_shared(), Err(TryLockError::WouldBlock)))
}

/// Kills a QEMU that is still initialising. Waiting for it is not enough, because it never detaches if its file server
/// has exited. If QEMU detaches before this function finds its process, it is left running, and can then be reached
/// through its sockets.
pub(crate) fn kill_initialising(machine: &MachineDir) -> Result<(), DriverError> {
    let deadline = Instant::now() + scaled(KILL_TIMEOUT);
    while is_initialising(machine) {
        if Instant::now() >= deadline {
            let log = machine.dir.join(files::QEMU_LOG);
            return Err(DriverError::failed(format!("an earlier start of machine `{}` hangs", machine.name))
                .hint(format!("end the process that has {} open, and try again", log.display())));
        }
        if let Some(process) = Process::find(&machine.dir, machine.id) {
            process.kill();
            process.wait(deadline.saturating_duration_since(Instant::now()), &|| false);
        }
        thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}
