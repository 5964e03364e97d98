//! Implements `--init`, a PID 1 that reaps orphans and forwards signals.
//!
//! The container's first process acts as init without calling exec. It runs the program as its child, and the program's
//! exit code becomes the container's. From inside the container it looks like an ordinary process: `/proc/1` shows the
//! container's environment, and the container's user can open it.

use std::ffi::CStr;
use std::io::Read as _;
use std::os::fd::OwnedFd;

use crate::child::{self, Ready};
use crate::failure::Failure;
use crate::program::{self, Then};
use crate::sys::{self, CloneRequest};

const NAME: &CStr = c"docker-init";

/// Starts the program and stays as process 1 until it ends.
pub(crate) fn run(prepared: &Ready<'_>, socket: &OwnedFd) -> ! {
    let Ready { process, user, .. } = prepared;
    let signals = match sys::block_all_signals() {
        Ok(signals) => signals,
        Err(error) => fail(socket, &Failure::io("init", &error)),
    };
    // The program waits until process 1 has finished its setup and closed this pipe.
    let (mut ready, held) = match std::io::pipe() {
        Ok(ends) => ends,
        Err(error) => fail(socket, &Failure::io("init", &error)),
    };
    let main = match sys::clone3(&CloneRequest::default()) {
        Ok(Some(pid)) => pid,
        Ok(None) => {
            drop(held);
            let _ = ready.read_exact(&mut [0]);
            drop(ready);
            sys::reset_signals();
            sys::setsid_and_terminal();
            let failure = match prepared.find_as_user() {
                Ok(program) => program.exec_or_interpret(),
                Err(failure) => failure,
            };
            fail(socket, &failure)
        }
        Err(error) => fail(socket, &Failure::io("fork", &error)),
    };
    sys::set_process_name(NAME);
    let command = ["docker-init", "--"].into_iter().chain(process.args.iter().map(String::as_str));
    // A failure is harmless: it affects only what other processes see in `/proc`.
    let _ = sys::set_command_line(command, &program::environment(process, &user.home));
    if let Err(failure) = program::drop_privileges(process, user, Then::Stay, || Ok(())) {
        fail(socket, &failure);
    }
    let _ = sys::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL as u64);
    // Become dumpable, so that cron jobs can write to the log through /proc/1/fd/1. This exposes nothing to the
    // container: privileges have been dropped, and the shim's descriptors are closed next. That includes the socket,
    // whose EOF tells the shim that the program was executed.
    let _ = sys::prctl(libc::PR_SET_DUMPABLE, 1);
    sys::close_from(3);
    // As in tini, any value counts.
    let to_group = process.env.iter().any(|entry| entry.starts_with("TINI_KILL_PROCESS_GROUP="));
    serve(main, to_group, &signals)
}

fn fail(socket: &OwnedFd, failure: &Failure) -> ! {
    child::report_failure(socket, failure);
    sys::exit_now(failure.code)
}

fn serve(main: i32, to_group: bool, signals: &sys::SignalSet) -> ! {
    loop {
        match sys::wait_signal(signals) {
            Some(libc::SIGCHLD) | None => {
                let mut ended = None;
                while let Some((pid, status)) = sys::reap() {
                    if pid == main {
                        ended = Some(status);
                    }
                }
                if let Some(status) = ended {
                    sys::exit_now(exit_code(status));
                }
            }
            // The program may not have made its group yet.
            Some(signal) if to_group => drop(sys::kill(-main, signal).or_else(|_| sys::kill(main, signal))),
            Some(signal) => drop(sys::kill(main, signal)),
        }
    }
}

/// Converts a wait status to the exit code that a shell would report.
pub(crate) fn exit_code(status: i32) -> i32 {
    if libc::WIFSIGNALED(status) { 128 + libc::WTERMSIG(status) } else { libc::WEXITSTATUS(status) }
}
