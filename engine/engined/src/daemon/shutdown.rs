//! The end of the engine with `--live-restore=false`: its containers end with it.

use std::sync::Arc;
use std::time::Duration;

use engine_core::lifecycle::StopReason;
use tokio::task::JoinSet;

use super::Daemon;
use super::container::Container;

/// What a container's own stop timeout may take longer than the engine's, for the killing after it.
const GRACE: i64 = 5;

impl Daemon {
    /// Stops what runs, unless it is to run on. Nothing may be restarted any more by then.
    pub(crate) async fn stop_containers(self: &Arc<Self>) {
        let live = self.live();
        if live.live_restore {
            return;
        }
        let running: Vec<_> = self
            .containers
            .all()
            .into_iter()
            .filter(|container| container.record().state.is_running())
            .collect();
        let time_limit =
            time_limit(live.shutdown_timeout, running.iter().map(|c| c.record().config.stop_timeout));
        let mut stops = JoinSet::new();
        for container in running {
            stops.spawn(self.clone().stop_with_engine(container));
        }
        if tokio::time::timeout(time_limit, async { while stops.join_next().await.is_some() {} })
            .await
            .is_err()
        {
            tracing::warn!("some containers did not end in time; the next start of the engine ends them");
        }
    }

    /// The next start of the engine brings it back if its restart policy says so: no user has stopped it.
    async fn stop_with_engine(self: Arc<Self>, container: Arc<Container>) {
        if let Err(error) = self.stop(&container, StopReason::Shutdown, None, None).await {
            tracing::error!(container = %container.id, %error, "could not stop the container");
        }
    }
}

/// How long the engine waits for all, which have their own stop timeouts; negative is for ever.
fn time_limit(own: i64, containers: impl Iterator<Item = Option<i64>>) -> Duration {
    let mut longest = own;
    for timeout in containers.flatten() {
        if longest < 0 || timeout < 0 {
            longest = -1;
        } else {
            longest = longest.max(timeout + GRACE);
        }
    }
    u64::try_from(longest).map_or(Duration::MAX, Duration::from_secs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_patient_container_counts() {
        assert_eq!(time_limit(15, [None, Some(3)].into_iter()), Duration::from_secs(15));
        assert_eq!(time_limit(15, [Some(30)].into_iter()), Duration::from_secs(35));
        assert_eq!(time_limit(15, [Some(-1), Some(3)].into_iter()), Duration::MAX);
        assert_eq!(time_limit(-1, std::iter::empty()), Duration::MAX);
    }
}
