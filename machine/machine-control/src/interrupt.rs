//! Turns Ctrl-C and SIGTERM into cancellation. The first signal asks the command to clean up and exit, and the second
//! terminates the program immediately.

use std::io::{IsTerminal as _, Write as _};
use std::os::fd::AsFd as _;
use std::sync::OnceLock;
use std::thread;

use machine_core::driver::{Cancel, DriverError};
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, poll};
use tokio::runtime::Builder;
use tokio::signal::unix::{SignalKind, signal};

/// The cancellation that signals set, once they are watched.
static WATCHED: OnceLock<Cancel> = OnceLock::new();

/// Returns the cancellation that signals set. If they are not watched, nothing sets it.
pub(crate) fn watched() -> Cancel {
    WATCHED.get().cloned().unwrap_or_default()
}

/// Waits until the terminal has a line of input. Fails at Ctrl-C, which would not end a read.
pub(crate) fn wait_for_input() -> Result<(), DriverError> {
    let stdin = std::io::stdin();
    let Some(cancel) = WATCHED.get() else { return Ok(()) };
    if !stdin.is_terminal() {
        return Ok(());
    }
    while matches!(
        poll(&mut [PollFd::new(stdin.as_fd(), PollFlags::POLLIN)], 100_u8),
        Ok(0) | Err(Errno::EINTR)
    ) {
        cancel.check()?;
    }
    cancel.check()
}

/// Sets `cancel` at the first signal. The thread lives as long as the program.
pub(crate) fn watch(cancel: &Cancel) {
    WATCHED.get_or_init(|| cancel.clone());
    let cancel = cancel.clone();
    let spawned = thread::Builder::new().name("signals".into()).spawn(move || {
        let Ok(runtime) = Builder::new_current_thread().enable_io().build() else { return };
        runtime.block_on(async {
            let (Ok(mut int), Ok(mut term)) =
                (signal(SignalKind::interrupt()), signal(SignalKind::terminate()))
            else {
                return;
            };
            for turn in 0.. {
                tokio::select! {
                    _ = int.recv() => {}
                    _ = term.recv() => {}
                }
                if turn > 0 {
                    std::process::exit(130);
                }
                // The same Ctrl-C may have ended a program such as `tee` that reads standard error. The lock keeps this
                // line ahead of what the cancelled command prints.
                let mut stderr = std::io::stderr().lock();
                cancel.cancel();
                let _ = writeln!(stderr, "interrupted: cleaning up (press Ctrl-C again to leave at once)");
            }
        });
    });
    if let Err(error) = spawned {
        tracing::debug!(%error, "no thread for signals");
    }
}
