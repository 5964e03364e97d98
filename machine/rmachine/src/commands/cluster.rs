//! `rmachine cluster`: the commands that act on a whole cluster.

mod address;
mod audit;
mod backup;
mod backups;
mod bucket;
mod bundle;
mod cert;
pub(super) mod harden;
mod leave;
mod login;
mod port;
mod power;
mod restore;
mod rm;
mod updates;
pub(super) mod user;

use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use machine_cluster::kv::Kv;
use machine_cluster::quorum::require_majority;
use machine_cluster::{cluster, join, keys, kubernetes, recover, roster, routing, turn};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_types::MachineName;

use crate::commands::force::Replacing;
use crate::commands::format::{Format, Style};
use crate::commands::status;
use crate::kubernetes_flags;
use crate::start::bring_up;
use crate::table::align;

/// Arguments of `cluster`.
#[derive(Debug, Args)]
pub(crate) struct ClusterArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Create an empty cluster and its CA; add machines with `create --cluster`
    Create(New),
    /// List clusters
    Ls(Listing),
    /// Show the health of a cluster: machines, store, units and volumes
    Status(Status),
    /// Print the details of a cluster
    Show(Name),
    /// Export a cluster's configuration as a file for `apply`
    Export(super::apply::export::Export),
    /// Print the cluster's join token
    Token(Token),
    /// Manage the people and CI jobs that may use a cluster
    User(user::User),
    /// Log in to a cluster with a user's token or the recovery key
    Login(login::Login),
    /// Delete this workstation's login to a cluster, which keeps running
    Logout(Named),
    /// Save the key with which a new workstation takes over a cluster
    RecoveryKey(login::RecoveryKey),
    /// Exchange the creator's keys for the login of an ordinary administrator
    #[command(
        override_usage = "rmachine cluster hand-over [OPTIONS] --cluster <NAME>\n       --recovery-key <FILE> <USER>"
    )]
    HandOver(login::HandOver),
    /// Show the audit log of changes, logins and denied requests
    Audit(audit::Audit),
    /// Manage application certificates for the key-value store
    Cert(cert::Cert),
    /// Manage floating addresses, which survive the loss of a machine
    Address(address::Address),
    /// Open and close ports in a cloud cluster's firewall
    Port(port::Port),
    /// Add existing machines to a cluster; local machines restart once
    Join(Join),
    /// Remove machines from their cluster; they keep running
    Leave(leave::Leave),
    /// Add Kubernetes to a cluster, or upgrade it
    Kubernetes(Kubernetes),
    /// Start all stopped machines of a cluster
    Start(power::Start),
    /// Shut down all machines of a cluster
    Stop(power::Stop),
    /// Recover a cluster that lost quorum, using one machine's data
    Recover(Recover),
    /// Save the keys, units and services of a cluster to a file
    Backup(backup::Backup),
    /// Manage the backups that managers take on a schedule
    Backups(backups::Backups),
    /// Restore a cluster from a backup
    Restore(restore::Restore),
    /// Replace all keys of a cluster, for example after a workstation is stolen
    Rotate(Rotate),
    /// Show and apply the safe settings that a cluster lacks
    Harden(harden::Harden),
    /// Manage the automatic updates of all machines of a cluster
    Updates(updates::Updates),
    /// Collect versions, status and logs for a bug report, without secrets
    SupportBundle(bundle::Bundle),
    /// Remove an empty cluster, or use --destroy to remove its machines too
    Rm(rm::Remove),
}

#[derive(Debug, Args)]
struct Name {
    /// Name of the cluster [default: the current one]
    #[arg(long = "cluster", value_name = "NAME", required = false)]
    name: MachineName,
}

#[derive(Debug, Args)]
struct Named {
    /// Name of the cluster
    #[arg(long = "cluster", value_name = "NAME")]
    name: MachineName,
}

#[derive(Debug, Args)]
struct New {
    /// Name for the cluster
    name: MachineName,
}

#[derive(Debug, Args)]
struct Listing {
    /// Print names only
    #[arg(long, short)]
    quiet: bool,
    #[command(flatten)]
    format: Format,
}

#[derive(Debug, Args)]
struct Status {
    #[command(flatten)]
    cluster: Name,
    #[command(flatten)]
    flags: status::Flags,
}

#[derive(Debug, Args)]
struct Token {
    /// Name of the cluster [default: the current one]
    #[arg(long = "cluster", value_name = "NAME", required = false)]
    name: MachineName,
    /// Print the token for managers instead of workers
    #[arg(long)]
    manager: bool,
    /// Create a new token; the old one becomes invalid
    #[arg(long, requires = "name")]
    rotate: bool,
}

#[derive(Debug, Args)]
struct Join {
    /// Name of the cluster [default: the current one]
    #[arg(long = "cluster", value_name = "NAME", required = false)]
    name: MachineName,
    /// Names of machines
    #[arg(required = true, value_name = "MACHINE")]
    machines: Vec<MachineName>,
    /// Address that other members use to reach the machine: public, private or IPv4.
    /// Applies to machines that are not on the cluster's virtual switch. The default is
    /// public, except in a cluster's own network, beside members that use private
    /// addresses at EC2, and for Kubernetes behind NAT
    #[arg(long, value_name = "ADDRESS")]
    cluster_address: Option<routing::PeerAddress>,
    /// Role of the machines: manager or worker [default: previous role, or manager]
    #[arg(long)]
    role: Option<fleet_join::MemberRole>,
}

#[derive(Debug, Args)]
struct Kubernetes {
    /// Name of the cluster [default: the current one]
    #[arg(long = "cluster", value_name = "NAME", required = false)]
    name: MachineName,
    /// Seconds to wait for each step on a machine
    #[arg(long, default_value_t = kubernetes::setup::STEP_TIMEOUT.as_secs(), value_name = "SECONDS")]
    timeout: u64,
    #[command(flatten)]
    flags: kubernetes_flags::Flags,
}

#[derive(Debug, Args)]
struct Recover {
    /// Name of the cluster
    #[arg(long = "cluster", value_name = "NAME")]
    name: MachineName,
    /// Manager whose data to use [default: the running one with the newest data]
    #[arg(long, value_name = "MACHINE")]
    from: Option<MachineName>,
    #[command(flatten)]
    planned: Replacing,
}

#[derive(Debug, Args)]
struct Rotate {
    /// Name of the cluster
    #[arg(long = "cluster", value_name = "NAME")]
    name: MachineName,
    /// Seconds to wait for the machines to complete each step
    #[arg(long, default_value_t = kubernetes::setup::STEP_TIMEOUT.as_secs(), value_name = "SECONDS")]
    timeout: u64,
    /// New public key to encrypt uploaded backups for, from `backups keygen`
    #[arg(long, value_name = "KEY")]
    recipient: Option<String>,
    #[command(flatten)]
    planned: Replacing,
}

impl Action {
    /// Returns the cluster's name and the command's name, if this command must hold the cluster's lock for as long as
    /// it runs.
    fn exclusive(&self) -> Option<(&MachineName, &'static str)> {
        match self {
            Self::Join(args) => Some((&args.name, "cluster join")),
            Self::Kubernetes(args) => Some((&args.name, "cluster kubernetes")),
            Self::Recover(args) if !args.planned.consent().is_dry_run => {
                Some((&args.name, "cluster recover"))
            }
            Self::Restore(args) if !args.planned.consent().is_dry_run => {
                Some((&args.name, "cluster restore"))
            }
            _ => None,
        }
    }
}

pub(crate) fn run(context: &Context, args: &ClusterArgs) -> Result<ExitCode, Failure> {
    if let Action::Kubernetes(Kubernetes { timeout, .. }) | Action::Rotate(Rotate { timeout, .. }) =
        &args.action
        && *timeout > kubernetes::setup::STEP_TIMEOUT.as_secs()
    {
        scaled_timeout::set(Duration::from_secs(*timeout));
    }
    let exclusive = args.action.exclusive();
    let _turn = exclusive.map(|(name, command)| turn::take(context, name, command)).transpose()?;
    let _keys = exclusive.map(|(name, _)| kubernetes::borrowed::keys(context, name));
    match &args.action {
        Action::Create(args) => create(context, &args.name),
        Action::Ls(args) => list(context, args),
        Action::Status(args) => status::of_cluster(context, &args.cluster.name, &args.flags),
        Action::Show(args) => show(context, &args.name),
        Action::Export(args) => super::apply::export::run(context, args),
        Action::Token(args) => token(context, args),
        Action::User(args) => user::run(context, args),
        Action::Login(args) => login::run(context, args),
        Action::Logout(args) => login::log_out(context, &args.name),
        Action::RecoveryKey(args) => login::save_recovery_key(context, args),
        Action::HandOver(args) => login::hand_over(context, args),
        Action::Audit(args) => audit::run(context, args),
        Action::Cert(args) => cert::run(context, args),
        Action::Address(args) => address::run(context, args),
        Action::Port(args) => port::run(context, args),
        Action::Join(args) => {
            args.cluster_address.unwrap_or_default().check_count(args.machines.len())?;
            for machine in &args.machines {
                let terms = join::Terms::new(args.cluster_address, args.role);
                join::join_with(context, &args.name, machine, terms, bring_up)?;
            }
            kubernetes::setup::add_nodes(context, &args.name, &args.machines)?;
            crate::volumes::lost::restore_on_new_machines(context, &args.name);
            Ok(ExitCode::SUCCESS)
        }
        Action::Kubernetes(args) => {
            let limit = Duration::from_secs(args.timeout);
            kubernetes::setup::warn_if_crowded(context, &args.name);
            kubernetes::setup::install(context, &args.name, &args.flags.request()?, limit)?;
            Ok(ExitCode::SUCCESS)
        }
        Action::Leave(args) => leave::run(context, args),
        Action::Start(args) => power::start(context, args),
        Action::Stop(args) => power::stop(context, args),
        Action::Recover(args) => {
            let consent = args.planned.consent();
            let code = recover::recover_from(context, &args.name, args.from.as_ref(), consent, bring_up)?;
            if !consent.is_dry_run {
                crate::volumes::after_loss::report(context, &args.name);
            }
            Ok(code)
        }
        Action::Backup(args) => backup::backup(context, args),
        Action::Backups(args) => backups::run(context, args),
        Action::Restore(args) => restore::run(context, args),
        Action::Rotate(args) => {
            let limit = Duration::from_secs(args.timeout);
            let recipient = args.recipient.as_deref();
            machine_cluster::rotation::rotate_with(
                context,
                &args.name,
                args.planned.consent(),
                limit,
                recipient,
            )?;
            Ok(ExitCode::SUCCESS)
        }
        Action::Harden(args) => harden::run(context, args),
        Action::Updates(args) => updates::run(context, args),
        Action::SupportBundle(args) => bundle::run(context, args),
        Action::Rm(args) => rm::run(context, args),
    }
}

fn create(context: &Context, name: &MachineName) -> Result<ExitCode, Failure> {
    let _lock = cluster::lock(context, name)?;
    if cluster::find(context, name)?.is_some() {
        return Err(Failure::new(format!("cluster `{name}` already exists"))
            .hint(format!("add machines with `rmachine create --cluster {name} …`")));
    }
    keys::cluster_keys(context, name)?;
    cluster::save(context, &cluster::new(name))?;
    eprintln!("hint: create its machines with `rmachine create --cluster {name} …`");
    Ok(ExitCode::SUCCESS)
}

fn list(context: &Context, args: &Listing) -> Result<ExitCode, Failure> {
    if !args.quiet {
        cluster::all(context)?.iter().for_each(|cluster| roster::sync(context, &cluster.name));
    }
    let clusters = cluster::all(context)?;
    match args.format.style() {
        Style::Json => {
            say!("{}", serde_json::to_string_pretty(&clusters).expect("clusters are plain JSON"));
        }
        Style::Table if args.quiet => clusters.iter().for_each(|cluster| say!("{}", cluster.name)),
        Style::Table => {
            let mut lines = vec![["NAME", "MACHINES", "NETWORK", "DISCOVERY"].map(str::to_owned).to_vec()];
            lines.extend(clusters.iter().map(|cluster| {
                let discovery = if cluster.discovery.is_empty() { "-" } else { &cluster.discovery };
                vec![
                    cluster.name.to_string(),
                    cluster.members.len().to_string(),
                    if routing::Network::of(cluster).assigns_addresses() {
                        format!("{}/24", cluster.network)
                    } else {
                        "routed".to_owned()
                    },
                    discovery.to_owned(),
                ]
            }));
            put!("{}", align(&lines));
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn show(context: &Context, name: &MachineName) -> Result<ExitCode, Failure> {
    roster::sync(context, name);
    let cluster = cluster::load(context, name)?;
    say!("{}", serde_json::to_string_pretty(&cluster).expect("a cluster is plain JSON"));
    Ok(ExitCode::SUCCESS)
}

/// Prints a join token. fleet stores the tokens, and any client with the cluster's keys may read them.
fn token(context: &Context, args: &Token) -> Result<ExitCode, Failure> {
    require_majority(context, &cluster::load(context, &args.name)?)?;
    let kv = Kv::of(context, &args.name)?;
    let role = if args.manager { "manager" } else { "worker" };
    let answer = if args.rotate {
        kv.post_to_fleet(&format!("/join/tokens/{role}/rotate"))?
    } else {
        kv.fleet("/join/tokens")?
    };
    let token = answer[role].as_str().ok_or_else(|| Failure::new("the fleet gave no token"))?;
    say!("{token}");
    Ok(ExitCode::SUCCESS)
}
