//! Passwords, from a terminal without showing them, or from standard input.

use std::{
    io::{self, IsTerminal as _},
    os::fd::AsFd as _,
};

use nix::sys::termios::{LocalFlags, SetArg, tcgetattr, tcsetattr};

use crate::CliError;

/// Asks for one. What is typed at a terminal is not shown.
pub(crate) fn ask(prompt: &str) -> Result<String, CliError> {
    put!("{prompt}");
    let password = hidden();
    say!();
    password
}

/// A new one for a user: at a terminal asked for twice.
pub(crate) fn new(user: &str, interactive: bool) -> Result<String, CliError> {
    if !interactive {
        return line();
    }
    let first = ask(&format!("Password of {user}: "))?;
    if ask(&format!("Type password of {user} again for confirmation: "))? == first {
        Ok(first)
    } else {
        Err(CliError::error("given passwords are different"))
    }
}

fn hidden() -> Result<String, CliError> {
    let stdin = io::stdin();
    if !stdin.is_terminal() {
        return line();
    }
    let before = tcgetattr(stdin.as_fd())?;
    let mut quiet = before.clone();
    quiet.local_flags -= LocalFlags::ECHO;
    tcsetattr(stdin.as_fd(), SetArg::TCSAFLUSH, &quiet)?;
    let password = line();
    tcsetattr(stdin.as_fd(), SetArg::TCSAFLUSH, &before)?;
    password
}

fn line() -> Result<String, CliError> {
    let mut line = String::new();
    io::stdin().read_line(&mut line)?;
    Ok(line.trim_end_matches(['\r', '\n']).to_owned())
}
