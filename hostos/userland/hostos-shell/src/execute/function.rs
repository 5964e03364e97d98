//! Runs functions and sourced files, the two constructs that `return` can exit.

use std::rc::Rc;

use shell_core::ast::{Command, Word};
use shell_core::options::{Flag, Options, SET};
use shell_core::text::number;
use shell_core::variables::Scope;
use shell_core::{Bytes, Error, Host as _};

use super::Turn;
use crate::flow::{Outcome, Unwind};
use crate::input;
use crate::shell::Shell;
use crate::traps::{DEBUG, ERR, RETURN};

#[derive(Clone)]
pub(crate) struct Function {
    pub(crate) body: Rc<Command>,
    /// The file that defined the function.
    pub(crate) source: Rc<[u8]>,
    /// The function's attributes, as the `declare` letters `r`, `t` and `x`.
    pub(crate) attributes: Bytes,
}

/// A running function or file.
#[derive(Default)]
pub(crate) struct Frame {
    /// The frame's name in `FUNCNAME`.
    pub(crate) name: Bytes,
    pub(crate) source: Rc<[u8]>,
    /// The line number of the call.
    pub(crate) line: usize,
    /// Whether `return` is allowed. False for the main script.
    pub(crate) may_return: bool,
    /// The arguments for `BASH_ARGV`. A function's arguments are recorded only with `extdebug`.
    pub(crate) arguments: Option<Vec<Bytes>>,
    /// The shell options that `local -` saved.
    pub(crate) options: Option<Options>,
}

impl Shell {
    /// Returns the call frames, innermost first.
    pub(crate) fn frames(&self) -> impl Iterator<Item = &Frame> {
        self.position.frames.iter().rev()
    }

    pub(super) fn define_function(&mut self, name: &Word, body: &Rc<Command>) -> Outcome {
        let Some(name) = name.literal() else {
            return self.contained("function", Err(Error::identifier(&name.text).into()));
        };
        if self.builtin(name).is_some_and(|builtin| self.is_special(builtin)) {
            return Err(Error::about(name, "is a special builtin").usage().into());
        }
        let mut attributes = self.functions.get(name).map(|old| old.attributes.clone()).unwrap_or_default();
        if attributes.contains(&b'r') {
            return self.contained("function", Err(Error::about(name, "readonly function").into()));
        }
        if self.is_on(Flag::AllExport) && !attributes.contains(&b'x') {
            attributes.push(b'x');
        }
        let nameless = if self.is_on(Flag::CommandText) { "environment" } else { "main" };
        let source =
            self.frames().next().map_or_else(|| nameless.as_bytes().into(), |frame| Rc::clone(&frame.source));
        self.functions.insert(name.to_vec(), Function { body: Rc::clone(body), source, attributes });
        Ok(0)
    }

    /// Calls a function. `fields` starts with the function's name.
    pub(crate) fn call(&mut self, function: &Function, fields: &[Bytes]) -> Outcome {
        if let Some(limit @ 1..) = self.variable("FUNCNEST").and_then(number::<usize>)
            && self.frames().filter(|frame| frame.may_return).count() >= limit
        {
            return Err(Error::about(
                &fields[0],
                &format!("maximum function nesting level exceeded ({limit})"),
            )
            .into());
        }
        let arguments = std::mem::replace(&mut self.state.arguments, fields[1..].to_vec());
        let loops = std::mem::take(&mut self.position.loops);
        let getopts_offset = self.getopts_offset;
        let hidden: &[i32] = if function.attributes.contains(&b't') { &[ERR] } else { &[ERR, DEBUG, RETURN] };
        let outcome = self.in_scope(Some(Scope::default()), |shell| {
            let outcome = shell.in_frame(fields, &function.source, hidden, |shell| {
                shell.position.line = function.body.line;
                shell.run_trap(DEBUG)?;
                shell.run_command(&function.body, Turn::Inner)
            });
            if shell.state.variables.is_local("OPTIND") {
                shell.getopts_offset = getopts_offset;
            }
            outcome
        });
        self.position.loops = loops;
        self.state.arguments = arguments;
        outcome
    }

    /// Runs the text of a file, as `source` does.
    pub(crate) fn run_file(&mut self, path: &[u8], text: &[u8]) -> Outcome {
        self.in_frame(&["source".into(), path.into()], &path.into(), &[DEBUG], |shell| {
            if let Some(frame) = shell.position.frames.last_mut() {
                frame.arguments = Some(vec![path.to_vec()]);
            }
            shell.evaluate(&input::normalized(text), 1)
        })
    }

    /// Runs commands in a new call frame. The traps listed in `hidden` are suspended during the call, unless a shell
    /// option makes calls inherit them.
    fn in_frame(
        &mut self,
        fields: &[Bytes],
        source: &Rc<[u8]>,
        hidden: &[i32],
        run: impl FnOnce(&mut Self) -> Outcome,
    ) -> Outcome {
        let mut traps = Vec::new();
        for event in hidden {
            if !self.passes_on(*event) {
                traps.extend(self.traps.commands.remove_entry(event));
            }
        }
        let line = self.position.line;
        let arguments = self.is_on(Flag::ExtDebug).then(|| fields[1..].to_vec());
        self.position.frames.push(Frame {
            name: fields[0].clone(),
            source: Rc::clone(source),
            line,
            may_return: true,
            arguments,
            options: None,
        });
        let outcome = match run(self) {
            Ok(status) | Err(Unwind::Return(status)) if self.is_in_trap(DEBUG) => Ok(status),
            Ok(status) | Err(Unwind::Return(status)) => self.run_trap(RETURN).map(|_| status),
            other => other,
        };
        if let Some(saved) = self.position.frames.pop().and_then(|frame| frame.options) {
            self.state.options.restore(SET, saved);
        }
        self.position.line = line;
        for (event, command) in traps {
            self.traps.commands.entry(event).or_insert(command);
        }
        outcome
    }
}
