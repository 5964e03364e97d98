//! `--transform`: sed's `s` command on the names of members and the targets of links.

use std::io;

use posix_regex::{Encoding, Options, Regex, Syntax};

/// The kind of name being transformed. Each discriminant is the flag of the `s` command that exempts this kind of name.
/// For example, `s/a/b/S` leaves the targets of symbolic links unchanged.
#[derive(Clone, Copy)]
#[repr(u8)]
pub(super) enum Subject {
    Name = b'R',
    SymbolicLink = b'S',
    HardLink = b'H',
}

#[derive(Debug)]
pub(super) struct Transform {
    regex: Regex,
    replacement: Vec<u8>,
    flags: Vec<u8>,
}

impl Transform {
    /// Parses a list of expressions separated by semicolons.
    pub(super) fn parse(mut text: &[u8]) -> Result<Vec<Self>, String> {
        let mut all = Vec::new();
        let mut default_flags = Vec::new();
        while !text.is_empty() {
            if let Some(rest) = text.strip_prefix(b"flags=") {
                text = rest;
                default_flags = [b"RSH", flags(&mut text)?].concat();
                continue;
            }
            let [b's', delimiter, rest @ ..] = text else {
                return Err("expected s/PATTERN/REPLACEMENT/".into());
            };
            text = rest;
            let pattern = part(&mut text, *delimiter)?;
            let replacement = part(&mut text, *delimiter)?;
            if replacement.windows(2).any(|pair| pair[0] == b'\\' && pair[1].is_ascii_alphabetic()) {
                return Err("escaped letters, such as \\L, are not supported in the replacement".into());
            }
            let flags = [&default_flags, flags(&mut text)?].concat();
            let syntax = if flags.contains(&b'x') { Syntax::Extended } else { Syntax::Basic };
            let mut options = Options::new(syntax, Encoding::from_env());
            options.ignore_case = flags.contains(&b'i');
            let regex = Regex::new(&pattern, options).map_err(|error| error.to_string())?;
            all.push(Self { regex, replacement, flags });
        }
        Ok(all)
    }

    pub(super) fn apply(&self, name: Vec<u8>, subject: Subject) -> io::Result<Vec<u8>> {
        let exemption = subject as u8;
        if self.flags.iter().rfind(|flag| flag.eq_ignore_ascii_case(&exemption)) == Some(&exemption) {
            return Ok(name);
        }
        let mut renamed = Vec::new();
        let mut copied = 0;
        for captures in
            self.regex.captures_iter(&name).take(if self.flags.contains(&b'g') { usize::MAX } else { 1 })
        {
            let captures = captures.map_err(io::Error::other)?;
            let group = |number: u8| &name[captures.get(number.into()).unwrap_or_default()];
            renamed.extend(&name[copied..captures.whole().start]);
            copied = captures.whole().end;
            let mut bytes = self.replacement.iter().copied();
            while let Some(byte) = bytes.next() {
                match byte {
                    b'&' => renamed.extend(group(0)),
                    b'\\' => match bytes.next() {
                        Some(digit @ b'0'..=b'9') => renamed.extend(group(digit - b'0')),
                        other => renamed.extend(other),
                    },
                    _ => renamed.push(byte),
                }
            }
        }
        renamed.extend(&name[copied..]);
        Ok(renamed)
    }
}

/// Takes the text up to a delimiter that is not escaped.
fn part(text: &mut &[u8], delimiter: u8) -> Result<Vec<u8>, String> {
    let mut part = Vec::new();
    while let Some(&byte) = text.split_off_first() {
        if byte == delimiter {
            return Ok(part);
        }
        part.push(byte);
        if byte == b'\\' {
            part.extend(text.split_off_first());
        }
    }
    Err(format!("a `{}` is missing", char::from(delimiter)))
}

fn flags<'a>(text: &mut &'a [u8]) -> Result<&'a [u8], String> {
    let (flags, rest) = text.split_at(text.iter().position(|byte| *byte == b';').unwrap_or(text.len()));
    *text = rest.get(1..).unwrap_or_default();
    match flags.iter().find(|flag| !b"gixrRsShH".contains(flag)) {
        Some(flag) => Err(format!("the flag `{}` is not supported", char::from(*flag))),
        None => Ok(flags),
    }
}
