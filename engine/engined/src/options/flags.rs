//! The command line, built from the table of options.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, ArgAction, Command};
use engine_options::{Kind, OPTIONS, Opt, Settings};
use serde_json::Value;

use super::OptionsError;

/// The parsed command line.
pub(crate) struct Flags {
    pub(crate) settings: Settings,
    pub(crate) config_file: Option<PathBuf>,
    /// Whether to only validate the settings, without starting.
    pub(crate) validate: bool,
}

/// The command line, for help, man pages and completions.
pub fn command() -> Command {
    let command = Command::new("engined")
        .about("Serves the Docker Remote API and runs containers")
        .version(crate::version::PRODUCT)
        .disable_version_flag(true)
        .arg(
            Arg::new("version")
                .short('v')
                .long("version")
                .action(ArgAction::Version)
                .help("Print the version"),
        )
        .args_override_self(true);
    OPTIONS.iter().fold(command, |command, option| command.arg(argument(option)))
}

fn argument(option: &Opt) -> Arg {
    let mut arg = Arg::new(option.flag).long(option.flag).help(option.help);
    if let Some(c) = option.short {
        arg = arg.short(c);
    }
    if option.help.is_empty() {
        arg = arg.hide(true);
    }
    match option.kind {
        Kind::Bool => {
            arg.num_args(0..=1).require_equals(true).default_missing_value("true").value_name("BOOL")
        }
        Kind::Text => arg.value_name("TEXT"),
        Kind::Number => arg.value_name("NUMBER").allow_hyphen_values(true),
        Kind::List => arg.value_name("VALUE").action(ArgAction::Append),
        Kind::Map | Kind::Nested => arg.value_name("KEY=VALUE").action(ArgAction::Append),
    }
}

pub(crate) fn parse(args: Vec<OsString>) -> Result<Flags, OptionsError> {
    let mut flags = Flags { settings: Settings::new(), config_file: None, validate: false };
    // A machine starts the engine without arguments. Skip the parser then: setting up a hundred flags takes a tenth of
    // the engine's start-up time.
    if args.len() <= 1 {
        return Ok(flags);
    }
    let matches = command().try_get_matches_from(args).map_err(in_dockers_words)?;
    for option in OPTIONS {
        let Some(values) = matches.get_many::<String>(option.flag) else { continue };
        let values: Vec<&str> = values.map(String::as_str).collect();
        let value = engine_options::read(option, &values).map_err(OptionsError::Flag)?;
        if option.flag == "config-file" {
            flags.config_file = value.as_str().map(Into::into);
        } else if option.flag == "validate" {
            flags.validate = value == Value::Bool(true);
        } else if !option.key.is_empty() {
            flags.settings.insert(option.key, value);
        }
    }
    Ok(flags)
}

fn in_dockers_words(error: clap::Error) -> OptionsError {
    if error.kind() == ErrorKind::UnknownArgument
        && let Some(ContextValue::String(arg)) = error.get(ContextKind::InvalidArg)
    {
        if !arg.starts_with('-') {
            return OptionsError::Flag(r#""engined" accepts no argument(s)."#.into());
        }
        return OptionsError::Flag(format!("unknown flag: {arg}"));
    }
    OptionsError::Usage(error)
}
