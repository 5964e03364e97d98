//! The services that `shell-core` needs from the shell to expand words.

use std::os::unix::ffi::OsStringExt as _;

use shell_core::ast::List;
use shell_core::options::Flag;
use shell_core::text::{number, show};
use shell_core::value::Value;
use shell_core::variables::Attribute;
use shell_core::{Bytes, Host, Result, State};

use crate::shell::Shell;
use crate::{file_tests, sys};

impl Host for Shell {
    fn state(&self) -> &State {
        &self.state
    }

    fn state_mut(&mut self) -> &mut State {
        &mut self.state
    }

    fn capture(&mut self, commands: &List) -> Result<Bytes> {
        self.substitute(commands)
    }

    fn capture_text(&mut self, text: &[u8]) -> Result<Bytes> {
        self.substitute_text(text)
    }

    fn pipe_path(&mut self, commands: &List, is_written: bool) -> Result<Bytes> {
        self.substitute_process(commands, is_written)
    }

    fn computed(&mut self, name: &str) -> Value {
        self.compute(name)
    }

    fn assigned(&mut self, name: &str) {
        self.after_assignment(name);
    }

    fn directory(&self, path: &[u8]) -> Vec<Bytes> {
        let entries = std::fs::read_dir(sys::path(path)).into_iter().flatten();
        entries.map_while(|entry| Some(entry.ok()?.file_name().into_vec())).collect()
    }

    fn test_file(&self, letter: u8, path: &[u8]) -> bool {
        file_tests::test(letter, path)
    }

    fn compare_files(&self, left: &[u8], operator: &str, right: &[u8]) -> bool {
        file_tests::compare(left, operator, right)
    }

    fn tilde(&self, prefix: &[u8]) -> Option<Bytes> {
        let variable = |name| self.variable(name).map(<[u8]>::to_vec);
        match prefix {
            b"" => variable("HOME").or_else(|| Some(sys::own_user()?.home.into())),
            b"+" => variable("PWD"),
            b"-" => variable("OLDPWD"),
            _ if number::<i64>(prefix).is_some() => {
                Some(self.directories().remove(self.stack_index(prefix).ok()?))
            }
            _ => sys::users()
                .into_iter()
                .find(|user| user.name.as_bytes() == prefix)
                .map(|user| user.home.into()),
        }
    }

    fn prompt(&mut self, text: &[u8]) -> Bytes {
        self.expand_prompt(text)
    }

    fn format_time(&self, format: &[u8], seconds: i64) -> Bytes {
        let seconds = match seconds {
            -1 => sys::time::now().as_secs() as i64,
            -2 => self.counters.started,
            _ => seconds,
        };
        let zone =
            if self.state.variables.has("TZ", Attribute::Exported) { self.variable("TZ") } else { None };
        sys::time::format(format, seconds, zone)
    }

    fn warn(&self, message: &str) {
        let file = self.position.frames.last().map(|frame| &frame.source[..]);
        let name = show(file.unwrap_or(&self.state.name));
        let has_line = self.position.line > 0 && (file.is_some() || !self.is_on(Flag::Interactive));
        let label = if self.is_on(Flag::GnuErrFmt) { "" } else { " line " };
        let line = if has_line { format!("{label}{}:", self.position.line) } else { String::new() };
        sys::fd::report(format!("{name}:{line} {message}\n"));
    }

    fn trace(&mut self, line: &[u8]) {
        let template = self.variable("PS4").unwrap_or_default().to_vec();
        self.state.options.set(Flag::XTrace, false);
        let prefix = self.expand_prompt(&template);
        self.state.options.set(Flag::XTrace, true);
        let levels =
            self.state.encoding().chars(&prefix).next().unwrap_or_default().repeat(self.position.evaluations);
        let text = [&levels, &prefix, line, b"\n"].concat();
        let chosen = self.variable("BASH_XTRACEFD").and_then(number);
        if chosen.is_none_or(|fd| sys::fd::write_all(fd, &text).is_err()) {
            sys::fd::report(text);
        }
    }
}
