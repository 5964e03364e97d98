//! `backup`: copies a member's data, without its identity, into a directory that a new cluster can start from.

use std::{fs, io::Write as _, path::PathBuf};

use kv_offline::{StateCopy, snapshot};

use crate::CliError;

#[derive(clap::Args)]
pub(super) struct Backup {
    /// The member's data directory
    #[arg(long)]
    data_dir: PathBuf,
    /// The member's write-ahead log directory, if separate
    #[arg(long)]
    wal_dir: Option<PathBuf>,
    /// A new or empty directory for the backup
    #[arg(long)]
    backup_dir: PathBuf,
    /// Accepted for compatibility with etcdctl: a backup has no write-ahead log
    #[arg(long, hide = true)]
    backup_wal_dir: Option<PathBuf>,
    /// Include the keys and leases of the v3 API
    #[arg(long)]
    with_v3: bool,
}

pub(super) fn backup(args: &Backup) -> Result<(), CliError> {
    let target = &args.backup_dir;
    if fs::read_dir(target).is_ok_and(|mut entries| entries.next().is_some()) {
        return Err(CliError::error(format!("--backup-dir `{}` is not empty", target.display())));
    }
    let scratch =
        std::path::absolute(target)?.ancestors().find(|dir| dir.exists()).unwrap_or(target).to_owned();
    let state = StateCopy::take(&args.data_dir, args.wal_dir.as_deref(), &scratch)?;
    let omit: &[&str] = if args.with_v3 { &[] } else { &["key", "lease"] };
    let path = kv_offline::backup_file(target);
    kv_offline::seed::create(target)?;
    kv_offline::write_file(&path, |file| {
        snapshot::write(state.view(), omit, |piece, _| file.write_all(&piece))
    })?;
    if !args.with_v3 && state.view().table("key")?.next().is_some() {
        eprintln!("warning: the keys of the v3 API are not in this backup; --with-v3 includes them");
    }
    Ok(())
}
