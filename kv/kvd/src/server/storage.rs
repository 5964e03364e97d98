//! What the storage flags mean for the log and the state.

use std::io;

use kv_core::View;
use kv_raft::{Options, Tuning, image};
use kv_store::Store;

use crate::{Config, flags::StorageFlags};

/// Entries that are being applied must not be purged.
const MIN_KEPT_ENTRIES: u64 = 100;

fn positive<T: Default + PartialOrd>(value: Option<T>) -> Option<T> {
    value.filter(|value| *value > T::default())
}

pub(super) fn options(config: &Config) -> Options {
    let (flags, default) = (&config.storage, Options::default());
    Options {
        heartbeat: config.heartbeat,
        election: config.election,
        flush_interval: positive(flags.backend_batch_interval).unwrap_or(default.flush_interval),
        kept_entries: positive(flags.snapshot_catchup_entries)
            .unwrap_or(default.kept_entries)
            .max(MIN_KEPT_ENTRIES),
        purge_step: positive(flags.snapshot_count).unwrap_or(default.purge_step).min(u32::MAX.into()),
        ..default
    }
}

pub(super) fn tuning(flags: &StorageFlags) -> Tuning {
    let count = |value: Option<i64>| usize::try_from(positive(value)?).ok();
    let mut tuning = Tuning::default();
    tuning.max_unstored = count(flags.backend_batch_limit).unwrap_or(tuning.max_unstored);
    tuning.sweep_step = count(flags.compaction_batch_limit).unwrap_or(tuning.sweep_step);
    tuning.sweep_interval = positive(flags.compaction_sleep_interval).unwrap_or(tuning.sweep_interval);
    tuning.slow_apply = positive(flags.warning_apply_duration).unwrap_or(tuning.slow_apply);
    tuning
}

/// Replaces the state's file by a copy without unused pages, if the flags call for it. Returns whether it did.
pub(super) fn defragment(flags: &StorageFlags, store: &dyn Store, view: &View) -> io::Result<bool> {
    let Some(megabytes) = positive(flags.bootstrap_defrag_threshold_megabytes) else { return Ok(false) };
    let before = store.size();
    let unused = before.saturating_sub(view.live_bytes().unsigned_abs());
    if unused >> 20 < megabytes {
        tracing::info!(unused, "Skipping defragmentation");
        return Ok(false);
    }
    let copy = store.begin().and_then(|mut copy| {
        image::pieces(view)?.try_for_each(|piece| copy.add(image::pairs(piece?)?))?;
        copy.finish()
    });
    // A full disk is no reason not to serve.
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
    use crate::flags::Flags;

    #[test]
    fn flags_reach_the_node_and_zero_means_the_default() {
        let line = "kvd --backend-batch-interval=7s --backend-batch-limit=0 --snapshot-count=9 \
                    --experimental-snapshot-catchup-entries=1 --experimental-compaction-batch-limit=3 \
                    --compaction-sleep-interval=2s";
        let config = Config::new(Flags::read(line.split(' ').map(Into::into).collect()).expect("known"))
            .expect("valid");
        let (options, tuning) = (options(&config), tuning(&config.storage));
        assert_eq!((options.flush_interval.as_secs(), options.purge_step, options.kept_entries), (7, 9, 100));
        assert_eq!((tuning.sweep_step, tuning.sweep_interval.as_secs()), (3, 2));
        assert_eq!(tuning.max_unstored, Tuning::default().max_unstored);
    }
}
