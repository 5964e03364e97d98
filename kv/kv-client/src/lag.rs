//! Tracks whether a client's watches are currently following the store, for health reports.

use std::{collections::BTreeMap, fmt, time::Duration};

use tokio::{sync::watch, time::Instant};

use crate::{Client, client::add_causes};

/// A report that a watch is not receiving the store's changes.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Lag {
    /// How long the watch has been interrupted.
    pub duration: Duration,
    /// The last error, with its causes.
    pub reason: String,
}

impl Lag {
    /// The threshold for reporting a lag. It is longer than an election or a member's restart takes.
    pub const NOTABLE: Duration = Duration::from_secs(5);
}

impl fmt::Display for Lag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "has not followed the store for {} s: {}", self.duration.as_secs(), self.reason)
    }
}

/// The interruptions of a client's watches.
#[derive(Default)]
pub(crate) struct Interruptions {
    /// The start time and reason of each current interruption, oldest first.
    current: watch::Sender<BTreeMap<u64, (Instant, String)>>,
    ended: watch::Sender<()>,
}

/// A guard that marks a watch as interrupted. [`Client::lag`] reports it until it is dropped.
pub struct Interruption {
    client: Client,
    id: u64,
}

impl Client {
    /// Returns the longest ongoing interruption among the watches of this client and its clones. Returns `None` if no
    /// watch is interrupted.
    #[must_use]
    pub fn lag(&self) -> Option<Lag> {
        let current = self.interruptions().current.borrow();
        current
            .values()
            .next()
            .map(|(since, reason)| Lag { duration: since.elapsed(), reason: reason.clone() })
    }

    /// Returns a receiver that is notified whenever an interruption ends. The store may have been restored meanwhile,
    /// so the caller's earlier writes may be gone.
    #[must_use]
    pub fn resumed(&self) -> watch::Receiver<()> {
        self.interruptions().ended.subscribe()
    }

    /// Records that a watch is interrupted. Call this when a watch has ended and has not been restarted yet. A
    /// [`crate::Watcher`] records its own interruptions while it reconnects.
    #[must_use]
    pub fn interruption(&self, error: &dyn std::error::Error) -> Interruption {
        let mut id = 0;
        self.interruptions().current.send_modify(|current| {
            id = current.keys().next_back().map_or(0, |last| last + 1);
            current.insert(id, (Instant::now(), add_causes(error.to_string(), error)));
        });
        Interruption { client: self.clone(), id }
    }
}

impl Interruption {
    /// Records the error of another failed attempt.
    pub fn update(&self, error: &dyn std::error::Error) {
        self.client.interruptions().current.send_modify(|current| {
            current.entry(self.id).and_modify(|(_, reason)| *reason = add_causes(error.to_string(), error));
        });
    }
}

impl Drop for Interruption {
    fn drop(&mut self) {
        let interruptions = self.client.interruptions();
        interruptions.current.send_modify(|current| drop(current.remove(&self.id)));
        interruptions.ended.send_replace(());
    }
}
