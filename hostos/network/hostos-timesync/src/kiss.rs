//! Handles kiss-o'-death packets (RFC 5905, section 7.4), with which servers request fewer queries or none. It does no
//! I/O.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// The minimum interval between queries after a server's first RATE.
const FIRST_INTERVAL: Duration = Duration::from_secs(64);
const MAX_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// The rate limits that servers have requested.
#[derive(Clone, Debug, Default)]
pub(crate) struct Kisses {
    limits: BTreeMap<SocketAddr, RateLimit>,
}

#[derive(Clone, Copy, Debug)]
enum RateLimit {
    /// DENY or RSTR: the server must not be queried again.
    Never,
    /// RATE: at least `length` must pass between two queries.
    Interval { length: Duration, last: Instant },
}

impl Kisses {
    /// Returns whether the server may be queried now, and if so records the query.
    pub(crate) fn may_query(&mut self, server: SocketAddr, now: Instant) -> bool {
        match self.limits.get_mut(&server) {
            None => true,
            Some(RateLimit::Never) => false,
            Some(RateLimit::Interval { length, last }) => {
                let over = now.saturating_duration_since(*last) >= *length;
                if over {
                    *last = now;
                }
                over
            }
        }
    }

    /// Records the code that a server sent instead of a time. Codes other than DENY, RSTR and RATE are ignored.
    pub(crate) fn note(&mut self, server: SocketAddr, code: [u8; 4], now: Instant) {
        let limit = match (&code, self.limits.get(&server)) {
            (b"DENY" | b"RSTR", _) => RateLimit::Never,
            (b"RATE", Some(RateLimit::Interval { length, .. })) => {
                RateLimit::Interval { length: (*length * 2).min(MAX_INTERVAL), last: now }
            }
            (b"RATE", None) => RateLimit::Interval { length: FIRST_INTERVAL, last: now },
            _ => return,
        };
        self.limits.insert(server, limit);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_is_queried_as_often_as_it_allows() {
        let server = ([192, 0, 2, 1], 123).into();
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut kisses = Kisses::default();
        assert!(kisses.may_query(server, start) && kisses.may_query(server, start));
        kisses.note(server, *b"RATE", start);
        assert!(!kisses.may_query(server, at(63)));
        assert!(kisses.may_query(server, at(64)));
        // Each further RATE doubles the interval between queries.
        kisses.note(server, *b"RATE", at(64));
        assert!(!kisses.may_query(server, at(64 + 127)));
        assert!(kisses.may_query(server, at(64 + 128)));
        kisses.note(server, *b"DENY", at(200));
        kisses.note(server, *b"RATE", at(201));
        assert!(!kisses.may_query(server, at(1_000_000)));
        // INIT means that the server has just started, and does not limit queries.
        let other = ([192, 0, 2, 2], 123).into();
        kisses.note(other, *b"INIT", start);
        assert!(kisses.may_query(other, start));
    }
}
