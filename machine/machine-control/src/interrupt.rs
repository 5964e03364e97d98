//! Turns Ctrl-C and SIGTERM into cancellation while some work has to clean up after itself. The first signal asks that
//! work to stop, and the second terminates the program. While there is no such work, the first signal terminates it.

use std::io::{IsTerminal as _, Write as _};
use std::os::fd::AsFd as _;
use std::sync::{LazyLock, Mutex, MutexGuard, Once, PoisonError};
use std::thread;

use machine_core::driver::{Cancel, DriverError};
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, poll};
use tokio::runtime::Builder;
use tokio::signal::unix::{SignalKind, signal};

use crate::failure::Failure;

static CANCEL: LazyLock<Cancel> = LazyLock::new(Cancel::default);
/// The number of calls of [`catch`] that no call of [`release`] has ended.
static CATCHERS: Mutex<usize> = Mutex::new(0);

/// Returns the cancellation that signals set while they are caught.
pub(crate) fn watched() -> Cancel {
    CANCEL.clone()
}

/// Waits until the terminal has a line of input. Fails at Ctrl-C, which would not end a read.
pub(crate) fn wait_for_input() -> Result<(), DriverError> {
    let stdin = std::io::stdin();
    if *catchers() == 0 || !stdin.is_terminal() {
        return Ok(());
    }
    while matches!(
        poll(&mut [PollFd::new(stdin.as_fd(), PollFlags::POLLIN)], 100_u8),
        Ok(0) | Err(Errno::EINTR)
    ) {
        CANCEL.check()?;
    }
    CANCEL.check()
}

/// Starts to catch signals, and returns the cancellation that they set.
pub(crate) fn catch() -> Cancel {
    static LISTENING: Once = Once::new();
    *catchers() += 1;
    LISTENING.call_once(|| {
        if let Err(error) = thread::Builder::new().name("signals".into()).spawn(listen) {
            tracing::debug!(%error, "no thread for signals");
        }
    });
    watched()
}

/// Ends one [`catch`]. If that was the last one, a signal that has been caught terminates the program now.
pub(crate) fn release() {
    let mut catchers = catchers();
    *catchers -= 1;
    if *catchers == 0 && CANCEL.is_cancelled() {
        terminate();
    }
}

fn catchers() -> MutexGuard<'static, usize> {
    CATCHERS.lock().unwrap_or_else(PoisonError::into_inner)
}

fn terminate() -> ! {
    std::process::exit(Failure::INTERRUPTED.into())
}

/// Handles signals for as long as the program lives.
fn listen() {
    let Ok(runtime) = Builder::new_current_thread().enable_io().build() else { return };
    runtime.block_on(async {
        let (Ok(mut int), Ok(mut term)) = (signal(SignalKind::interrupt()), signal(SignalKind::terminate()))
        else {
            return;
        };
        loop {
            tokio::select! {
                _ = int.recv() => {}
                _ = term.recv() => {}
            }
            let catchers = catchers();
            if *catchers == 0 || CANCEL.is_cancelled() {
                terminate();
            }
            // The same Ctrl-C may have ended a program such as `tee` that reads standard error. The lock keeps this
            // line ahead of what the cancelled command prints.
            let mut stderr = std::io::stderr().lock();
            CANCEL.cancel();
            let _ = writeln!(stderr, "interrupted: cleaning up (press Ctrl-C again to leave at once)");
        }
    });
}
