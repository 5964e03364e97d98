//! Invalid command lines: their messages and exit codes.
//!
//! docker-machine exits with 1 where other programs exit with 2, and scripts look for its exact messages about names.

use std::process::ExitCode;

use clap::error::{ContextKind, ContextValue, ErrorKind};

use crate::guide::SYNONYMS;

const NO_NAME: &str = "Error: No machine name specified";

/// Prints why the arguments are invalid, or the requested help. `command` is the definition that parsed them.
pub(crate) fn report(mut error: clap::Error, command: &mut clap::Command) -> ExitCode {
    command_guide::explain(&mut error, crate::command(), SYNONYMS);
    let error = &error;
    match (error.kind(), sentence(error)) {
        (ErrorKind::DisplayVersion, _) => {
            say!("{}", crate::version::line());
            ExitCode::SUCCESS
        }
        (ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand, _) => {
            let help = error.render().to_string();
            // If the program was run without arguments, its help is the normal output. If a command lacks its
            // subcommand, the help is printed as an error.
            if is_of_the_program(&help) {
                put!("{help}");
                return ExitCode::SUCCESS;
            }
            eprint!("{help}");
            ExitCode::FAILURE
        }
        // Global flags or variables were given without a command. docker-machine prints its help in this case.
        (ErrorKind::MissingSubcommand, _) if is_of_the_program(&usage(error)) => {
            put!("{}", crate::command().render_help());
            ExitCode::SUCCESS
        }
        // For a missing argument, docker-machine prints its help before the message. For the other errors, it prints
        // only the message.
        (ErrorKind::MissingRequiredArgument, Some(sentence)) => {
            // For `create`, print the full help, which includes the flags of the selected driver.
            let create = if sentence == NO_NAME { command.find_subcommand_mut("create") } else { None };
            let help = create.map_or_else(|| usage(error), |create| create.render_help().to_string());
            eprintln!("{}\n\n{sentence}", help.trim_end());
            ExitCode::FAILURE
        }
        (_, Some(sentence)) => {
            eprintln!("{sentence}\nhint: {}", usage(error));
            ExitCode::FAILURE
        }
        _ => {
            // Nothing can be done if the message cannot be printed.
            let _ = error.print();
            if error.use_stderr() { ExitCode::FAILURE } else { ExitCode::SUCCESS }
        }
    }
}

/// Returns whether a help text is for the program itself rather than for a subcommand. This works whatever name the
/// program is installed under.
fn is_of_the_program(help: &str) -> bool {
    let usage = help.lines().next().unwrap_or_default().trim_start_matches("Usage:").trim();
    usage.split(' ').nth(1).is_some_and(|word| word.starts_with(['[', '<']))
}

/// Returns docker-machine's message for too few or too many names.
fn sentence(error: &clap::Error) -> Option<&'static str> {
    let usage = usage(error);
    let lacks_flag = matches!(error.get(ContextKind::InvalidArg), Some(ContextValue::Strings(missing)) if missing.iter().all(|name| name.starts_with('-')));
    match error.kind() {
        ErrorKind::MissingRequiredArgument if lacks_flag => None,
        ErrorKind::MissingRequiredArgument if usage.contains(" create ") => Some(NO_NAME),
        ErrorKind::MissingRequiredArgument if usage.contains(" rm ") => {
            Some("Error: Expected to get one or more machine names as arguments")
        }
        ErrorKind::UnknownArgument if !is_flag(error) && usage.ends_with("[NAME]") => {
            Some("Error: Expected one machine name as an argument")
        }
        ErrorKind::UnknownArgument if !is_flag(error) => Some("Error: Too many arguments given"),
        _ => None,
    }
}

fn usage(error: &clap::Error) -> String {
    error.get(ContextKind::Usage).map(|usage| usage.to_string().trim().to_owned()).unwrap_or_default()
}

fn is_flag(error: &clap::Error) -> bool {
    matches!(error.get(ContextKind::InvalidArg), Some(ContextValue::String(word)) if word.starts_with('-'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn help_of_the_program_is_distinguished_from_that_of_a_command() {
        for (usage, is) in [
            ("Usage: rmachine [OPTIONS] <COMMAND>", true),
            ("Usage: docker-machine [OPTIONS] <COMMAND>", true),
            ("Usage: rmachine image <COMMAND>", false),
        ] {
            assert_eq!(is_of_the_program(usage), is, "{usage}");
        }
    }
}
