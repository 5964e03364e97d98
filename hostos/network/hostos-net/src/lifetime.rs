//! Computes when a DHCPv4 or DHCPv6 lease must be renewed, and when it expires. It does no I/O.

use std::time::{Duration, Instant};

/// The minimum lease time, so that a server that grants very short leases cannot cause a flood of requests.
const SHORTEST_LEASE: Duration = Duration::from_secs(20);
const SHORTEST_RENEWAL: Duration = Duration::from_secs(2);
/// The maximum lease time, which means "infinite" in both protocols. Larger values, which a damaged lease file may
/// hold, are reduced to it.
const LONGEST_LEASE: Duration = Duration::from_secs(u32::MAX as u64);

#[derive(Clone, Copy, Debug)]
pub(crate) struct Lifetime {
    /// The time from which the client requests an extension from the lease's server.
    pub(crate) renew: Instant,
    /// The time from which the client requests an extension from any server.
    pub(crate) rebind: Instant,
    pub(crate) end: Instant,
}

impl Lifetime {
    /// Computes a lease's deadlines. `renew`, `rebind` and `valid` are the durations that the server granted, and `age`
    /// is the time that has passed since then. If `renew` or `rebind` is zero, the client's default is used.
    pub(crate) fn new(
        renew: Duration,
        rebind: Duration,
        valid: Duration,
        age: Duration,
        now: Instant,
    ) -> Self {
        let valid = valid.clamp(SHORTEST_LEASE, LONGEST_LEASE);
        let or = |given: Duration, usual| if given.is_zero() || given >= valid { usual } else { given };
        let rebind = or(rebind, valid / 8 * 7).max(SHORTEST_RENEWAL);
        let renew = or(renew, valid / 2).clamp(SHORTEST_RENEWAL, rebind);
        let at = |time: Duration| now + time.saturating_sub(age);
        Self { renew: at(renew), rebind: at(rebind), end: at(valid) }
    }
}
