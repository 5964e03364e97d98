//! Decides the next step for one task. This module does no I/O.

use engine_api::container::State;
use swarm_api::TaskState;

/// The state of a task's container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    Missing,
    Created,
    /// The container runs, but its health check has not passed yet.
    Starting,
    Running,
    Unhealthy,
    Exited(i64),
}

impl Phase {
    pub(super) fn of(state: &State) -> Self {
        match state.health.as_ref().map(|health| health.status.as_str()) {
            _ if state.status == "created" => Self::Created,
            _ if !state.running => Self::Exited(state.exit_code.into()),
            Some("starting") => Self::Starting,
            Some("unhealthy") => Self::Unhealthy,
            _ => Self::Running,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    /// Pull the image and create the container.
    Create,
    Start,
    Stop,
    /// Stop the container and fail the task.
    StopUnhealthy,
    /// Remove the container and forget the task.
    Remove,
    /// Report this state and wait for a change.
    Settle(TaskState),
    Fail(String),
}

/// Decides the next step for a task. `desired` is `None` for a task that is no longer assigned.
pub(super) fn next_step(desired: Option<TaskState>, reported: TaskState, phase: Phase) -> Step {
    let runs = matches!(phase, Phase::Starting | Phase::Running | Phase::Unhealthy);
    match (desired, phase) {
        (None, _) if runs => Step::Stop,
        (None, _) => Step::Remove,
        (Some(TaskState::Shutdown), _) if runs => Step::Stop,
        _ if reported.is_terminal() => Step::Settle(reported),
        (Some(TaskState::Shutdown), _) => Step::Settle(TaskState::Shutdown),
        (_, Phase::Missing) if reported < TaskState::Starting => Step::Create,
        (_, Phase::Missing) => Step::Fail("the task's container was removed".into()),
        (_, Phase::Created) if reported == TaskState::Running => {
            Step::Fail("the task's machine was restarted".into())
        }
        (Some(TaskState::Ready), Phase::Created) => Step::Settle(TaskState::Ready),
        (_, Phase::Created) => Step::Start,
        (_, Phase::Starting) => Step::Settle(TaskState::Starting),
        (_, Phase::Running) => Step::Settle(TaskState::Running),
        (_, Phase::Unhealthy) => Step::StopUnhealthy,
        (_, Phase::Exited(0)) => Step::Settle(TaskState::Complete),
        (_, Phase::Exited(code)) => Step::Fail(exit_error(code)),
    }
}

pub(super) fn exit_error(code: i64) -> String {
    format!("task: non-zero exit ({code})")
}

/// Returns Docker's status message for a state. Returns `None` for a failed or rejected task, which keeps the message
/// of its previous state.
fn message(state: TaskState) -> Option<&'static str> {
    match state {
        TaskState::Ready => Some("prepared"),
        TaskState::Running => Some("started"),
        TaskState::Complete => Some("finished"),
        TaskState::Failed | TaskState::Rejected => None,
        other => Some(other.as_str()),
    }
}

/// The text that is appended to a task's status message after a failed pull. It stays for the rest of the task's life.
pub(super) const LOCAL_IMAGE: &str = "; the node's own copy of the image is used, because the pull failed: ";

/// Replaces the part of a message that names the state.
pub(super) fn set_message(message: &mut String, state: TaskState) {
    if let Some(text) = self::message(state) {
        message.replace_range(..message.find(LOCAL_IMAGE).unwrap_or(message.len()), text);
    }
}

#[cfg(test)]
mod tests {
    use TaskState::*;

    use super::*;

    const PHASES: [Phase; 7] = [
        Phase::Missing,
        Phase::Created,
        Phase::Starting,
        Phase::Running,
        Phase::Unhealthy,
        Phase::Exited(0),
        Phase::Exited(1),
    ];

    #[test]
    fn a_task_that_has_run_never_starts_again() {
        for reported in [Running, Complete, Failed, Rejected, Shutdown] {
            for phase in PHASES {
                let step = next_step(Some(Running), reported, phase);
                assert!(!matches!(step, Step::Create | Step::Start), "{reported} {phase:?}");
            }
        }
    }

    #[test]
    fn shutdown_is_reported_only_once_nothing_runs() {
        let stopped = PHASES.map(|phase| next_step(Some(Shutdown), New, phase) == Step::Settle(Shutdown));
        assert_eq!(stopped, [true, true, false, false, false, true, true]);
    }

    #[test]
    fn a_container_is_adopted_when_its_report_was_lost() {
        assert_eq!(next_step(Some(Running), New, Phase::Running), Step::Settle(Running));
        assert_eq!(next_step(Some(Running), New, Phase::Exited(0)), Step::Settle(Complete));
        assert_eq!(next_step(Some(Ready), New, Phase::Created), Step::Settle(Ready));
    }
}
