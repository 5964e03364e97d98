//! The interactive features of the shell: prompts, the line editor, history and completion.

pub(crate) mod candidates;
mod completion;
mod editor;
mod history;
mod line;
mod prompt;

use std::collections::BTreeMap;

use editor::{Editor, UserInput};
use nix::sys::termios::{SetArg, Termios, tcgetattr, tcsetattr};
use shell_core::options::Flag;
use shell_core::text::{decimal, show};
use shell_core::{Bytes, Host as _};

use crate::builtins::Flags;
use crate::flow::{Outcome, Unwind};
use crate::input;
use crate::shell::Shell;
use crate::sys::fd;
use crate::sys::process::Progress;

/// The default prompt, which looks like `core@host ~ $`.
const PROMPT: &str = r"\u@\h \w \$ ";
/// The number of consecutive end-of-file inputs after which the shell exits despite `ignoreeof`, since the terminal may
/// be gone.
const MAX_IGNORED_ENDS: usize = 10;

#[derive(Default)]
pub(crate) struct Session {
    editor: Editor,
    pub(crate) history: history::History,
    /// The options of `complete` for each command.
    pub(crate) completions: BTreeMap<Bytes, Flags>,
    /// The options of the completion in progress, for `compopt`.
    pub(crate) completing: Option<Flags>,
    /// The saved terminal settings. They are updated whenever a program exits normally.
    modes: Option<Termios>,
    commands: usize,
}

impl Shell {
    pub(crate) fn begin_session(&mut self, edits: bool) {
        for flag in [Flag::Interactive, Flag::ExpandAliases, Flag::History] {
            self.state.options.set(flag, true);
        }
        self.state.options.set(Flag::Emacs, edits);
        let history = [&self.tilde(b"").unwrap_or_default()[..], b"/.bash_history"].concat();
        for (name, value) in [("PS1", PROMPT.into()), ("PS2", "> ".into()), ("HISTFILE", history)] {
            if self.variable(name).is_none() {
                self.state.variables.store(name, value);
            }
        }
        if !self.start_job_control() {
            self.warn("no job control in this shell");
        }
        self.settle_terminal(true);
    }

    pub(crate) fn end_session(&mut self, hangs_up: bool) {
        if !self.is_interactive() {
            return;
        }
        self.save_history();
        for job in self.jobs.list.iter().filter(|job| !job.survives_hangup) {
            let progress = self.jobs.progress(&job.pids);
            if matches!(progress, Progress::Stopped(_)) || (hangs_up && progress == Progress::Running) {
                // A job that has ended meanwhile needs no signal.
                let _ = job.signal(libc::SIGHUP).and_then(|()| job.signal(libc::SIGCONT));
            }
        }
        self.end_job_control();
    }

    /// Updates the terminal's settings after a program has ended. If `keeps` is true, saves the current settings, which
    /// preserves the changes made by a program such as `stty`. Otherwise restores the saved settings, as is needed
    /// after a program was killed.
    pub(crate) fn settle_terminal(&mut self, keeps: bool) {
        let Some(terminal) = self.descriptors.terminal else { return };
        match &self.session.modes {
            // This fails only if the terminal is gone.
            Some(modes) if !keeps => _ = fd::lend(terminal, |it| tcsetattr(it, SetArg::TCSADRAIN, modes)),
            _ => self.session.modes = fd::lend(terminal, |it| tcgetattr(it)).ok(),
        }
        if self.is_on(Flag::CheckWinSize)
            && let Some((rows, columns)) = fd::terminal_size(terminal)
        {
            self.state.variables.store("LINES", decimal(rows));
            self.state.variables.store("COLUMNS", decimal(columns));
        }
    }

    /// Prompts for the next line of commands. The result is empty at the end of input.
    pub(crate) fn prompt_user(&mut self, continues: bool) -> Outcome<Bytes> {
        if !continues {
            self.before_prompt()?;
        }
        let template = self.variable(if continues { "PS2" } else { "PS1" }).unwrap_or_default().to_vec();
        let prompt = self.expand_prompt(&template);
        for _ in 0..MAX_IGNORED_ENDS {
            let line = self.edit_line(&prompt, b"", self.is_on(Flag::Emacs))?;
            if !line.is_empty() || continues {
                return Ok(line);
            }
            if !self.is_on(Flag::IgnoreEof) {
                break;
            }
            fd::report("Use \"exit\" to leave the shell.\n");
        }
        fd::report("exit\n");
        Ok(Bytes::new())
    }

    fn before_prompt(&mut self) -> Outcome<()> {
        self.session.commands += 1;
        self.handle_signals()?;
        for job in self.jobs.list.clone() {
            if self.jobs.progress(&job.pids).has_ended() {
                fd::report(self.jobs.describe(&job, false) + "\n");
                self.jobs.remove(job.id);
            }
        }
        for command in
            self.state.variables.get("PROMPT_COMMAND").map(|it| it.value.items()).unwrap_or_default()
        {
            match self.unnoticed(|shell| shell.evaluate(&command, 1)) {
                Ok(_) | Err(Unwind::Interrupt) => {}
                Err(unwind) => return Err(unwind),
            }
        }
        Ok(())
    }

    /// Reads a line with its line break. An error of the terminal counts as the end of input.
    pub(crate) fn edit_line(&mut self, prompt: &[u8], initial: &[u8], edits: bool) -> Outcome<Bytes> {
        let line = if edits && fd::is_terminal(0) {
            let mut editor = std::mem::take(&mut self.session.editor);
            editor.prepare(&show(initial), self.session.history.lines.clone());
            let typed = editor.read(&show(prompt), |before| self.unnoticed(|shell| shell.complete(before)));
            self.session.editor = editor;
            match typed {
                Ok(UserInput::Line(line)) => (line + "\n").into(),
                Ok(UserInput::Interrupted) => return Err(Unwind::Interrupt),
                Ok(UserInput::End) | Err(_) => Bytes::new(),
            }
        } else {
            fd::report(prompt);
            input::standard_line().unwrap_or_default()
        };
        self.handle_signals()?;
        Ok(line)
    }
}
