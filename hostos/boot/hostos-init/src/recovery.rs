//! Opens root shells without a password on the consoles of a machine that does not start its units.
//!
//! The kernel argument `rmachine.rescue`, which the boot menu passes, starts a shell instead of the boot.
//! `rmachine.recovery` starts a shell after a failed boot. These switches are kernel arguments rather than files,
//! because a config that fails writes no files.
#![allow(unsafe_code, reason = "a controlling terminal is taken by ioctl in the child")]

use std::fs::{self, File};
use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use hostos_api::Failure;
use hostos_stage1::console;
use nix::errno::Errno;
use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::sys::reboot::RebootMode;
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::waitpid;
use nix::unistd::Pid;

use crate::{state, system};

const RECOVERY: &str = "rmachine.recovery";
const RESCUE: &str = "rmachine.rescue";

/// Whether the command line has `argument` switched on.
fn is_wanted(argument: &str, command_line: &str) -> bool {
    let mut value = command_line.split_whitespace().filter_map(|word| {
        let (key, value) = word.split_once('=').unwrap_or((word, "1"));
        (key == argument).then_some(value)
    });
    value.next_back().is_some_and(|value| ["1", "yes", "true", "on"].contains(&value))
}

fn is_requested(argument: &str) -> bool {
    is_wanted(argument, &fs::read_to_string("/proc/cmdline").unwrap_or_default())
}

/// Runs the recovery shell after a failed boot, if it was requested. Returns whether the shell was requested.
pub(crate) fn offer() -> bool {
    let requested = is_requested(RECOVERY);
    if requested {
        console::say(&format!(
            "rmachine: here is a shell, as {RECOVERY} asks; the machine turns off when it ends"
        ));
        run_shells("recovery# ");
    }
    requested
}

/// If the rescue shell was requested, runs the shell and then restarts the machine. If /var is not mounted, `no_state`
/// gives the reason.
pub(crate) fn rescue_if_requested(no_state: Option<&Failure>) {
    if !is_requested(RESCUE) {
        return;
    }
    if let Some(failure) = no_state {
        console::say(&format!("rmachine: warning: {}", failure.message));
    }
    console::say("rmachine: rescue shell, without units and network; `exit` restarts the machine");
    run_shells("rescue# ");
    // Processes that were left behind would keep the disk busy.
    let _ = kill(Pid::from_raw(-1), Signal::SIGKILL);
    if no_state.is_none() {
        state::unmount();
    }
    system::end(RebootMode::RB_AUTOBOOT)
}

/// Runs a shell on each console, until the first shell exits.
fn run_shells(prompt: &str) {
    let mut terminals: Vec<_> = console::all()
        .iter()
        .filter_map(|it| Some((it.prepare().ok()?, if it.is_screen() { "linux" } else { "vt220" })))
        .collect();
    if terminals.is_empty() {
        terminals.extend(console::open(Path::new("/dev/console")).ok().map(|terminal| (terminal, "vt220")));
    }
    let mut shells = Vec::new();
    for (terminal, term) in terminals {
        match shell(terminal, term, prompt) {
            Ok(pid) => shells.push(pid),
            Err(error) => console::say(&format!("rmachine: no shell: {error}")),
        }
    }
    // This is PID 1, which also reaps whatever else ends meanwhile.
    while !shells.is_empty() {
        match waitpid(None, None) {
            Ok(status) if status.pid().is_some_and(|pid| shells.contains(&pid)) => return,
            Ok(_) | Err(Errno::EINTR) => {}
            Err(_) => return,
        }
    }
}

fn shell(terminal: File, term: &str, prompt: &str) -> io::Result<Pid> {
    fcntl(&terminal, FcntlArg::F_SETFL(OFlag::empty()))?;
    let mut command = Command::new("/bin/bash");
    command
        .arg("-i")
        .env_clear()
        .envs([("PATH", "/usr/bin:/bin"), ("HOME", "/root"), ("TERM", term), ("PS1", prompt)])
        .stdin(terminal.try_clone()?)
        .stdout(terminal.try_clone()?)
        .stderr(terminal);
    // SAFETY: between fork and exec only system calls are made, which are safe there: PID 1's other
    // threads hold no lock that these would want.
    unsafe {
        command.pre_exec(|| {
            nix::unistd::setsid()?;
            // SAFETY: a plain ioctl on the standard input, which merely fails if the console is not a terminal.
            let _ = libc::ioctl(0, libc::TIOCSCTTY, 1);
            nix::sys::signal::SigSet::empty().thread_set_mask()?;
            Ok(())
        });
    }
    let child = command.spawn()?;
    Ok(Pid::from_raw(i32::try_from(child.id()).expect("the kernel counts in 31 bits")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_clear_yes_counts_and_the_last_one() {
        assert!(is_wanted(RECOVERY, "quiet rmachine.recovery=1"));
        assert!(is_wanted(RECOVERY, "rmachine.recovery"));
        assert!(!is_wanted(RECOVERY, "quiet"));
        assert!(!is_wanted(RECOVERY, "rmachine.recovery=1 rmachine.recovery=0"));
        assert!(!is_wanted(RECOVERY, "rmachine.recoveryx=1"));
    }
}
