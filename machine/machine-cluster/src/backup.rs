//! Saves a snapshot of one store member. This needs neither a quorum nor a client on the member's machine.

use std::path::Path;

use anyhow::Context as _;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_types::MachineName;

use crate::backups::file::BackupFile;
use crate::kv::Kv;
use crate::users::recovery_key;

/// Writes a snapshot of the member on `machine` to `file`, which is replaced atomically.
pub fn save(context: &Context, cluster: &MachineName, machine: &Machine, file: &Path) -> Result<(), Failure> {
    check_destination(file)?;
    Kv::call_member(context, cluster, machine, async |client| {
        backup_store::snapshot::save(client, file, |_| Ok(())).await.context("could not save it")
    })
}

/// Fails if no backup may ever replace `file`.
pub fn check_destination(file: &Path) -> Result<(), Failure> {
    if file.metadata().is_ok_and(|found| !found.is_file()) {
        return Err(Failure::new(format!("{} is not a regular file", file.display()))
            .hint("name the file to write, or `-` for standard output"));
    }
    if recovery_key::is_at(file) {
        return Err(Failure::new(format!("{} is a cluster's recovery key", file.display()))
            .hint("choose another file"));
    }
    Ok(())
}

/// Saves a whole backup of a cluster whose last manager is about to go, in `kept-backups/` of the storage path.
pub(crate) fn save_last_copy(
    context: &Context,
    cluster: &MachineName,
    manager: &MachineName,
) -> Result<(), Failure> {
    let machine = Machine::load(context, manager)?;
    let directory = context.store.root().join("kept-backups");
    context.store.make_dir(&directory)?;
    let file = directory.join(format!("{cluster}-{}.db", time::OffsetDateTime::now_utc().unix_timestamp()));
    let mut backup = BackupFile::take(context, cluster, &machine)?;
    let keys = backup.add_keys(context, cluster, &machine);
    machine_store::write_atomic(&file, &backup.encode(), 0o600)?;
    keys?;
    eprintln!(
        "hint: the store's data is saved; in a new cluster, `rmachine cluster restore --cluster {cluster} {}` brings it back",
        file.display()
    );
    Ok(())
}
