//! `rmachine cluster login`: trades a user's token for a credential and the cluster's machines.

use std::process::ExitCode;

use clap::Args;
use machine_cluster::users::{self, Token};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::known;
use machine_types::MachineName;

/// Flags of `cluster login`.
#[derive(Debug, Args)]
pub(super) struct Login {
    /// Token from `cluster user add`
    #[arg(env = "RMACHINE_TOKEN", hide_env_values = true)]
    token: String,
    /// Name for the cluster on this workstation [default: the name in the token]
    #[arg(long)]
    name: Option<MachineName>,
    /// Replace a saved credential that belongs to another user or a previous CA
    #[arg(long, short)]
    force: bool,
}

pub(super) fn run(context: &Context, args: &Login) -> Result<ExitCode, Failure> {
    // The token is parsed here, because clap would print it in an error message.
    let token = args.token.parse::<Token>().map_err(|reason| Failure::new(reason).code(Failure::MISUSED))?;
    let name = args.name.clone().map_or_else(|| known(&token.cluster), Ok)?;
    let user = users::log_in(context, &name, &token, args.force)?;
    eprintln!("logged in to cluster `{name}` as `{}`, with the role `{}`", user.name, user.role);
    eprintln!("hint: see its machines with `rmachine ls`, and point Docker to one with `rmachine use NAME`");
    Ok(ExitCode::SUCCESS)
}
