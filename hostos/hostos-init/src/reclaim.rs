//! Returns disk blocks and memory that a virtual machine no longer uses to its hypervisor.
//!
//! Each check reads a few counters; the work is done only when they show that there is something to return.

pub(crate) mod disk;
mod memory;

use std::fs;

/// The state between two checks.
#[derive(Debug, Default)]
pub(crate) struct Reclaimer {
    memory: memory::Watcher,
}

impl Reclaimer {
    /// To be called every ten seconds.
    pub(crate) async fn check(&mut self) {
        if disk::is_due() {
            run("trim the state disk", disk::trim).await;
        }
        let Some(sample) = memory::Sample::read() else { return };
        if let Some(cache) = self.memory.observe(sample) {
            run("return memory", move || memory::release(cache)).await;
            self.memory.released(memory::Sample::read().unwrap_or(sample));
        }
    }
}

async fn run(what: &str, work: impl FnOnce() -> std::io::Result<()> + Send + 'static) {
    if let Ok(Err(error)) = tokio::task::spawn_blocking(work).await {
        tracing::debug!(%error, "could not {what}");
    }
}

fn read(path: impl AsRef<std::path::Path>) -> String {
    fs::read_to_string(path).unwrap_or_default()
}
