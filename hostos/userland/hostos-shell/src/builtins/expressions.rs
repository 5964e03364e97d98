//! The `test`, `[` and `let` builtins.

use shell_core::{Bytes, Error, arithmetic, test_command};

use super::flags;
use crate::flow::Outcome;
use crate::shell::Shell;

pub(super) fn test(shell: &mut Shell, words: &[Bytes]) -> Outcome {
    Ok((!test_command::evaluate(shell, words)?).into())
}

pub(super) fn bracket(shell: &mut Shell, words: &[Bytes]) -> Outcome {
    match words {
        [words @ .., last] if last == b"]" => test(shell, words),
        _ => Err(Error::new("missing `]'").usage().into()),
    }
}

pub(super) fn calculate(shell: &mut Shell, words: &[Bytes]) -> Outcome {
    let expressions @ [_, ..] = flags::operands(words) else {
        return Err(Error::new("expression expected").into());
    };
    let last = expressions.iter().try_fold(0, |_, expression| arithmetic::evaluate(shell, expression))?;
    Ok((last == 0).into())
}
