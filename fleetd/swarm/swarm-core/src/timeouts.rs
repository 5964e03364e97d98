//! Derives a cluster's timeouts from one setting, the heartbeat period of `docker swarm update --dispatcher-heartbeat`.
//!
//! A machine's own settings can only lengthen these timeouts.

use std::time::Duration;

/// The limits of a machine's lease. A shorter lease would not outlast an election in the store. Docker accepts any
/// period, so a period outside these limits is not an error.
const SHORTEST_LEASE: Duration = Duration::from_secs(5);
const LONGEST_LEASE: Duration = Duration::from_secs(60);
/// The grace period that applies with the default heartbeat period.
const DEFAULT_GRACE: Duration = Duration::from_secs(2);
/// As in Docker, each extra second of the heartbeat period lets a node be silent for three more seconds.
const MISSED_HEARTBEATS: u32 = 3;

/// The timeouts of all machines of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Timeouts {
    /// The TTL of each machine's lease. A machine's units move when the lease expires.
    pub lease: Duration,
    /// The time between the expiry of a machine's lease and the replacement of its tasks.
    pub grace: Duration,
    /// How long a request to the store may take.
    pub request: Duration,
}

impl Timeouts {
    /// Returns the timeouts for a heartbeat period in nanoseconds. A period that is not positive means the default.
    #[must_use]
    pub fn of(heartbeat_period: i64) -> Self {
        let period = if heartbeat_period > 0 {
            Duration::from_nanos(heartbeat_period.unsigned_abs())
        } else {
            SHORTEST_LEASE
        };
        let lease = Duration::from_secs(period.as_secs()).clamp(SHORTEST_LEASE, LONGEST_LEASE);
        let allowed = period * MISSED_HEARTBEATS + SHORTEST_LEASE + DEFAULT_GRACE;
        let grace = allowed.saturating_sub(SHORTEST_LEASE * MISSED_HEARTBEATS + lease);
        Self { lease, grace, request: lease / 2 }
    }
}

#[test]
fn a_node_is_down_after_three_periods_less_eight_seconds_whatever_its_lease() {
    for (period, lease, down) in
        [(-1, 5, 7), (0, 5, 7), (1, 5, 5), (5, 5, 7), (30, 30, 82), (3600, 60, 10_792)]
    {
        let timeouts = Timeouts::of(period * swarm_api::SECOND);
        assert_eq!(
            (timeouts.lease.as_secs(), (timeouts.lease + timeouts.grace).as_secs()),
            (lease, down),
            "{period}"
        );
    }
    assert_eq!(Timeouts::of(i64::MAX).request, Duration::from_secs(30));
}
