//! Takes over the containers of the previous engine process, whether they kept running or have exited meanwhile.
//!
//! An engine without containers starts serving before its bridges and firewall rules exist. Requests that need the
//! bridges or rules wait for them. This halves the time that the engine adds to a machine's first boot.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use anyhow::Context;
use engine_core::lifecycle::Found;
use engine_core::record::Record;
use engine_data::layout;
use engine_data::record_file::RecordFile;
use engine_host::clock;
use engine_runtime::Adopted;
use engine_types::error::chain;

use super::Daemon;
use super::container::Container;
use super::effects::exit_of;
use super::volume_mounts::Waiting;

impl Daemon {
    pub(crate) async fn restore(self: &Arc<Self>) -> anyhow::Result<()> {
        self.read_containers()?;
        self.sweep().await;
        let shims: BTreeSet<String> = self.runtime.list().unwrap_or_default().into_iter().collect();
        self.recall_sidecars(|id| shims.contains(id));
        for container in self.containers.all() {
            let _lock = container.lifecycle.lock().await;
            let found =
                if shims.contains(&container.id) { self.adopt(&container).await } else { Found::Nothing };
            let effects = self.apply(&container, |record| record.recover(found, clock::now()));
            self.perform_or_log(&container, effects).await;
        }
        self.sweep_unused().await;
        self.adopt_volumes();
        let mut order = Vec::new();
        let mut seen = BTreeSet::new();
        for container in self.containers.all() {
            self.add_in_order(container, &mut order, &mut seen);
        }
        // Write the firewall after the ports of running containers are known, but before any other container starts.
        // Without the rules, networks would not be isolated, and connections opened in the meantime would never be
        // masqueraded.
        if !order.is_empty() {
            self.make_firewall();
        }
        let mut waiting = Waiting::new();
        for container in order {
            if self.resume_later(&container, &mut waiting) {
                continue;
            }
            let effects = container.record().resume().into_iter().collect();
            self.perform_or_log(&container, effects).await;
        }
        Ok(())
    }

    /// Adds a container to the start order, after the containers that it depends on.
    fn add_in_order(
        &self,
        container: Arc<Container>,
        order: &mut Vec<Arc<Container>>,
        seen: &mut BTreeSet<String>,
    ) {
        if !seen.insert(container.id.clone()) {
            return;
        }
        let record = container.record().clone();
        for other in self.needed_by(&record) {
            self.add_in_order(other, order, seen);
        }
        order.push(container);
    }

    /// Returns the containers that must be running before the container `record` can start.
    pub(super) fn needed_by(&self, record: &Record) -> Vec<Arc<Container>> {
        let host = &record.host;
        let joined = [&host.network_mode, &host.pid_mode, &host.ipc_mode];
        let joined = joined.into_iter().filter_map(|mode| mode.strip_prefix("container:"));
        let joined = joined.filter_map(|name| self.containers.find(name).ok());
        joined.chain(self.linked(record).into_iter().map(|(other, _)| other)).collect()
    }

    fn read_containers(&self) -> anyhow::Result<()> {
        let dir = self.config.data_root.join("containers");
        for entry in std::fs::read_dir(&dir).with_context(|| format!("could not list {}", dir.display()))? {
            let path = entry?.path();
            match RecordFile::read::<Record>(&path) {
                Ok(Some(mut record)) => {
                    // Recompute each volume's path from its name, because the data root may have moved.
                    for mount in record.mounts.iter_mut().filter(|m| m.is_volume()) {
                        mount.source = self.volumes.data_dir(&mount.name);
                        self.volumes.add_reference(&mount.name, &record.id);
                    }
                    self.name_host_network(&mut record.host);
                    if let Err(error) = layout::note(&self.config.data_root, &record.id) {
                        tracing::warn!(container = %record.id, %error, "monitoring programs will not find its layer");
                    }
                    if let Err(error) = self.containers.reserve(&record.name, &record.id) {
                        tracing::error!(container = %record.id, %error, "two containers have one name");
                    }
                    self.containers.insert(Arc::new(Container::new(path, record)));
                }
                // A directory without a record is left over from an incomplete creation or removal.
                Ok(None) => std::fs::remove_dir_all(&path)?,
                Err(error) => {
                    tracing::error!(path = %path.display(), %error, "unreadable container is left alone")
                }
            }
        }
        Ok(())
    }

    async fn adopt(self: &Arc<Self>, container: &Arc<Container>) -> Found {
        match self.runtime.adopt(&container.id).await {
            Ok(Adopted::Running(program)) if self.config.live_restore => {
                self.adopt_running(container, program).await
            }
            Ok(Adopted::Running(program)) => {
                // The previous engine was killed before it could stop this container.
                if let Err(error) = program.kill_all() {
                    tracing::warn!(container = %container.id, error = %chain(&error), "could not kill the container");
                }
                // A frozen process dies only once it is thawed. This fails if it is dead already.
                let _ = program.unpause().await;
                Found::Exited(exit_of(&program.wait().await))
            }
            Ok(Adopted::Prepared(program)) => {
                // The container's start was never acknowledged, so it can be abandoned.
                let _ = program.abandon().await;
                program.wait().await;
                Found::Nothing
            }
            Ok(Adopted::Exited(exit)) => Found::Exited(exit_of(&exit)),
            Err(error) => {
                tracing::error!(container = %container.id, error = %chain(&error), "could not take the container over");
                Found::Nothing
            }
        }
    }

    async fn adopt_running(
        self: &Arc<Self>,
        container: &Arc<Container>,
        program: engine_runtime::Container,
    ) -> Found {
        container.set_program(Some(program.clone()));
        // The previous engine has already reported these out-of-memory events.
        container.shortages.store(program.memory_shortages(), Ordering::Relaxed);
        if let Err(error) = self.adopt_sandbox(container).await {
            tracing::error!(container = %container.id, %error, "could not take over the container's network");
        }
        tracing::info!(container = %container.id, "took over a running container");
        let started_at =
            self.runtime.started(&container.id).map_or_else(clock::now, |started| started.started_at);
        Found::Running { pid: program.pid(), started_at, paused: program.is_paused() }
    }
}
