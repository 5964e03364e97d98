//! The daemon that turns each machine of a cluster into a Kubernetes node. On a manager, it also runs the control
//! plane.
//!
//! Kubernetes' programs are units of the host, and outlive kubed. kubed issues their certificates, starts them, and
//! upgrades them in order (`daemon`). Nodes coordinate through kv (`store`), and fetch secret or large data from a
//! manager's kubed (`peer`). The decisions are made in `kube-core`.

mod cadvisor;
mod certificates;
mod claims;
mod daemon;
mod emulation;
mod files;
mod forwarder;
mod history;
mod images;
mod install;
mod member;
mod network;
mod nodes;
mod peer;
mod pods;
mod programs;
mod rotate;
mod status;
mod store;
mod tasks;
mod units;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{CommandFactory as _, Parser};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

/// Run Kubernetes on a machine of a cluster
#[derive(Parser)]
#[command(name = "kubed", version)]
enum Command {
    /// Install or upgrade Kubernetes on a manager; reads JSON from standard input
    Install,
    /// Join the managers' Kubernetes cluster as a node
    Join,
    /// Run the daemon, as kubernetes.service does
    Run,
    /// Print this node's state as JSON, with what is not ready and why
    Status,
    /// Stop Kubernetes on this machine and delete its pods, keys and programs
    Remove,
    #[command(hide = true)]
    Rotate {
        #[arg(long)]
        encryption_key: bool,
    },
    #[command(hide = true)]
    RewriteSecrets,
    #[command(hide = true)]
    WithTimerSlack { program: OsString, arguments: Vec<OsString> },
    #[command(hide = true)]
    WithContainerdLink { program: OsString, arguments: Vec<OsString> },
}

/// The definition of the command line, for help, man pages and completions.
#[must_use]
pub fn command() -> clap::Command {
    Command::command()
}

/// Runs the program.
pub fn run(args: Vec<OsString>) -> ExitCode {
    match Command::try_parse_from(args).map(start) {
        Ok(Ok(())) => ExitCode::SUCCESS,
        Ok(Err(error)) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
        Err(usage) => {
            let _ = usage.print();
            ExitCode::from(u8::from(usage.use_stderr()) * 2)
        }
    }
}

fn start(command: Command) -> anyhow::Result<()> {
    anyhow::ensure!(nix::unistd::geteuid().is_root(), "kubed needs root: run it with sudo");
    connection_limit::raise_descriptor_limit();
    let filter = std::env::var("RUST_LOG").ok().and_then(|wanted| wanted.parse::<Targets>().ok());
    let filter = filter.unwrap_or_else(|| Targets::new().with_default(LevelFilter::INFO));
    let writer = tracing_subscriber::fmt::layer().with_writer(std::io::stderr).with_ansi(false);
    let _ = tracing_subscriber::registry().with(writer).with(filter).try_init();
    let work: kube_client::BoxFuture<'_, anyhow::Result<()>> = match command {
        Command::Install => Box::pin(install::install()),
        Command::Join => Box::pin(install::join()),
        Command::Run => Box::pin(daemon::run()),
        Command::Status => Box::pin(status::print()),
        Command::Remove => Box::pin(install::remove()),
        Command::Rotate { encryption_key } => Box::pin(rotate::rotate(encryption_key)),
        Command::RewriteSecrets => Box::pin(rotate::rewrite_secrets()),
        Command::WithTimerSlack { program, arguments } => return emulation::exec(&program, &arguments),
        Command::WithContainerdLink { program, arguments } => return cadvisor::exec(&program, &arguments),
    };
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let outcome = runtime.block_on(work);
    runtime.shutdown_background();
    outcome
}
