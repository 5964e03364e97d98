//! `setsid`: runs a program in a new session.

use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, ExitCode};

use clap::Parser;
use nix::unistd::{getpgrp, getpid, setsid};

/// Run a program in a new session
#[derive(Debug, Parser)]
#[command(name = "setsid")]
struct Call {
    /// Make standard input the program's controlling terminal
    #[arg(short, long)]
    ctty: bool,
    /// Always start a new process
    #[arg(short, long)]
    fork: bool,
    /// Wait for the program to finish, and exit with its exit code
    #[arg(short, long)]
    wait: bool,
    /// The program and its arguments
    #[arg(required = true, trailing_var_arg = true)]
    command: Vec<OsString>,
}

pub(crate) fn run(args: Vec<OsString>) -> ExitCode {
    crate::with_options(args, |call: Call| {
        let mut command = Command::new(&call.command[0]);
        command.args(&call.command[1..]);
        crate::system::before_exec(&mut command, move || {
            setsid()?;
            if call.ctty {
                rustix::process::ioctl_tiocsctty(std::io::stdin())?;
            }
            Ok(())
        });
        // The leader of a process group cannot begin a session.
        let started = if call.fork || getpgrp() == getpid() { command.spawn() } else { Err(command.exec()) };
        Ok(match started {
            Ok(mut child) if call.wait => crate::exit_code(child.wait()?).into(),
            Ok(_) => ExitCode::SUCCESS,
            Err(error) => crate::not_started("setsid", &call.command[0].to_string_lossy(), &error),
        })
    })
}
