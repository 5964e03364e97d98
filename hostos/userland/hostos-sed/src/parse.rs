//! Parses a script. The error messages resemble GNU's, so that a web search finds explanations.

use std::collections::BTreeMap;
use std::path::PathBuf;

use posix_regex::{Regex, Syntax};

use crate::options::{self, Options};
use crate::script::{Action, Address, Command, Pattern, RangeEnd, Script};
use crate::substitute::{self, Substitution};
use crate::{Error, escapes};

type Result<T, E = String> = std::result::Result<T, E>;

pub(crate) fn parse(options: &Options) -> Result<Script, Error> {
    let text = options.sources.iter().map(|source| &source.text[..]).collect::<Vec<_>>().join(&b'\n');
    let mut parser = Parser {
        rest: &text,
        options,
        script: Script::default(),
        blocks: Vec::new(),
        labels: BTreeMap::new(),
        jumps: Vec::new(),
    };
    if let Err(problem) = parser.commands() {
        return Err(Error::Script(format!("{}: {problem}", locate(options, text.len() - parser.rest.len()))));
    }
    parser.resolve_jumps().map_err(Error::Script)
}

fn locate(options: &Options, mut offset: usize) -> String {
    let mut expressions = 0;
    for source in &options.sources {
        expressions += usize::from(source.file.is_none());
        match (&source.file, source.text.get(..offset)) {
            (Some(file), Some(read)) => {
                return format!("file {} line {}", file.display(), read.split(|it| *it == b'\n').count());
            }
            (None, Some(_)) => break,
            (_, None) => offset -= source.text.len() + 1,
        }
    }
    format!("-e expression #{expressions}, char {offset}")
}

struct Parser<'a> {
    rest: &'a [u8],
    options: &'a Options,
    script: Script,
    /// The indices of the `{` commands that are still open.
    blocks: Vec<usize>,
    labels: BTreeMap<&'a [u8], usize>,
    jumps: Vec<(usize, &'a [u8])>,
}

impl<'a> Parser<'a> {
    fn commands(&mut self) -> Result<()> {
        loop {
            self.take_while(|byte| byte == b';' || byte.is_ascii_whitespace());
            if self.rest.is_empty() {
                return if self.blocks.is_empty() { Ok(()) } else { Err("unmatched `{'".into()) };
            }
            if self.eat(b'#') {
                self.take_while(|byte| byte != b'\n');
            } else if self.eat(b':') {
                let label =
                    Some(self.label()).filter(|label| !label.is_empty()).ok_or("\":\" lacks a label")?;
                self.labels.insert(label, self.script.commands.len());
            } else if self.eat(b'}') {
                let opening = self.blocks.pop().ok_or("unexpected `}'")?;
                self.script.commands[opening].action = Action::Block(self.script.commands.len());
                self.end_of_command()?;
            } else if self.eat(b'v') {
                if self.label() > &b"4.9"[..] {
                    return Err("expected newer version of sed".into());
                }
            } else {
                let command = self.command()?;
                self.script.commands.push(command);
            }
        }
    }

    fn resolve_jumps(mut self) -> Result<Script> {
        self.labels.insert(b"", self.script.commands.len());
        for (index, label) in self.jumps {
            let missing = || format!("can't find label for jump to `{}'", String::from_utf8_lossy(label));
            if let Action::Jump { target, .. } = &mut self.script.commands[index].action {
                *target = *self.labels.get(label).ok_or_else(missing)?;
            }
        }
        Ok(self.script)
    }

    fn command(&mut self) -> Result<Command> {
        let mut first = self.address()?;
        let last = if first.is_some() && self.eat(b',') { Some(self.range_end()?) } else { None };
        let is_negated = self.eat(b'!');
        self.skip_blanks();
        let mut action = self.action()?;
        if last.is_some() && matches!(action, Action::Quit { .. }) {
            return Err("command only uses one address".into());
        }
        if matches!(first, Some(Address::Line(0)))
            && !matches!(last, Some(RangeEnd::At(Address::Matching(_))))
        {
            let (Action::AppendFile(file), None) = (action, &last) else {
                return Err("invalid usage of line address 0".into());
            };
            first = Some(Address::Line(1));
            action = Action::InsertFile(file);
        }
        Ok(Command { first, last, is_negated, action })
    }

    fn address(&mut self) -> Result<Option<Address>> {
        if let Some(first) = self.number() {
            let step = if self.eat(b'~') { self.number().unwrap_or(0) } else { 0 };
            return Ok(Some(if step == 0 { Address::Line(first) } else { Address::Every { first, step } }));
        }
        if self.eat(b'$') {
            return Ok(Some(Address::Last));
        }
        if !self.eat(b'\\') && !self.rest.starts_with(b"/") {
            return Ok(None);
        }
        let text =
            self.next().and_then(|end| self.delimited(end, true)).ok_or("unterminated address regex")?;
        let mut ignore_case = false;
        let mut is_multiline = false;
        loop {
            if self.eat(b'I') {
                ignore_case = true;
            } else if self.eat(b'M') {
                is_multiline = true;
            } else {
                return Ok(Some(Address::Matching(self.pattern(&text, ignore_case, is_multiline)?)));
            }
        }
    }

    fn range_end(&mut self) -> Result<RangeEnd> {
        Ok(if self.eat(b'+') {
            RangeEnd::After(self.number().ok_or("expected a number after `+'")?)
        } else if self.eat(b'~') {
            RangeEnd::Multiple(self.number().ok_or("expected a number after `~'")?)
        } else {
            RangeEnd::At(self.address()?.ok_or("unexpected `,'")?)
        })
    }

    fn action(&mut self) -> Result<Action> {
        let index = self.script.commands.len();
        let letter = self.next().filter(|letter| !b";\n".contains(letter)).ok_or("missing command")?;
        let is_capital = letter.is_ascii_uppercase();
        let action = match letter {
            b'{' => {
                self.blocks.push(index);
                return Ok(Action::Block(index));
            }
            b'b' | b't' | b'T' => {
                let label = self.label();
                self.jumps.push((index, label));
                return Ok(Action::Jump { target: index, when: (letter != b'b').then_some(!is_capital) });
            }
            b'a' => Action::Append(self.text()?),
            b'i' => Action::Insert(self.text()?),
            b'c' => Action::Change(self.text()?),
            b'd' => Action::Delete,
            b'D' => Action::DeleteFirstLine,
            b'e' => {
                self.check_sandbox()?;
                self.skip_blanks();
                let has_command = self.rest.first().is_some_and(|byte| *byte != b'\n');
                Action::Execute(if has_command { self.text()? } else { Vec::new() })
            }
            b'F' => Action::PrintFileName,
            b'=' => Action::PrintLineNumber,
            b'g' | b'G' => Action::Get { appends: is_capital },
            b'h' | b'H' => Action::Hold { appends: is_capital },
            b'x' => Action::Exchange,
            b'l' => Action::List { width: self.number().map_or(self.options.line_length, |it| it as usize) },
            b'n' | b'N' => Action::Next { appends: is_capital },
            b'p' | b'P' => Action::Print { file: None, first_line_only: is_capital },
            b'w' | b'W' => Action::Print { file: Some(self.output()?), first_line_only: is_capital },
            b'q' | b'Q' => Action::Quit { code: self.number().unwrap_or(0) as u8, prints: !is_capital },
            b'r' => Action::AppendFile(self.file()?),
            b'R' => Action::AppendLine(self.file()?),
            b's' => Action::Substitute(self.substitution()?),
            b'y' => self.translation()?,
            b'z' => Action::Clear,
            b'!' => return Err("multiple `!'s".into()),
            b':' | b'}' | b'#' => return Err(format!("`{}' doesn't want any addresses", char::from(letter))),
            _ => return Err(format!("unknown command: `{}'", letter.escape_ascii())),
        };
        self.end_of_command().map(|()| action)
    }

    fn end_of_command(&mut self) -> Result<()> {
        self.skip_blanks();
        match self.rest.first() {
            None | Some(b';' | b'\n' | b'}' | b'#') => Ok(()),
            Some(_) => Err("extra characters after command".into()),
        }
    }

    fn substitution(&mut self) -> Result<Substitution> {
        let (pattern, replacement) = self.two_parts(true).ok_or("unterminated `s' command")?;
        let mut new =
            Substitution { replacement: substitute::parse_replacement(&replacement), ..Default::default() };
        let mut ignore_case = false;
        let mut is_multiline = false;
        let mut occurrence = None;
        while self.end_of_command().is_err() {
            if let Some(number) = self.number() {
                new.skipped =
                    (number as usize).checked_sub(1).ok_or("number option to `s' command may not be zero")?;
                if occurrence.replace(number).is_some() {
                    return Err("multiple number options to `s' command".into());
                }
                continue;
            }
            match self.next() {
                Some(b'g') if !new.is_global => new.is_global = true,
                Some(b'p') if !new.prints => new.prints = true,
                Some(flag @ (b'g' | b'p')) => {
                    return Err(format!("multiple `{}' options to `s' command", char::from(flag)));
                }
                Some(b'i' | b'I') => ignore_case = true,
                Some(b'm' | b'M') => is_multiline = true,
                Some(b'e') => {
                    self.check_sandbox()?;
                    new.executes = true;
                    new.prints_before_executing |= std::mem::take(&mut new.prints);
                }
                Some(b'w') => new.file = Some(self.output()?),
                _ => return Err("unknown option to `s'".into()),
            }
        }
        new.pattern = self.pattern(&pattern, ignore_case, is_multiline)?;
        new.pattern.iter().try_for_each(|regex| new.check_groups(regex))?;
        Ok(new)
    }

    fn translation(&mut self) -> Result<Action> {
        let (from, to) = self.two_parts(false).ok_or("unterminated `y' command")?;
        let [from, to] = [from, to].map(|text| {
            self.options.encoding.chars(&escapes::in_text(&text)).map(<[u8]>::to_vec).collect::<Vec<_>>()
        });
        if from.len() != to.len() {
            return Err("strings for `y' command are different lengths".into());
        }
        Ok(Action::Translate(from.into_iter().zip(to).collect()))
    }

    fn pattern(&self, text: &[u8], ignore_case: bool, is_multiline: bool) -> Result<Pattern> {
        if text.is_empty() {
            let has_flags = ignore_case || is_multiline;
            return if has_flags { Err("cannot specify modifiers on empty regexp".into()) } else { Ok(None) };
        }
        let syntax = if self.options.extended { Syntax::Extended } else { Syntax::Basic };
        let mut options = posix_regex::Options::new(syntax, self.options.encoding);
        options.ignore_case = ignore_case;
        options.line_separator = is_multiline.then_some(self.options.line_end);
        match Regex::new(&escapes::in_pattern(text), options) {
            Ok(regex) => Ok(Some(Box::new(regex))),
            Err(error) => Err(format!("in `{}': {error}", String::from_utf8_lossy(text))),
        }
    }

    fn two_parts(&mut self, first_is_pattern: bool) -> Option<(Vec<u8>, Vec<u8>)> {
        let end = self.next()?;
        Some((self.delimited(end, first_is_pattern)?, self.delimited(end, false)?))
    }

    /// Reads text up to the delimiter `end`. A delimiter does not count after a backslash or inside a pattern's
    /// brackets.
    fn delimited(&mut self, end: u8, is_pattern: bool) -> Option<Vec<u8>> {
        let mut text = Vec::new();
        loop {
            match self.next().filter(|byte| *byte != b'\n')? {
                byte if byte == end => return Some(text),
                b'\\' => match self.next()? {
                    b'&' if !is_pattern => text.extend(b"\\&"),
                    byte if byte == end || byte == b'\n' => text.push(byte),
                    byte => text.extend([b'\\', byte]),
                },
                b'[' if is_pattern => {
                    text.push(b'[');
                    text.extend(self.rest.split_off(..posix_regex::brackets_length(self.rest)?)?);
                }
                byte => text.push(byte),
            }
        }
    }

    /// Reads the text argument of `a`, `i` or `c`. The text starts on the same line, or on the next line if a backslash
    /// and a line break follow the command.
    fn text(&mut self) -> Result<Vec<u8>> {
        if self.eat(b'\\') {
            if self.rest.is_empty() {
                return Ok(Vec::new());
            }
            self.rest = self.rest.strip_prefix(b"\n").unwrap_or(self.rest);
        } else if self.rest.first().is_none_or(|byte| *byte == b'\n') {
            return Err("expected \\ after `a', `c' or `i'".into());
        }
        let mut is_escaped = false;
        let written = self.take_while(|byte| {
            let goes_on = is_escaped || byte != b'\n';
            is_escaped = !is_escaped && byte == b'\\';
            goes_on
        });
        Ok([escapes::in_text(written), vec![b'\n']].concat())
    }

    fn label(&mut self) -> &'a [u8] {
        self.skip_blanks();
        self.take_while(|byte| !byte.is_ascii_whitespace() && !b";}#".contains(&byte))
    }

    fn file(&mut self) -> Result<PathBuf> {
        self.check_sandbox()?;
        self.skip_blanks();
        match self.take_while(|byte| byte != b'\n') {
            [] => Err("missing filename in r/R/w/W commands".into()),
            name => Ok(options::path(name.to_vec())),
        }
    }

    fn output(&mut self) -> Result<usize> {
        let file = self.file()?;
        let outputs = &mut self.script.outputs;
        Ok(outputs.iter().position(|known| *known == file).unwrap_or_else(|| {
            outputs.push(file);
            outputs.len() - 1
        }))
    }

    fn check_sandbox(&self) -> Result<()> {
        if self.options.sandbox { Err("e/r/w commands disabled in sandbox mode".into()) } else { Ok(()) }
    }

    fn number(&mut self) -> Option<u64> {
        self.skip_blanks();
        let digits =
            self.take_while(|byte| byte.is_ascii_digit()).iter().map(|digit| u64::from(digit - b'0'));
        digits.reduce(|sum, digit| sum.saturating_mul(10).saturating_add(digit))
    }

    /// Skips blanks, then consumes `byte` if it comes next. Returns whether `byte` was consumed.
    fn eat(&mut self, byte: u8) -> bool {
        self.skip_blanks();
        self.rest.strip_prefix(&[byte]).map(|rest| self.rest = rest).is_some()
    }

    fn skip_blanks(&mut self) {
        self.take_while(|byte| matches!(byte, b' ' | b'\t' | b'\r'));
    }

    fn take_while(&mut self, mut wanted: impl FnMut(u8) -> bool) -> &'a [u8] {
        let length = self.rest.iter().take_while(|byte| wanted(**byte)).count();
        self.rest.split_off(..length).unwrap_or_default()
    }

    fn next(&mut self) -> Option<u8> {
        self.rest.split_off_first().copied()
    }
}
