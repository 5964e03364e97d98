//! `rmachine cluster login` trades a user's token for a credential and the cluster's machines, and `cluster logout`
//! deletes them again.

use std::process::ExitCode;

use clap::Args;
use machine_cluster::users::{self, Token};
use machine_cluster::{cluster, keys, roster};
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

/// Deletes a login. A storage path that has the cluster's own keys is refused, because they may be the only ones.
pub(super) fn log_out(context: &Context, name: &MachineName) -> Result<ExitCode, Failure> {
    cluster::reject_newer(context, name)?;
    if !keys::is_login(&context.store.cluster(name)) {
        cluster::load(context, name)?;
        return Err(Failure::new(format!(
            "this storage path has no login to cluster `{name}`: it has the cluster's own keys, which may be the only ones"
        ))
        .hint(format!(
            "to replace them with a login, have another administrator run `rmachine cluster rotate {name}`, and run \
             `rmachine cluster login -f TOKEN`; `rmachine cluster rm --destroy {name}` deletes the cluster"
        )));
    }
    roster::log_out(context, name)?;
    eprintln!("note: this workstation has logged out of cluster `{name}`, which keeps running");
    Ok(ExitCode::SUCCESS)
}
