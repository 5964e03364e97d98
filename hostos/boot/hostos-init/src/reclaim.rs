//! Releases a virtual machine's unused disk blocks and memory to its hypervisor.
//!
//! Each check reads a few counters; the work is done only when they show that there is something to release.

pub(crate) mod disk;
pub(crate) mod memory;

use std::fs;

/// The length of a sweep, in checks. A sweep is the period after memory was released, during which small free blocks
/// are returned to the hypervisor too. The kernel needs about half a minute to report all free pages.
const SWEEP_CHECKS: u32 = 4;

/// The state that is carried from one check to the next.
#[derive(Debug, Default)]
pub(crate) struct Reclaimer {
    memory: memory::Watcher,
    /// The number of remaining checks during which small free blocks are returned too.
    sweep_checks: u32,
}

impl Reclaimer {
    /// Releases unused disk blocks and memory to the hypervisor, if that is worthwhile. Call it every ten seconds.
    pub(crate) async fn check(&mut self) {
        if disk::is_due() {
            run("trim the state disk", disk::trim).await;
        }
        let Some(sample) = memory::Sample::read() else { return };
        if let Some(cache) = self.memory.observe(sample) {
            self.sweep_checks = SWEEP_CHECKS;
            memory::report_single_pages(true);
            run("return memory", move || memory::release(cache)).await;
            self.memory.released(memory::Sample::read().unwrap_or(sample));
        } else if self.sweep_checks > 0 {
            self.sweep_checks = if self.memory.is_filling() { 0 } else { self.sweep_checks - 1 };
            memory::report_single_pages(self.sweep_checks > 0);
        }
    }
}

/// Releases all unused resources to the hypervisor as the machine falls asleep. All written data is on the disk
/// afterwards.
pub(crate) async fn everything() {
    run("sync the state disk", disk::settle).await;
    run("return memory", memory::release_all).await;
}

async fn run(what: &str, work: impl FnOnce() -> std::io::Result<()> + Send + 'static) {
    if let Ok(Err(error)) = tokio::task::spawn_blocking(work).await {
        tracing::debug!(%error, "could not {what}");
    }
}

fn read(path: impl AsRef<std::path::Path>) -> String {
    fs::read_to_string(path).unwrap_or_default()
}
