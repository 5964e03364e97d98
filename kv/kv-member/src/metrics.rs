//! The metrics served at /metrics. They use etcd's names wherever etcd has the same metric.
//!
//! The submodules cover gRPC calls (`calls`), the key count (`keys`), traffic between members (`peers`), the process
//! (`process`), and the state and disk (`store`).

mod activity;
mod calls;
mod keys;
mod peers;
mod process;
mod store;

use std::{
    fmt::{Display, Write as _},
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use kv_api::ErrorKind;
use kv_raft::timing::Timing;

use activity::{Activity, Checks, HttpRequests};
pub(crate) use calls::Calls;
pub use peers::Peers;
pub(crate) use peers::Traffic;

use crate::Core;

/// The upper bounds of the histogram buckets for proposal latency, in seconds.
const BOUNDS: [f64; 12] =
    [0.0005, 0.001, 0.002, 0.004, 0.008, 0.016, 0.032, 0.064, 0.128, 0.256, 0.512, 1.024];

/// Counters of one member.
pub struct Metrics {
    failed: AtomicU64,
    pending: AtomicU64,
    done: Timing,
    leaders: AtomicU64,
    /// The time at which a slow request was last logged, in seconds since 1970.
    warned: AtomicU64,
    /// Two counts of failed linearizable reads. The first counts reads that timed out before a quorum confirmed the
    /// leader. The second counts reads that failed at once.
    reads: [AtomicU64; 2],
    pub(crate) defrags: Activity,
    pub(crate) hashes: Activity,
    pub(crate) revision_hashes: Activity,
    /// The snapshots sent to clients.
    pub(crate) snapshots: Activity,
    pub(crate) promotions: AtomicU64,
    pub checks: Checks,
    pub http: HttpRequests,
    /// The numbers of successful and of failed health probes, in that order.
    health: [AtomicU64; 2],
    pub(crate) watching: Watching,
    pub(crate) calls: Calls,
    keys: keys::Count,
}

/// The metrics of the current watches.
#[derive(Default)]
pub(crate) struct Watching {
    pub(crate) streams: AtomicU64,
    pub(crate) watches: AtomicU64,
    pub(crate) behind: AtomicU64,
    pub(crate) events: AtomicU64,
    pub(crate) pending: AtomicU64,
}

impl Default for Metrics {
    fn default() -> Self {
        Self {
            failed: AtomicU64::new(0),
            pending: AtomicU64::new(0),
            done: Timing::new(&BOUNDS),
            leaders: AtomicU64::new(0),
            warned: AtomicU64::new(0),
            reads: Default::default(),
            defrags: Activity::default(),
            hashes: Activity::default(),
            revision_hashes: Activity::default(),
            snapshots: Activity::default(),
            promotions: AtomicU64::new(0),
            checks: Checks::default(),
            http: HttpRequests::default(),
            health: Default::default(),
            watching: Watching::default(),
            calls: Calls::default(),
            keys: keys::Count::default(),
        }
    }
}

/// A guard that counts a proposal as pending until it is dropped.
pub(crate) struct Pending<'m> {
    gauge: &'m AtomicU64,
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        self.gauge.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Metrics {
    /// Creates the counters. `extensive` adds the durations of gRPC calls.
    pub(crate) fn new(extensive: bool) -> Self {
        let mut metrics = Self::default();
        metrics.calls.is_timed = extensive;
        metrics
    }

    pub(crate) fn proposing(&self) -> Pending<'_> {
        self.pending.fetch_add(1, Ordering::Relaxed);
        Pending { gauge: &self.pending }
    }

    pub(crate) fn proposed(&self, took: Duration) {
        self.done.add(took);
    }

    /// Returns whether a slow-request warning may be logged now, which is true at most once a second. The limit is
    /// needed because one stalled sync makes thousands of requests slow.
    pub(crate) fn may_warn(&self) -> bool {
        let second = crate::callers::now_ms() as u64 / 1000;
        self.warned.swap(second, Ordering::Relaxed) != second
    }

    pub(crate) fn failed(&self) {
        self.failed.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn could_not_read(&self, why: ErrorKind) {
        self.reads[usize::from(why != ErrorKind::Timeout)].fetch_add(1, Ordering::Relaxed);
    }

    pub fn count_health_check(&self, good: bool) {
        self.health[usize::from(!good)].fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn saw_new_leader(&self) {
        self.leaders.fetch_add(1, Ordering::Relaxed);
    }
}

/// A page of metrics as Prometheus reads it.
#[derive(Default)]
struct Page {
    text: String,
}

impl Page {
    fn family(&mut self, name: &str, kind: &str, help: &str) {
        let _ = writeln!(self.text, "# HELP {name} {help}\n# TYPE {name} {kind}");
    }

    fn line(&mut self, name: &str, labels: &str, value: impl Display) {
        let _ = match labels {
            "" => writeln!(self.text, "{name} {value}"),
            labels => writeln!(self.text, "{name}{{{labels}}} {value}"),
        };
    }

    /// Writes a metric family with a single sample.
    fn one(&mut self, name: &str, kind: &str, help: &str, value: impl Display) {
        self.family(name, kind, help);
        self.line(name, "", value);
    }

    fn histogram(&mut self, name: &str, labels: &str, timing: &Timing) {
        self.scaled_histogram(name, labels, timing, 1.0);
    }

    /// Writes a histogram whose values in seconds are multiplied by `scale`.
    fn scaled_histogram(&mut self, name: &str, labels: &str, timing: &Timing, scale: f64) {
        let comma = if labels.is_empty() { "" } else { "," };
        let bucket = format!("{name}_bucket");
        for (bound, count) in timing.cumulative() {
            self.line(&bucket, &format!("{labels}{comma}le=\"{}\"", bound * scale), count);
        }
        let count = timing.count();
        self.line(&bucket, &format!("{labels}{comma}le=\"+Inf\""), count);
        self.line(&format!("{name}_sum"), labels, timing.seconds() * scale);
        self.line(&format!("{name}_count"), labels, count);
    }

    #[cfg(test)]
    fn text(&self) -> &str {
        &self.text
    }
}

/// Returns the text of /metrics.
pub fn text(core: &Core) -> String {
    let mut page = Page::default();
    server(core, &mut page);
    store::render(core, &mut page);
    core.metrics.checks.render(&mut page);
    core.metrics.http.render(&mut page);
    core.peers.render(core.node.id(), &mut page);
    core.metrics.calls.render(&mut page);
    process::render(&mut page);
    page.text
}

/// Renders the metrics of a process that is not a member.
pub fn of_process() -> String {
    let mut page = Page::default();
    process::render(&mut page);
    page.text
}

fn server(core: &Core, page: &mut Page) {
    let status = core.node.status();
    let leads = status.leader == Some(status.id);
    let flag = |yes: bool| u64::from(yes);
    let load = |count: &AtomicU64| count.load(Ordering::Relaxed);
    let mut gauge = |name: &str, help: &str, value: u64| page.one(name, "gauge", help, value);
    gauge("etcd_server_has_leader", "Whether or not a leader exists.", flag(core.node.has_leader()));
    gauge("etcd_server_is_leader", "Whether or not this member is a leader.", flag(leads));
    gauge("etcd_server_is_learner", "Whether or not this member is a learner.", flag(!status.is_voter));
    gauge(
        "etcd_server_proposals_committed_total",
        "The total number of consensus proposals committed.",
        status.applied_index,
    );
    gauge(
        "etcd_server_proposals_applied_total",
        "The total number of consensus proposals applied.",
        status.applied_index,
    );
    gauge(
        "etcd_server_proposals_pending",
        "The current number of pending proposals to commit.",
        load(&core.metrics.pending),
    );
    gauge(
        "etcd_server_quota_backend_bytes",
        "Current backend storage quota size in bytes.",
        core.config.quota_bytes.max(0) as u64,
    );
    let name = "etcd_server_proposals_failed_total";
    page.one(name, "counter", "The total number of failed proposals seen.", load(&core.metrics.failed));
    let name = "etcd_server_leader_changes_seen_total";
    page.one(name, "counter", "The number of leader changes seen.", load(&core.metrics.leaders));
    let name = "etcd_server_slow_apply_total";
    page.one(
        name,
        "counter",
        "Times that applying took too long.",
        load(&core.node.statistics().slow_applies),
    );
    let name = "etcd_server_learner_promote_successes";
    page.one(
        name,
        "counter",
        "Learners that were promoted through this member.",
        load(&core.metrics.promotions),
    );
    let [slow, failed] = &core.metrics.reads;
    let name = "etcd_server_slow_read_indexes_total";
    page.one(name, "counter", "The total number of timed out read index requests.", load(slow));
    let name = "etcd_server_read_indexes_failed_total";
    page.one(name, "counter", "The total number of failed read indexes seen.", load(failed));
    let [good, bad] = &core.metrics.health;
    let name = "etcd_server_health_success";
    page.one(name, "counter", "The total number of successful health checks", load(good));
    let name = "etcd_server_health_failures";
    page.one(name, "counter", "The total number of failed health checks", load(bad));
    let name = "kv_proposal_duration_seconds";
    page.family(name, "histogram", "From proposing to the reply.");
    page.histogram(name, "", &core.metrics.done);
    let named = [
        (
            "etcd_server_id",
            "Server or member ID in hexadecimal format. 1 for 'server_id' label with current ID.",
            format!("server_id=\"{:x}\"", status.id),
        ),
        (
            "etcd_cluster_version",
            "Which version is running. 1 for 'cluster_version' label with current cluster version",
            format!("cluster_version=\"{}\"", kv_api::ETCD_CLUSTER_VERSION.trim_end_matches(".0")),
        ),
        (
            "etcd_server_version",
            "Which version is running. 1 for 'server_version' label with current version.",
            format!("server_version=\"{}\"", kv_api::ETCD_VERSION),
        ),
        (
            "kvd_version",
            "Which version of kvd is running. 1 for 'version' label with current version.",
            format!("version=\"{}\"", env!("CARGO_PKG_VERSION")),
        ),
    ];
    for (name, help, label) in named {
        page.family(name, "gauge", help);
        page.line(name, &label, 1);
    }
}
