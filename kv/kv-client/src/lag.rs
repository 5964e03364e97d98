//! Whether a client's watches follow the store right now, for health reports.

use std::{collections::BTreeMap, fmt, time::Duration};

use tokio::{sync::watch, time::Instant};

use crate::{Client, client::add_causes};

/// Some watch does not follow the store.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Lag {
    /// For how long.
    pub duration: Duration,
    /// The last error, with its causes.
    pub reason: String,
}

impl Lag {
    /// Longer than an election or the restart of a member: worth reporting.
    pub const NOTABLE: Duration = Duration::from_secs(5);
}

impl fmt::Display for Lag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "has not followed the store for {} s: {}", self.duration.as_secs(), self.reason)
    }
}

/// A client's interruptions.
#[derive(Default)]
pub(crate) struct Interruptions {
    /// Start and reason, oldest first.
    current: watch::Sender<BTreeMap<u64, (Instant, String)>>,
    ended: watch::Sender<()>,
}

/// Counts as [`Client::lag`] until it is dropped.
pub struct Interruption {
    client: Client,
    id: u64,
}

impl Client {
    /// The longest interruption among the watches of this client and its clones, if there is one now.
    #[must_use]
    pub fn lag(&self) -> Option<Lag> {
        let current = self.interruptions().current.borrow();
        current
            .values()
            .next()
            .map(|(since, reason)| Lag { duration: since.elapsed(), reason: reason.clone() })
    }

    /// Changes whenever an interruption ends. The store may have been restored meanwhile, so what the caller wrote
    /// before may be gone.
    #[must_use]
    pub fn resumed(&self) -> watch::Receiver<()> {
        self.interruptions().ended.subscribe()
    }

    /// For a caller whose watch has ended and that has yet to start another. A [`crate::Watcher`] does this itself
    /// while it reconnects.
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
    /// Another attempt has failed.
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
