//! Redirections. They change the shell's own descriptors, which a program inherits, and are undone afterwards.

use std::io;
use std::os::fd::RawFd;

use libc::{O_APPEND, O_CREAT, O_EXCL, O_RDONLY, O_RDWR, O_TRUNC, O_WRONLY};
use shell_core::ast::{Redirect, Word};
use shell_core::options::Flag;
use shell_core::place::Place;
use shell_core::text::{self, decimal, number};
use shell_core::{Bytes, Error, Host as _, Result, assign, expand};

use super::Turn;
use crate::descriptors::FIRST_FREE;
use crate::flow::{Outcome, Unwind};
use crate::shell::Shell;
use crate::sys::{self, fd, signal};

impl Shell {
    /// Applies redirections, and returns a mark with which the caller can undo them.
    ///
    /// If a redirection fails, the earlier ones are undone. An ordinary error is reported, and the result is `None`. A
    /// fatal error or an interrupt unwinds instead.
    pub(super) fn redirect(&mut self, redirects: &[Redirect], turn: Turn) -> Outcome<Option<usize>> {
        let mark = self.descriptors.mark();
        let Err(unwind) = redirects.iter().try_for_each(|redirect| self.apply(redirect)) else {
            if turn == Turn::Only {
                self.descriptors.keep(mark);
            }
            return Ok(Some(mark));
        };
        let outcome = match unwind {
            Unwind::Error(error) if !error.is_fatal && !signal::is_urgent_pending() => {
                self.warn(&error.message);
                Ok(None)
            }
            other => Err(other),
        };
        self.descriptors.restore(mark);
        outcome
    }

    /// Runs a command, and undoes its redirections.
    pub(super) fn then_restore(&mut self, mark: usize, run: impl FnOnce(&mut Self) -> Outcome) -> Outcome {
        let outcome = run(self);
        let outcome = self.reported(outcome);
        match std::mem::take(&mut self.descriptors.keeps_redirects) {
            true => self.descriptors.keep(mark),
            false => self.descriptors.restore(mark),
        }
        outcome
    }

    fn apply(&mut self, redirect: &Redirect) -> Outcome<()> {
        let operator = redirect.operator;
        if operator.starts_with("<<") {
            let text = match &redirect.document {
                Some(document) => expand::document(self, document)?,
                None => [expand::text(self, &redirect.target)?, vec![b'\n']].concat(),
            };
            return self.install(redirect, b"here-document", |_| fd::holding(&text));
        }
        let target = self.redirect_target(&redirect.target)?;
        if operator.ends_with('&') {
            let digits = target.strip_suffix(b"-").unwrap_or(&target);
            if target == b"-" {
                return Ok(self.close(redirect)?);
            } else if text::is_digits(digits) {
                return self.duplicate(redirect, digits, digits != target);
            } else if operator == "<&" || redirect.descriptor != 1 {
                return Err(ambiguous(&redirect.target.text).into());
            }
        }
        self.install(redirect, &target, |shell| shell.open_target(operator, &target))?;
        if operator.contains('&') {
            self.save(2)?;
            fd::copy_to(1, 2).map_err(|error| sys::error(&target, error))?;
        }
        Ok(())
    }

    pub(super) fn redirect_target(&mut self, word: &Word) -> Result<Bytes> {
        if self.is_on(Flag::Posix) {
            return expand::text(self, word);
        }
        let [target] = expand::fields(self, std::slice::from_ref(word))?
            .try_into()
            .map_err(|_| ambiguous(&word.text))?;
        Ok(target)
    }

    fn save(&mut self, number: RawFd) -> Result<()> {
        self.descriptors.save(number).map_err(|error| sys::error("redirection", error))
    }

    /// Calls `open`, and moves the new descriptor to the number that the redirection requests.
    fn install(
        &mut self,
        redirect: &Redirect,
        subject: &[u8],
        open: impl Fn(&Self) -> io::Result<RawFd>,
    ) -> Outcome<()> {
        let failed = |error| sys::error(subject, error);
        let Some(variable) = &redirect.variable else {
            self.save(redirect.descriptor)?;
            let opened = self.open_with_traps(subject, open)?;
            return Ok(fd::move_to(opened, redirect.descriptor).map_err(failed)?);
        };
        let opened = self.open_with_traps(subject, open)?;
        let number = fd::copy_above(opened, FIRST_FREE);
        fd::close(opened);
        Ok(assign::text(self, variable, decimal(number.map_err(failed)?))?)
    }

    /// Opens a file and runs traps while waiting, because opening a FIFO can block forever.
    fn open_with_traps(
        &mut self,
        subject: &[u8],
        open: impl Fn(&Self) -> io::Result<RawFd>,
    ) -> Outcome<RawFd> {
        loop {
            match open(self) {
                Ok(opened) => return Ok(opened),
                Err(error) if error.kind() == io::ErrorKind::Interrupted && !signal::is_urgent_pending() => {
                    self.handle_signals()?;
                }
                Err(error) => return Err(sys::error(subject, error).into()),
            }
        }
    }

    fn duplicate(&mut self, redirect: &Redirect, digits: &[u8], moves: bool) -> Outcome<()> {
        let original = number(digits).unwrap_or(-1);
        if original == redirect.descriptor && redirect.variable.is_none() {
            return Ok(());
        }
        if !self.descriptors.is_open(original) {
            return Err(Error::about(digits, "Bad file descriptor").into());
        }
        self.install(redirect, digits, |_| fd::copy_above(original, 0))?;
        if moves {
            self.save(original)?;
            fd::close(original);
        }
        Ok(())
    }

    fn close(&mut self, redirect: &Redirect) -> Result<()> {
        let closed = match &redirect.variable {
            Some(name) => {
                Place::parse(self, name)?.get(self).and_then(number).ok_or_else(|| ambiguous(name))?
            }
            None => redirect.descriptor,
        };
        self.save(closed)?;
        fd::close(closed);
        Ok(())
    }

    /// Opens the target of a redirection. Any signal interrupts the wait for a FIFO.
    pub(super) fn open_target(&self, operator: &str, path: &[u8]) -> io::Result<RawFd> {
        if let Some((kind @ (b"/dev/tcp/" | b"/dev/udp/"), address)) = path.split_at_checked(9)
            && let Some((host, port)) = text::split_once(address, b'/')
        {
            let port =
                number(port).ok_or_else(|| io::Error::other("the port is not a number up to 65535"))?;
            return sys::socket::dial(&text::show(host), port, kind == b"/dev/udp/");
        }
        let flags = match operator {
            "<" => O_RDONLY,
            "<>" => O_RDWR | O_CREAT,
            ">>" | "&>>" => O_WRONLY | O_CREAT | O_APPEND,
            _ if operator == ">|" || !self.is_on(Flag::NoClobber) => O_WRONLY | O_CREAT | O_TRUNC,
            _ => match sys::path(path).metadata() {
                Ok(file) if file.is_file() => return Err(io::Error::other("cannot overwrite existing file")),
                Ok(_) => O_WRONLY,
                Err(_) => O_WRONLY | O_CREAT | O_EXCL,
            },
        };
        // A unit's output may be a socket or another user's pipe, which cannot be opened again by its path.
        fd::open_once(path, flags)
            .or_else(|error| named_descriptor(path).and_then(|it| fd::copy_above(it, 0).ok()).ok_or(error))
    }
}

fn ambiguous(word: &[u8]) -> Error {
    Error::about(word, "ambiguous redirect")
}

fn named_descriptor(path: &[u8]) -> Option<RawFd> {
    match path.strip_prefix(b"/dev/")? {
        b"stdin" => Some(0),
        b"stdout" => Some(1),
        b"stderr" => Some(2),
        name => number(name.strip_prefix(b"fd/")?),
    }
}
