//! `rmachine cluster address`: manages floating addresses, each of which is held by one manager at a time.

use std::net::Ipv4Addr;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use machine_cluster::kv::Kv;
use machine_cluster::quorum::require_majority;
use machine_cluster::{addresses, cluster, moved};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_types::MachineName;
use serde_json::json;

use crate::commands::format::Format;
use crate::table::align;

/// Arguments of `cluster address`.
#[derive(Debug, Args)]
pub(super) struct Address {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Give a cluster a floating address
    Add {
        /// Name of the cluster [default: the current one]
        #[arg(long, value_name = "NAME", required = false)]
        cluster: MachineName,
        /// Unused IPv4 address on the managers' network, outside the DHCP range
        address: Ipv4Addr,
    },
    /// List floating addresses and the machines that hold them
    Ls {
        /// Name of the cluster [default: the current one]
        #[arg(long, value_name = "NAME", required = false)]
        cluster: MachineName,
        #[command(flatten)]
        format: Format,
    },
    /// Remove a floating address
    Rm {
        /// Name of the cluster [default: the current one]
        #[arg(long, value_name = "NAME", required = false)]
        cluster: MachineName,
        /// Floating address to remove
        address: Ipv4Addr,
    },
}

pub(super) fn run(context: &Context, Address { action }: &Address) -> Result<ExitCode, Failure> {
    let (Action::Add { cluster, .. } | Action::Ls { cluster, .. } | Action::Rm { cluster, .. }) = action;
    moved::follow_cluster(context, cluster);
    let record = cluster::load(context, cluster)?;
    let mut kv = Kv::of(context, cluster)?;
    if !matches!(action, Action::Ls { .. }) {
        let observation = require_majority(context, &record)?;
        kv.retain(|machine| observation.statuses.contains_key(machine));
    }
    match action {
        Action::Add { address, .. } => {
            let holder = addresses::add(context, &kv, *address)?;
            eprintln!("{address} is held by `{holder}`");
        }
        Action::Ls { format, .. } => list(&kv, format.is_json())?,
        Action::Rm { address, .. } => addresses::remove(context, &kv, *address)?,
    }
    Ok(ExitCode::SUCCESS)
}

fn list(kv: &Kv, as_json: bool) -> Result<(), Failure> {
    let all = addresses::list(kv, |_| true)?;
    if as_json {
        say!("{:#}", json!(all));
        return Ok(());
    }
    let cell = |text: Option<String>| text.unwrap_or_else(|| "-".into());
    let mut lines = vec![["ADDRESS", "HOLDER", "PROBLEM"].map(str::to_owned).to_vec()];
    lines.extend(all.into_iter().map(|it| vec![it.address.to_string(), cell(it.holder), cell(it.problem)]));
    put!("{}", align(&lines));
    Ok(())
}
