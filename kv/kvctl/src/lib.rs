//! `kvctl` implements the commands and output of etcdctl v3, and works with both `kvd` and etcd. It behaves the same
//! when it is invoked as `etcdctl`.
//!
//! `ETCDCTL_API=2` selects the commands for the v2 API.
//!
//! Each family of commands has its own module. `output` and `json` print replies, and `error` defines errors and exit
//! codes.

#[macro_use]
extern crate quiet_stdout;

mod check;
mod cluster;
mod error;
mod flags;
mod guide;
mod hold;
mod json;
mod keys;
mod lease;
mod migrate;
mod mirror;
mod output;
mod password;
mod snapshot;
mod txn;
mod users;
mod v2;
mod watch;
mod words;

use std::{ffi::OsString, process::ExitCode};

use clap::CommandFactory as _;

pub(crate) use error::CliError;
use flags::{Args, Command, Snapshot};
use output::{Format, Output};

/// Returns the command line, for help, man pages and completions.
#[must_use]
pub fn command() -> clap::Command {
    command_guide::guided(Args::command(), guide::GROUPS, guide::EXAMPLES)
}

/// Runs `kvctl` with these arguments.
pub fn run(args: Vec<OsString>) -> ExitCode {
    if args.get(1).is_some_and(|first| first == command_guide::complete::COMMAND) {
        let words: Vec<String> = args[2..].iter().map(|word| word.to_string_lossy().into_owned()).collect();
        let answer = command_guide::complete::answer(command(), &words, |_| None);
        put!("{}", answer.text());
        return ExitCode::from(answer.code());
    }
    if std::env::var_os("ETCDCTL_API").is_some_and(|version| version == "2") {
        return v2::run(args);
    }
    let args = match Args::read(args) {
        Ok(args) => args,
        Err(mut error) => {
            command_guide::explain(&mut error, command(), guide::SYNONYMS);
            return flags::ended(&error);
        }
    };
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("Error: {error}");
            return ExitCode::FAILURE;
        }
    };
    let plain = args.cacert.is_none();
    match runtime.block_on(perform(args)) {
        Ok(code) => code,
        Err(CliError { code, text, hint }) => {
            eprintln!("Error: {text}");
            let hint = hint.unwrap_or_default();
            if !hint.is_empty() {
                eprintln!("hint: {hint}");
            }
            // hyper exposes this failure only as text.
            if plain && [&text, &hint].iter().any(|message| message.contains("connection error")) {
                eprintln!(
                    "hint: a server that wants TLS hangs up; `--cacert`, `--cert` and `--key` name the files"
                );
            }
            ExitCode::from(code)
        }
    }
}

async fn perform(args: Args) -> Result<ExitCode, CliError> {
    if let Command::Version { args: _ } = args.command {
        say!("etcdctl version: {}\nAPI version: 3.5", kv_api::ETCD_VERSION);
        return Ok(ExitCode::SUCCESS);
    }
    let out = Output { format: Format::parse(&args.write_out)?, hex: args.hex };
    if let Command::Snapshot(command @ (Snapshot::Status { .. } | Snapshot::Restore(_))) = &args.command {
        return snapshot::offline(command, out).await;
    }
    if let Command::Migrate(command) = &args.command {
        return migrate::migrate(command);
    }
    let session = args.session().await?;
    match args.command {
        Command::Put(command) => keys::put(&session, out, command).await,
        Command::Get(command) => keys::get(&session, out, command).await,
        Command::Del(command) => keys::del(&session, out, command).await,
        Command::Watch(command) => watch::watch(&session, out, command).await,
        Command::Compaction { args, physical } => keys::compact(&session, &args, physical).await,
        Command::Txn { args, interactive } => txn::txn(&session, out, &args, interactive).await,
        Command::Lease(command) => lease::lease(&session, out, command).await,
        Command::Member(command) => cluster::member(&session, out, command).await,
        Command::Endpoint(command) => cluster::endpoint(&session, out, command).await,
        Command::Alarm(command) => cluster::alarm(&session, out, command).await,
        Command::Defrag { data_dir: Some(_), .. } => Err(CliError::arguments(
            "only kvd rewrites its files: start it with --bootstrap-defrag-threshold-megabytes=1",
        )),
        Command::Defrag { cluster, .. } => cluster::defrag(&session, cluster).await,
        Command::MoveLeader { args } => cluster::move_leader(&session, &args).await,
        Command::Snapshot(Snapshot::Save { args }) => snapshot::save(&session, &args).await,
        Command::Lock { name, ttl, exec } => hold::lock(&session, out, name.as_deref(), ttl, &exec).await,
        Command::Elect { args, listen } => hold::elect(&session, out, &args, listen).await,
        Command::Auth(command) => users::auth(&session, out, command).await,
        Command::User(command) => users::user(&session, out, command).await,
        Command::Role(command) => users::role(&session, out, command).await,
        Command::MakeMirror(command) => mirror::make_mirror(&session, command).await,
        Command::Check(command) => check::check(&session, command).await,
        Command::Version { .. } | Command::Snapshot(_) | Command::Migrate(_) => Ok(ExitCode::SUCCESS),
    }
}
