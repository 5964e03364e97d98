//! The metrics of keys, leases, watches and the disk. A metric that etcd 3.4 and 3.5 name differently is exported under
//! both names.

use std::sync::atomic::{AtomicU64, Ordering};

use super::Page;
use crate::Core;

fn load(count: &AtomicU64) -> u64 {
    count.load(Ordering::Relaxed)
}

pub(super) fn render(core: &Core, page: &mut Page) {
    gauges(core, page);
    counters(core, page);
    histograms(core, page);
    for (name, help, is_read) in [
        ("etcd_debugging_store_reads_total", "Reads of the first API's keys.", true),
        ("etcd_debugging_store_writes_total", "Writes of the first API's keys.", false),
    ] {
        page.family(name, "counter", help);
        for (action, count) in core.v2.by_action().filter(|(action, _)| (*action == "get") == is_read) {
            page.line(name, &format!("action=\"{action}\""), count);
        }
    }
}

fn gauges(core: &Core, page: &mut Page) {
    let view = core.node.view();
    let node = &core.node;
    let metrics = &core.metrics;
    let watching = &metrics.watching;
    let statistics = node.statistics();
    let size = "Total size of the underlying database physically allocated in bytes.";
    let in_use = "Total size of the underlying database logically in use in bytes.";
    for (name, help, value) in [
        ("mvcc_db_total_size_in_bytes", size, node.stored_bytes()),
        ("debugging_mvcc_db_total_size_in_bytes", size, node.stored_bytes()),
        ("mvcc_db_total_size_in_use_in_bytes", in_use, view.live_bytes() as u64),
        ("debugging_mvcc_keys_total", "Total number of keys.", metrics.keys.of(&view) as u64),
        ("debugging_mvcc_current_revision", "The current revision of store.", view.revision() as u64),
        ("debugging_mvcc_compact_revision", "The revision of the last compaction.", view.compacted() as u64),
        ("debugging_mvcc_db_compaction_last", "When it ended, in Unix time.", load(&statistics.last_sweep)),
        ("debugging_mvcc_total_put_size_in_bytes", "Bytes that were put.", load(&statistics.put_bytes)),
        ("debugging_mvcc_watch_stream_total", "Total number of watch streams.", load(&watching.streams)),
        ("debugging_mvcc_watcher_total", "Total number of watchers.", load(&watching.watches)),
        ("debugging_mvcc_slow_watcher_total", "Watchers that are behind.", load(&watching.behind)),
        ("debugging_mvcc_pending_events_total", "Watch responses not sent yet.", load(&watching.pending)),
        ("debugging_auth_revision", "The revision of users and roles.", view.auth().revision),
        ("debugging_store_watchers", "Watchers of the first API.", load(&core.v2.watchers)),
        ("disk_defrag_inflight", "Whether a defragmentation runs.", metrics.defrags.running().min(1)),
        ("disk_wal_write_bytes_total", "Bytes of entries written to the log.", node.log_bytes()),
    ] {
        page.one(&format!("etcd_{name}"), "gauge", help, value);
    }
    page.one(
        "kvd_disk_full",
        "gauge",
        "Whether this member's disk is nearly full.",
        u8::from(node.is_disk_full()),
    );
}

fn counters(core: &Core, page: &mut Page) {
    let applied = core.node.counts();
    let statistics = core.node.statistics();
    for (name, count) in [
        ("range", &statistics.ranges),
        ("put", &applied.puts),
        ("delete", &applied.deletes),
        ("txn", &applied.transactions),
    ] {
        let help = format!("Total number of {name}s seen by this member.");
        page.one(&format!("etcd_mvcc_{name}_total"), "counter", &help, load(count));
        page.one(&format!("etcd_debugging_mvcc_{name}_total"), "counter", &help, load(count));
    }
    for (name, help, count) in [
        ("mvcc_events", "Total number of events sent by this member.", load(&core.metrics.watching.events)),
        ("mvcc_db_compaction_keys", "Versions that compactions removed.", load(&statistics.swept)),
        ("lease_granted", "The total number of granted leases.", statistics.lease_ttls.count()),
        ("lease_renewed", "The number of renewed leases seen by the leader.", load(&core.lessor.renewed)),
        ("lease_revoked", "The total number of revoked leases.", load(&statistics.ended_leases)),
        ("server_lease_expired", "Leases that expired while this member led.", load(&core.lessor.expired)),
        ("store_expires", "Total number of expired keys of the first API.", load(&core.v2.expired)),
        ("store_watch_requests", "Watches requested of the first API.", load(&core.v2.watches)),
    ] {
        page.one(&format!("etcd_debugging_{name}_total"), "counter", help, count);
    }
}

fn histograms(core: &Core, page: &mut Page) {
    let (log, state) = core.node.disk();
    let statistics = core.node.statistics();
    let metrics = &core.metrics;
    for (name, help, timing) in [
        ("disk_wal_fsync_duration_seconds", "Writes of the log, each with its sync.", log),
        ("disk_backend_commit_duration_seconds", "Writes of the state's file.", state),
        ("disk_backend_defrag_duration_seconds", "Defragmentations.", &metrics.defrags.took),
        ("disk_backend_snapshot_duration_seconds", "Snapshots sent to clients.", &metrics.snapshots.took),
        ("mvcc_hash_duration_seconds", "Hashes of the whole state.", &metrics.hashes.took),
        ("mvcc_hash_rev_duration_seconds", "Hashes up to a revision.", &metrics.revision_hashes.took),
        ("debugging_lease_ttl_total", "Times to live of granted leases.", &statistics.lease_ttls),
        (
            "debugging_mvcc_db_compaction_pause_duration_milliseconds",
            "Steps of compactions.",
            &statistics.sweep_steps,
        ),
        (
            "debugging_mvcc_db_compaction_total_duration_milliseconds",
            "Whole compactions.",
            &statistics.sweeps,
        ),
        // The state file corresponds to etcd's snapshot file: writing it allows the log to be purged.
        ("debugging_snap_save_total_duration_seconds", "Writes of the state's file.", state),
    ] {
        let name = format!("etcd_{name}");
        page.family(&name, "histogram", help);
        page.scaled_histogram(&name, "", timing, if name.ends_with("milliseconds") { 1000.0 } else { 1.0 });
    }
}
