//! The command line. Options end at the first operand.

use std::ffi::OsString;
use std::io::Read as _;
use std::os::unix::ffi::OsStringExt as _;

use crate::{Error, escapes, shown, streams};

const HELP: &str = "\
Usage: awk [OPTION]... {PROGRAM | -f FILE} [FILE | NAME=VALUE]...

  -F, --field-separator=FS   split records at FS
  -v, --assign=NAME=VALUE    assign before the program starts
  -f, --file=FILE            add the contents of FILE to the program
  -e, --source=TEXT          add TEXT to the program
  -b, --characters-as-bytes  count bytes, whatever the locale
      --help, --version
";
const VERSION: &str = concat!("awk (rmachine) ", env!("CARGO_PKG_VERSION"), "\n");

pub(crate) enum Request {
    Run(Options),
    Print(&'static str),
}

#[derive(Default)]
pub(crate) struct Options {
    pub(crate) program: Vec<u8>,
    pub(crate) assignments: Vec<(String, Vec<u8>)>,
    pub(crate) operands: Vec<Vec<u8>>,
    pub(crate) characters_as_bytes: bool,
}

pub(crate) fn parse(args: Vec<OsString>) -> Result<Request, Error> {
    let misused = |problem: String| Error::Invalid(format!("{problem}\nTry `awk --help`."));
    let mut words = args.into_iter().skip(1).map(OsString::into_vec).peekable();
    let mut options = Options::default();
    let mut sources = Vec::new();
    while let Some(word) = words.next_if(|word| word.len() > 1 && word[0] == b'-') {
        let (name, attached) = match (word[1], word.iter().position(|byte| *byte == b'=')) {
            (b'-', Some(at)) => (&word[..at], Some(&word[at + 1..])),
            (b'F' | b'v' | b'f' | b'e', _) if word.len() > 2 => (&word[..2], Some(&word[2..])),
            _ => (&word[..], None),
        };
        let mut value = || {
            let value = attached.map(<[u8]>::to_vec).or_else(|| words.next());
            value.ok_or_else(|| misused(format!("option `{}` needs a value", shown(name))))
        };
        match name {
            b"--" => break,
            b"-F" | b"--field-separator" => {
                options.assignments.push(("FS".into(), escapes::in_text(&value()?)))
            }
            b"-v" | b"--assign" => {
                let value = value()?;
                let invalid = || misused(format!("`{}` is not of the form NAME=VALUE", shown(&value)));
                options.assignments.push(assignment(&value).ok_or_else(invalid)?);
            }
            b"-f" | b"--file" => sources.push(read_program(&value()?)?),
            b"-e" | b"--source" => sources.push(value()?),
            b"-b" | b"--characters-as-bytes" => options.characters_as_bytes = true,
            // Intervals are always understood.
            b"--re-interval" => {}
            b"-h" | b"--help" => return Ok(Request::Print(HELP)),
            b"-V" | b"--version" => return Ok(Request::Print(VERSION)),
            _ => return Err(misused(format!("option `{}` is not supported", shown(&word)))),
        }
    }
    if sources.is_empty() {
        sources.push(words.next().ok_or_else(|| misused("no program is given".into()))?);
    }
    Ok(Request::Run(Options { program: sources.join(&b'\n'), operands: words.collect(), ..options }))
}

fn read_program(name: &[u8]) -> Result<Vec<u8>, Error> {
    let mut text = Vec::new();
    match streams::open(name).and_then(|mut file| file.read_to_end(&mut text)) {
        Ok(_) => Ok(text),
        Err(error) => Err(Error::Failed(format!("cannot read the program {}: {error}", shown(name)))),
    }
}

/// Parses `NAME=VALUE` and decodes the escapes in the value.
pub(crate) fn assignment(word: &[u8]) -> Option<(String, Vec<u8>)> {
    let (name, value) = word.split_at(word.iter().position(|byte| *byte == b'=')?);
    let is_name = !name.first()?.is_ascii_digit() && name.iter().copied().all(crate::lexer::is_in_name);
    is_name.then(|| (shown(name).into_owned(), escapes::in_text(&value[1..])))
}
