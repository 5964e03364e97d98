//! Reads passwords from a terminal without echo, or from standard input.

use std::{
    io::{self, IsTerminal as _},
    os::fd::AsFd as _,
};

use nix::sys::termios::{LocalFlags, SetArg, tcgetattr, tcsetattr};

use crate::CliError;

/// Prompts for a password, without echo on a terminal.
pub(crate) fn read_hidden(prompt: &str) -> Result<String, CliError> {
    let password = hidden(|| put!("{prompt}"));
    say!();
    password
}

/// Reads a user's new password. On a terminal, it prompts twice.
pub(crate) fn new(user: &str, interactive: bool) -> Result<String, CliError> {
    if !interactive {
        return line();
    }
    let first = read_hidden(&format!("Password of {user}: "))?;
    if read_hidden(&format!("Type password of {user} again for confirmation: "))? == first {
        Ok(first)
    } else {
        Err(CliError::error("given passwords are different"))
    }
}

/// Prompts twice for a secret value.
pub(crate) fn secret(key: &str) -> Result<String, CliError> {
    let read = |prompt: &str| hidden(|| eprint!("{prompt}")).inspect(|_| eprintln!());
    let value = read(&format!("Value of {key} (one line, not shown): "))?;
    if value.is_empty() || read("Again: ")? != value {
        return Err(CliError::error("the values are empty or differ; nothing was stored"));
    }
    Ok(value)
}

/// Reads a line without echo. Echo is turned off before the prompt appears, so no input is shown or dropped.
fn hidden(prompt: impl FnOnce()) -> Result<String, CliError> {
    let stdin = io::stdin();
    if !stdin.is_terminal() {
        prompt();
        return line();
    }
    let before = tcgetattr(stdin.as_fd())?;
    let mut quiet = before.clone();
    quiet.local_flags -= LocalFlags::ECHO;
    tcsetattr(stdin.as_fd(), SetArg::TCSAFLUSH, &quiet)?;
    prompt();
    let password = line();
    tcsetattr(stdin.as_fd(), SetArg::TCSAFLUSH, &before)?;
    password
}

fn line() -> Result<String, CliError> {
    let mut line = String::new();
    io::stdin().read_line(&mut line)?;
    Ok(line.trim_end_matches(['\r', '\n']).to_owned())
}
