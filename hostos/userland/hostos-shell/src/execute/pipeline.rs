//! Runs pipelines, with each command in a separate process.

use std::os::fd::RawFd;
use std::rc::Rc;

use shell_core::ast::{Command, Kind};
use shell_core::options::Flag;
use shell_core::{Error, Host as _, print};

use super::{Judge, Turn};
use crate::flow::Outcome;
use crate::jobs::Role;
use crate::shell::Shell;
use crate::sys::process::Pid;
use crate::sys::{self, fd};

pub(super) fn pipe() -> Result<(RawFd, RawFd), Error> {
    fd::pipe().map_err(|error| sys::error("pipe", error))
}

pub(super) fn connect(end: RawFd, standard: RawFd) -> Result<(), Error> {
    fd::move_to(end, standard).map_err(|error| sys::error("pipe", error))
}

impl Shell {
    pub(super) fn run_stages(&mut self, commands: &[Rc<Command>], turn: Turn, judge: Judge) -> Outcome {
        let last = match commands {
            [] => return Ok(0),
            [command] => return self.run_judged(command, turn, judge),
            [.., last] => last,
        };
        let runs_last_here = self.is_on(Flag::LastPipe) && !self.is_on(Flag::Monitor);
        let forked = commands.len() - usize::from(runs_last_here);
        let (pids, input) = self.start_stages(commands, forked, |leader| Role::Foreground { leader })?;
        let own = input.map(|input| self.run_with_input(last, input, judge));
        self.stage_statuses = self.wait_foreground(&pids, || print::stages(commands));
        self.stage_statuses.extend(own.transpose()?);
        let status = self.pipeline_status(&self.stage_statuses);
        judge(self, status, true)
    }

    pub(crate) fn pipeline_status(&self, statuses: &[i32]) -> i32 {
        statuses.iter().copied().rfind(|&status| status != 0 || !self.is_on(Flag::PipeFail)).unwrap_or(0)
    }

    /// Forks the first `count` commands of a pipeline, and returns their PIDs. If more commands follow, also returns
    /// the pipe from which the next command reads.
    pub(super) fn start_stages(
        &mut self,
        commands: &[Rc<Command>],
        count: usize,
        role: fn(Option<Pid>) -> Role,
    ) -> Outcome<(Vec<Pid>, Option<RawFd>)> {
        let mut pids = Vec::new();
        let mut input = None;
        let is_detached = matches!(role(None), Role::Background { .. }) && self.detaches_input();
        for (index, command) in commands[..count].iter().enumerate() {
            if matches!(command.kind, Kind::Simple { .. }) {
                self.announce(command)?;
            }
            let (next_input, output) = (index + 1 < commands.len()).then(pipe).transpose()?.unzip();
            let forked = self.fork(role(pids.first().copied()), |shell| {
                next_input.into_iter().for_each(fd::close);
                output.map_or(Ok(()), |output| connect(output, 1))?;
                match input {
                    Some(input) => connect(input, 0)?,
                    None if is_detached => super::background::detach_input()?,
                    None => {}
                }
                shell.position.has_redirected_input |= input.is_some();
                shell.run_command(command, Turn::Only)
            });
            input.into_iter().chain(output).for_each(fd::close);
            input = next_input;
            pids.push(forked.inspect_err(|_| input.into_iter().for_each(fd::close))?);
        }
        Ok((pids, input))
    }

    fn run_with_input(&mut self, command: &Rc<Command>, input: RawFd, judge: Judge) -> Outcome {
        let mark = self.descriptors.mark();
        self.descriptors.save(0).map_err(|error| sys::error("pipe", error))?;
        self.then_restore(mark, |shell| {
            connect(input, 0)?;
            shell.run_judged(command, Turn::Inner, judge)
        })
    }
}
