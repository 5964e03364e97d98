//! Prompts the user on the terminal. Unlike a plain read, a prompt ends when the user presses Ctrl-C.

use std::io::{IsTerminal as _, Write as _};
use std::os::fd::AsFd as _;
use std::sync::{Mutex, PoisonError};

use machine_core::driver::DriverError;
use nix::poll::{PollFd, PollFlags, poll};
use nix::sys::termios::{FlushArg, tcflush};

use crate::wait::Deadline;

/// The lock that makes parallel installations ask their questions one after another.
static QUESTION: Mutex<()> = Mutex::new(());

pub(crate) fn is_present() -> bool {
    std::io::stdin().is_terminal()
}

pub(crate) fn show(text: &str) {
    // Without stderr there is nowhere to report the failure.
    let _ = std::io::stderr().write_all(text.as_bytes());
}

/// The line that the user has entered, if there is one yet.
pub(crate) fn line() -> Result<Option<String>, DriverError> {
    let input = std::io::stdin();
    if poll(&mut [PollFd::new(input.as_fd(), PollFlags::POLLIN)], 0_u8).unwrap_or(0) == 0 {
        return Ok(None);
    }
    let mut line = String::new();
    match input.read_line(&mut line) {
        Ok(0) => Err(DriverError::cancelled()),
        Ok(_) => Ok(Some(line.trim().to_owned())),
        Err(error) => Err(DriverError::failed("could not read the answer").source(error)),
    }
}

/// Asks a yes-or-no question. Returns `false` if there is no terminal or no answer.
pub(crate) fn confirm(question: &str, deadline: &Deadline<'_>) -> Result<bool, DriverError> {
    if !is_present() {
        return Ok(false);
    }
    let _turn = QUESTION.lock().unwrap_or_else(PoisonError::into_inner);
    deadline.pause()?;
    // Discard input that was typed before the prompt, so that it is not taken as the answer.
    tcflush(std::io::stdin(), FlushArg::TCIFLUSH)
        .map_err(|error| DriverError::failed("could not use the terminal").source(error))?;
    show(&format!("{question} (y/n):\n"));
    while !deadline.has_passed() {
        if let Some(answer) = line()? {
            return Ok(matches!(answer.to_lowercase().as_str(), "y" | "yes"));
        }
        deadline.pause()?;
    }
    Ok(false)
}
