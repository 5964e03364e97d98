//! Starts a container by setting up its network and cgroup and then launching its shim and program.

use std::sync::Arc;
use std::time::Duration;

use engine_core::failure::{self, StartError};
use engine_core::record::Record;
use engine_core::{Error, Result, spec};
use engine_host::clock;
use engine_runtime::RuntimeError;
use engine_types::spec::Spec;

use super::container::Container;
use super::effects::detached;
use super::{BoxFuture, Daemon};
use crate::log_forwarder;

impl Daemon {
    /// Starts a container for a user. Returns false if it is already running. The start continues if the future is
    /// dropped.
    pub fn start(self: &Arc<Self>, container: &Arc<Container>) -> BoxFuture<'static, Result<bool>> {
        let daemon = self.clone();
        let container = container.clone();
        detached(async move {
            let _lock = container.lifecycle.lock().await;
            let accepted = container.record().start()?;
            if accepted {
                daemon.launch(&container).await?;
            }
            Ok(accepted)
        })
    }

    /// Schedules the next attempt of a restart policy. The attempt is skipped if the container is stopped or started
    /// before `delay` has passed.
    pub(super) fn restart_later(self: &Arc<Self>, container: Arc<Container>, delay: Duration, ticket: u64) {
        let daemon = self.clone();
        tokio::spawn(async move {
            container.wait_at_most(delay, |state| !state.is_restarting()).await;
            let _lock = container.lifecycle.lock().await;
            let due = container.record().restart_due(ticket);
            if !due {
                return;
            }
            if let Err(error) = daemon.launch(&container).await {
                tracing::error!(container = %container.id, %error, "could not restart the container");
            }
        });
    }

    /// Sets up and starts a container. The caller holds the lifecycle lock, so all steps can work from a single copy of
    /// the record.
    async fn launch(self: &Arc<Self>, container: &Arc<Container>) -> Result<()> {
        let record = container.record().clone();
        let outcome = self.set_up_and_run(container, record).await;
        let effects = match &outcome {
            Ok(()) => self.apply(container, Record::started),
            Err(failed) => {
                container.drop_attachers();
                self.apply(container, |record| record.start_failed(failed.exit_code, &failed.error.message))
            }
        };
        self.perform_or_log(container, effects).await;
        outcome.map_err(|failed| failed.error)
    }

    async fn set_up_and_run(
        self: &Arc<Self>,
        container: &Arc<Container>,
        mut record: Record,
    ) -> Result<(), StartError> {
        self.check_linked_run(&record)?;
        self.claim_ports(container, &record).await?;
        let spec = self.set_up(container, &mut record).await?;
        if !record.sandbox.is_empty() {
            // The next engine may find the program running, and must then know its addresses and ports.
            container.save_state();
        }
        self.emit_volumes(&record, "mount");
        let program = self.runtime.prepare(&spec).await.map_err(start_error)?;
        for warning in program.warnings() {
            tracing::warn!(container = %container.id, "{warning}");
        }
        if let Err(error) = log_forwarder::start(&record, &spec, program.pid()).await {
            // Its shim may have ended already.
            let _ = program.abandon().await;
            program.wait().await;
            return Err(Error::internal(format!("failed to initialize logging driver: {error}")).into());
        }
        self.refresh_linked(container);
        container.set_program(Some(program.clone()));
        container.record().prepared(program.pid(), clock::now());
        container.serve_attachers(&program).await;
        if let Err(error) = program.start().await {
            program.wait().await;
            return Err(start_error(error));
        }
        Ok(())
    }

    /// Creates the network and the cgroup of a container or build step, and the spec that names them.
    pub(super) async fn set_up(
        self: &Arc<Self>,
        container: &Arc<Container>,
        record: &mut Record,
    ) -> Result<Spec> {
        if let Some(request) = record.host.device_requests.iter().flatten().next() {
            return Err(failure::no_device_driver(request));
        }

        self.mount_volumes(record).await?;
        self.mount_images(record)?;
        let parent = spec::cgroup_parent(&record.host);
        let limits = engine_host::devices::resources(&record.host)?;
        // The network is made on another thread meanwhile.
        let cgroup = async { self.runtime.make_cgroup_below(parent.as_deref(), &container.id, &limits) };
        let (sandbox, cgroup) = tokio::join!(self.build_sandbox(container, record), cgroup);
        let (net, files) = sandbox?;
        let cgroup = cgroup?.spec();
        let mut spec = Spec { cgroup, ..self.spec(record, container.log_path(), net, files)? };
        spec::apply_writable_cgroups(&record.host, &mut spec);
        Ok(spec)
    }
}

pub(super) fn start_error(error: RuntimeError) -> StartError {
    match error {
        RuntimeError::Start { code, message } => StartError::of_shim(code, message),
        other => Error::from(other).into(),
    }
}
