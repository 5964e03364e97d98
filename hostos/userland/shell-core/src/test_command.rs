//! Evaluates `test` and `[`. With up to four arguments, their count decides the meaning, as POSIX specifies. Longer
//! expressions are parsed by a grammar.

use crate::condition::{self, binary_operator, unary_operator};
use crate::{Bytes, Error, Host, Result, arithmetic, text};

/// Returns whether the expression is true.
pub fn evaluate(host: &mut dyn Host, words: &[Bytes]) -> Result<bool> {
    match words {
        [] => Ok(false),
        [word] => Ok(!word.is_empty()),
        [left, operator, right] if let Some(operator) = binary_operator(operator) => {
            condition::binary(host, left, operator, right, integer)
        }
        [left, operator, right] if operator == b"-a" => Ok(!left.is_empty() && !right.is_empty()),
        [left, operator, right] if operator == b"-o" => Ok(!left.is_empty() || !right.is_empty()),
        [not, rest @ ..] if not == b"!" && rest.len() <= 3 => Ok(!evaluate(host, rest)?),
        [operator, operand] => match unary_operator(operator) {
            Some(letter) => condition::unary(host, letter, operand),
            None => Err(Error::about(operator, "unary operator expected").usage()),
        },
        [open, inner @ .., close] if open == b"(" && close == b")" && inner.len() <= 2 => {
            evaluate(host, inner)
        }
        [_, operator, _] => Err(Error::about(operator, "binary operator expected").usage()),
        mut rest => {
            let holds = any(host, &mut rest)?;
            if rest.is_empty() { Ok(holds) } else { Err(Error::new("too many arguments").usage()) }
        }
    }
}

fn any(host: &mut dyn Host, words: &mut &[Bytes]) -> Result<bool> {
    let mut holds = all(host, words)?;
    while eat(words, b"-o") {
        holds |= all(host, words)?;
    }
    Ok(holds)
}

fn all(host: &mut dyn Host, words: &mut &[Bytes]) -> Result<bool> {
    let mut holds = term(host, words)?;
    while eat(words, b"-a") {
        holds &= term(host, words)?;
    }
    Ok(holds)
}

fn term(host: &mut dyn Host, words: &mut &[Bytes]) -> Result<bool> {
    if eat(words, b"!") {
        return Ok(!arithmetic::nested(host, |host| term(host, words))?);
    }
    if eat(words, b"(") {
        let holds = arithmetic::nested(host, |host| any(host, words))?;
        return if eat(words, b")") { Ok(holds) } else { Err(Error::new("`)' expected").usage()) };
    }
    let (term, rest) = words.split_at(match words {
        [] => return Err(Error::new("argument expected").usage()),
        [_, operator, _, ..] if binary_operator(operator).is_some() => 3,
        [operator, _, ..] if unary_operator(operator).is_some() => 2,
        _ => 1,
    });
    *words = rest;
    evaluate(host, term)
}

fn eat(words: &mut &[Bytes], wanted: &[u8]) -> bool {
    words.first().is_some_and(|word| word == wanted) && words.split_off_first().is_some()
}

fn integer(_: &mut dyn Host, word: &[u8]) -> Result<i64> {
    text::number(word).ok_or_else(|| Error::about(word, "integer expression expected").usage())
}
