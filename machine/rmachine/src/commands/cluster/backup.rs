//! `rmachine cluster backup`: saves a cluster's store to a file.

use std::io::{self, IsTerminal as _, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use machine_cluster::backups::file::BackupFile;
use machine_cluster::quorum::{no_majority, observe};
use machine_cluster::{backup, cluster, moved};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_types::MachineName;

/// Flags of `cluster backup`.
#[derive(Debug, Args)]
pub(super) struct Backup {
    /// Name of the cluster [default: the current one]
    #[arg(long = "cluster", value_name = "NAME", required = false)]
    name: MachineName,
    /// File to write, or - for standard output
    file: PathBuf,
    /// Replace the file even if it is not a backup of this cluster
    #[arg(long)]
    overwrite: bool,
    /// Leave out the keys that decrypt the secrets of the swarm and of Kubernetes
    #[arg(long)]
    without_keys: bool,
}

pub(super) fn backup(context: &Context, args: &Backup) -> Result<ExitCode, Failure> {
    let Backup { name, file, .. } = args;
    let is_piped = file.as_os_str() == "-";
    if is_piped && io::stdout().is_terminal() {
        return Err(
            Failure::new("a backup is not written to a terminal").hint("name a file, or redirect the output")
        );
    }
    if !is_piped {
        backup::check_destination(file)?;
    }
    moved::follow_cluster(context, name);
    let observation = observe(context, &cluster::load(context, name)?)?;
    let (source, revision) = observation.newest().ok_or_else(|| no_majority(&observation.quorum))?;
    if !observation.quorum.has_majority() {
        eprintln!("warning: {}: the backup may lack the latest writes", observation.quorum);
    }
    let machine = Machine::load(context, source)?;
    let mut backup = BackupFile::take(context, name, &machine)?;
    // A backup that lacks a key is better than none, so this failure is reported last.
    let keys = if args.without_keys { Ok(()) } else { backup.add_keys(context, name, &machine) };
    let has_keys = backup.has_keys();
    if is_piped {
        let mut output = io::stdout().lock();
        output
            .write_all(&backup.encode())
            .and_then(|()| output.flush())
            .map_err(|error| Failure::because("could not write the backup to standard output", &error))?;
    } else {
        if !args.overwrite {
            backup.check_may_replace(context, file)?;
        }
        backup.write_side_files(context, name, file)?;
        machine_store::write_atomic(file, &backup.encode(), 0o600)?;
        eprintln!("saved revision {revision} of cluster `{name}` to {}", file.display());
    }
    if has_keys {
        eprintln!("hint: keep the backup secret: it holds the keys of the cluster's secrets");
    }
    keys.map(|()| ExitCode::SUCCESS)
}
