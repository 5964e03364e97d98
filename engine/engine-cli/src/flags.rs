//! Parses flags as Docker's client does: `--rm=false` is allowed, the last occurrence of a flag wins, and errors use
//! Docker's wording.

use clap::{Arg, ArgAction, ArgMatches};

use crate::http::CliError;

/// A flag that is on or off.
pub(crate) fn flag(long: &'static str, short: Option<char>, help: &'static str) -> Arg {
    let arg = one(long, short, help).num_args(0..=1).require_equals(true).default_missing_value("true");
    arg.hide_possible_values(true).value_name("BOOL")
}

/// A flag with a value.
pub(crate) fn one(long: &'static str, short: Option<char>, help: &'static str) -> Arg {
    let arg = Arg::new(long).long(long).help(help).allow_hyphen_values(true);
    short.map_or(arg.clone(), |c| arg.short(c))
}

/// A flag that may be given several times.
pub(crate) fn list(long: &'static str, short: Option<char>, help: &'static str) -> Arg {
    one(long, short, help).action(ArgAction::Append)
}

/// The flags and arguments of a subcommand.
pub(crate) struct Options<'a> {
    matches: &'a ArgMatches,
    shorts: &'a [(String, char)],
}

impl<'a> Options<'a> {
    pub(crate) fn new(matches: &'a ArgMatches, shorts: &'a [(String, char)]) -> Options<'a> {
        Options { matches, shorts }
    }

    pub(crate) fn is_given(&self, name: &str) -> bool {
        let known = self.matches.try_contains_id(name).is_ok();
        known && self.matches.value_source(name) == Some(clap::parser::ValueSource::CommandLine)
    }

    /// Returns a flag's value. Empty if the flag is absent or the subcommand has no such flag.
    pub(crate) fn text(&self, name: &str) -> String {
        self.matches.try_get_one::<String>(name).ok().flatten().cloned().unwrap_or_default()
    }

    pub(crate) fn many(&self, name: &str) -> Vec<String> {
        self.matches.try_get_many::<String>(name).ok().flatten().into_iter().flatten().cloned().collect()
    }

    /// Returns the positional arguments.
    pub(crate) fn args(&self) -> Vec<String> {
        self.many("args")
    }

    /// Returns the positional argument at index `at`. The number of arguments has already been checked.
    pub(crate) fn arg(&self, at: usize) -> String {
        self.args().get(at).cloned().unwrap_or_default()
    }

    pub(crate) fn is_set(&self, name: &str) -> Result<bool, CliError> {
        let text = self.text(name);
        match text.as_str() {
            "" | "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
            "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
            _ => Err(self.wrong(
                name,
                &text,
                &format!("strconv.ParseBool: parsing \"{text}\": invalid syntax"),
            )),
        }
    }

    /// Parses a flag as an integer. Returns `None` if the flag is absent.
    pub(crate) fn number(&self, name: &str) -> Result<Option<i64>, CliError> {
        let text = self.text(name);
        match text.parse() {
            Ok(number) => Ok(Some(number)),
            Err(_) if text.is_empty() && !self.is_given(name) => Ok(None),
            Err(_) => {
                Err(self.wrong(name, &text, &format!("strconv.ParseInt: parsing \"{text}\": invalid syntax")))
            }
        }
    }

    /// Parses a flag such as `64m` into bytes. An absent flag gives 0, and -1 is passed through.
    pub(crate) fn size(&self, name: &str) -> Result<i64, CliError> {
        let text = self.text(name);
        match text.as_str() {
            "" => Ok(0),
            "-1" => Ok(-1),
            _ => match engine_api::size::parse(&text).and_then(|bytes| i64::try_from(bytes).ok()) {
                Some(bytes) => Ok(bytes),
                None => Err(self.wrong(name, &text, &size_problem(&text))),
            },
        }
    }

    /// Returns the error for an invalid value of a flag.
    pub(crate) fn wrong(&self, name: &str, value: &str, why: &str) -> CliError {
        let short = self.shorts.iter().find(|(long, _)| long == name);
        let short = short.map_or(String::new(), |(_, c)| format!("-{c}, "));
        CliError::Flag(format!("invalid argument \"{value}\" for \"{short}--{name}\" flag: {why}"))
    }
}

fn size_problem(text: &str) -> String {
    let suffix = text.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.');
    match suffix.len() == text.len() {
        true => format!("invalid size: '{text}'"),
        false => format!("invalid suffix: '{suffix}'"),
    }
}
