//! `rmachine cluster backup`: saves a cluster's store to a file.

use std::io::{self, IsTerminal as _, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use machine_cluster::quorum::{no_majority, observe};
use machine_cluster::{backup, cluster, keys, kubernetes, moved};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_types::MachineName;

/// Flags of `cluster backup`.
#[derive(Debug, Args)]
pub(super) struct Backup {
    /// Name of the cluster
    name: MachineName,
    /// File to write, or - for standard output
    file: PathBuf,
}

pub(super) fn backup(context: &Context, Backup { name, file }: &Backup) -> Result<ExitCode, Failure> {
    let is_piped = file.as_os_str() == "-";
    if is_piped && io::stdout().is_terminal() {
        return Err(
            Failure::new("a backup is not written to a terminal").hint("name a file, or redirect the output")
        );
    }
    moved::follow_cluster(context, name);
    let observation = observe(context, &cluster::load(context, name)?)?;
    let (source, revision) = observation.newest().ok_or_else(|| no_majority(&observation.quorum))?;
    if !observation.quorum.has_majority() {
        eprintln!("warning: {}: the backup may lack the latest writes", observation.quorum);
    }
    let machine = Machine::load(context, source)?;
    if is_piped {
        print(context, name, &machine)?;
    } else {
        backup::save(context, name, &machine, file)?;
        eprintln!("saved revision {revision} of cluster `{name}` to {}", file.display());
        kubernetes::backup::save(context, name, file)?;
    }
    let directory = context.store.cluster(name);
    if keys::is_login(&directory) && is_piped {
        eprintln!("warning: if all managers are lost, the swarm secrets in this backup cannot be read");
        eprintln!("hint: name a file, and their key is saved beside it");
    } else if keys::is_login(&directory) {
        machine_cluster::backups::data_key::save(context, name, &machine, file)
            .map_err(|failure| failure.within("the backup lacks the key of its swarm secrets"))?;
    } else {
        eprintln!(
            "hint: keep a copy of {} too: swarm secrets can be read only with its CA key",
            directory.display()
        );
    }
    Ok(ExitCode::SUCCESS)
}

/// Writes a backup to standard output. Prints nothing unless the snapshot is complete.
fn print(context: &Context, name: &MachineName, machine: &Machine) -> Result<(), Failure> {
    if kubernetes::installed(context, name)?.is_some() {
        return Err(
            Failure::new("the backup of a cluster with Kubernetes consists of two files").hint("name a file")
        );
    }
    let failed = |error: io::Error| Failure::because("could not write the backup to standard output", &error);
    let path = tempfile::NamedTempFile::new_in(context.store.cluster(name)).map_err(failed)?.into_temp_path();
    backup::save(context, name, machine, &path)?;
    let mut file = std::fs::File::open(path).map_err(failed)?;
    io::copy(&mut file, &mut io::stdout()).and_then(|_| io::stdout().flush()).map_err(failed)
}
