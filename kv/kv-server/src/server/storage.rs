//! Applies the storage flags to the log and the state.

use std::{io, path::Path, sync::Arc, time::Duration};

use kv_config::{Config, flags::StorageFlags};
use kv_core::View;
use kv_raft::{LogStore, Machine, Options, Tuning, image};
use kv_store::{OpenError, RedbStore, Store};
use kv_wal::{Disk, RealDisk};

use super::{ServerError, retained::Retaining, unsynced::Unsynced};

/// The maximum size of the state file's cache. It holds the tree's inner pages, and the kernel caches the rest.
const CACHE_BYTES: usize = 24 << 20;
/// The interval between flushes of the state in a nearly idle cluster. Such a cluster writes about once a second, and a
/// flush costs more than the write.
const QUIET_INTERVAL: Duration = Duration::from_secs(5);
/// The minimum number of retained log entries. This margin keeps purges away from the entries that are being applied.
const MIN_KEPT_ENTRIES: u64 = 100;

fn positive<T: Default + PartialOrd>(value: Option<T>) -> Option<T> {
    value.filter(|value| *value > T::default())
}

/// Returns the disk for the log, configured by the storage flags.
pub(super) fn disk(flags: &StorageFlags, dir: &Path) -> io::Result<Arc<dyn Disk>> {
    let mut disk: Arc<dyn Disk> = Arc::new(RealDisk::new(dir)?);
    if flags.unsafe_no_fsync {
        tracing::warn!("--unsafe-no-fsync: a power cut loses acknowledged writes, and may damage the log");
        disk = Arc::new(Unsynced { inner: disk });
    }
    if let Some(max_files) = flags.max_wals {
        disk = Arc::new(Retaining { disk, dir: dir.into(), max_files });
    }
    Ok(disk)
}

/// Opens the state. Fails if it is damaged or does not match the log.
pub(super) fn open_state(dir: &Path, log: &LogStore) -> Result<(Arc<RedbStore>, Machine), ServerError> {
    let unusable = |problem: &str| {
        ServerError::StateContent(io::Error::other(format!(
            "`{}` {problem}. In a cluster, replace this member: `member remove`, `member add`, and start it with an \
             empty data directory. If it is the only one, restore a backup with `kvctl snapshot restore`",
            dir.join("state.redb").display()
        )))
    };
    let store = Arc::new(RedbStore::open(dir, CACHE_BYTES).map_err(|error| match &error {
        OpenError::Open { source, .. } if error.is_damage() => unusable(&format!("is damaged ({source})")),
        _ => ServerError::State(error),
    })?);
    let machine = Machine::open(store.clone()).map_err(|error| unusable(&format!("is damaged ({error})")))?;
    if !machine.is_continued_by(log) {
        return Err(unusable(
            "was deleted, emptied or replaced by an older copy, and the log does not reach back to it",
        ));
    }
    Ok((store, machine))
}

/// Refuses to start the only member of a cluster if it has lost its log. Call this when the log is empty: if the state
/// already lists members, the log must have been lost. A member of a larger cluster passes this check, because its
/// peers will reject it instead.
pub(super) fn refuse_lost_log(view: &View, wal_dir: &Path) -> Result<(), ServerError> {
    if view.members().map_err(ServerError::StateContent)?.len() != 1 {
        return Ok(());
    }
    Err(ServerError::LogContent(io::Error::other(format!(
        "`{}` is empty, but this member has run before. Give it the --wal-dir that it had. If the log is lost, \
         --force-new-cluster continues without the last seconds of writes",
        wal_dir.display()
    ))))
}

pub(super) fn options(config: &Config) -> Options {
    let flags = &config.storage;
    let default = Options::default();
    Options {
        heartbeat: config.heartbeat,
        election: config.election,
        // As in etcd: long enough to outlast an election.
        request_timeout: default.request_timeout.max(Duration::from_secs(5) + config.election * 2),
        flush_interval: positive(flags.backend_batch_interval).unwrap_or(default.flush_interval),
        kept_entries: positive(flags.snapshot_catchup_entries)
            .unwrap_or(default.kept_entries)
            .max(MIN_KEPT_ENTRIES),
        purge_step: positive(flags.snapshot_count).unwrap_or(default.purge_step).min(u32::MAX.into()),
        ..default
    }
}

pub(super) fn tuning(config: &Config) -> Tuning {
    let flags = &config.storage;
    let count = |value: Option<i64>| usize::try_from(positive(value)?).ok();
    let mut tuning = Tuning::default();
    tuning.max_unstored = count(flags.backend_batch_limit).unwrap_or(tuning.max_unstored);
    tuning.quiet_interval = positive(flags.backend_batch_interval).unwrap_or(QUIET_INTERVAL);
    tuning.sweep_step = count(flags.compaction_batch_limit).unwrap_or(tuning.sweep_step);
    tuning.sweep_interval = positive(flags.compaction_sleep_interval).unwrap_or(tuning.sweep_interval);
    tuning.slow_apply = positive(flags.warning_apply_duration).unwrap_or(tuning.slow_apply);
    tuning.pre_vote = config.pre_vote;
    tuning
}

/// If the flags request defragmentation, replaces the state file with a copy that has no unused pages. Returns whether
/// the file was replaced.
pub(super) fn defragment(flags: &StorageFlags, store: &dyn Store, view: &View) -> io::Result<bool> {
    let Some(megabytes) = positive(flags.bootstrap_defrag_threshold_megabytes) else { return Ok(false) };
    let before = store.size();
    let unused = before.saturating_sub(view.live_bytes().unsigned_abs());
    if unused >> 20 < megabytes {
        tracing::info!(unused, "Skipping defragmentation");
        return Ok(false);
    }
    let copy = store.begin().and_then(|mut copy| {
        image::each_piece(view, &mut |piece| copy.add(image::pairs(piece)?))?;
        copy.finish()
    });
    // The member can still serve if the disk has no room for the copy.
    let Ok(copy) = copy.inspect_err(|error| tracing::warn!(%error, "could not defragment")) else {
        return Ok(false);
    };
    store.replace(copy)?;
    tracing::info!(before, after = store.size(), "finished defragmenting");
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kv_config::flags::Flags;

    #[test]
    fn flags_reach_the_node_and_zero_means_the_default() {
        let line = "kvd --backend-batch-interval=7s --backend-batch-limit=0 --snapshot-count=9 \
                    --experimental-snapshot-catchup-entries=1 --experimental-compaction-batch-limit=3 \
                    --compaction-sleep-interval=2s";
        let config = Config::new(Flags::read(line.split(' ').map(Into::into).collect()).expect("known"))
            .expect("valid");
        let options = options(&config);
        let tuning = tuning(&config);
        assert_eq!((options.flush_interval.as_secs(), options.purge_step, options.kept_entries), (7, 9, 100));
        assert_eq!((tuning.sweep_step, tuning.sweep_interval.as_secs()), (3, 2));
        assert_eq!(tuning.max_unstored, Tuning::default().max_unstored);
    }
}
