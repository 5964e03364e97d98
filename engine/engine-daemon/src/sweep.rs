//! Removes the leftovers of interrupted work when the engine starts. These are unfinished build steps, and any shims,
//! namespaces and writable layers that belong to no container.
//!
//! An object is touched only if it has one of the engine's IDs or is in one of the engine's directories.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use engine_core::names;
use engine_net::dual_stack::Netns;
use engine_runtime::Adopted;
use engine_types::error::chain;

use super::Daemon;

/// How long to wait for a killed stray process to exit.
const TIMEOUT: Duration = Duration::from_secs(10);

impl Daemon {
    /// Removes the leftovers that must be gone before the containers are taken over.
    pub(crate) async fn sweep(self: &Arc<Self>) {
        let builds = self.config.data_root.join("build");
        let mut strays = directories(&builds);
        let shims = self.runtime.list().unwrap_or_default();
        strays.extend(shims.into_iter().filter(|id| self.is_stray(id)));
        for id in strays {
            self.end_stray(&id).await;
            // This directory exists only for build steps.
            let _ = std::fs::remove_dir_all(builds.join(&id));
        }
        engine_build::solve::remove_leftover_mounts(&self.build_mounts());
        for id in self.store.writables() {
            if self.is_stray(&id) {
                self.store.remove_writable(&id);
            }
        }
    }

    fn is_stray(&self, id: &str) -> bool {
        self.containers.find(id).is_err() && !self.pod_records().join(id).exists()
    }

    async fn end_stray(&self, id: &str) {
        match self.runtime.adopt(id).await {
            Ok(Adopted::Running(program) | Adopted::Prepared(program)) => {
                tracing::info!(container = %id, "ending a program that belongs to no container");
                // The program may have just exited by itself.
                let _ = program.kill_all();
                let _ = program.signal(None, libc::SIGKILL).await;
                let _ = tokio::time::timeout(TIMEOUT, program.wait()).await;
            }
            // There is no program to kill. Its leftovers are removed below.
            Ok(Adopted::Exited(_)) | Err(_) => {}
        }
        if let Err(error) = self.runtime.remove(id).await {
            tracing::warn!(container = %id, error = %chain(&error), "could not clean up after a stray program");
        }
    }

    /// Removes the resources that no container uses. Call it after the containers are taken over.
    pub(crate) async fn sweep_unused(self: &Arc<Self>) {
        let mut used = BTreeSet::new();
        for container in self.containers.all() {
            let running = container.record().state.is_running();
            if running {
                used.insert(names::short(&container.id).to_owned());
            } else {
                // A start may have been cut off after its cgroup was made.
                self.clean_runtime(&container).await;
            }
        }
        let dir = self.config.exec_root.join("netns");
        for name in directories(&dir).into_iter().filter(|name| !used.contains(name)) {
            if let Err(error) = Netns::remove(&dir.join(&name)) {
                tracing::warn!(namespace = %name, %error, "could not remove an unused network namespace");
            }
        }
    }
}

/// Lists the names in a directory. A missing directory gives an empty list.
fn directories(dir: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().into_string().ok()).collect()
}
