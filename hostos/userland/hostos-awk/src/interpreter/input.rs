//! Implements the main input and `getline`. The main input reads the files named in `ARGV`, taking into account any
//! changes that the program makes to that array.

use std::io;
use std::rc::Rc;

use super::{Interpreter, Result, Stop, fail};
use crate::ast::{Source, Special, Target};
use crate::reader::{Reader, Terminator};
use crate::value::{Text, Value};
use crate::{options, shown, streams, warn};

#[derive(Default)]
pub(super) struct MainInput {
    current: Option<Current>,
    /// The index in `ARGV` that was looked at last.
    argument: usize,
    has_had_file: bool,
}

enum Current {
    Stdin,
    File(Reader),
}

/// Reads a record. Also returns the text that terminated it, if that differs from `known`, the current value of `RT`.
fn read(
    reader: &mut Reader,
    terminator: &Terminator,
    known: &[u8],
) -> io::Result<Option<(Text, Option<Value>)>> {
    let found = reader.next(terminator)?;
    Ok(found.map(|(record, end)| (Rc::new(record.to_vec()), (end != known).then(|| Value::text(end)))))
}

impl<'a> Interpreter<'a> {
    /// Reads and counts the next record of the main input.
    pub(super) fn next_record(&mut self) -> Result<Option<Text>> {
        while self.input.current.is_some() || self.open_next_file()? {
            let known = self.special_text(Special::Rt);
            let reader = match &self.input.current {
                Some(Current::File(reader)) => reader,
                Some(Current::Stdin) => &self.streams.stdin,
                None => continue,
            };
            if reader.is_drained() {
                self.streams.flush_before_waiting()?;
            }
            let reader = match &mut self.input.current {
                Some(Current::File(reader)) => reader,
                _ => &mut self.streams.stdin,
            };
            match read(reader, &self.terminator, &known) {
                Ok(Some(found)) => {
                    self.increment(Special::Nr);
                    self.increment(Special::Fnr);
                    return Ok(Some(self.accept(found)));
                }
                Ok(None) => self.end_file()?,
                Err(error) => {
                    return fail(format!(
                        "cannot read {}: {error}",
                        shown(&self.special_text(Special::Filename))
                    ));
                }
            }
        }
        Ok(None)
    }

    fn accept(&mut self, (record, terminator): (Text, Option<Value>)) -> Text {
        if let Some(terminator) = terminator {
            self.set_special(Special::Rt, terminator);
        }
        record
    }

    fn increment(&mut self, counter: Special) {
        self.set_special(counter, Value::Number(self.special(counter).to_number() + 1.0));
    }

    pub(super) fn end_file(&mut self) -> Result<()> {
        self.input.current = None;
        self.action(&self.program.end_file)
    }

    /// Opens the next input file, and returns false if no file is left. The file is skipped if it is a directory, or if
    /// `BEGINFILE` runs `nextfile`.
    fn open_next_file(&mut self) -> Result<bool> {
        let Some(name) = self.next_file_name()? else { return Ok(false) };
        self.input.has_had_file = true;
        self.set_special(Special::Filename, Value::Input(name.clone()));
        self.set_special(Special::Fnr, Value::count(0));
        self.set_special(Special::Errno, Value::text(""));
        let opened = match streams::is_stdin(&name) {
            true => Ok(Current::Stdin),
            false => streams::open(&name).map(|file| Current::File(Reader::new(file))),
        };
        if let Err(error) = &opened {
            self.set_error(error);
        }
        self.check_stack()?;
        match (self.action(&self.program.begin_file), opened) {
            (Ok(()), Ok(current)) => self.input.current = Some(current),
            (Ok(()), Err(error)) if error.kind() == io::ErrorKind::IsADirectory => {
                warn(&format!("{} is a directory, and is skipped", shown(&name)));
            }
            (Ok(()), Err(error)) => {
                self.line = 0;
                return fail(format!("cannot open {}: {error}", shown(&name)));
            }
            (Err(Stop::NextFile), Ok(_)) => self.end_file()?,
            (Err(Stop::NextFile), Err(_)) => {}
            (Err(stop), _) => return Err(stop),
        }
        Ok(true)
    }

    /// Returns the next file name in `ARGV`, performing any assignments that precede it.
    fn next_file_name(&mut self) -> Result<Option<Text>> {
        while ((self.input.argument + 1) as f64) < self.special(Special::Argc).to_number() {
            self.input.argument += 1;
            let word = self.array(Special::Argv.into())?.get(self.input.argument.to_string().as_bytes());
            let word = self.to_text(&word.unwrap_or_default());
            self.set_special(Special::Argind, Value::count(self.input.argument));
            match options::assignment(&word) {
                Some((name, value)) => self.assign_by_name(&name, &value)?,
                None if word.is_empty() => {}
                None => return Ok(Some(word)),
            }
        }
        Ok((!self.input.has_had_file).then(|| Rc::new(b"-".to_vec())))
    }

    /// Runs `getline`. Returns 1 for a record, 0 at the end of input, and -1 for an error.
    pub(super) fn getline(&mut self, source: &'a Source, target: Option<&'a Target>) -> Result<Value> {
        let name = match source {
            Source::Main => None,
            Source::File(name) | Source::Command(name) => Some(self.text(name)?),
        };
        let place = target.map(|target| self.place(target)).transpose()?;
        let record = match name {
            None => self.next_record()?,
            Some(name) => {
                if streams::is_stdin(&name) && self.streams.stdin.is_drained() {
                    self.streams.flush_before_waiting()?;
                }
                let known = self.special_text(Special::Rt);
                let reader = self.streams.reader(&name, matches!(source, Source::Command(_)));
                match reader.and_then(|reader| read(reader, &self.terminator, &known)) {
                    Ok(found) => found.map(|found| self.accept(found)),
                    Err(error) => {
                        self.set_error(&error);
                        return Ok(Value::Number(-1.0));
                    }
                }
            }
        };
        match (record, place) {
            (None, _) => return Ok(Value::count(0)),
            (Some(text), Some(place)) => self.store(&place, Value::Input(text))?,
            (Some(text), None) => self.record.replace(text),
        }
        Ok(Value::count(1))
    }

    fn set_error(&mut self, error: &io::Error) {
        let message = error.to_string();
        self.set_special(Special::Errno, Value::text(message.split(" (os error").next().unwrap_or_default()));
    }
}
