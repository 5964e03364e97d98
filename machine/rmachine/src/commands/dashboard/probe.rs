//! Finds out why a machine's engine does not respond, using the driver and the machine's last report.

use std::sync::Arc;
use std::time::Duration;

use dashboard::{Health, PowerAction, Probe, Status};
use hostos_api::Report;
use machine_control::failure::Failure;
use machine_control::joined::provider;
use machine_control::machine::Machine;
use machine_control::{diagnosis, engine};
use machine_core::files;
use machine_store::Store;
use machine_types::{MachineName, State};

const TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn of(store: Store, name: MachineName, is_member: bool) -> Probe {
    Arc::new(move || {
        examine(&store, &name, is_member).unwrap_or_else(|failure| {
            Some(Status::new(Health::Failed, "error").because(failure.message).remedy(failure.hint))
        })
    })
}

fn examine(store: &Store, name: &MachineName, is_member: bool) -> Result<Option<Status>, Failure> {
    if store.is_locked(name) {
        return Ok(Some(
            Status::new(Health::Warning, "changing").because("An rmachine command is working on it."),
        ));
    }
    let machine = Machine::in_store(store, store.load(name)?)?;
    let state = machine.state(TIMEOUT)?;
    if state == State::Running {
        engine::client_config(&machine.place.dir)?;
        let problem = machine_cluster::health::failed_disk(&machine);
        return Ok(problem.map(|problem| Status::new(Health::Failed, "disk failed").because(problem)));
    }
    if let Some(problem) = diagnosis::lost_disk(&machine) {
        return Err(Failure::new(problem));
    }
    if state == State::Stopped
        && !provider::is_computer(&machine)
        && let Some(advice) = diagnosis::start_by_hand(&machine)
    {
        let status = Status::new(Health::Failed, "stopped").because("It is off, or cannot be reached.");
        return Ok(Some(status.remedy(advice)));
    }
    let log = std::fs::read_to_string(machine.place.dir.join(files::REPORT)).unwrap_or_default();
    let reports: Vec<_> = log.lines().filter_map(Report::from_line).collect();
    Ok(Some(judge(state, &reports, is_member)))
}

fn judge(state: State, reports: &[Report], is_member: bool) -> Status {
    let status = |health| Status::new(health, state.to_string().to_lowercase());
    let mut warning = String::new();
    let mut shut_down = reports.is_empty();
    let mut failed = None;
    for report in reports {
        match report {
            Report::Failed(failure) => failed = Some(failure),
            Report::Warning { message } => warning = format!(" Its last warning: {message}"),
            // Forget earlier problems, since they did not keep the machine from becoming ready.
            Report::Ready { .. } => (warning, shut_down, failed) = Default::default(),
            other => shut_down = matches!(other, Report::Stopping { .. }),
        }
    }
    if let (Some(failure), State::Error | State::Stopped) = (failed, state) {
        let status = status(Health::Failed).because(&failure.message).remedy(&failure.hint);
        return if state == State::Stopped { status.cured_by(PowerAction::Start) } else { status };
    }
    // A cluster member that is off counts as failed, even if it was stopped on purpose.
    let off = if is_member { Health::Failed } else { Health::Idle };
    match state {
        State::Stopped if !shut_down => {
            status(Health::Failed).because("It was killed, or it crashed.").cured_by(PowerAction::Start)
        }
        State::Stopped | State::Saved => {
            status(off).because("It was shut down.").cured_by(PowerAction::Start)
        }
        State::Paused => status(off).because("It was paused.").cured_by(PowerAction::Resume),
        State::Starting | State::Running => {
            status(Health::Warning).because(format!("It is not ready yet.{warning}"))
        }
        State::Stopping => status(Health::Warning).because("It is shutting down."),
        State::Timeout => status(Health::Failed)
            .because("Its driver did not answer in time.")
            .next("The dashboard keeps trying."),
        State::Error => status(Health::Failed)
            .because("It failed, or was never finished.")
            .remedy("`rmachine ls` shows more."),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crash_and_a_failed_boot_need_attention_and_a_shutdown_does_not() {
        let ready = r#"{"type":"ready","uptime_ms":1,"version":"1","addresses":[]}"#;
        for (last, health, reason) in [
            (r#"{"type":"stopping","reason":"poweroff"}"#, "idle", "It was shut down."),
            (r#"{"type":"warning","message":"disk full"}"#, "failed", "It was killed, or it crashed."),
            (r#"{"type":"failed","stage":"ignition","message":"bad config"}"#, "failed", "bad config"),
        ] {
            let reports = [ready, last].map(|line| Report::from_line(line).unwrap());
            let status = serde_json::to_value(judge(State::Stopped, &reports, false)).unwrap();
            assert!(status["health"] == health && status["reason"] == reason, "{status}");
            assert_eq!(status["cure"], "start");
        }
    }
}
