//! Runs background commands (`&`) and coprocesses.

use std::rc::Rc;

use shell_core::ast::{Chain, Command};
use shell_core::options::Flag;
use shell_core::text::decimal;
use shell_core::{Bytes, Error, Host as _, assign, print};

use super::Turn;
use super::pipeline::{connect, pipe};
use super::substitution::move_aside;
use crate::flow::Outcome;
use crate::jobs::Role;
use crate::shell::Shell;
use crate::sys::process::Pid;
use crate::sys::{self, fd};

pub(super) fn detach_input() -> Result<(), Error> {
    connect(fd::open(b"/dev/null", libc::O_RDONLY).map_err(|error| sys::error("/dev/null", error))?, 0)
}

impl Shell {
    pub(super) fn start_background(&mut self, chain: &Chain) -> Outcome {
        let is_detached = self.detaches_input();
        let pids = match &chain.pipelines[..] {
            [only] if !only.is_negated && !only.is_timed && !only.commands.is_empty() => {
                self.start_stages(&only.commands, only.commands.len(), |leader| Role::Background { leader })?
                    .0
            }
            _ => vec![self.fork(Role::Background { leader: None }, |shell| {
                if is_detached {
                    detach_input()?;
                }
                shell.run_chain(chain, Turn::Inner)
            })?],
        };
        self.add_job(pids, print::chain(chain));
        Ok(0)
    }

    /// Returns whether a background command's standard input should be `/dev/null`, which keeps the command from
    /// consuming the shell's input. It should be if job control is off and no enclosing command has redirected the
    /// input.
    pub(super) fn detaches_input(&self) -> bool {
        !self.is_on(Flag::Monitor) && !self.position.has_redirected_input
    }

    pub(super) fn start_coprocess(&mut self, name: &str, body: &Rc<Command>) -> Outcome {
        let (input, writer) = pipe()?;
        let (reader, output) = pipe()?;
        let forked = self.fork(Role::Background { leader: None }, |shell| {
            [reader, writer].into_iter().for_each(fd::close);
            connect(input, 0)?;
            connect(output, 1)?;
            shell.run_command(body, Turn::Only)
        });
        [input, output].into_iter().for_each(fd::close);
        let pid = forked?;
        self.add_job(vec![pid], print::stages(std::slice::from_ref(body)));
        let ends = [move_aside(reader, fd::private_copy)?, move_aside(writer, fd::private_copy)?];
        assign::list(self, name.as_bytes(), ends.map(decimal).into())?;
        assign::text(self, format!("{name}_PID").as_bytes(), decimal(pid))?;
        Ok(0)
    }

    fn add_job(&mut self, pids: Vec<Pid>, text: Bytes) {
        let last = pids[pids.len() - 1];
        self.state.last_background = Some(last);
        let job = self.jobs.add(pids, self.state.options.is_on(Flag::Monitor), text);
        if self.is_interactive() {
            fd::report(format!("[{}] {last}\n", job.id));
        }
    }
}
