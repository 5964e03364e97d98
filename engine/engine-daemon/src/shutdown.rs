//! Engine shutdown. Containers keep running unless the machine is shutting down or `--live-restore=false` is set. In
//! those cases, each container gets its own stop signal and timeout. The swarm's agent stops its tasks first.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use engine_core::lifecycle::StopReason;
use engine_core::record::Record;
use engine_core::signal;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::container::Container;
use super::overlays::task_of;
use super::{BoxFuture, Daemon};

/// The seconds added to a container's stop timeout, to allow for killing it afterwards.
const GRACE: i64 = 5;
/// The default stop timeout of a container, in seconds.
const DEFAULT_TIMEOUT: i64 = 10;
/// The time that the swarm agent gets to remove its tasks from the load balancers, before the tasks are sent their stop
/// signals.
const HANDOVER: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// What happens to containers when the engine shuts down.
#[derive(Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Ending {
    LiveRestore,
    WithEngine,
    WithMachine,
}

impl Daemon {
    /// Stops the swarm's daemons and the containers that must not keep running. The caller must keep serving the API
    /// meanwhile, because the swarm agent still needs the API, and so does any unit that stops its own containers.
    ///
    /// `is_machine_stopping` is awaited only if containers are running. `extend_timeout` is called with the longest
    /// time that stopping may take.
    pub fn wind_down(
        self: &Arc<Self>,
        is_machine_stopping: BoxFuture<'static, bool>,
        extend_timeout: fn(Duration),
    ) -> BoxFuture<'_, Ending> {
        Box::pin(async move {
            self.stopping.store(true, Ordering::Relaxed);
            let running = self.running();
            let ending = if !running.is_empty() && is_machine_stopping.await {
                tracing::info!("the machine is going down; stopping all containers");
                Ending::WithMachine
            } else if self.live().live_restore {
                Ending::LiveRestore
            } else {
                Ending::WithEngine
            };
            // Allow twice the time, because the swarm agent stops its tasks first, and the engine then stops any that
            // remain.
            extend_timeout(self.time_for(&running, ending).saturating_add(2 * HANDOVER).saturating_mul(2));
            let (tasks, plain): (Vec<_>, Vec<_>) =
                running.into_iter().partition(|it| task_of(&it.record()).is_some());
            let stop_tasks = async {
                let limit = self.time_for(&tasks, Ending::WithMachine).saturating_add(HANDOVER);
                self.swarm.shut_down_within(limit).await;
                if ending == Ending::WithMachine {
                    let _ = timeout(HANDOVER, self.until_agent_stops(&tasks)).await;
                }
                self.stop_all(tasks, ending).await;
            };
            tokio::join!(stop_tasks, self.stop_all(plain, ending));
            ending
        })
    }

    /// Stops the containers that clients started during [`Daemon::wind_down`].
    pub fn stop_containers(self: &Arc<Self>, ending: Ending) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let mut late = self.running();
            late.retain(|container| !container.record().state.is_stopping());
            self.stop_all(late, ending).await;
            self.networks.close_predecessors();
        })
    }

    /// Waits until the swarm agent has begun to stop each of `tasks`, or until the host's own fleetd is gone. That
    /// fleetd may exit first, because a host that shuts down stops it and the engine at the same time.
    async fn until_agent_stops(&self, tasks: &[Arc<Container>]) {
        let is_untouched = |task: &Arc<Container>| {
            let record = task.record();
            record.state.is_running() && !record.state.is_stopping()
        };
        while tasks.iter().any(is_untouched) && self.swarm.is_hosted().await {
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn stop_all(self: &Arc<Self>, containers: Vec<Arc<Container>>, ending: Ending) {
        if ending == Ending::LiveRestore {
            return;
        }
        let limit = self.time_for(&containers, ending);
        let mut stops: JoinSet<_> =
            containers.into_iter().map(|it| self.clone().stop_with_engine(it, ending)).collect();
        if timeout(limit, async { while stops.join_next().await.is_some() {} }).await.is_err() {
            tracing::warn!("some containers did not end in time; the next start of the engine ends them");
        }
    }

    /// Stops a container for the engine's shutdown. This does not count as a user's stop, so its restart policy applies
    /// at the next startup.
    async fn stop_with_engine(self: Arc<Self>, container: Arc<Container>, ending: Ending) {
        let record = container.record().clone();
        let seconds = if record.state.is_stopping() {
            // Wait instead of signalling again, because many programs quit immediately on a second signal.
            container.wait_at_most(record.stop_timeout(None), |state| state.exits > record.state.exits).await;
            Some(0)
        } else {
            (ending == Ending::WithMachine && would_wait_in_vain(&record)).then_some(1)
        };
        if let Err(error) = self.stop(&container, StopReason::Shutdown, seconds, None).await {
            tracing::error!(container = %container.id, %error, "could not stop the container");
        }
    }

    fn running(&self) -> Vec<Arc<Container>> {
        self.containers.all().into_iter().filter(|container| container.record().state.is_running()).collect()
    }

    fn time_for(&self, containers: &[Arc<Container>], ending: Ending) -> Duration {
        let default = (ending == Ending::WithMachine).then_some(DEFAULT_TIMEOUT);
        let timeouts = containers.iter().map(|container| container.record().config.stop_timeout.or(default));
        time_limit(self.live().shutdown_timeout, timeouts)
    }
}

/// Whether waiting for a container to stop is pointless. That is the case if it has no stop timeout of its own, and its
/// first process (such as `sleep`) will never see the stop signal.
fn would_wait_in_vain(record: &Record) -> bool {
    let number = signal::parse(&record.config.stop_signal).unwrap_or(signal::TERM);
    record.config.stop_timeout.is_none() && cannot_react(record.state.pid(), number)
}

/// Whether a container's first process has no way to react to a signal. If so, there is no point in waiting for the
/// process to exit.
#[must_use]
pub fn cannot_react(pid: i32, signal: i32) -> bool {
    let read = |name| std::fs::read_to_string(format!("/proc/{pid}/{name}")).ok();
    read("status").zip(read("syscall")).is_some_and(|(status, call)| is_deaf(&status, &call, signal))
}

/// Whether the kernel would drop a signal sent to the first process of a PID namespace. That happens if the process
/// does not handle the signal, block it or wait for it.
fn is_deaf(status: &str, system_call: &str, number: i32) -> bool {
    /// The system call numbers of `rt_sigtimedwait`, including those of 32-bit programs.
    const SIGTIMEDWAIT: [libc::c_long; 3] = [libc::SYS_rt_sigtimedwait, 177, 421];
    let lacks = |field: &str| {
        let mask =
            status.lines().find_map(|line| u128::from_str_radix(line.strip_prefix(field)?.trim(), 16).ok());
        mask.is_some_and(|mask| {
            (mask << 1).checked_shr(number.unsigned_abs()).is_some_and(|bits| bits & 1 == 0)
        })
    };
    let call = system_call.split(' ').next().and_then(|number| number.parse().ok());
    lacks("SigCgt:") && lacks("SigBlk:") && call.is_some_and(|call| !SIGTIMEDWAIT.contains(&call))
}

/// Returns how long the engine waits for all containers, given their stop timeouts. A negative timeout means no limit.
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
    fn only_a_process_that_cannot_receive_its_signal_is_deaf() {
        let status = |blocked, caught| format!("SigBlk:\t{blocked}\nSigIgn:\t0\nSigCgt:\t{caught}\n");
        let sleeps = format!("{} 0x0", libc::SYS_nanosleep);
        let waits = format!("{} 0x0", libc::SYS_rt_sigtimedwait);
        assert!(is_deaf(&status(0, 2), &sleeps, libc::SIGTERM));
        assert!(!is_deaf(&status(0, 2), &sleeps, libc::SIGINT));
        assert!(!is_deaf(&status(4000, 0), &sleeps, libc::SIGTERM));
        assert!(!is_deaf(&status(0, 0), &waits, libc::SIGTERM), "as `--init` does");
        assert!(!is_deaf(&status(0, 0), "running\n", libc::SIGTERM) && !is_deaf("", &sleeps, libc::SIGTERM));
    }

    #[test]
    fn the_most_patient_container_counts() {
        assert_eq!(time_limit(15, [None, Some(3)].into_iter()), Duration::from_secs(15));
        assert_eq!(time_limit(15, [Some(30)].into_iter()), Duration::from_secs(35));
        assert_eq!(time_limit(15, [Some(-1), Some(3)].into_iter()), Duration::MAX);
        assert_eq!(time_limit(-1, std::iter::empty()), Duration::MAX);
    }
}
