//! The `history` builtin.

use shell_core::{Bytes, Error};

use super::Flags;
use super::flags::optional_number;
use crate::flow::Outcome;
use crate::shell::Shell;
use crate::sys;

pub(super) fn history(shell: &mut Shell, words: &[Bytes]) -> Outcome {
    let (flags, operands) = Flags::parse(words, "acd:nrsw")?;
    let history = &mut shell.session.history;
    let length = history.lines.len() as i64;
    if flags.on.is_empty() {
        let count = optional_number(operands).map_err(|error| Error::new(error.message))?.unwrap_or(length);
        let last = shell.session.history.lines.iter().zip(1..).filter(|(_, number)| length - number < count);
        return shell.print_lines(last.map(|(line, number)| format!("{number:5}  {line}")));
    }
    if let Some(position) = flags.number::<i64>(b'd')? {
        let index = if position < 0 { length + position } else { position - 1 };
        if !(0..length).contains(&index) {
            return Err(Error::new(format!("{position}: history position out of range")).into());
        }
        history.lines.remove(index as usize);
    }
    if flags.has(b'c') {
        history.lines.clear();
    }
    if let Some(action) = flags.last_of(b"anrw") {
        let path = operands.first().map(Vec::as_slice).or(shell.state.variables.text("HISTFILE"));
        let path = path.ok_or_else(|| Error::new("HISTFILE not set"))?;
        let done = if b"aw".contains(&action) {
            history.write(path, action == b'a')
        } else {
            history.read(path, action == b'n')
        };
        done.map_err(|error| sys::error(path, error))?;
    } else if flags.has(b's') {
        shell.add_history(&operands.join(&b' '));
    }
    Ok(0)
}
