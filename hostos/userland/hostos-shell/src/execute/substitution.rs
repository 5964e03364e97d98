//! Runs command substitutions (`$(…)`, backquotes) and process substitutions (`<(…)`, `>(…)`).

use std::io;
use std::os::fd::RawFd;

use shell_core::ast::{Kind, List, Word};
use shell_core::options::Flag;
use shell_core::{Bytes, Error, Host as _, Result, parse};

use super::Turn;
use super::pipeline::{connect, pipe};
use crate::descriptors::FIRST_FREE;
use crate::flow::Outcome;
use crate::input::Source;
use crate::jobs::Role;
use crate::shell::Shell;
use crate::sys::{self, fd, signal};

/// Moves one end of a pipe to a descriptor number that scripts are unlikely to use. As in bash, this is the highest
/// free number up to 63.
pub(super) fn move_aside(end: RawFd, copy: fn(RawFd, RawFd) -> io::Result<RawFd>) -> Result<RawFd> {
    let free = (FIRST_FREE..64).rfind(|&number| !fd::is_open(number)).unwrap_or(FIRST_FREE);
    let moved = copy(end, free).or_else(|_| copy(end, FIRST_FREE));
    fd::close(end);
    moved.map_err(|error| sys::error("pipe", error))
}

impl Shell {
    pub(crate) fn substitute(&mut self, commands: &List) -> Result<Bytes> {
        let Some(word) = lone_input(commands) else {
            return self.output_of(|shell| shell.run_list(commands, Turn::Last));
        };
        let text = self.contents(word);
        if text.as_ref().is_err_and(|error| error.is_fatal) {
            return text;
        }
        let status = text.is_err().into();
        let text = text.inspect_err(|error| self.warn(&error.message)).unwrap_or_default();
        self.finish_substitution(text, status)
    }

    fn contents(&mut self, file: &Word) -> Result<Bytes> {
        let path = self.redirect_target(file)?;
        let file = sys::retry(|| self.open_target("<", &path)).map_err(|error| sys::error(&path, error))?;
        let text = fd::read_to_end(file);
        fd::close(file);
        text.map_err(|error| sys::error(&path, error))
    }

    pub(crate) fn substitute_text(&mut self, text: &[u8]) -> Result<Bytes> {
        if text.trim_ascii_start().starts_with(b"<")
            && let Ok(commands) = parse::script(text)
        {
            return self.substitute(&commands);
        }
        self.output_of(|shell| shell.run_source(Source::Text(text), shell.position.line, Turn::Last))
    }

    fn output_of(&mut self, work: impl FnOnce(&mut Self) -> Outcome) -> Result<Bytes> {
        let (reader, writer) = pipe()?;
        let forked = self.fork(Role::Substitution, |shell| {
            fd::close(reader);
            connect(writer, 1)?;
            shell.position.evaluations += 1;
            shell.state.options.set(Flag::Verbose, false);
            if !shell.is_on(Flag::InheritErrExit) {
                shell.state.options.set(Flag::ErrExit, false);
            }
            work(shell)
        });
        fd::close(writer);
        let output = fd::read_to_end(reader);
        fd::close(reader);
        let pid = forked?;
        let status = self.wait_for(&[pid]).status();
        self.jobs.children.remove(&pid);
        self.finish_substitution(output.map_err(|error| sys::error("command substitution", error))?, status)
    }

    fn finish_substitution(&mut self, mut output: Bytes, status: i32) -> Result<Bytes> {
        // After Control-C, the command must not run with what output there was.
        if signal::is_urgent_pending() {
            return Err(Error::new("interrupted"));
        }
        self.substitution_status = status;
        self.state.status = status;
        if output.contains(&0) {
            self.warn("warning: command substitution: ignored null byte in input");
            output.retain(|&byte| byte != 0);
        }
        output.truncate(output.iter().rposition(|&byte| byte != b'\n').map_or(0, |last| last + 1));
        Ok(output)
    }

    pub(crate) fn substitute_process(&mut self, commands: &List, is_written: bool) -> Result<Bytes> {
        let (reader, writer) = pipe()?;
        let (ours, theirs, standard) = if is_written { (writer, reader, 0) } else { (reader, writer, 1) };
        let ours = move_aside(ours, fd::copy_above)?;
        self.descriptors.substitutions.push(ours);
        let forked = self.fork(Role::Substitution, |shell| {
            fd::close(ours);
            connect(theirs, standard)?;
            shell.position.evaluations += 1;
            let Some(file) = lone_input(commands) else { return shell.run_list(commands, Turn::Last) };
            let text = shell.contents(file)?;
            shell.print(text)
        });
        fd::close(theirs);
        let pid = forked?;
        self.jobs.remember(pid);
        self.jobs.last_substitution = Some(pid);
        self.state.last_background = Some(pid);
        Ok(format!("/dev/fd/{ours}").into())
    }
}

/// Returns the file if the substitution has the form `$(<file)`.
fn lone_input(commands: &List) -> Option<&Word> {
    let [chain] = &commands[..] else { return None };
    let [pipeline] = &chain.pipelines[..] else { return None };
    let [command] = &pipeline.commands[..] else { return None };
    let [redirect] = &command.redirects[..] else { return None };
    let is_empty = matches!(&command.kind, Kind::Simple { assignments, words } if assignments.is_empty() && words.is_empty());
    (is_empty && redirect.operator == "<" && redirect.descriptor == 0).then_some(&redirect.target)
}
