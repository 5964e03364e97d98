//! Splits a program into tokens.

use crate::{Error, escapes, shown, value};

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Token {
    Number(f64),
    Text(Vec<u8>),
    Regex(Vec<u8>),
    Name(String),
    /// A name that is directly followed by `(`.
    Call(String),
    /// A keyword, an operator or a newline.
    Symbol(&'static str),
    End,
}

const KEYWORDS: &str = "BEGIN BEGINFILE END ENDFILE break continue delete do else exit for func function getline if in \
                        next nextfile print printf return while";
/// The operators, longest first.
const OPERATORS: &str = "**= ** += -= *= /= %= ^= == <= >= != !~ ++ -- && || >> { } ( ) [ ] ; , + - * / % ^ ! > < | ? : \
                         ~ $ = \n";

pub(crate) fn is_in_name(byte: u8) -> bool {
    byte == b'_' || byte.is_ascii_alphanumeric()
}

/// Splits a program into tokens with line numbers. The last token is [`Token::End`].
pub(crate) fn tokens(mut rest: &[u8]) -> Result<Vec<(Token, usize)>, Error> {
    let mut tokens = Vec::<(Token, usize)>::new();
    let mut line = 1;
    while !rest.is_empty() {
        let last = tokens.last().map(|(token, _)| token);
        let (token, length) =
            next(rest, last).map_err(|problem| Error::Invalid(format!("line {line}: {problem}")))?;
        tokens.extend(token.map(|token| (token, line)));
        line += rest[..length].iter().filter(|byte| **byte == b'\n').count();
        rest = &rest[length..];
    }
    tokens.push((Token::End, line));
    Ok(tokens)
}

/// Returns the token at the start of `text` and its length. The token is `None` for text that is skipped.
fn next(text: &[u8], last: Option<&Token>) -> Result<(Option<Token>, usize), String> {
    let follows_value = match last {
        Some(Token::Symbol(symbol)) => matches!(*symbol, ")" | "]" | "++" | "--" | "getline"),
        Some(Token::Name(name)) => name != "case",
        other => other.is_some(),
    };
    let continues = matches!(last, Some(Token::Symbol("," | "{" | "&&" | "||" | "?" | ":" | "do" | "else")));
    let (token, length) = match text {
        [b' ' | b'\t' | b'\r', ..] => return Ok((None, 1)),
        [b'\n', ..] if continues => return Ok((None, 1)),
        [b'\\', b'\n', ..] => return Ok((None, 2)),
        [b'\\', b'\r', b'\n', ..] => return Ok((None, 3)),
        [b'#', ..] => return Ok((None, text.iter().take_while(|byte| **byte != b'\n').count())),
        [b'"', inner @ ..] => {
            let length = string_length(inner).ok_or("unterminated string")?;
            (Token::Text(escapes::in_text(&inner[..length])), length + 2)
        }
        [b'/', inner @ ..] if !follows_value => {
            let (source, length) = regex(inner).ok_or("unterminated regular expression")?;
            (Token::Regex(source), length + 2)
        }
        [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => {
            let (number, length) = value::constant_prefix(text);
            (Token::Number(number), length)
        }
        [first, ..] if is_in_name(*first) => {
            let length = text.iter().take_while(|byte| is_in_name(**byte)).count();
            let name = shown(&text[..length]).into_owned();
            match KEYWORDS.split(' ').find(|keyword| *keyword == name) {
                Some(keyword) => (Token::Symbol(keyword), length),
                None if text.get(length) == Some(&b'(') => (Token::Call(name), length),
                None => (Token::Name(name), length),
            }
        }
        [b'|', b'&', ..] => return Err("coprocesses (`|&`) are not supported".into()),
        [b'@', ..] => {
            return Err(
                "`@` (includes, namespaces, indirect calls, typed regular expressions) is not supported"
                    .into(),
            );
        }
        _ => {
            let operator = OPERATORS.split(' ').find(|operator| text.starts_with(operator.as_bytes()));
            let operator =
                operator.ok_or_else(|| format!("unexpected character `{}`", text[..1].escape_ascii()))?;
            (Token::Symbol(operator), operator.len())
        }
    };
    Ok((Some(token), length))
}

fn string_length(text: &[u8]) -> Option<usize> {
    let mut at = 0;
    loop {
        match text.get(at)? {
            b'"' => return Some(at),
            b'\n' => return None,
            b'\\' if text[at + 1..].starts_with(b"\r\n") => at += 3,
            byte => at += 1 + usize::from(*byte == b'\\'),
        }
    }
}

/// Reads a regular expression up to the first `/` outside brackets. Also returns its length in the source.
fn regex(text: &[u8]) -> Option<(Vec<u8>, usize)> {
    let mut source = Vec::new();
    let mut at = 0;
    let mut in_brackets = false;
    loop {
        let length = match &text[at..] {
            [] | [b'\n', ..] => return None,
            [b'/', ..] if !in_brackets => return Some((source, at)),
            [b'\\', next @ b'\n', ..] | [b'\\', next @ b'\r', b'\n', ..] => {
                at += 2 + usize::from(*next == b'\r');
                continue;
            }
            [b'\\', _, ..] => 2,
            [b'[', b':', inner @ ..] if in_brackets => {
                let name = inner.iter().take_while(|byte| byte.is_ascii_alphabetic()).count();
                if inner[name..].starts_with(b":]") { name + 4 } else { 1 }
            }
            [b'[', inner @ ..] if !in_brackets => {
                in_brackets = true;
                let negation = usize::from(inner.starts_with(b"^"));
                1 + negation + usize::from(inner[negation..].starts_with(b"]"))
            }
            [byte, ..] => {
                in_brackets &= *byte != b']';
                1
            }
        };
        source.extend_from_slice(&text[at..at + length]);
        at += length;
    }
}
