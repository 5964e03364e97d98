//! Runs blocking work in a separate process, so that the supervisor's loop never waits for a disk or a server. Examples
//! are waiting for a device, mounting a file system and turning swap off.
//!
//! The process is a fork of the supervisor and executes no other program. Its standard error goes to the journal as the
//! unit's own output.
#![allow(unsafe_code, reason = "fork and the calls behind it have no safe form")]

use std::os::fd::{AsRawFd as _, OwnedFd};
use std::path::Path;

use units_core::host::Task;

use crate::mount::{POLL_INTERVAL, mount, unmount};
use crate::swap::{swap_off, swap_on};

/// Forks a process for the task and returns its PID.
pub(crate) fn spawn(output: &OwnedFd, task: Task) -> Result<i32, String> {
    // SAFETY: the child runs only `perform`, which ends in _exit.
    match unsafe { libc::fork() } {
        -1 => Err(format!("could not fork: {}", std::io::Error::last_os_error())),
        0 => perform(output, || run(task)),
        pid => Ok(pid),
    }
}

fn run(task: Task) -> Result<(), String> {
    match task {
        Task::Mount(config) => mount(&config)
            .map_err(|error| format!("could not mount {} at {}: {error}", config.what, config.mount_point)),
        Task::Unmount(mount_point) => unmount(&mount_point),
        Task::SwapOn(config) => {
            swap_on(&config).map_err(|error| format!("could not swap to {}: {error}", config.what))
        }
        Task::SwapOff(config) => swap_off(&config),
        Task::AwaitDevice(path) => {
            while !Path::new(&path).exists() && block_devices::find(&path).is_none() {
                std::thread::sleep(POLL_INTERVAL);
            }
            Ok(())
        }
    }
}

/// Runs in the child: does the work, reports a failure in one line, and exits.
fn perform(output: &OwnedFd, work: impl FnOnce() -> Result<(), String>) -> ! {
    // SAFETY: plain system calls on this new process. The inherited descriptors are closed, so that the child keeps
    // none of the supervisor's sockets or pipes open.
    unsafe {
        libc::setsid();
        libc::dup2(output.as_raw_fd(), 2);
        libc::syscall(libc::SYS_close_range, 3, libc::c_uint::MAX, 0);
    }
    crate::spawn::reset_signals(true);
    // Replace the panic hook inherited from the program that runs the supervisor, because that hook may shut the
    // machine down.
    std::panic::set_hook(Box::new(|_| {}));
    let code = match std::panic::catch_unwind(std::panic::AssertUnwindSafe(work)) {
        Ok(Ok(())) => 0,
        Ok(Err(message)) => {
            let line = format!("{message}\n");
            // SAFETY: the buffer outlives the call.
            unsafe { libc::write(2, line.as_ptr().cast(), line.len()) };
            1
        }
        Err(_) => 2,
    };
    // SAFETY: ends this process without running anything of the parent.
    unsafe { libc::_exit(code) }
}
