//! Evaluates `[[ … ]]`, and the operators that it shares with `test`.

use posix_regex::Regex;

use crate::ast::{Condition, Word};
use crate::options::{Flag, SET};
use crate::pattern::{Pattern, Syntax};
use crate::place::{Place, Selector};
use crate::text::{self, Reference};
use crate::value::Value;
use crate::variables::Attribute;
use crate::{Error, Host, Result, arithmetic, expand};

const COMPARISONS: [&str; 6] = ["-eq", "-ne", "-lt", "-le", "-gt", "-ge"];

pub(crate) fn unary_operator(word: &[u8]) -> Option<u8> {
    match word {
        [b'-', letter] if b"nzabcdefghkoprstuvwxGLNORS".contains(letter) => Some(*letter),
        _ => None,
    }
}

pub(crate) fn binary_operator(word: &[u8]) -> Option<&'static str> {
    COMPARISONS
        .iter()
        .chain(&["=", "==", "!=", "<", ">", "-nt", "-ot", "-ef"])
        .copied()
        .find(|it| it.as_bytes() == word)
}

/// Evaluates a condition to an exit status: 0 for true, 1 for false, and 2 for an invalid regular expression.
pub fn evaluate(host: &mut dyn Host, condition: &Condition) -> Result<i32> {
    match condition {
        Condition::Unary(letter, word) => {
            let operand = if *letter == b'v' {
                expand::expression(host, word)?.into_owned()
            } else {
                expand::text(host, word)?
            };
            trace(host, &[&[b'-', *letter], &operand]);
            Ok((!unary(host, *letter, &operand)?).into())
        }
        Condition::Binary(left, operator, right) => comparison(host, left, operator, right),
        Condition::Not(inner) => Ok((evaluate(host, inner)? == 0).into()),
        Condition::Group(inner) => evaluate(host, inner),
        Condition::All(terms) => terms
            .iter()
            .try_fold(0, |status, term| if status == 0 { evaluate(host, term) } else { Ok(status) }),
        Condition::Any(terms) => {
            terms.iter().try_fold(1, |status, term| if status == 0 { Ok(0) } else { evaluate(host, term) })
        }
    }
}

fn comparison(host: &mut dyn Host, left: &Word, operator: &str, right: &Word) -> Result<i32> {
    let is_numeric = COMPARISONS.contains(&operator);
    let left =
        if is_numeric { expand::expression(host, left)?.into_owned() } else { expand::text(host, left)? };
    let right = match operator {
        "=" | "==" | "!=" => expand::pattern_text(host, right)?,
        "=~" => expand::regex_text(host, right)?,
        _ if is_numeric => expand::expression(host, right)?.into_owned(),
        _ => expand::text(host, right)?,
    };
    trace(host, &[&left, operator.as_bytes(), &right]);
    let holds = match operator {
        "=" | "==" | "!=" => {
            let syntax = Syntax { has_groups: true, ..Syntax::of(host.state()) };
            Ok(Pattern::new(&right, syntax).matches(&left) != (operator == "!="))
        }
        "=~" => search(host, &left, &right),
        _ => binary(host, &left, operator, &right, arithmetic::evaluate),
    };
    match holds {
        Err(error) if !error.is_fatal => {
            host.warn(&format!("[[: {error}"));
            Ok(error.status)
        }
        holds => Ok((!holds?).into()),
    }
}

fn trace(host: &mut dyn Host, words: &[&[u8]]) {
    if host.is_on(Flag::XTrace) {
        let words: Vec<&[u8]> =
            words.iter().map(|&word| if word.is_empty() { b"''" } else { word }).collect();
        host.trace(&[b"[[ ", &words.join(&b' ')[..], b" ]]"].concat());
    }
}

fn search(host: &mut dyn Host, text: &[u8], source: &[u8]) -> Result<bool> {
    let invalid = |error: &dyn std::error::Error| Error::about(source, &error.to_string()).usage();
    let mut options = posix_regex::Options::new(posix_regex::Syntax::Extended, host.state().encoding());
    options.ignore_case = host.is_on(Flag::NoCaseMatch);
    let regex = Regex::new(source, options).map_err(|error| invalid(&error))?;
    let found = regex.captures_at(text, 0).map_err(|error| invalid(&error))?;
    let groups =
        found.iter().flat_map(|found| (0..=regex.groups()).map(|group| found.get(group).unwrap_or(0..0)));
    host.state_mut().variables.entry("BASH_REMATCH").value =
        Value::list(groups.map(|range| text[range].to_vec()));
    Ok(found.is_some())
}

pub(crate) fn unary(host: &mut dyn Host, letter: u8, operand: &[u8]) -> Result<bool> {
    Ok(match letter {
        b'n' => !operand.is_empty(),
        b'z' => operand.is_empty(),
        b'o' => host.state().options.get(SET, operand) == Some(true),
        b'R' => host.state().variables.has(&text::show(operand), Attribute::Reference),
        b'v' => is_set(host, operand)?,
        _ => host.test_file(letter, operand),
    })
}

fn is_set(host: &mut dyn Host, name: &[u8]) -> Result<bool> {
    let Some(reference) = Reference::whole(name) else {
        return Ok(text::number::<usize>(name).is_some_and(|index| index <= host.state().arguments.len()));
    };
    let place = Place::of(host, reference)?;
    Ok(match place.selector {
        Selector::All { .. } if place.is_associative(host) => {
            let key = reference.subscript.unwrap_or_default().to_vec();
            Place::named(host, &place.name)?.element(host, key)?.get(host).is_some()
        }
        Selector::All { .. } => place.variable(host).is_some_and(|variable| variable.value.count() > 0),
        _ => place.get(host).is_some(),
    })
}

pub(crate) fn binary(
    host: &mut dyn Host,
    left: &[u8],
    operator: &str,
    right: &[u8],
    number: fn(&mut dyn Host, &[u8]) -> Result<i64>,
) -> Result<bool> {
    let order = match operator {
        "-nt" | "-ot" | "-ef" => return Ok(host.compare_files(left, operator, right)),
        _ if operator.starts_with('-') => number(host, left)?.cmp(&number(host, right)?),
        _ => left.cmp(right),
    };
    Ok(match operator {
        "!=" | "-ne" => order.is_ne(),
        "<" | "-lt" => order.is_lt(),
        ">" | "-gt" => order.is_gt(),
        "-le" => order.is_le(),
        "-ge" => order.is_ge(),
        _ => order.is_eq(),
    })
}
