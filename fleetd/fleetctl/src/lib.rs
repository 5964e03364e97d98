//! fleet's command line: submit units to a cluster, start and stop them, see where they are and why.
//!
//! Each command is a file in `commands`; every command talks to a single fleetd through `fleet-client`, over its unix
//! socket, over mutual TLS, or through ssh.

#[macro_use]
extern crate quiet_stdout;

mod cli;
mod client;
mod commands;
mod completion;
mod error;
mod first_result;
mod go_flags;
mod guide;
mod machines;
mod rollout;
mod settling;
mod table;
mod tunnel;
mod unit_args;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _};

use cli::{Action, Cli};
use error::CliError;

/// The definition of the command line, for help, man pages and completions.
#[must_use]
pub fn command() -> clap::Command {
    command_guide::guided(Cli::command(), guide::GROUPS, guide::EXAMPLES)
}

/// Rewrites the commands in a message to match how this user invokes fleetctl. For example, `fleetctl why web` becomes
/// `rmachine fleetctl why web` on a workstation.
fn typed(message: &str) -> String {
    command_guide::as_called("fleetctl", message)
}

/// Runs one command.
pub fn run(args: Vec<OsString>) -> ExitCode {
    if let Some(code) = tunnel::answer(&args) {
        return ExitCode::from(code);
    }
    if args.get(1).is_some_and(|first| first == command_guide::complete::COMMAND) {
        let words: Vec<String> = args[2..].iter().map(|word| word.to_string_lossy().into_owned()).collect();
        return completion::run(&words);
    }
    let args = asking_for_help(go_flags::translated(args, command()));
    let cli = match command().try_get_matches_from(args).and_then(|matches| Cli::from_arg_matches(&matches)) {
        Ok(cli) => cli,
        Err(mut error) => {
            command_guide::explain(&mut error, command(), guide::SYNONYMS);
            let _ = error.print();
            return ExitCode::from(u8::from(error.use_stderr()) * 2);
        }
    };
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("error: could not start: {error}");
            return ExitCode::FAILURE;
        }
    };
    match runtime.block_on(dispatch(cli)) {
        Ok(code) => ExitCode::from(code),
        Err(failure) => {
            eprintln!("{}{}", failure.label(), typed(&failure.to_string()));
            if let Some(hint) = failure.hint() {
                eprintln!("hint: {}", typed(hint));
            }
            ExitCode::from(failure.code())
        }
    }
}

/// Treats no arguments, `-h` and `--help` as `help`, and `-v` as `version`.
fn asking_for_help(mut args: Vec<OsString>) -> Vec<OsString> {
    match args.get(1).and_then(|first| first.to_str()) {
        None if args.len() < 2 => args.push("help".into()),
        Some("-h" | "--help") if args.len() == 2 => args[1] = "help".into(),
        Some("-v") => {
            args.truncate(1);
            args.push("version".into());
        }
        _ => {}
    }
    args
}

async fn dispatch(mut cli: Cli) -> Result<u8, CliError> {
    if matches!(cli.action, Action::Secret(_)) {
        cli.global.request_timeout = cli.global.request_timeout.max(commands::secret::REQUEST_SECONDS);
    }
    let client = client::from_flags(&cli.global)?;
    let json = cli.global.format == cli::Format::Json;
    match cli.action {
        Action::Autoscale(args) => commands::autoscale::run(&client, &args, json).await,
        Action::Cat(args) => commands::cat::run(&client, &args).await,
        Action::Destroy(args) => commands::change::destroy(&client, &args).await,
        Action::Discover(args) => commands::membership::discover(&args).await,
        Action::Drain(args) => commands::drain::run(&client, &args.machine, true).await,
        Action::Undrain(args) => commands::drain::run(&client, &args.machine, false).await,
        Action::Events(args) => commands::events::run(&client, &args, json).await,
        Action::CreateKey { file } => commands::membership::create_key(&file),
        Action::FdForward(args) => commands::fd_forward::run(&args).await,
        Action::Init(args) => commands::membership::init(&args),
        Action::Join(args) => commands::membership::join(&args).await,
        Action::Leave(args) => commands::membership::leave(&client, &args).await,
        Action::ListMembers => commands::membership::list(&client, json).await,
        Action::Remove(args) => commands::membership::remove(&client, &args).await,
        Action::Token(args) => commands::membership::token(&client, &args).await,
        Action::Journal(args) => commands::journal::journal(&client, &args).await,
        Action::Status(args) => commands::journal::status(&client, &args).await,
        Action::ListMachines(args) => commands::list::machines(&client, &args, json).await,
        Action::ListUnitFiles(args) => commands::list::unit_files(&client, &args, json).await,
        Action::ListUnits(args) => commands::list::units(&client, &args, json).await,
        Action::Submit(args) => commands::change::submit(&client, &args).await,
        Action::Load(args) => commands::change::load(&client, &args).await,
        Action::Start(args) => commands::change::start(&client, &args).await,
        Action::Stop(args) => commands::change::stop(&client, &args).await,
        Action::Unload(args) => commands::change::unload(&client, &args).await,
        Action::Restart(args) => commands::change::restart(&client, &args).await,
        Action::Scale(args) => commands::scale::run(&client, &args).await,
        Action::Ssh(args) => commands::ssh::run(&client, &cli.global, &args).await,
        Action::Update(args) => commands::update::run(&client, &args).await,
        Action::Verify(args) => commands::verify::run(&args),
        Action::Version => {
            say!("fleetctl version {}", env!("CARGO_PKG_VERSION"));
            Ok(0)
        }
        Action::Secret(args) => commands::secret::run(&client, &args).await,
        Action::Why(args) => commands::why::run(&client, &args, json).await,
    }
}
