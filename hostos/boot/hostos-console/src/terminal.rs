//! Revokes the access of previous users to a login's terminal, and hands the terminal to the next user.
#![allow(
    unsafe_code,
    reason = "a controlling terminal is taken and hung up by system calls without a wrapper"
)]

use std::fs::{File, Permissions};
use std::io::{self, Read as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{PermissionsExt as _, fchown};
use std::path::Path;

use hostos_stage1::console;
use nix::errno::Errno;
use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::sys::signal::{SigHandler, Signal, signal};
use nix::sys::termios::{BaudRate, FlushArg, LocalFlags, SetArg, tcflush, tcgetattr, tcsetattr};

/// The longest line that the kernel keeps for a terminal.
const LINE: usize = 4096;

pub(crate) struct Terminal {
    file: File,
}

impl Terminal {
    /// Opens `path` as the controlling terminal. The processes of previous users lose their access to the terminal, so
    /// that they cannot read a password from it.
    pub(crate) fn take(path: &Path, speed: Option<BaudRate>) -> io::Result<Self> {
        // An error is ignored, because a process that runs as a service is already a session leader.
        let _ = nix::unistd::setsid();
        let earlier = control(path)?;
        fchown(&earlier, Some(0), Some(0))?;
        earlier.set_permissions(Permissions::from_mode(0o600))?;
        // SAFETY: no handler is installed, and vhangup takes no arguments.
        unsafe {
            signal(Signal::SIGHUP, SigHandler::SigIgn)?;
            Errno::result(libc::vhangup())?;
            signal(Signal::SIGHUP, SigHandler::SigDfl)?;
        }
        drop(earlier);
        let file = control(path)?;
        fcntl(&file, FcntlArg::F_SETFL(OFlag::empty()))?;
        console::reset(&file, speed)?;
        Ok(Self { file })
    }

    pub(crate) fn print(&mut self, text: &str) -> io::Result<()> {
        self.file.write_all(text.as_bytes())
    }

    /// Prompts for and reads a line. Returns `None` after Ctrl-D. Ctrl-C is ignored from now on, so that it cannot cut
    /// short the delay after a wrong password.
    pub(crate) fn ask(&mut self, prompt: &str, echo: bool) -> io::Result<Option<Vec<u8>>> {
        let mut modes = tcgetattr(&self.file)?;
        modes.local_flags.remove(LocalFlags::ISIG);
        modes.local_flags.insert(LocalFlags::ECHONL);
        modes.local_flags.set(LocalFlags::ECHO, echo);
        tcsetattr(&self.file, SetArg::TCSANOW, &modes)?;
        self.print(prompt)?;
        let mut line = [0; LINE];
        let length = self.file.read(&mut line)?;
        Ok(line[..length].strip_suffix(b"\n").map(<[u8]>::to_vec))
    }

    /// Discards input that has been typed but not read yet.
    pub(crate) fn discard_input(&self) -> io::Result<()> {
        Ok(tcflush(&self.file, FlushArg::TCIFLUSH)?)
    }

    /// Hands the terminal to a user, with the default modes.
    pub(crate) fn hand_over(self, uid: u32, gid: u32) -> io::Result<File> {
        console::reset(&self.file, None)?;
        fchown(&self.file, Some(uid), Some(gid))?;
        Ok(self.file)
    }
}

fn control(path: &Path) -> io::Result<File> {
    let file = console::open(path)?;
    // SAFETY: the descriptor is open, and the argument is a plain number.
    Errno::result(unsafe { libc::ioctl(file.as_raw_fd(), libc::TIOCSCTTY, 1) })?;
    Ok(file)
}
