//! Docker's subcommands for hosts without the stock client.
//!
//! The client talks to one engine over its Unix socket (`DOCKER_HOST=unix://…` or /var/run/docker.sock) and prints what
//! the stock client prints. It covers what units and administrators need on a host, and supports neither contexts nor
//! TLS. The engine's tests compare the output of the two clients line by line.

mod auth;
mod build;
mod config;
mod context;
mod cp;
mod describe;
mod df;
mod dial;
mod display;
mod events;
mod flags;
mod format;
mod http;
mod images;
mod life;
mod line;
mod lists;
mod misuse;
mod mounts;
mod objects;
mod plugins;
mod ports;
mod prune;
mod run;
mod search;
mod spec;
mod stack_file;
mod stats;
mod streams;
mod subcommands;
mod terminal;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::{ArgMatches, Command};
use flags::Options;
use http::{CliError, Client};
use subcommands::Subcommand;
pub use subcommands::converge::converged_tasks;
pub use subcommands::stack::{CheckedStack, check_stack, stack_specs};

/// The command line, for help, man pages and completions.
pub fn command() -> Command {
    line::command(&subcommands::subcommands())
}

/// Returns the header `X-Registry-Auth` with the user's login to an image's registry. It is empty without a login.
pub fn registry_auth(image: &str) -> Result<String, String> {
    auth::header(image).map_err(|error| error.to_string())
}

/// Runs the client.
pub fn run(args: Vec<OsString>) -> ExitCode {
    let subcommands = subcommands::subcommands();
    let mut docker = line::command(&subcommands);
    if args.len() < 2 {
        quiet_stdout::put!("{}", docker.render_help());
        return ExitCode::SUCCESS;
    }
    let words: Vec<String> = args.iter().map(|arg| arg.to_string_lossy().into_owned()).collect();
    if let Some(problem) = plugins::run(&docker, &args, &words) {
        eprintln!("{problem}");
        return ExitCode::FAILURE;
    }
    match docker.try_get_matches_from_mut(args) {
        Ok(matches) => obey(&subcommands, &mut docker, &matches),
        Err(error) => complain(&mut docker, &words, &error),
    }
}

fn complain(docker: &mut Command, words: &[String], error: &clap::Error) -> ExitCode {
    match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => {
            quiet_stdout::put!("{error}");
            ExitCode::SUCCESS
        }
        // A group without a subcommand.
        ErrorKind::MissingSubcommand | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            let path = path_of(docker, words);
            let group = path.iter().try_fold(&mut *docker, |command, name| command.find_subcommand_mut(name));
            if let Some(group) = group {
                eprint!("{}", group.render_help());
            }
            ExitCode::SUCCESS
        }
        _ => {
            let path = path_of(docker, words);
            let path: Vec<&str> = path.iter().map(String::as_str).collect();
            let (text, code) = misuse::usage_words(docker, &path, error);
            eprintln!("{text}");
            ExitCode::from(code)
        }
    }
}

/// Finds the intended subcommand in a command line that failed to parse.
fn path_of(docker: &Command, words: &[String]) -> Vec<String> {
    let mut path = Vec::new();
    let mut command = docker;
    let mut rest = words.iter().skip(1);
    while let Some(word) = rest.next() {
        match command.find_subcommand(word) {
            Some(below) => {
                path.push(word.clone());
                command = below;
            }
            None if path.is_empty() && (word == "-H" || word == "--host") => drop(rest.next()),
            None if path.is_empty() && word.starts_with('-') => {}
            None => break,
        }
    }
    path
}

fn obey(subcommands: &[Subcommand], docker: &mut Command, matches: &ArgMatches) -> ExitCode {
    let mut path = Vec::new();
    let mut inner = matches;
    while let Some((name, below)) = inner.subcommand() {
        path.push(name);
        inner = below;
    }
    let Some(requested) = line::find(subcommands, &path) else {
        eprint!("{}", docker.render_help());
        return ExitCode::SUCCESS;
    };
    let subcommand = &subcommands[requested.subcommand];
    let shorts = path.iter().try_fold(&*docker, |command, name| command.find_subcommand(name));
    let shorts: Vec<(String, char)> = shorts
        .into_iter()
        .flat_map(Command::get_arguments)
        .filter_map(|arg| Some((arg.get_long()?.to_owned(), arg.get_short()?)))
        .collect();
    let options = Options::new(inner, &shorts);
    if let Some(words) = misuse::count_words(docker, &requested.path, subcommand.takes, options.args().len())
    {
        eprintln!("{words}");
        return ExitCode::from(1);
    }
    let done = Client::open(matches.get_one::<String>("host"))
        .and_then(|client| (subcommand.act)(&client, &options));
    match done {
        Ok(code) => ExitCode::from(code),
        Err(failure) => {
            let (text, code) = explain(docker, &requested.path, subcommand.name, failure);
            if !text.is_empty() {
                eprintln!("{text}");
            }
            ExitCode::from(code)
        }
    }
}

/// Returns the message and exit code that Docker's client uses for this error.
fn explain(docker: &mut Command, path: &str, subcommand: &str, failure: CliError) -> (String, u8) {
    let with_help = |text: &str| format!("docker: {text}\n\nRun 'docker {path} --help' for more information");
    match failure {
        CliError::Flag(problem) => (misuse::flag_words(docker, path, &problem), 125),
        // Only `ps` words its template errors differently.
        CliError::Template { reason, doing } if subcommand == "ps" => {
            (format!("failed to {doing} template: template: :1: {reason}"), 1)
        }
        CliError::Ended { text, code } if subcommand != "run" => (text, code),
        CliError::Usage(text) if subcommand == "create" => (with_help(&text), 125),
        failure if subcommand == "run" => (with_help(&failure.to_string()), run::exit_code(&failure)),
        failure => (failure.to_string(), 1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_sound() {
        command().debug_assert();
        for subcommand in subcommands::subcommands() {
            let path: Vec<&str> = subcommand.name.split(' ').collect();
            assert!(line::find(&subcommands::subcommands(), &path).is_some(), "{}", subcommand.name);
        }
    }

    #[test]
    fn wrong_use_is_answered_in_dockers_words() {
        for (line, expected, code) in [
            (
                "docker nonsense",
                "docker: unknown command: docker nonsense\n\nRun 'docker --help' for more information",
                1,
            ),
            (
                "docker network foo",
                "docker: unknown command: docker network foo\n\nUsage:  docker network\n\nRun 'docker network --help' for more information",
                1,
            ),
            (
                "docker ps --nope",
                "unknown flag: --nope\n\nUsage:  docker ps [OPTIONS]\n\nRun 'docker ps --help' for more information",
                125,
            ),
            (
                "docker ps -Z",
                "unknown shorthand flag: 'Z' in -Z\n\nUsage:  docker ps [OPTIONS]\n\nRun 'docker ps --help' for more information",
                125,
            ),
            (
                "docker run --name",
                "flag needs an argument: --name\n\nUsage:  docker run [OPTIONS] IMAGE [COMMAND] [ARG...]\n\nRun 'docker run --help' for more information",
                125,
            ),
        ] {
            let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
            let mut docker = command();
            let error = docker.try_get_matches_from_mut(&words).unwrap_err();
            let path = path_of(&docker, &words);
            let path: Vec<&str> = path.iter().map(String::as_str).collect();
            assert_eq!(
                misuse::usage_words(&mut docker, &path, &error),
                (expected.to_owned(), code),
                "{line}"
            );
        }
    }
}
