//! The program `swarm`, which has classic swarm's commands. It serves one Docker endpoint for all engines that are
//! listed at a discovery URL. The list may include Docker's own engines. Clusters do not need this program, because
//! their managers serve the same endpoint.
//!
//! The tests are in `tests/swarm-tests`.

mod discovery;
mod engines;
mod join;
mod listen;
mod manage;
mod tls;

use std::ffi::OsString;
use std::process::ExitCode;

use anyhow::Result;
use clap::{CommandFactory as _, Parser, Subcommand};
use tokio::signal::unix::{SignalKind, signal};
use tracing::Level;

/// One Docker endpoint for the engines that are listed at a discovery URL
#[derive(Parser)]
#[command(name = "swarm", version, max_term_width = 80)]
struct Cli {
    /// Minimum level of messages to log
    #[arg(long, short, default_value = "info", value_name = "LEVEL")]
    log_level: Level,
    /// The same as --log-level debug
    #[arg(long)]
    debug: bool,
    #[command(flatten)]
    tokens: discovery::Tokens,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Create and print a discovery token
    #[command(alias = "c")]
    Create,
    /// List the engines registered at a discovery URL
    #[command(alias = "l")]
    List(discovery::Url),
    /// Register an engine at a discovery URL, until Ctrl-C
    #[command(alias = "j")]
    Join(join::Join),
    /// Serve one Docker API for all registered engines, until Ctrl-C
    #[command(alias = "m")]
    Manage(Box<manage::Manage>),
}

/// The definition of the command line, for help, man pages and completions.
#[must_use]
pub fn command() -> clap::Command {
    Cli::command()
}

/// Runs the program with these arguments, the first of which is its name.
pub fn run(args: Vec<OsString>) -> ExitCode {
    let cli = Cli::parse_from(args);
    let level = if cli.debug { Level::DEBUG } else { cli.log_level };
    let _ = tracing_subscriber::fmt()
        .with_writer(std::io::stderr)
        .with_ansi(false)
        .with_max_level(level)
        .try_init();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    if let Err(error) = runtime.map_err(Into::into).and_then(|runtime| runtime.block_on(execute(cli))) {
        eprintln!("error: {error:#}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

async fn execute(Cli { tokens, command, .. }: Cli) -> Result<()> {
    let lines = match command {
        Command::Create => vec![tokens.create().await?],
        Command::List(url) => tokens.open(&url)?.entries().await?,
        Command::Join(join) => return until_signal(join.run(&tokens)).await,
        Command::Manage(manage) => return until_signal(manage.run(&tokens)).await,
    };
    lines.iter().for_each(|line| quiet_stdout::write(format!("{line}\n").as_bytes()));
    Ok(())
}

async fn until_signal(work: impl Future<Output = Result<()>>) -> Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        outcome = work => outcome,
        _ = terminate.recv() => Ok(()),
        _ = tokio::signal::ctrl_c() => Ok(()),
    }
}
