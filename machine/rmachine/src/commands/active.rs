//! `rmachine active`: prints the machine that DOCKER_HOST or the Docker context points to.

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use machine_control::context::Context;
use machine_control::failure::Failure;

use crate::commands::ls::{Detail, list};

/// Flags of `active`.
#[derive(Debug, Args)]
pub(crate) struct Active {
    /// Seconds to wait for machines to report their state
    #[arg(long, short_alias = 't', default_value_t = 10, value_name = "SECONDS")]
    timeout: u64,
}

pub(crate) fn run(context: &Context, args: &Active) -> Result<ExitCode, Failure> {
    let limit = Duration::from_secs(args.timeout);
    let items = list(context, &context.store.names()?, limit, Detail::State);
    if let Some(item) = items.iter().find(|item| item.active_host || item.active_swarm) {
        say!("{}", item.name);
        return Ok(ExitCode::SUCCESS);
    }
    if items.iter().any(|item| item.state == machine_types::State::Timeout) {
        return Err(
            Failure::compat("Error getting active host: timeout").hint("allow more with `--timeout SECONDS`")
        );
    }
    Err(Failure::compat("No active host found").hint("choose one with `rmachine use NAME`"))
}
