//! Programs that the kernel kills for lack of memory while their container runs on: events, as they happen.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::Daemon;
use super::container::Container;

/// How often containers with a memory limit are looked at. Of others it shows when they end.
const EVERY: Duration = Duration::from_secs(1);

impl Daemon {
    /// Watches a program until it ends.
    pub(super) fn watch_memory(
        self: &Arc<Self>,
        container: &Arc<Container>,
        program: &engine_runtime::Container,
    ) {
        // What an earlier engine saw, it has reported.
        container.shortages.store(program.memory_shortages(), Ordering::Relaxed);
        if container.record().host.memory <= 0 {
            return;
        }
        let (daemon, container, program) = (self.clone(), container.clone(), program.clone());
        tokio::spawn(async move {
            while tokio::time::timeout(EVERY, program.wait()).await.is_err() {
                daemon.note_shortages(&container, program.memory_shortages());
            }
        });
    }

    /// Reports shortages of memory that were not reported yet.
    pub(super) fn note_shortages(&self, container: &Container, all: u64) {
        if container.shortages.fetch_max(all, Ordering::Relaxed) < all {
            self.emit_container(container, "oom");
        }
    }
}
