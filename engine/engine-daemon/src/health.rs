//! Runs periodic health probes and records their recent results.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use engine_api::container::{ExecConfig, HealthResult};
use engine_core::{health, timestamp};
use engine_host::clock;
use engine_image::Healthcheck;

use super::Daemon;
use super::container::Container;

impl Daemon {
    /// Starts probing a container, if it has a health check.
    pub(crate) fn start_health(self: &Arc<Self>, container: &Arc<Container>) {
        let Some(check) = container.record().health_check().cloned() else { return };
        let daemon = self.clone();
        let probed = container.clone();
        let task = tokio::spawn(async move { daemon.probe_forever(&probed, &check).await });
        let old =
            container.health_task.lock().expect("no code panics holding it").replace(task.abort_handle());
        if let Some(old) = old {
            old.abort();
        }
    }

    pub(crate) fn stop_health(&self, container: &Container) {
        if let Some(task) = container.health_task.lock().expect("no code panics holding it").take() {
            task.abort();
        }
    }

    async fn probe_forever(self: &Arc<Self>, container: &Arc<Container>, check: &Healthcheck) {
        loop {
            let delay = container.record().probe_delay(check, clock::now());
            tokio::time::sleep(delay).await;
            let pauses = container.pauses.load(Ordering::Relaxed);
            if container.record().state.is_paused() {
                continue;
            }
            let begun = clock::now();
            let (code, output) = self.probe_once(container, check, health::timeout(check)).await;
            // A pause also freezes the probe, so its failure says nothing about the program.
            let was_paused =
                container.pauses.load(Ordering::Relaxed) != pauses || container.record().state.is_paused();
            if code != 0 && was_paused {
                continue;
            }
            let result = HealthResult {
                start: timestamp::rfc3339(begun),
                end: timestamp::rfc3339(clock::now()),
                exit_code: code,
                output,
            };
            self.health_checks.fetch_add(1, Ordering::Relaxed);
            self.health_failures.fetch_add(u64::from(code != 0), Ordering::Relaxed);
            self.apply(container, |record| record.probed(check, result, clock::now()));
        }
    }

    async fn probe_once(
        self: &Arc<Self>,
        container: &Arc<Container>,
        check: &Healthcheck,
        limit: Duration,
    ) -> (i32, String) {
        let shell = container.record().config.shell.clone();
        let config = ExecConfig {
            cmd: health::command(check, shell.as_deref()),
            attach_stdout: true,
            attach_stderr: true,
            ..ExecConfig::default()
        };
        let session = match self.create_exec(container, &container.id, config) {
            Ok(session) => session,
            Err(error) => return (-1, error.message),
        };
        let program = container.program();
        let mut kept = Vec::new();
        // Keep one extra byte to detect truncated output.
        let run = self.run_exec(container, &session, health::KEPT_OUTPUT + 1, &mut kept);
        let done = tokio::time::timeout(limit, run).await;
        let output = health::shown(&kept);
        match done {
            Ok(Ok(code)) => (code, output),
            Ok(Err(error)) => (-1, error.message),
            Err(_) => {
                if let Some(program) = program {
                    // The health check may have just exited by itself.
                    let _ = program.signal(Some(&session.id), libc::SIGKILL).await;
                }
                self.note_exec_end(container, &session, 137);
                let late = format!("Health check exceeded timeout ({})", go_duration::format(limit));
                (-1, if output.is_empty() { late } else { format!("{late}: {output}") })
            }
        }
    }
}
