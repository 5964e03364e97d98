//! etcdctl's messages and exit codes for invalid command lines.

use std::process::ExitCode;

use clap::error::{ContextKind, ContextValue, Error, ErrorKind};

/// The commands whose arguments clap counts, each with etcdctl's message for a wrong number of arguments.
const COUNTED: [(&str, &str); 17] = [
    (" auth enable", "auth enable command does not accept any arguments"),
    (" auth disable", "auth disable command does not accept any arguments"),
    (" auth status", "auth status command does not accept any arguments"),
    (" user add", "user add command requires user name as its argument"),
    (" user delete", "user delete command requires user name as its argument"),
    (" user get", "user get command requires user name as its argument"),
    (" user list", "user list command requires no arguments"),
    (" user passwd", "user passwd command requires user name as its argument"),
    (" user grant-role", "user grant command requires user name and role name as its argument"),
    (" user revoke-role", "user revoke-role requires user name and role name as its argument"),
    (" role add", "role add command requires role name as its argument"),
    (" role delete", "role delete command requires role name as its argument"),
    (" role get", "role get command requires role name as its argument"),
    (" role list", "role list command requires no arguments"),
    (" role grant-permission", GRANT),
    (" role revoke-permission", REVOKE),
    (" lock", "lock takes a lock name argument and an optional command to execute"),
];
pub(crate) const GRANT: &str =
    "role grant command requires role name, permission type, and key [endkey] as its argument";
pub(crate) const REVOKE: &str =
    "role revoke-permission command requires role name and key [endkey] as its argument";

/// Reports a command-line error or prints the requested help, and returns the exit code.
pub(crate) fn ended(error: &Error) -> ExitCode {
    let text = |kind: ContextKind| match error.get(kind) {
        Some(ContextValue::String(text)) => text.clone(),
        _ => String::new(),
    };
    let argument = text(ContextKind::InvalidArg);
    let flag = argument.split([' ', '=', '[']).next().unwrap_or_default();
    let message = match error.kind() {
        ErrorKind::DisplayHelp => {
            let _ = error.print();
            return ExitCode::SUCCESS;
        }
        // A command group without a subcommand prints its list of subcommands.
        ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand | ErrorKind::MissingSubcommand => {
            put!("{}", error.render());
            return ExitCode::SUCCESS;
        }
        ErrorKind::UnknownArgument if flag.starts_with("--") => format!("unknown flag: {flag}"),
        ErrorKind::UnknownArgument if flag.starts_with('-') => {
            format!("unknown shorthand flag: '{}' in {flag}", flag.chars().nth(1).unwrap_or('-'))
        }
        ErrorKind::InvalidSubcommand => {
            format!("unknown command {:?} for \"etcdctl\"", text(ContextKind::InvalidSubcommand))
        }
        ErrorKind::InvalidValue | ErrorKind::ValueValidation
            if text(ContextKind::InvalidValue).is_empty() =>
        {
            format!("flag needs an argument: {flag}")
        }
        ErrorKind::InvalidValue | ErrorKind::ValueValidation => {
            let value = text(ContextKind::InvalidValue);
            let cause = std::error::Error::source(error);
            let cause = cause.map(|cause| format!(": {cause}")).unwrap_or_default();
            format!("invalid argument {value:?} for {flag:?} flag{cause}")
        }
        ErrorKind::MissingRequiredArgument | ErrorKind::UnknownArgument => {
            let usage = match error.get(ContextKind::Usage) {
                Some(ContextValue::StyledStr(usage)) => usage.to_string(),
                _ => String::new(),
            };
            match COUNTED.iter().find(|(command, _)| usage.contains(command)) {
                Some((_, message)) => eprintln!("Error: {message}"),
                None => eprint!("{}", error.render()),
            }
            return ExitCode::from(128);
        }
        _ => {
            eprint!("{}", error.render());
            return ExitCode::FAILURE;
        }
    };
    eprintln!("Error: {message}\nRun '{} --help' for usage.", command_guide::called_as("kvctl"));
    if let Some(ContextValue::StyledStrs(tips)) = error.get(ContextKind::Suggested) {
        tips.iter().for_each(|tip| eprintln!("hint: {tip}"));
    }
    ExitCode::FAILURE
}
