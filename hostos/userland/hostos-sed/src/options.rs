//! The command line. As with GNU's programs, options may follow operands and long ones may be abbreviated.

use std::ffi::OsString;
use std::io::Read as _;
use std::os::unix::ffi::OsStringExt as _;
use std::path::PathBuf;

use posix_regex::Encoding;

use crate::Error;

const HELP: &str = "\
Usage: sed [OPTION]... {SCRIPT | -e SCRIPT | -f FILE} [FILE]...

  -n, --quiet, --silent      print only what the script prints
  -e, --expression=SCRIPT    add SCRIPT to the commands
  -f, --file=FILE            add the contents of FILE to the commands
  -E, -r, --regexp-extended  use extended regular expressions
  -i[SUFFIX], --in-place[=SUFFIX]
                             edit the files, with a backup if SUFFIX is given
      --follow-symlinks      with -i, edit the file that a link points to
  -s, --separate             count lines and find the last one in each file
  -z, --null-data            lines end with NUL, not with a newline
  -u, --unbuffered           read no further than needed
  -l, --line-length=N        wrap the output of the command l at N columns
      --posix                N at the end of the input prints nothing
      --sandbox              refuse the commands e, r and w
      --help, --version
";

/// The version text. It contains `GNU`, because scripts look for that word to choose between `-i` and `-i ''`.
const VERSION: &str =
    concat!("sed (rmachine) ", env!("CARGO_PKG_VERSION"), ", compatible with GNU sed 4.9\n");

const SHORT: &[u8] = b"nefErisuzlb";
/// The long options, each with its short form. An option without a short form has a placeholder letter, which is not in
/// [`SHORT`].
const LONG: [(&str, u8); 18] = [
    ("binary", b'b'),
    ("debug", b'D'),
    ("expression", b'e'),
    ("file", b'f'),
    ("follow-symlinks", b'F'),
    ("help", b'H'),
    ("in-place", b'i'),
    ("line-length", b'l'),
    ("null-data", b'z'),
    ("posix", b'P'),
    ("quiet", b'n'),
    ("regexp-extended", b'E'),
    ("sandbox", b'S'),
    ("separate", b's'),
    ("silent", b'n'),
    ("unbuffered", b'u'),
    ("version", b'V'),
    ("zero-terminated", b'z'),
];

pub(crate) enum Request {
    Edit(Options),
    Print(&'static str),
}

/// The script text from one `-e` or `-f` option.
pub(crate) struct Source {
    pub(crate) file: Option<PathBuf>,
    pub(crate) text: Vec<u8>,
}

pub(crate) struct Options {
    pub(crate) sources: Vec<Source>,
    /// The input files. The list is never empty, and `-` is standard input.
    pub(crate) files: Vec<PathBuf>,
    /// The backup suffix of `-i`. An empty suffix means no backup.
    pub(crate) in_place: Option<Vec<u8>>,
    pub(crate) encoding: Encoding,
    pub(crate) line_end: u8,
    pub(crate) line_length: usize,
    pub(crate) extended: bool,
    pub(crate) follow_symlinks: bool,
    pub(crate) posix: bool,
    pub(crate) quiet: bool,
    pub(crate) sandbox: bool,
    pub(crate) separate: bool,
    pub(crate) unbuffered: bool,
}

pub(crate) fn parse(args: Vec<OsString>) -> Result<Request, Error> {
    let (given, mut operands) = split(args)?;
    let last = |letter| given.iter().rev().find(|option| option.0 == letter).map(|option| &option.1);
    let has = |letter| last(letter).is_some();
    if has(b'H') || has(b'V') {
        return Ok(Request::Print(if has(b'H') { HELP } else { VERSION }));
    }
    if has(b'D') {
        return Err(Error::Usage("--debug is not supported".into()));
    }
    let mut sources = Vec::new();
    for (letter, value) in &given {
        match letter {
            b'e' => sources.push(Source { file: None, text: value.clone() }),
            b'f' => sources.push(read_script(path(value.clone()))?),
            _ => {}
        }
    }
    if sources.is_empty() {
        if operands.is_empty() {
            return Err(Error::Usage("no script is given".into()));
        }
        sources.push(Source { file: None, text: operands.remove(0) });
    }
    if operands.is_empty() {
        if has(b'i') {
            return Err(Error::Io { action: "edit", object: "in place".into(), cause: no_files() });
        }
        operands.push(b"-".to_vec());
    }
    let columns = std::env::var("COLS").ok().and_then(|it| it.parse::<usize>().ok()).filter(|it| *it > 1);
    let line_length = last(b'l').map_or(Ok(columns.map_or(70, |columns| columns - 1)), |value| {
        let value = String::from_utf8_lossy(value);
        value.parse().map_err(|_| Error::Usage(format!("`{value}` is not a valid line length")))
    })?;
    Ok(Request::Edit(Options {
        quiet: has(b'n') || sources[0].text.starts_with(b"#n"),
        sources,
        files: operands.into_iter().map(path).collect(),
        in_place: last(b'i').cloned(),
        encoding: Encoding::from_env(),
        line_end: if has(b'z') { 0 } else { b'\n' },
        line_length,
        extended: has(b'E') || has(b'r'),
        follow_symlinks: has(b'F'),
        posix: has(b'P') || std::env::var_os("POSIXLY_CORRECT").is_some(),
        sandbox: has(b'S'),
        separate: has(b's') || has(b'i'),
        unbuffered: has(b'u'),
    }))
}

fn no_files() -> std::io::Error {
    std::io::Error::other("no input files")
}

/// Splits the arguments into options with their values, and operands.
fn split(args: Vec<OsString>) -> Result<(Vec<(u8, Vec<u8>)>, Vec<Vec<u8>>), Error> {
    let mut words = args.into_iter().skip(1).map(OsString::into_vec);
    let mut options = Vec::new();
    let mut operands = Vec::new();
    while let Some(word) = words.next() {
        let misused =
            |problem| Error::Usage(format!("option `{}` {problem}", String::from_utf8_lossy(&word)));
        let (letter, attached) = match &word[..] {
            b"--" => break,
            [b'-', b'-', long @ ..] => {
                let mut parts = long.splitn(2, |byte| *byte == b'=');
                (long_option(parts.next().unwrap_or_default()).map_err(misused)?, parts.next())
            }
            [b'-', letters @ ..] if !letters.is_empty() => {
                let last = letters.iter().position(|it| b"efil".contains(it)).unwrap_or(letters.len() - 1);
                if !letters[..=last].iter().all(|letter| SHORT.contains(letter)) {
                    return Err(misused("is unknown"));
                }
                options.extend(letters[..last].iter().map(|letter| (*letter, Vec::new())));
                (letters[last], Some(&letters[last + 1..]).filter(|value| !value.is_empty()))
            }
            _ => {
                operands.push(word);
                continue;
            }
        };
        let value = match (letter, attached) {
            (b'e' | b'f' | b'i' | b'l', Some(value)) => value.to_vec(),
            (b'e' | b'f' | b'l', None) => words.next().ok_or_else(|| misused("needs a value"))?,
            (_, Some(_)) => return Err(misused("takes no value")),
            (_, None) => Vec::new(),
        };
        options.push((letter, value));
    }
    operands.extend(words);
    Ok((options, operands))
}

fn long_option(name: &[u8]) -> Result<u8, &'static str> {
    let mut candidates = LONG.iter().filter(|it| it.0.as_bytes().starts_with(name));
    match (candidates.next(), candidates.next()) {
        (Some((_, letter)), None) => Ok(*letter),
        (Some(_), Some(_)) => Err("is ambiguous"),
        (None, _) => Err("is unknown"),
    }
}

fn read_script(file: PathBuf) -> Result<Source, Error> {
    let mut text = Vec::new();
    let opened = if file.as_os_str() == "-" { crate::input::stdin() } else { std::fs::File::open(&file) };
    opened.and_then(|mut opened| opened.read_to_end(&mut text)).map_err(Error::io("read", &file))?;
    Ok(Source { file: Some(file), text })
}

pub(crate) fn path(bytes: Vec<u8>) -> PathBuf {
    OsString::from_vec(bytes).into()
}
