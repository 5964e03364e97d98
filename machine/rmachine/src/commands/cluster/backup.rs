//! `rmachine cluster backup`: saves a cluster's store to a file.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use machine_cluster::quorum::{no_majority, observe};
use machine_cluster::{backup, cluster, kubernetes, moved};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_types::MachineName;

/// Flags of `cluster backup`.
#[derive(Debug, Args)]
pub(super) struct Backup {
    /// Name of the cluster
    name: MachineName,
    /// File to write
    file: PathBuf,
}

pub(super) fn backup(context: &Context, Backup { name, file }: &Backup) -> Result<ExitCode, Failure> {
    moved::follow_cluster(context, name);
    let observation = observe(context, &cluster::load(context, name)?)?;
    let (source, revision) = observation.newest().ok_or_else(|| no_majority(&observation.quorum))?;
    if !observation.quorum.has_majority() {
        eprintln!("warning: {}: the backup may lack the latest writes", observation.quorum);
    }
    backup::save(context, name, &Machine::load(context, source)?, file)?;
    eprintln!("saved revision {revision} of cluster `{name}` to {}", file.display());
    kubernetes::backup::save(context, name, file)?;
    eprintln!(
        "hint: keep a copy of {} too: swarm secrets can be read only with its CA key",
        context.store.cluster(name).display()
    );
    Ok(ExitCode::SUCCESS)
}
