//! The loop that queries servers, sets the clock and waits.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use tokio::sync::Notify;
use tokio::time::{Instant, timeout};
use tracing::{debug, info, warn};

use crate::clock::Clock;
use crate::follower::{Action, Follower};
use crate::kiss::Kisses;
use crate::query::{QueryError, Sample, query_name, query_rate_limited};
use crate::standstill::{Reading, Standstill};

const QUERY_TIMEOUT: Duration = Duration::from_secs(10);

/// The interval between checks for whether the machine was paused. It is also how long the clock may be wrong after a
/// pause.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// A source of time servers. It is consulted before each query, since the network may have learnt of new servers.
pub trait Servers {
    /// Returns the servers' names or addresses, the best first.
    fn servers(&self) -> Vec<String>;
}

impl<F: Fn() -> Vec<String>> Servers for F {
    fn servers(&self) -> Vec<String> {
        self()
    }
}

/// Queries the servers in turn, and sets the clock from the first answer. `limit` is the timeout for all queries
/// together.
///
/// # Errors
/// Fails with the last server's error if no server answered in time.
pub async fn set_once(
    servers: &[String],
    clock: &mut impl Clock,
    floor: SystemTime,
    limit: Duration,
) -> Result<Sample, QueryError> {
    let end = Instant::now() + limit;
    let mut last = QueryError::Name("none is known".to_owned());
    for name in servers {
        let left = end.saturating_duration_since(Instant::now());
        if left.is_zero() {
            break;
        }
        match query_name(name, clock, floor, left).await {
            Ok(sample) => {
                change(clock, &sample, Follower::default().answered(&sample), Duration::ZERO);
                return Ok(sample);
            }
            Err(error) => {
                debug!(server = name, %error, "no time");
                last = error;
            }
        }
    }
    Err(last)
}

/// Keeps a clock synchronised for ever. `noted` is the path of a marker file, which exists while the clock is known to
/// be right. The callback `after` runs each time the clock has been compared with a server.
pub async fn follow(
    servers: impl Servers,
    clock: impl Clock,
    floor: SystemTime,
    noted: Option<PathBuf>,
    after: impl Fn(&Sample),
) {
    follow_prompted(servers, clock, floor, noted, after, &Notify::new()).await;
}

/// Keeps a clock synchronised like [`follow`]. Whenever `prompt` is notified, it checks at once whether the machine was
/// paused.
pub async fn follow_prompted(
    servers: impl Servers,
    mut clock: impl Clock,
    floor: SystemTime,
    noted: Option<PathBuf>,
    after: impl Fn(&Sample),
    prompt: &Notify,
) {
    let mut follower = Follower::default();
    let mut kisses = Kisses::default();
    let mut is_rejection_logged = false;
    let mut known = false;
    let mut standstill = Standstill::default();
    let start = Instant::now();
    loop {
        catch_up(&mut clock, &mut standstill, start);
        let names = servers.servers();
        let answer = tokio::select! {
            answer = first_answer(&names, &clock, floor, &mut kisses) => answer,
            // A prompt interrupts the query, so that unreachable servers do not delay correcting the clock after a
            // pause.
            () = prompt.notified() => Err(QueryError::Name("the query was interrupted".to_owned())),
        };
        match answer {
            Ok(sample) => {
                let before = follower.pause();
                let action = follower.answered(&sample);
                change(&mut clock, &sample, action, before.max(follower.pause()));
                is_rejection_logged = false;
                if let Some(path) = &noted {
                    note(path);
                }
                if !known {
                    info!(server = %sample.server, "the clock follows this server");
                }
                known = true;
                after(&sample);
            }
            // Rate limiting is not a failure here: the clock was recently synchronised, and the server can be queried
            // again later.
            Err(QueryError::Resting { .. }) if known => {}
            Err(error) => {
                follower.failed();
                // Do not repeat the warning, because every query fails on a network without internet access.
                if known || is_rejection(&error) && !is_rejection_logged {
                    is_rejection_logged = is_rejection(&error);
                    warn!(%error, "the clock is not compared with any server");
                }
                known = false;
            }
        }
        let pause = follower.pause();
        // Add jitter, so that machines that start together do not keep querying at the same time.
        let end = Instant::now() + pause + pause.mul_f64(rand::random::<f64>() / 10.0);
        while Instant::now() < end {
            if catch_up(&mut clock, &mut standstill, start) {
                break;
            }
            let left = end.saturating_duration_since(Instant::now());
            let _ = timeout(POLL_INTERVAL.min(left), prompt.notified()).await;
        }
    }
}

/// Advances the clock if the machine was paused, and returns whether it did so.
fn catch_up(clock: &mut impl Clock, standstill: &mut Standstill, start: Instant) -> bool {
    let Some(hardware) = clock.hardware() else { return false };
    let reading = Reading { hardware, running: start.elapsed(), shown: clock.now() };
    let Some(behind) = standstill.read(reading) else { return false };
    match clock.step(behind, false) {
        Ok(()) => info!(seconds = behind.as_secs(), "the machine stood still: clock set by the hardware's"),
        Err(error) => warn!(%error, "the clock cannot be set"),
    }
    true
}

async fn first_answer(
    servers: &[String],
    clock: &impl Clock,
    floor: SystemTime,
    kisses: &mut Kisses,
) -> Result<Sample, QueryError> {
    let mut last = QueryError::Name("none is known".to_owned());
    for name in servers {
        match query_rate_limited(name, clock, floor, QUERY_TIMEOUT, kisses).await {
            Ok(sample) => return Ok(sample),
            Err(error) => {
                debug!(server = name, %error, "no time");
                if !is_rejection(&last) {
                    last = error;
                }
            }
        }
    }
    Err(last)
}

/// Returns whether an error means that a server replied but its reply was rejected. Such an error is more useful to
/// report than another server's timeout.
fn is_rejection(error: &QueryError) -> bool {
    matches!(error, QueryError::Early { .. } | QueryError::Bad { .. })
}

fn change(clock: &mut impl Clock, sample: &Sample, action: Action, interval: Duration) {
    let changed = match action {
        Action::Step => clock.step(sample.offset, sample.ahead),
        Action::Slew => clock.slew_over(sample.offset, sample.ahead, interval),
    };
    let seconds = sample.offset.as_secs_f64() * if sample.ahead { -1.0 } else { 1.0 };
    match (changed, action) {
        (Err(error), _) => warn!(%error, "the clock cannot be set"),
        (Ok(()), Action::Step) => info!(seconds, server = %sample.server, "clock set"),
        (Ok(()), Action::Slew) => debug!(seconds, server = %sample.server, "clock adjusted"),
    }
}

fn note(path: &Path) {
    let noted = path.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| fs::write(path, ""));
    if let Err(error) = noted {
        debug!(%error, "not noted that the clock is right");
    }
}
