//! The metrics of traffic between members, under etcd's names: bytes, failures, round-trip times and active peers.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, PoisonError, RwLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use kv_raft::timing::Timing;
use serde_json::{Value, json};

use super::{Activity, Page};

/// etcd's buckets for round trips, seconds.
const BOUNDS: [f64; 16] = [
    0.0001, 0.0002, 0.0004, 0.0008, 0.0016, 0.0032, 0.0064, 0.0128, 0.0256, 0.0512, 0.1024, 0.2048, 0.4096,
    0.8192, 1.6384, 3.2768,
];
/// How long a member may send nothing before it counts as inactive. Followers hear from the leader with every
/// heartbeat.
const SILENT: Duration = Duration::from_secs(5);
/// The number of consecutive failed calls to a member after which a warning is logged, even though messages still
/// arrive from that member.
const ONE_WAY_FAILURES: u64 = 30;

/// The counters of traffic with one other member.
pub(crate) struct Traffic {
    sent: AtomicU64,
    received: AtomicU64,
    send_failures: AtomicU64,
    failures_in_a_row: AtomicU64,
    disconnects: AtomicU64,
    /// The numbers of successful and of failed snapshot transfers to the member, in that order.
    snapshots: [AtomicU64; 2],
    trips: Timing,
    appends: Appends,
    /// The time of the last message from the member, as milliseconds since `epoch`, plus one. 0 means that no message
    /// has arrived.
    heard: AtomicU64,
    /// Whether the member's silence has been logged.
    is_missed: AtomicBool,
    epoch: Instant,
}

/// The statistics of appends sent to and received from a member.
#[derive(Default)]
struct Appends {
    received: AtomicU64,
    failed: AtomicU64,
    /// Whether the last append got no response.
    lost: AtomicBool,
    latency: Mutex<Latency>,
}

/// A summary of append latencies in milliseconds, as needed by the v2 statistics.
#[derive(Default, Clone, Copy)]
struct Latency {
    count: u64,
    current: f64,
    sum: f64,
    squares: f64,
    min: f64,
    max: f64,
}

impl Latency {
    fn add(&mut self, millis: f64) {
        self.min = if self.count == 0 { millis } else { self.min.min(millis) };
        self.max = self.max.max(millis);
        self.count += 1;
        self.current = millis;
        self.sum += millis;
        self.squares += millis * millis;
    }

    fn reported(&self) -> Value {
        let count = self.count.max(1) as f64;
        let average = self.sum / count;
        let deviation = (self.squares / count - average * average).max(0.0).sqrt();
        json!({"current": self.current, "average": average, "standardDeviation": deviation,
               "minimum": self.min, "maximum": self.max})
    }
}

impl Traffic {
    fn new() -> Self {
        Self {
            sent: AtomicU64::new(0),
            received: AtomicU64::new(0),
            send_failures: AtomicU64::new(0),
            failures_in_a_row: AtomicU64::new(0),
            disconnects: AtomicU64::new(0),
            snapshots: Default::default(),
            trips: Timing::new(&BOUNDS),
            appends: Appends::default(),
            heard: AtomicU64::new(0),
            is_missed: AtomicBool::new(false),
            epoch: Instant::now(),
        }
    }

    pub(crate) fn sent(&self, bytes: usize) {
        self.sent.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(crate) fn received(&self, bytes: usize) {
        self.received.fetch_add(bytes as u64, Ordering::Relaxed);
        self.heard.store(self.epoch.elapsed().as_millis() as u64 + 1, Ordering::Relaxed);
        self.is_missed.store(false, Ordering::Relaxed);
    }

    /// Counts a failed call to the member, and returns whether to log the failure. One failure is logged each time the
    /// member falls silent. If calls keep failing although the member's own messages still arrive, that run of failures
    /// is also logged once.
    pub(crate) fn not_sent(&self) -> bool {
        self.send_failures.fetch_add(1, Ordering::Relaxed);
        let is_lost = !self.is_active() && !self.is_missed.swap(true, Ordering::Relaxed);
        let was_there = self.heard.load(Ordering::Relaxed) > 0;
        self.disconnects.fetch_add(u64::from(is_lost && was_there), Ordering::Relaxed);
        let in_a_row = self.failures_in_a_row.fetch_add(1, Ordering::Relaxed) + 1;
        is_lost || (in_a_row == ONE_WAY_FAILURES && self.is_active())
    }

    pub(crate) fn reached(&self) {
        self.failures_in_a_row.store(0, Ordering::Relaxed);
    }

    pub(crate) fn count_snapshot(&self, sent: bool) {
        self.snapshots[usize::from(!sent)].fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn round_trip(&self, took: Duration) {
        self.trips.add(took);
    }

    /// Records the duration of an append. `None` means that it got no response.
    pub(crate) fn appended(&self, took: Option<Duration>) {
        self.appends.lost.store(took.is_none(), Ordering::Relaxed);
        match took {
            Some(took) => {
                let mut latency = self.appends.latency.lock().unwrap_or_else(PoisonError::into_inner);
                latency.add(took.as_secs_f64() * 1000.0);
            }
            None => drop(self.appends.failed.fetch_add(1, Ordering::Relaxed)),
        }
    }

    pub(crate) fn was_appended(&self) {
        self.appends.received.fetch_add(1, Ordering::Relaxed);
    }

    fn latency(&self) -> Latency {
        *self.appends.latency.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn is_active(&self) -> bool {
        let heard = self.heard.load(Ordering::Relaxed);
        let silence = self.epoch.elapsed().saturating_sub(Duration::from_millis(heard.saturating_sub(1)));
        heard > 0 && silence < SILENT
    }
}

/// The metrics for each peer that this member has communicated with.
#[derive(Default)]
pub struct Peers {
    members: RwLock<BTreeMap<u64, Arc<Traffic>>>,
    pub(crate) failed_heartbeats: AtomicU64,
    pub(crate) snapshots_sent: Activity,
    pub(crate) snapshots_received: Activity,
    /// Whether a peer has refused a call because this member was removed.
    pub(crate) is_dismissed: AtomicBool,
    /// Reports callers that show that this member has lost its data.
    pub lone_start: crate::peer::LoneStart,
}

impl Peers {
    pub(crate) fn with(&self, id: u64) -> Arc<Traffic> {
        if let Some(traffic) = self.members.read().unwrap_or_else(PoisonError::into_inner).get(&id) {
            return traffic.clone();
        }
        let mut all = self.members.write().unwrap_or_else(PoisonError::into_inner);
        all.entry(id).or_insert_with(|| Arc::new(Traffic::new())).clone()
    }

    fn all(&self) -> BTreeMap<u64, Arc<Traffic>> {
        self.members.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns how many appends came in, and how many went out.
    pub(crate) fn appends(&self) -> (u64, u64) {
        self.all().values().fold((0, 0), |(received, sent), traffic| {
            (received + traffic.appends.received.load(Ordering::Relaxed), sent + traffic.latency().count)
        })
    }

    /// Returns the members that did not respond to their last append.
    pub(crate) fn lost(&self) -> Vec<u64> {
        let all = self.all().into_iter();
        all.filter(|(_, traffic)| traffic.appends.lost.load(Ordering::Relaxed)).map(|(id, _)| id).collect()
    }

    /// Returns the followers that were sent entries, in the format of v2's leader statistics.
    pub fn followers(&self) -> Value {
        let reported = self.all().into_iter().map(|(id, traffic)| {
            let latency = traffic.latency();
            let failed = traffic.appends.failed.load(Ordering::Relaxed);
            let counts = json!({"fail": failed, "success": latency.count});
            (format!("{id:x}"), json!({"latency": latency.reported(), "counts": counts}))
        });
        Value::Object(reported.collect())
    }

    pub(super) fn render(&self, own: u64, page: &mut Page) {
        let failed = self.failed_heartbeats.load(Ordering::Relaxed);
        page.one("etcd_server_heartbeat_send_failures_total", "counter", "Unanswered heartbeats.", failed);
        for (name, help, activity) in [
            ("etcd_network_snapshot_send_inflights_total", "Snapshots being sent.", &self.snapshots_sent),
            (
                "etcd_network_snapshot_receive_inflights_total",
                "Snapshots being received.",
                &self.snapshots_received,
            ),
            (
                "etcd_server_snapshot_apply_in_progress_total",
                "Snapshots being stored.",
                &self.snapshots_received,
            ),
        ] {
            page.one(name, "gauge", help, activity.running());
        }
        for (name, help, activity) in [
            ("etcd_network_snapshot_send_total_duration_seconds", "Snapshots sent.", &self.snapshots_sent),
            (
                "etcd_network_snapshot_receive_total_duration_seconds",
                "Snapshots received.",
                &self.snapshots_received,
            ),
            ("etcd_snap_db_save_total_duration_seconds", "Snapshots stored.", &self.snapshots_received),
        ] {
            page.family(name, "histogram", help);
            page.histogram(name, "", &activity.took);
        }
        let all = self.all();
        if all.is_empty() {
            return;
        }
        let both = |id: &u64| format!("Local=\"{own:x}\",Remote=\"{id:x}\"");
        let name = "etcd_network_active_peers";
        page.family(name, "gauge", "The current number of active peer connections.");
        for (id, traffic) in &all {
            page.line(name, &both(id), u64::from(traffic.is_active()));
        }
        let name = "etcd_network_disconnected_peers_total";
        page.family(name, "counter", "How often a member stopped answering.");
        for (id, traffic) in &all {
            page.line(name, &both(id), traffic.disconnects.load(Ordering::Relaxed));
        }
        let mut each = |name: &str, label: &str, help: &str, of: fn(&Traffic) -> &AtomicU64| {
            page.family(name, "counter", help);
            for (id, traffic) in &all {
                page.line(name, &format!("{label}=\"{id:x}\""), of(traffic).load(Ordering::Relaxed));
            }
        };
        each(
            "etcd_network_peer_sent_bytes_total",
            "To",
            "The total number of bytes sent to peers.",
            |traffic| &traffic.sent,
        );
        each(
            "etcd_network_peer_received_bytes_total",
            "From",
            "The total number of bytes received from peers.",
            |traffic| &traffic.received,
        );
        each(
            "etcd_network_peer_sent_failures_total",
            "To",
            "The total number of send failures from peers.",
            |traffic| &traffic.send_failures,
        );
        each("etcd_network_snapshot_send_success", "To", "Snapshots sent.", |traffic| &traffic.snapshots[0]);
        each("etcd_network_snapshot_send_failures", "To", "Snapshots not sent.", |traffic| {
            &traffic.snapshots[1]
        });
        let name = "etcd_network_peer_round_trip_time_seconds";
        page.family(name, "histogram", "Round-Trip-Time histogram between peers");
        for (id, traffic) in &all {
            page.histogram(name, &format!("To=\"{id:x}\""), &traffic.trips);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_calls_but_cannot_be_called_is_logged_once() {
        let traffic = Traffic::new();
        traffic.received(1);
        let warnings: usize = (0..100).map(|_| usize::from(traffic.not_sent())).sum();
        assert_eq!(warnings, 1);
    }

    #[test]
    fn who_was_heard_of_is_active() {
        let peers = Peers::default();
        peers.with(0xab).not_sent();
        peers.with(0xcd).received(100);
        let mut page = Page::default();
        peers.render(1, &mut page);
        for line in [
            "etcd_network_active_peers{Local=\"1\",Remote=\"ab\"} 0\n",
            "etcd_network_active_peers{Local=\"1\",Remote=\"cd\"} 1\n",
            "etcd_network_peer_sent_failures_total{To=\"ab\"} 1\n",
            "etcd_network_peer_received_bytes_total{From=\"cd\"} 100\n",
        ] {
            assert!(page.text().contains(line), "{line}");
        }
    }

    #[test]
    fn followers_are_reported_with_their_latency() {
        let peers = Peers::default();
        for millis in [1, 3] {
            peers.with(0xab).appended(Some(Duration::from_millis(millis)));
        }
        peers.with(0xab).appended(None);
        assert_eq!(peers.lost(), [0xab]);
        peers.with(0xcd).was_appended();
        assert_eq!(peers.appends(), (1, 2));
        let reported = &peers.followers()["ab"];
        assert_eq!(reported["counts"], json!({"fail": 1, "success": 2}));
        let latency = |name: &str| reported["latency"][name].as_f64().expect("a number");
        assert_eq!((latency("minimum"), latency("average"), latency("standardDeviation")), (1.0, 2.0, 1.0));
    }
}
