//! Puts an unused local machine to sleep, and wakes it. The crate `sleep-core` decides when to do so, and explains the
//! design.

mod activity;

use std::path::Path;
use std::time::Instant;
use std::{fs, io};

use sleep_core::{Delay, Sleeper, Transition};
use tokio::sync::{Notify, watch};

use self::activity::{Activity, has_work};
use crate::config::FIRMWARE;
use crate::reclaim;
use crate::report::Reporter;

/// Lets other tasks find out whether the machine is asleep.
#[derive(Default)]
pub(crate) struct Sleep {
    is_asleep: watch::Sender<bool>,
    /// Notifies the clock's task on waking, since the workstation may have been suspended.
    pub(crate) woken: Notify,
}

impl Sleep {
    /// Resolves once the machine is awake.
    pub(crate) async fn awake(&self) {
        // Waiting cannot fail, because `self` owns the sender.
        let _ = self.is_asleep.subscribe().wait_for(|is_asleep| !is_asleep).await;
    }

    /// Puts the booted machine to sleep and wakes it according to its use. Returns only if the machine must stay awake.
    pub(crate) async fn follow_use(&self, reporter: &Reporter) {
        if let Err(error) = self.follow(reporter).await {
            self.wake();
            reporter.warn(format!("the machine will not sleep: {error}"));
        }
    }

    async fn follow(&self, reporter: &Reporter) -> io::Result<()> {
        if !Path::new(hostos_api::workstation::PATH).exists() {
            return Ok(());
        }
        let Some(delay) = delay()?.duration() else { return Ok(()) };
        let mut sleeper = Sleeper::new(delay);
        let start = Instant::now();
        // The listener is closed as soon as the machine is used, so that a busy machine has no overhead for each
        // packet.
        let mut listening: Option<Activity> = None;
        loop {
            let was_used = match (&listening, sleeper.pause()) {
                (Some(activity), None) => activity.next().await.map(|()| true)?,
                (Some(activity), Some(pause)) => {
                    tokio::time::timeout(pause, activity.next()).await.ok().transpose()?.is_some()
                }
                (None, pause) => {
                    tokio::time::sleep(pause.unwrap_or_default()).await;
                    if has_work() {
                        continue;
                    }
                    listening = Some(Activity::listen()?);
                    false
                }
            };
            let is_used = was_used || has_work();
            if is_used {
                listening = None;
            }
            let Some(transition) = sleeper.observe(start.elapsed(), is_used) else { continue };
            if transition == Transition::FallAsleep {
                self.is_asleep.send_replace(true);
                reclaim::everything().await;
            } else {
                self.wake();
            }
            reporter.send_line(format!("{}\n", transition.report()));
        }
    }

    fn wake(&self) {
        self.woken.notify_one();
        self.is_asleep.send_replace(false);
        reclaim::memory::report_single_pages(false);
    }
}

fn delay() -> io::Result<Delay> {
    match fs::read_to_string(Path::new(FIRMWARE).join(sleep_core::FW_CFG).join("raw")) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Delay::default()),
        text => text?.parse().map_err(|error| io::Error::other(format!("{}: {error}", sleep_core::FILE))),
    }
}
