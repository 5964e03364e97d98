//! `rmachine cluster cert`: manages certificates that give applications access to one key prefix of a cluster's store.

mod issue;
mod renew;

use std::process::ExitCode;

use clap::{Args, Subcommand};
use machine_cluster::applications::{Applications, Record, State};
use machine_cluster::quorum::{no_majority, require_majority};
use machine_cluster::{cluster, moved};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_types::MachineName;

use super::user::{date, print_table};
use crate::commands::format::Format;

const COLUMNS: [&str; 5] = ["Name", "Prefix", "Serial", "Expires", "State"];

/// Arguments of `cluster cert`.
#[derive(Debug, Args)]
pub(super) struct Cert {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Issue a certificate for access to one key prefix
    #[command(
        override_usage = "rmachine cluster cert issue [OPTIONS] --cluster <NAME> --prefix <PREFIX>\n       <NAME>"
    )]
    Issue(issue::Issue),
    /// Replace a certificate in its swarm secret, and revoke the old one
    ///
    /// The secret keeps its name. Each service that uses it is updated twice.
    Renew(renew::Renew),
    /// List the certificates of applications
    Ls {
        /// Name of the cluster [default: the current one]
        #[arg(long, value_name = "NAME", required = false)]
        cluster: MachineName,
        #[command(flatten)]
        format: Format,
    },
    /// Revoke certificates, and close the connections that use them
    Revoke {
        /// Name of the cluster
        #[arg(long, value_name = "NAME")]
        cluster: MachineName,
        /// Application name (revokes all its certificates) or certificate serial number
        #[arg(value_name = "NAME|SERIAL")]
        which: String,
    },
}

pub(super) fn run(context: &Context, Cert { action }: &Cert) -> Result<ExitCode, Failure> {
    let (Action::Issue(issue::Issue { cluster, .. })
    | Action::Renew(renew::Renew { cluster, .. })
    | Action::Ls { cluster, .. }
    | Action::Revoke { cluster, .. }) = action;
    moved::follow_cluster(context, cluster);
    let observation = require_majority(context, &cluster::load(context, cluster)?)?;
    // Prefer the leader, because a member that is cut off may have the newest revision too.
    let leader = observation.statuses.iter().find(|(_, status)| Some(status.id) == observation.leader());
    let member = leader.map(|(name, _)| name).or(observation.newest().map(|(name, _)| name));
    let member = member.ok_or_else(|| no_majority(&observation.quorum))?;
    let applications = Applications::new(context, cluster, member);
    match action {
        Action::Issue(args) => issue::issue(&applications, &observation, args)?,
        Action::Renew(args) => renew::renew(&applications, &observation, args)?,
        Action::Ls { format, .. } => list(&applications, format.is_json())?,
        Action::Revoke { which, .. } => revoke(&applications, which)?,
    }
    Ok(ExitCode::SUCCESS)
}

fn list(applications: &Applications<'_>, as_json: bool) -> Result<(), Failure> {
    let rows = applications.list()?.into_iter().map(|(Record { name, prefix, issued, .. }, state)| {
        [name, prefix, issued.serial, date(issued.valid_until), state.as_str().to_owned()]
    });
    print_table(COLUMNS, rows, as_json);
    Ok(())
}

fn revoke(applications: &Applications<'_>, which: &str) -> Result<(), Failure> {
    let mut chosen = applications.list()?;
    chosen.retain(|(record, _)| record.name == which || record.issued.serial.eq_ignore_ascii_case(which));
    if chosen.is_empty() {
        let cluster = applications.cluster;
        return Err(Failure::new(format!(
            "cluster `{cluster}` has no application or serial number `{which}`"
        ))
        .hint(format!("see `rmachine cluster cert ls --cluster {cluster}`")));
    }
    for (record, state) in chosen {
        if state != State::Revoked {
            applications.revoke(&record.issued)?;
        }
        eprintln!("certificate {} of `{}` is revoked", record.issued.serial, record.name);
    }
    Ok(())
}
