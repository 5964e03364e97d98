//! Rewrites arguments that clap would parse differently from `getopt`.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;

/// Inserts the options from the environment variable `name` before the command-line options.
pub(crate) fn with_variable(mut args: Vec<OsString>, name: &str) -> Result<Vec<OsString>, clap::Error> {
    let value = std::env::var_os(name).unwrap_or_default();
    if value.as_bytes().iter().any(|byte| br#"'"\"#.contains(byte)) {
        let message = format!("quotes and backslashes in {name} are not supported; use the command line\n");
        return Err(clap::Error::raw(clap::error::ErrorKind::InvalidValue, message));
    }
    let words = value.as_bytes().split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
    let start = args.len().min(1);
    args.splice(start..start, words.map(|word| OsStr::from_bytes(word).to_owned()));
    Ok(args)
}

/// Warns about environment variables that are set and that only the reference program supports.
pub(crate) fn warn_of_variables(program: &str, names: &[&str]) {
    for name in names.iter().filter(|name| std::env::var_os(name).is_some_and(|value| !value.is_empty())) {
        eprintln!("{program}: warning: the variable {name} is not supported and has no effect");
    }
}

/// Splits the arguments so that each short option and each value is a separate word. Otherwise clap would read the
/// value of `-e=x` as `x` instead of `=x`. Digits among the options, as in `-5`, become the value of `number_option`.
pub(crate) fn separate(
    command: &clap::Command,
    args: Vec<OsString>,
    number_option: Option<&str>,
) -> Vec<OsString> {
    let with_value =
        || command.get_arguments().filter(|it| it.get_action().takes_values() && !it.is_require_equals_set());
    let mut args = args.into_iter();
    let mut words: Vec<OsString> = args.next().into_iter().collect();
    while let Some(word) = args.next() {
        let mut letters = match word.as_bytes() {
            [b'-', b'-', name @ ..] => {
                let has_value = with_value().any(|option| option.get_long().map(str::as_bytes) == Some(name));
                words.push(word.clone());
                words.extend(args.by_ref().take(if name.is_empty() { usize::MAX } else { has_value.into() }));
                continue;
            }
            [b'-', letters @ ..] if !letters.is_empty() => letters,
            _ => {
                words.push(word);
                continue;
            }
        };
        while let [letter, rest @ ..] = letters {
            if letter.is_ascii_digit()
                && let Some(option) = number_option
            {
                let (digits, rest) =
                    letters.split_at(letters.iter().take_while(|it| it.is_ascii_digit()).count());
                words.push(format!("{option}={}", digits.escape_ascii()).into());
                letters = rest;
                continue;
            }
            // A dash among the letters must stay an error, and not become `--`.
            words.push(if *letter == b'-' {
                word.clone()
            } else {
                OsStr::from_bytes(&[b'-', *letter]).into()
            });
            if with_value().any(|option| option.get_short() == Some(char::from(*letter))) {
                words.extend(if rest.is_empty() {
                    args.next()
                } else {
                    Some(OsStr::from_bytes(rest).into())
                });
                break;
            }
            letters = rest;
        }
    }
    words
}
