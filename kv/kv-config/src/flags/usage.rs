//! Command-line errors, worded as etcd words them.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};

use super::environment;

/// An invalid command line, or a request for help.
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
pub struct Misuse {
    text: String,
    pub code: u8,
    /// Whether the text is the requested help rather than an error.
    pub help: bool,
}

const USAGE: &str = "Usage:

  etcd [flags]
    Start an etcd server.

  etcd --version
    Show the version of etcd.

  etcd -h | --help
    Show the help information about etcd.

  etcd --config-file
    Path to the server configuration file. Note that if a configuration file is provided, other command line flags
    and environment variables will be ignored.
";

impl Misuse {
    /// Creates the response to a request for help.
    pub(super) fn help(command: &mut clap::Command) -> Self {
        Self { text: command.render_long_help().to_string(), code: 0, help: true }
    }

    /// Creates the error for a malformed command line.
    pub(super) fn usage(text: String) -> Self {
        Self { text: format!("{text}\n{USAGE}"), code: 2, help: false }
    }

    /// Creates the error for an environment variable that duplicates a flag.
    pub(super) fn shadowed(variable: &str) -> Self {
        let text = format!(
            "conflicting environment variable \"{variable}\" is shadowed by corresponding command-line flag (either \
             unset environment variable or disable flag)"
        );
        Self { text, code: 1, help: false }
    }

    /// Creates the error for a well-formed command line that cannot be used.
    pub(super) fn refused(text: String) -> Self {
        Self { text: format!("error verifying flags, {text}. See 'etcd --help'."), code: 1, help: false }
    }
}

/// Converts a clap error. `from_environment` lists the flags that came from environment variables.
pub(super) fn of(error: clap::Error, from_environment: &[OsString]) -> Misuse {
    let text = |kind: ContextKind| match error.get(kind) {
        Some(ContextValue::String(text)) => text.clone(),
        _ => String::new(),
    };
    let flag = || {
        let arg = text(ContextKind::InvalidArg);
        let name = arg.split([' ', '=', '[']).next().unwrap_or("");
        format!("-{}", name.trim_start_matches('-'))
    };
    match error.kind() {
        ErrorKind::UnknownArgument if text(ContextKind::InvalidArg).starts_with('-') => {
            Misuse::usage(format!("flag provided but not defined: {}", flag()))
        }
        ErrorKind::UnknownArgument => {
            Misuse::refused(format!("'{}' is not a valid flag", text(ContextKind::InvalidArg)))
        }
        ErrorKind::InvalidValue | ErrorKind::ValueValidation
            if text(ContextKind::InvalidValue).is_empty() =>
        {
            Misuse::usage(format!("flag needs an argument: {}", flag()))
        }
        ErrorKind::InvalidValue | ErrorKind::ValueValidation => {
            invalid_value(&flag()[1..], &text(ContextKind::InvalidValue), from_environment)
        }
        _ => Misuse { text: error.to_string(), code: 2, help: false },
    }
}

pub(super) fn invalid_value(name: &str, value: &str, from_environment: &[OsString]) -> Misuse {
    if from_environment.contains(&format!("--{name}={value}").into()) {
        let variable = environment::variable(name);
        return Misuse::refused(format!("invalid value {value:?} for {variable}: parse error"));
    }
    Misuse::usage(format!("invalid value {value:?} for flag -{name}: parse error"))
}
