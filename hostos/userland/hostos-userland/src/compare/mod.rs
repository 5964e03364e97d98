//! `diff` and `cmp` from uutils. This module adds bundled options such as `-ru`, directory comparison, and the options
//! that ignore differences.

mod lines;

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs;
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use diffutilslib::params::{Format, Params, parse_params};
use posix_regex::{Encoding, Options, Regex, Syntax};

use lines::{Difference, Ignored};

/// The exit code for an error. Exit code 1 means that the files differ.
const TROUBLE: u8 = 2;

pub(crate) fn cmp(_args: Vec<OsString>) -> ExitCode {
    let mut args = std::env::args_os();
    // When started as `hostbox cmp …`, skip `hostbox`, so that `cmp` is the first argument.
    if std::env::args_os().next().is_some_and(|name| !Path::new(&name).ends_with("cmp")) {
        args.next();
    }
    diffutilslib::cmp::main(args.peekable())
}

/// The options that uutils does not support.
#[derive(Debug, Default)]
struct More {
    recursive: bool,
    /// Whether a missing file counts as empty.
    new_file: bool,
    text: bool,
    ignored: Ignored,
    /// The patterns of file names to skip in directories.
    excluded: Vec<String>,
    labels: Vec<String>,
}

pub(crate) fn diff(args: Vec<OsString>) -> ExitCode {
    if args.get(1).is_some_and(|first| first == "--version" || first == "-v") {
        println!("diff (rmachine) {}", env!("CARGO_PKG_VERSION"));
        return ExitCode::SUCCESS;
    }
    let shown: Vec<String> = args.iter().skip(1).map(|arg| arg.to_string_lossy().into_owned()).collect();
    let parsed = plain(&args).and_then(|(args, more)| Ok((parse_params(args.into_iter().peekable())?, more)));
    let (params, more) = match parsed {
        Ok(parsed) => parsed,
        Err(problem) => {
            eprintln!("diff: {problem}");
            return ExitCode::from(TROUBLE);
        }
    };
    let from = PathBuf::from(&params.from);
    let to = PathBuf::from(&params.to);
    let options: Vec<String> =
        shown.into_iter().filter(|word| Path::new(word) != from && Path::new(word) != to).collect();
    let head = format!("diff {}", options.iter().map(|word| format!("{word} ")).collect::<String>());
    let compared = Comparison { params, more, head }.any(&from, &to, false);
    match compared {
        Ok(same) => ExitCode::from(u8::from(!same)),
        // A reader that closes the pipe early needs no error message.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => ExitCode::from(TROUBLE),
        Err(error) => {
            eprintln!("diff: {error}");
            ExitCode::from(TROUBLE)
        }
    }
}

/// Splits bundled options, and separates the arguments for uutils from the options handled here.
fn plain(args: &[OsString]) -> Result<(Vec<OsString>, More), String> {
    let mut more = More::default();
    let mut plain = Vec::new();
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        let text = arg.to_string_lossy();
        let mut value = |name: &str, attached: &str| match attached {
            "" => {
                args.next().map(|it| it.to_string_lossy().into_owned()).ok_or(format!("{name} needs a value"))
            }
            _ => Ok(attached.to_owned()),
        };
        if text == "--" {
            plain.extend([arg].into_iter().chain(args).cloned());
            break;
        } else if text.starts_with("--") {
            let (name, attached) = text.split_once('=').unwrap_or((&text, ""));
            if WITH_VALUE.contains(&name) {
                more.set(name, value(name, attached)?)?;
            } else if !more.turn_on(name) {
                plain.push(arg.clone());
            }
        } else if text.starts_with('-') && text != "-" {
            for (at, letter) in text.char_indices().skip(1) {
                let name = format!("-{letter}");
                if WITH_VALUE.contains(&name.as_str()) {
                    more.set(&name, value(&name, &text[at + 1..])?)?;
                    break;
                } else if more.turn_on(&name) {
                    continue;
                } else if text[at..].chars().take(2).any(|c| c.is_ascii_digit()) {
                    // A number belongs to the letter beside it: `-U5`, `-5u`.
                    plain.push(format!("-{}", &text[at..]).into());
                    break;
                }
                plain.push(name.into());
            }
        } else {
            plain.push(arg.clone());
        }
    }
    Ok((plain, more))
}

const WITH_VALUE: [&str; 6] = ["-x", "--exclude", "-L", "--label", "-I", "--ignore-matching-lines"];

impl More {
    /// Enables `option`, and returns whether it was recognised.
    fn turn_on(&mut self, option: &str) -> bool {
        match option {
            "-r" | "--recursive" => self.recursive = true,
            "-N" | "--new-file" => self.new_file = true,
            "-a" | "--text" => self.text = true,
            "-i" | "--ignore-case" => self.ignored.case = true,
            "-w" | "--ignore-all-space" => self.ignored.all_space = true,
            "-b" | "--ignore-space-change" => self.ignored.space_change = true,
            "-Z" | "--ignore-trailing-space" => self.ignored.trailing_space = true,
            "-B" | "--ignore-blank-lines" => self.ignored.blank_lines = true,
            "--strip-trailing-cr" => self.ignored.carriage_return = true,
            "--no-dereference" | "--color" => {}
            _ => return false,
        }
        true
    }

    fn set(&mut self, option: &str, value: String) -> Result<(), String> {
        match option {
            "-x" | "--exclude" => self.excluded.push(value),
            "-L" | "--label" => self.labels.push(value),
            _ => {
                let regex = Regex::new(value.as_bytes(), Options::new(Syntax::Basic, Encoding::from_env()));
                self.ignored.patterns.push(regex.map_err(|error| format!("{value}: {error}"))?);
            }
        }
        Ok(())
    }
}

struct Comparison {
    params: Params,
    more: More,
    /// The `diff` command and its options, printed above the differences of each file in a directory.
    head: String,
}

impl Comparison {
    /// Compares two paths and returns whether they are equal. `inside` is true if they were found while comparing
    /// directories.
    fn any(&self, from: &Path, to: &Path, inside: bool) -> io::Result<bool> {
        if from.is_dir() && to.is_dir() {
            if inside && !self.more.recursive {
                println!("Common subdirectories: {} and {}", from.display(), to.display());
                return Ok(true);
            }
            return self.directories(from, to);
        }
        self.files(from, to, inside)
    }

    fn directories(&self, from: &Path, to: &Path) -> io::Result<bool> {
        let names = |dir: &Path| -> io::Result<BTreeSet<OsString>> {
            fs::read_dir(dir)?.map(|entry| entry.map(|entry| entry.file_name())).collect()
        };
        let left = names(from)?;
        let right = names(to)?;
        let mut same = true;
        let is_excluded = |name: &OsString| {
            self.more.excluded.iter().any(|it| unit_file::glob::matches(it, &name.to_string_lossy()))
        };
        for name in left.union(&right).filter(|name| !is_excluded(name)) {
            let only = match (left.contains(name), right.contains(name)) {
                (true, false) => Some(from),
                (false, true) => Some(to),
                _ => None,
            };
            match only {
                Some(dir) if !self.more.new_file => {
                    println!("Only in {}: {}", dir.display(), name.to_string_lossy());
                    same = false;
                }
                _ => same &= self.any(&from.join(name), &to.join(name), true)?,
            }
        }
        Ok(same)
    }

    fn files(&self, from: &Path, to: &Path, inside: bool) -> io::Result<bool> {
        let read = |path: &Path| -> io::Result<Vec<u8>> {
            if path == Path::new("-") {
                let mut text = Vec::new();
                return io::stdin().read_to_end(&mut text).map(|_| text);
            }
            match fs::read(path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound && self.more.new_file => Ok(Vec::new()),
                Err(error) => Err(io::Error::new(error.kind(), format!("{}: {error}", path.display()))),
                read => read,
            }
        };
        let left = read(from)?;
        let right = read(to)?;
        let a = from.display();
        let b = to.display();
        let is_binary = !self.more.text && (left.contains(&0) || right.contains(&0));
        let needs_lines = left != right && !is_binary && (!self.params.brief || self.more.ignored.is_any());
        let difference = needs_lines.then(|| Difference::of(&left, &right, &self.more.ignored)).flatten();
        if left == right || needs_lines && difference.is_none() {
            if self.params.report_identical_files {
                println!("Files {a} and {b} are identical");
            }
            return Ok(true);
        }
        if self.params.brief {
            println!("Files {a} and {b} differ");
            return Ok(false);
        }
        let Some(difference) = difference else {
            println!("Binary files {a} and {b} differ");
            return Ok(false);
        };
        if inside {
            println!("{}{a} {b}", self.head);
        }
        let params = Params { from: from.into(), to: to.into(), ..self.params.clone() };
        let text = match params.format {
            Format::Normal if !params.expand_tabs => difference.normal(),
            Format::Unified if !params.expand_tabs => {
                println!("--- {}\n+++ {}", self.label(0, from), self.label(1, to));
                difference.unified(params.context_count)
            }
            _ if self.more.ignored.is_any() || !self.more.labels.is_empty() => {
                return Err(io::Error::other(
                    "-c, -e, -y and -t cannot be combined with --label or options that ignore differences",
                ));
            }
            Format::Normal => diffutilslib::normal_diff(&left, &right, &params),
            Format::Unified => diffutilslib::unified_diff(&left, &right, &params),
            Format::Context => diffutilslib::context_diff(&left, &right, &params),
            Format::Ed => diffutilslib::ed_diff(&left, &right, &params)
                .map_err(|error| io::Error::other(error.to_string()))?,
            Format::SideBySide => {
                diffutilslib::side_by_side_diff(&left, &right, &mut io::stdout().lock(), &params)
            }
        };
        io::stdout().write_all(&text)?;
        Ok(false)
    }

    fn label(&self, index: usize, path: &Path) -> String {
        self.more.labels.get(index).cloned().unwrap_or_else(|| {
            let modified = path.metadata().and_then(|file| file.modified()).unwrap_or(std::time::UNIX_EPOCH);
            let time = jiff::ZonedDateTime::try_from(modified).unwrap_or_default();
            format!("{}\t{}", path.display(), time.strftime("%F %T%.9f %z"))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn letters_may_be_joined() {
        let words = |line: &str| line.split(' ').map(OsString::from).collect::<Vec<_>>();
        let (args, more) = plain(&words("diff -Naur -U5 a -r --color=auto -- -x")).unwrap();
        assert_eq!(args, words("diff -u -U5 a -- -x"));
        assert!(more.recursive && more.new_file);
    }
}
