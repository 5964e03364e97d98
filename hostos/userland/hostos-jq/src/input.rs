//! The stream of inputs, which the main loop shares with the filter's `input` and `inputs`.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::path::PathBuf;

use crate::json;
use crate::value::Value;

#[derive(Default)]
struct Inputs {
    files: VecDeque<PathBuf>,
    reader: Option<Box<dyn BufRead>>,
    name: Option<String>,
    is_raw: bool,
    is_slurped: bool,
    has_ended: bool,
    has_skipped: bool,
}

thread_local! {
    static INPUTS: RefCell<Inputs> = RefCell::default();
}

/// Sets up the input stream from `files`, or from standard input if the list is empty.
pub(crate) fn open(files: VecDeque<PathBuf>, is_raw: bool, is_slurped: bool) {
    let files = if files.is_empty() { [PathBuf::from("-")].into() } else { files };
    INPUTS.set(Inputs { files, is_raw, is_slurped, ..Inputs::default() });
}

pub(crate) fn next() -> io::Result<Option<Value>> {
    INPUTS.with_borrow_mut(|inputs| match inputs.is_slurped {
        _ if inputs.has_ended => Ok(None),
        true => inputs.slurp().map(Some),
        false => inputs.next_value(),
    })
}

/// Returns the file that is being read.
pub(crate) fn name() -> String {
    INPUTS.with_borrow(|inputs| inputs.name.clone().unwrap_or_else(|| "<stdin>".to_owned()))
}

/// Returns whether any input file was skipped because it could not be opened. The error has already been reported.
pub(crate) fn has_skipped_files() -> bool {
    INPUTS.with_borrow(|inputs| inputs.has_skipped)
}

/// Reads a whole file, as text or as an array of its JSON values.
pub(crate) fn read_file(path: &str, is_raw: bool) -> io::Result<Value> {
    let file = File::open(path).map_err(|error| named(path, &error))?;
    let reader: Box<dyn BufRead> = Box::new(BufReader::new(file));
    Inputs {
        reader: Some(reader),
        name: Some(path.to_owned()),
        is_raw,
        is_slurped: true,
        ..Inputs::default()
    }
    .slurp()
}

pub(crate) fn named(name: &str, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{name}: {error}"))
}

impl Inputs {
    fn slurp(&mut self) -> io::Result<Value> {
        self.has_ended = true;
        let all = std::iter::from_fn(|| self.next_value().transpose()).collect::<io::Result<Vec<_>>>()?;
        Ok(if self.is_raw { all.iter().map(Value::to_text).collect::<String>().into() } else { all.into() })
    }

    fn next_value(&mut self) -> io::Result<Option<Value>> {
        loop {
            if let Some(reader) = &mut self.reader {
                let value = if self.is_raw { line(reader, self.is_slurped) } else { json::read(reader) };
                match value {
                    Ok(None) => self.reader = None,
                    Ok(value) => return Ok(value),
                    Err(error) => {
                        self.has_ended = true;
                        return Err(named(self.name.as_deref().unwrap_or("<stdin>"), &error));
                    }
                }
            }
            let Some(path) = self.files.pop_front() else { return Ok(None) };
            if path.as_os_str() == "-" {
                self.reader = Some(Box::new(io::stdin().lock()));
                self.name = None;
                continue;
            }
            self.name = Some(path.display().to_string());
            match File::open(&path) {
                Ok(file) => self.reader = Some(Box::new(BufReader::new(file))),
                Err(error) => {
                    eprintln!("jq: error: Could not open {}: {error}", path.display());
                    self.has_skipped = true;
                }
            }
        }
    }
}

fn line(reader: &mut dyn BufRead, keeps_newline: bool) -> io::Result<Option<Value>> {
    let mut line = Vec::new();
    if reader.read_until(b'\n', &mut line)? == 0 {
        return Ok(None);
    }
    let line = if keeps_newline { line.as_slice() } else { line.strip_suffix(b"\n").unwrap_or(&line) };
    Ok(Some(Value::from(&*String::from_utf8_lossy(line))))
}
