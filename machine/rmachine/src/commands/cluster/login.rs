//! `rmachine cluster login` trades a user's token for a credential and the cluster's machines, and `cluster logout`
//! deletes them again. `cluster recovery-key` and `cluster hand-over` free a cluster from its creator's workstation.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use machine_cluster::users::{self, NewUser, Role, Token, recovery_key};
use machine_cluster::{cluster, keys, roster, rotation};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::known;
use machine_control::planner::Consent;
use machine_types::MachineName;

/// Flags of `cluster login`.
#[derive(Debug, Args)]
pub(super) struct Login {
    /// Token from `cluster user add`
    #[arg(env = "RMACHINE_TOKEN", hide_env_values = true, required_unless_present = "recovery_key")]
    token: Option<String>,
    /// Use a file from `cluster recovery-key` instead of a token
    #[arg(long, value_name = "FILE", conflicts_with = "force")]
    recovery_key: Option<PathBuf>,
    /// Address of a present manager, if those in the recovery key are gone
    #[arg(long, value_name = "HOST", requires = "recovery_key")]
    manager: Option<String>,
    /// Name for the cluster on this workstation [default: the name in the token]
    #[arg(long)]
    name: Option<MachineName>,
    /// Replace a saved credential that belongs to another user or a previous CA
    #[arg(long, short)]
    force: bool,
}

/// Flags of `cluster recovery-key`.
#[derive(Debug, Args)]
pub(super) struct RecoveryKey {
    /// Name of the cluster
    #[arg(long = "cluster", value_name = "NAME")]
    name: MachineName,
    /// File to write; it gives full access to the cluster
    file: PathBuf,
}

/// Flags of `cluster hand-over`.
#[derive(Debug, Args)]
pub(super) struct HandOver {
    /// Name of the cluster
    #[arg(long = "cluster", value_name = "NAME")]
    name: MachineName,
    /// Name of the new administrator that this workstation becomes
    user: String,
    /// File to write the cluster's recovery key to
    #[arg(long, value_name = "FILE")]
    recovery_key: PathBuf,
    /// Do not prompt for confirmation
    #[arg(long, short, alias = "force", short_alias = 'f')]
    yes: bool,
}

pub(super) fn save_recovery_key(context: &Context, args: &RecoveryKey) -> Result<ExitCode, Failure> {
    recovery_key::save(context, &args.name, &args.file)?;
    print_advice(&args.file);
    Ok(ExitCode::SUCCESS)
}

pub(super) fn hand_over(context: &Context, args: &HandOver) -> Result<ExitCode, Failure> {
    let user = NewUser::new(&args.user, Role::Admin);
    rotation::hand_over(
        context,
        &args.name,
        &user,
        &args.recovery_key,
        Consent::new(args.yes, false).answer,
    )?;
    eprintln!("`{}` is an ordinary administrator of cluster `{}` now", user.name, args.name);
    print_advice(&args.recovery_key);
    Ok(ExitCode::SUCCESS)
}

fn print_advice(file: &std::path::Path) {
    eprintln!(
        "hint: keep {} secret and away from this workstation; `rmachine cluster login --recovery-key FILE` uses it, \
         until the cluster's keys are rotated",
        file.display()
    );
}

pub(super) fn run(context: &Context, args: &Login) -> Result<ExitCode, Failure> {
    if let Some(file) = &args.recovery_key {
        // A token in the environment may be meant for other commands.
        if args.token.is_some() && args.token != std::env::var("RMACHINE_TOKEN").ok() {
            return Err(Failure::new("name either a token or `--recovery-key`").code(Failure::MISUSED));
        }
        let key = recovery_key::RecoveryKey::read(file)?;
        let name = args.name.as_ref().unwrap_or(&key.cluster);
        recovery_key::log_in(context, name, &key, args.manager.as_deref())?;
        eprintln!("this storage path has the keys of cluster `{name}` now");
        eprintln!("hint: look at the cluster with `rmachine status --cluster {name}`");
        return Ok(ExitCode::SUCCESS);
    }
    // The token is parsed here, because clap would print it in an error message.
    let token = args
        .token
        .as_deref()
        .unwrap_or_default()
        .parse::<Token>()
        .map_err(|reason| Failure::new(reason).code(Failure::MISUSED))?;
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
            "`rmachine cluster hand-over --cluster {name}` exchanges them for a login, and `rmachine cluster rm --destroy --cluster {name}` \
             deletes the cluster"
        )));
    }
    roster::log_out(context, name)?;
    eprintln!("note: this workstation has logged out of cluster `{name}`, which keeps running");
    Ok(ExitCode::SUCCESS)
}
