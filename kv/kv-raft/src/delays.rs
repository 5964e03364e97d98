//! Lets a follower tell a slow leader from a dead one. An election does not help if members are short of CPU time: the
//! next leader is as slow, and all clients must repeat their requests.
//!
//! A silence that ends with a message from the same leader was only a delay. For a minute after such a delay, the
//! follower tolerates a silence three times as long. A timer of its own that fires late counts too, because that is
//! the only sign of a shortage before the first election. Heartbeats that arrive on time change nothing, and neither
//! does the death of a leader. This module reads no clock.

use std::time::Duration;

use tokio::time::Instant;

const MEMORY: Duration = Duration::from_secs(60);
const MARGIN: u32 = 3;
/// The longest tolerated silence, in election timeouts. A longer silence was an outage, and is not remembered.
const MAX_ELECTIONS: u32 = 5;

/// The recent silences of this member's leaders.
#[derive(Default)]
pub(crate) struct Delays {
    /// The term and the time of the last message from a leader.
    last: Option<(u64, Instant)>,
    /// The recent silences with their ends. Each is shorter and newer than the one before it.
    longest: Vec<(Duration, Instant)>,
}

impl Delays {
    /// Records a message from the leader of `term`.
    pub(crate) fn heard(&mut self, term: u64, now: Instant, election: Duration) {
        let previous = self.last.replace((term, now));
        let Some((_, before)) = previous.filter(|(known, _)| *known == term) else { return };
        self.note(now - before, now, election);
    }

    /// Records that a timer of this member fired `late`. A message waits for several such turns on both members.
    pub(crate) fn woke(&mut self, late: Duration, now: Instant, election: Duration) {
        if late <= election * MAX_ELECTIONS {
            self.note((late * MARGIN).min(election * MAX_ELECTIONS), now, election);
        }
    }

    fn note(&mut self, silence: Duration, now: Instant, election: Duration) {
        if silence * MARGIN > election && silence <= election * MAX_ELECTIONS {
            self.longest.retain(|(other, end)| *other > silence && now - *end < MEMORY);
            self.longest.push((silence, now));
        }
    }

    pub(crate) fn last_heard(&self) -> Option<Instant> {
        self.last.map(|(_, time)| time)
    }

    /// Returns how much longer than an election timeout the leader may be silent.
    pub(crate) fn allowance(&self, now: Instant, election: Duration) -> Duration {
        let recent = self.longest.iter().find(|(_, end)| now - *end < MEMORY);
        let tolerated = recent.map_or(Duration::ZERO, |(silence, _)| *silence * MARGIN);
        tolerated.min(election * MAX_ELECTIONS).saturating_sub(election)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the allowance at `now` after messages of these terms and times, all in milliseconds.
    fn allowance(messages: &[(u64, u64)], now: u64) -> u128 {
        let election = Duration::from_secs(1);
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let mut delays = Delays::default();
        messages.iter().for_each(|(term, time)| delays.heard(*term, at(*time), election));
        delays.allowance(at(now), election).as_millis()
    }

    #[test]
    fn only_a_late_message_of_the_same_leader_delays_the_next_election() {
        assert_eq!(allowance(&[(1, 0), (1, 100), (1, 400)], 400), 0);
        assert_eq!(allowance(&[(1, 0), (2, 1400)], 1400), 0, "the leader died");
        assert_eq!(allowance(&[(1, 0), (1, 9000)], 9000), 0, "the network was down");
        assert_eq!(allowance(&[(1, 0), (1, 800), (2, 900)], 900), 1400);
        assert_eq!(allowance(&[(1, 0), (1, 4000)], 4000), 4000, "there is a limit");
    }

    #[test]
    fn a_late_timer_counts_unless_the_computer_was_asleep() {
        let allowance = |late| {
            let election = Duration::from_secs(1);
            let now = Instant::now();
            let mut delays = Delays::default();
            delays.woke(Duration::from_millis(late), now, election);
            delays.allowance(now, election).as_millis()
        };
        assert_eq!([1, 100, 300, 3000, 60_000].map(allowance), [0, 0, 1700, 4000, 0]);
    }

    #[test]
    fn each_delay_is_forgotten_after_a_minute() {
        let messages = [(1, 0), (1, 1000), (1, 1500)];
        assert_eq!([60_000, 61_200, 62_000].map(|now| allowance(&messages, now)), [2000, 500, 0]);
    }
}
