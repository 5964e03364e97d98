//! Lengthens this machine's timeouts while the cluster is too slow for them. A machine that loses its lease registers
//! again, publishes all its states and has its tasks replaced, which makes a slow cluster slower still.
//!
//! An outage ends one lease and then lets no new lease be granted. Slowness looks different: new leases are granted, but
//! do not last.

use std::time::Duration;

use kv_client::Client;
use swarm_core::timeouts::Timeouts;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// The heartbeat period whose timeouts apply while the cluster is slow.
const SLOW_PERIOD: i64 = 30 * swarm_api::SECOND;
/// A lease that is lost sooner than this after it was granted did not last.
const LASTING: Duration = Duration::from_secs(45);
/// The cluster is fast again after this many consecutive reads that were prompt.
const PROBES: u32 = 6;
const PROBE_INTERVAL: Duration = Duration::from_secs(20);
const PROMPT: Duration = Duration::from_millis(500);

/// Why a lease ended.
#[derive(Clone, Copy)]
pub(crate) enum Loss {
    /// The store had just granted the lease, but did not register the machine in time.
    Unregistered,
    /// The lease was not renewed in time, at this age.
    Expired(Duration),
}

/// Decides from a machine's lost leases whether the cluster is slow.
#[derive(Default)]
pub(crate) struct Losses {
    last_was_early: bool,
}

impl Losses {
    /// Records a loss, and returns whether it shows that the cluster is slow.
    pub(crate) fn add(&mut self, loss: Loss) -> bool {
        match loss {
            Loss::Unregistered => true,
            Loss::Expired(age) => std::mem::replace(&mut self.last_was_early, age < LASTING) && age < LASTING,
        }
    }
}

/// The inputs that decide a machine's timeouts.
pub(crate) struct Inputs {
    /// The machine's `agent_ttl`.
    pub(crate) own_ttl: Duration,
    /// The cluster's heartbeat period in nanoseconds, or 0 for the default.
    pub(crate) period: watch::Receiver<i64>,
    pub(crate) is_slow: watch::Sender<bool>,
}

/// Keeps the client's request timeout and the `ttl` of the machine's lease up to date, until it is cancelled.
pub(crate) async fn adjust(
    client: Client,
    Inputs { own_ttl, mut period, is_slow }: Inputs,
    ttl: watch::Sender<Duration>,
) {
    let apply = async {
        let mut is_slow = is_slow.subscribe();
        loop {
            let least = if *is_slow.borrow_and_update() { SLOW_PERIOD } else { 0 };
            let timeouts = Timeouts::of(least.max(*period.borrow_and_update()));
            // With the default period, a machine's own request timeout applies, however short it is.
            let is_default = timeouts.lease == Timeouts::of(0).lease;
            client.allow_requests(if is_default { Duration::ZERO } else { timeouts.request });
            let lease = own_ttl.max(timeouts.lease);
            if lease != *ttl.borrow() {
                tracing::info!(seconds = lease.as_secs(), "the machine's lease changes its length");
                ttl.send_replace(lease);
            }
            tokio::select! {
                _ = is_slow.changed() => {}
                Ok(()) = period.changed() => {}
            }
        }
    };
    let notice_recovery = async {
        while is_slow.subscribe().wait_for(|is_slow| *is_slow).await.is_ok() {
            tracing::warn!("the cluster is slow; this machine lengthens its timeouts");
            until_prompt(&client).await;
            tracing::info!("the cluster is fast again");
            is_slow.send_replace(false);
        }
    };
    tokio::join!(apply, notice_recovery);
}

async fn until_prompt(client: &Client) {
    let mut prompt = 0;
    while prompt < PROBES {
        sleep(PROBE_INTERVAL).await;
        let began = Instant::now();
        // Every machine may list the members, and the answer needs a quorum.
        let is_prompt = client.members().await.is_ok() && began.elapsed() < PROMPT;
        prompt = if is_prompt { prompt + 1 } else { 0 };
    }
}

#[test]
fn an_outage_is_not_slowness_but_leases_that_do_not_last_are() {
    let verdicts = |ages: [u64; 4]| {
        let mut losses = Losses::default();
        ages.map(|age| losses.add(Loss::Expired(Duration::from_secs(age))))
    };
    assert_eq!(verdicts([10, 3600, 10, 3600]), [false; 4]);
    assert_eq!(verdicts([3600, 10, 10, 3600]), [false, false, true, false]);
    assert!(Losses::default().add(Loss::Unregistered));
}
