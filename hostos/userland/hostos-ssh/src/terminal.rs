//! Prompts on the user's terminal, and switches it to raw mode for a remote session.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::os::fd::{AsFd, OwnedFd};

use nix::sys::termios::{LocalFlags, SetArg, Termios, tcgetattr, tcsetattr};

/// A guard that restores the terminal's settings when it is dropped.
pub(crate) struct Mode {
    terminal: OwnedFd,
    original_settings: Termios,
}

impl Mode {
    pub(crate) fn change(terminal: impl AsFd, change: fn(&mut Termios)) -> io::Result<Self> {
        let mut settings = tcgetattr(&terminal)?;
        let mode =
            Self { terminal: terminal.as_fd().try_clone_to_owned()?, original_settings: settings.clone() };
        change(&mut settings);
        tcsetattr(terminal, SetArg::TCSADRAIN, &settings)?;
        Ok(mode)
    }
}

impl Drop for Mode {
    fn drop(&mut self) {
        // It fails only if the terminal is gone.
        let _ = tcsetattr(&self.terminal, SetArg::TCSADRAIN, &self.original_settings);
    }
}

pub(crate) fn ask(question: &str) -> io::Result<String> {
    let mut terminal = File::options().read(true).write(true).open("/dev/tty")?;
    terminal.write_all(question.as_bytes())?;
    BufReader::new(terminal).lines().next().unwrap_or(Ok(String::new()))
}

pub(crate) fn ask_secret(question: &str) -> io::Result<String> {
    let _hidden = Mode::change(File::open("/dev/tty")?, |settings| {
        settings.local_flags.remove(LocalFlags::ECHO);
        settings.local_flags.insert(LocalFlags::ECHONL);
    })?;
    ask(question)
}

/// Returns the terminal's size as columns and rows.
pub(crate) fn size() -> (u32, u32) {
    terminal_size::terminal_size().map_or((80, 24), |(width, height)| (width.0.into(), height.0.into()))
}
