//! Decides when to poll for the next request instead of sleeping. Waking a thread takes about as long as most requests, and a
//! guest that waits that long halts its CPU, which must then be woken too.

use std::time::{Duration, Instant};

/// Longer than an emulated guest needs between two requests.
const WINDOW: Duration = Duration::from_micros(750);
/// Requests in quick succession that begin a burst. Reading one file takes fewer.
const THRESHOLD: u32 = 8;

/// The requests since the last pause.
#[derive(Default)]
pub(crate) struct Burst {
    count: u32,
    ends: Option<Instant>,
}

impl Burst {
    pub(crate) fn served(&mut self, arrived: Instant, answered: Instant) {
        self.count = if self.ends > Some(arrived) { THRESHOLD.min(self.count + 1) } else { 1 };
        self.ends = Some(answered + WINDOW);
    }

    pub(crate) fn lasts(&self, now: Instant) -> bool {
        self.count == THRESHOLD && self.ends > Some(now)
    }
}

#[test]
fn only_a_run_of_requests_is_polled_for_and_a_pause_ends_it() {
    let (mut burst, mut now) = (Burst::default(), Instant::now());
    for count in 1..=2 * THRESHOLD {
        now += WINDOW / 2;
        burst.served(now, now);
        assert_eq!(burst.lasts(now), count >= THRESHOLD);
    }
    now += WINDOW;
    assert!(!burst.lasts(now));
    burst.served(now, now);
    assert!(!burst.lasts(now));
}
