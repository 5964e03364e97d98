//! The shell's private file descriptors. A script may use any number, so a private descriptor is moved when a script
//! needs its number.

use std::io;
use std::os::fd::RawFd;

use crate::sys::fd;

/// The lowest descriptor that the shell may allocate. Lower numbers are reserved for scripts.
pub(crate) const FIRST_FREE: RawFd = 10;
/// The lowest number for a private descriptor. Lower numbers stay free, so that `{name}>file` allocates the same
/// numbers as in bash. This minimum does not apply if the limit on open files is too low.
const FIRST_PRIVATE: RawFd = 30;

#[derive(Default)]
pub(crate) struct Descriptors {
    pub(crate) script: Option<RawFd>,
    /// The terminal's descriptor, for job control.
    pub(crate) terminal: Option<RawFd>,
    /// Each redirected descriptor, with a copy of the original if it was open.
    saved: Vec<(RawFd, Option<RawFd>)>,
    /// The pipes of process substitutions. Each stays open until the command that uses it ends.
    pub(crate) substitutions: Vec<RawFd>,
    /// Whether the current command's redirections are permanent. The `exec` builtin sets this.
    pub(crate) keeps_redirects: bool,
}

pub(crate) fn private_copy(original: RawFd) -> io::Result<RawFd> {
    fd::private_copy(original, FIRST_PRIVATE)
        .or_else(|_| fd::private_copy(original, FIRST_FREE))
        // With a low `ulimit -n`, only the descriptors that are reserved for scripts are available.
        .or_else(|_| fd::private_copy(original, 3))
}

impl Descriptors {
    fn private(&mut self, number: RawFd) -> Option<&mut RawFd> {
        let copies = self.saved.iter_mut().map(|(_, copy)| copy);
        copies.chain([&mut self.script, &mut self.terminal]).flatten().find(|private| **private == number)
    }

    /// Returns whether the script has this descriptor open.
    pub(crate) fn is_open(&mut self, number: RawFd) -> bool {
        self.private(number).is_none() && fd::is_open(number)
    }

    fn vacate(&mut self, number: RawFd) -> io::Result<()> {
        if let Some(private) = self.private(number) {
            *private = private_copy(number)?;
            fd::close(number);
        }
        Ok(())
    }

    /// Saves a descriptor so that it can be restored. Call this before `number` is redirected.
    pub(crate) fn save(&mut self, number: RawFd) -> io::Result<()> {
        self.vacate(number)?;
        let copy = match private_copy(number) {
            Err(error) if error.raw_os_error() == Some(libc::EBADF) => None,
            copy => Some(copy?),
        };
        self.saved.push((number, copy));
        Ok(())
    }

    /// Returns a mark to pass to `restore` or `keep`.
    pub(crate) fn mark(&self) -> usize {
        self.saved.len()
    }

    pub(crate) fn restore(&mut self, mark: usize) {
        while self.saved.len() > mark
            && let Some((number, copy)) = self.saved.pop()
        {
            if self.vacate(number).is_ok() && copy.is_none_or(|copy| fd::move_to(copy, number).is_err()) {
                fd::close(number);
            }
        }
    }

    /// Makes the redirections since `mark` permanent.
    pub(crate) fn keep(&mut self, mark: usize) {
        self.saved.drain(mark..).filter_map(|(_, copy)| copy).for_each(fd::close);
    }

    /// Closes the saved descriptors in a new subshell. A subshell never restores them, and an open copy of a pipe would
    /// keep its reader waiting.
    pub(crate) fn enter_subshell(&mut self) {
        self.keep(0);
        [self.script.take(), self.terminal.take()].into_iter().flatten().for_each(fd::close);
    }
}
