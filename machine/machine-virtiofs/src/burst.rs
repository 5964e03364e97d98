//! Decides when to poll for the next request instead of sleeping. Sleeping is costly: waking a thread takes about as
//! long as serving most requests. During that delay the guest halts its CPU, which must then be woken too.
//!
//! Polling helps only while a CPU is free. On a busy workstation a polling thread waits for a whole time slice of
//! another program, whereas a woken thread runs at once.

use std::time::{Duration, Instant};

/// How long to poll: longer than an emulated guest needs between two requests.
const WINDOW: Duration = Duration::from_micros(750);
/// The number of requests in quick succession that start a burst. It is high enough that reading a single file does not
/// start a burst.
const THRESHOLD: u32 = 8;
/// The factor for suspending polling. When the polling thread loses its CPU to another program for longer than
/// `WINDOW`, polling is suspended for the lost time multiplied by this factor, up to `LONGEST_SUSPENSION`.
const PENALTY: u32 = 50;
const LONGEST_SUSPENSION: Duration = Duration::from_secs(1);

/// The state of a burst, which is a run of requests without a pause between them.
#[derive(Default)]
pub(crate) struct Burst {
    count: u32,
    ends: Option<Instant>,
    suspended_until: Option<Instant>,
}

impl Burst {
    pub(crate) fn served(&mut self, arrived: Instant, answered: Instant) {
        self.count = if self.ends > Some(arrived) { THRESHOLD.min(self.count + 1) } else { 1 };
        self.ends = Some(answered + WINDOW);
    }

    /// Records when the polling thread yielded its CPU and when it got the CPU back.
    pub(crate) fn yielded(&mut self, offered: Instant, returned: Instant) {
        let lost = returned - offered;
        if lost > WINDOW {
            self.suspended_until = Some(returned + LONGEST_SUSPENSION.min(lost * PENALTY));
        }
    }

    pub(crate) fn lasts(&self, now: Instant) -> bool {
        self.count == THRESHOLD && self.ends > Some(now) && self.suspended_until <= Some(now)
    }
}

#[test]
fn polling_is_suspended_when_it_loses_the_cpu() {
    let milliseconds = Duration::from_millis;
    for (lost, suspension) in [(0, 0), (3, 150), (60_000, 1000)] {
        let mut burst = Burst::default();
        let offered = Instant::now();
        let returned = offered + milliseconds(lost);
        burst.yielded(offered, returned);
        let resumed = (0..2000).find(|passed| {
            let now = returned + milliseconds(*passed);
            (0..THRESHOLD).for_each(|_| burst.served(now, now));
            burst.lasts(now)
        });
        assert_eq!(resumed, Some(suspension));
    }
}

#[test]
fn only_a_run_of_requests_is_polled_for_and_a_pause_ends_it() {
    let mut burst = Burst::default();
    let mut now = Instant::now();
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
