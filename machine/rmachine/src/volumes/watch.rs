//! Shows the progress of a move or a restore until it ends. The cluster performs it, so watching changes nothing.

use std::io::IsTerminal as _;
use std::time::{Duration, Instant};

use machine_cluster::kv::eventually;
use machine_control::failure::Failure;
use swarm_api::volumes::{Phase, Transfer, Volume, VolumeStatus};

use super::{Volumes, size};

const POLL_INTERVAL: Duration = Duration::from_millis(400);
/// How long the managers may fail to answer, as they do while they elect a leader.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(120);
/// How long to watch a transfer that makes no progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(900);
/// The time between two lines about the same phase, if stderr is not a terminal.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
const BAR_WIDTH: u64 = 20;

/// The state of the transfers that a command watches.
#[derive(Debug, PartialEq)]
enum State {
    Running { phase: Phase, bytes: u64, total_bytes: u64, error: String },
    Done,
    Failed(String),
    Cancelled,
}

/// Waits for the transfer that the volumes in `started` have in common.
pub(crate) fn transfer(volumes: &Volumes<'_>, started: &[Volume]) -> Result<(), Failure> {
    let Some(transfer) = started.iter().find_map(|volume| volume.transfer.as_ref()) else { return Ok(()) };
    let names = Vec::from_iter(started.iter().map(Volume::title)).join(", ");
    let to = volumes.machine_name(&transfer.to);
    let (verb, participle, place) =
        if transfer.backup.is_some() { ("restore", "Restored", "on") } else { ("move", "Moved", "to") };
    let mut line = Line::new(format!("{verb} {names} {place} {to}"));
    let ended = follow(volumes, started, transfer, &mut line);
    line.clear();
    match ended {
        Ok(State::Done) => {
            eprintln!("{participle} {names} {place} {to}");
            Ok(())
        }
        Ok(State::Failed(reason)) => {
            Err(Failure::new(format!("could not {verb} {names} {place} {to}: {reason}"))
                .hint("the present data is unchanged; the same command tries again"))
        }
        Ok(_) => Err(Failure::new(format!("the {verb} of {names} was cancelled"))),
        Err(failure) => Err(failure
            .within(&format!("stopped watching the {verb} of {names}, which the cluster continues"))
            .hint(format!(
                "the same command watches it again, and {} cancels it",
                volumes.command(&format!("{verb} {} --cancel", started[0].title()))
            ))),
    }
}

fn follow(
    volumes: &Volumes<'_>,
    started: &[Volume],
    transfer: &Transfer,
    line: &mut Line,
) -> Result<State, Failure> {
    let mut last = None;
    let mut changed_at = Instant::now();
    loop {
        let listing = eventually(volumes.context, ANSWER_TIMEOUT, || volumes.list())?;
        let state = state(started, transfer, &listing.volumes);
        let State::Running { phase, bytes, total_bytes, error } = &state else { return Ok(state) };
        line.show(*phase, *bytes, *total_bytes, error);
        if last.as_ref() != Some(&state) {
            last = Some(state);
            changed_at = Instant::now();
        } else if changed_at.elapsed() > STALL_TIMEOUT {
            return Err(Failure::new(format!(
                "it has made no progress for {} min",
                STALL_TIMEOUT.as_secs() / 60
            )));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Compares the records from the start of `transfer` with the present ones.
fn state(started: &[Volume], transfer: &Transfer, present: &[VolumeStatus]) -> State {
    let mut running = None;
    let mut bytes = 0;
    let mut total_bytes = 0;
    let mut error = "";
    for before in started {
        let Some(status) = present.iter().find(|status| status.volume.id == before.id) else {
            return State::Cancelled;
        };
        let Some(own) = status.volume.transfer.as_ref().filter(|own| own.id == transfer.id) else {
            // The generation grows when the phase `Installing` begins.
            let expected = before.generation + u64::from(transfer.phase != Phase::Installing);
            if status.volume.generation < expected {
                return State::Cancelled;
            }
            continue;
        };
        if own.phase == Phase::Failed {
            return State::Failed(own.error.clone());
        }
        running = Some(own.phase);
        if let Some(report) = &status.progress {
            bytes += report.bytes;
            total_bytes += report.total_bytes;
            if !report.error.is_empty() {
                error = &report.error;
            }
        }
    }
    running.map_or(State::Done, |phase| State::Running { phase, bytes, total_bytes, error: error.to_owned() })
}

/// The line of progress on stderr. A terminal redraws it, and a log gets a new line now and then.
struct Line {
    subject: String,
    is_terminal: bool,
    /// The phase of the last line in a log, and when it was written.
    logged: Option<(Phase, Instant)>,
    error: String,
}

impl Line {
    fn new(subject: String) -> Self {
        Self { subject, is_terminal: std::io::stderr().is_terminal(), logged: None, error: String::new() }
    }

    fn show(&mut self, phase: Phase, bytes: u64, total_bytes: u64, error: &str) {
        if !error.is_empty() && error != self.error {
            self.clear();
            eprintln!("warning: trying again: {error}");
            error.clone_into(&mut self.error);
        }
        let text = format!("{}: {}", self.subject, describe(phase, bytes, total_bytes));
        if self.is_terminal {
            // A line that wraps could not be redrawn, so it loses its beginning instead.
            let width = terminal_size::terminal_size().map_or(80, |(width, _)| usize::from(width.0));
            let excess = (text.chars().count() + 1).saturating_sub(width);
            eprint!("\r\x1b[K{}", String::from_iter(text.chars().skip(excess)));
        } else if self.logged.is_none_or(|(last, at)| last != phase || at.elapsed() >= LOG_INTERVAL) {
            eprintln!("{text}");
            self.logged = Some((phase, Instant::now()));
        }
    }

    fn clear(&self) {
        if self.is_terminal {
            eprint!("\r\x1b[K");
        }
    }
}

fn describe(phase: Phase, bytes: u64, total_bytes: u64) -> String {
    let activity = match phase {
        Phase::Copying => "copying",
        Phase::Stopping => return "stopping its services".to_owned(),
        Phase::Finishing => "copying the last changes",
        _ => return "switching to the new data".to_owned(),
    };
    if total_bytes == 0 {
        return activity.to_owned();
    }
    let filled = u128::from(bytes.min(total_bytes)) * u128::from(BAR_WIDTH) / u128::from(total_bytes);
    let bar = String::from_iter((0..BAR_WIDTH).map(|cell| if u128::from(cell) < filled { '#' } else { '-' }));
    format!("{activity} [{bar}] {} of {}", size(bytes), size(total_bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::volumes::example;

    fn record(phase: Option<Phase>, generation: u64) -> VolumeStatus {
        let mut status = example("data", "a");
        status.volume.generation = generation;
        status.volume.transfer = phase.map(|phase| {
            let mut transfer = Transfer::default();
            transfer.phase = phase;
            transfer.error = "no room".into();
            transfer
        });
        status
    }

    #[test]
    fn a_transfer_that_is_gone_has_succeeded_only_if_the_generation_has_grown() {
        let after = |start: VolumeStatus, present: &[VolumeStatus]| {
            state(std::slice::from_ref(&start.volume), start.volume.transfer.as_ref().unwrap(), present)
        };
        let copying = || record(Some(Phase::Copying), 1);
        let installing = || record(Some(Phase::Installing), 2);
        assert_eq!(after(copying(), &[record(None, 2)]), State::Done);
        assert_eq!(after(installing(), &[record(None, 2)]), State::Done);
        assert_eq!(after(copying(), &[record(None, 1)]), State::Cancelled);
        assert_eq!(after(installing(), &[record(None, 1)]), State::Cancelled);
        assert_eq!(after(copying(), &[]), State::Cancelled);
        assert_eq!(after(copying(), &[record(Some(Phase::Failed), 1)]), State::Failed("no room".into()));
        assert!(matches!(after(copying(), &[installing()]), State::Running { phase: Phase::Installing, .. }));
    }

    #[test]
    fn the_bar_shows_the_share_that_is_copied() {
        assert_eq!(describe(Phase::Copying, 0, 0), "copying");
        assert_eq!(describe(Phase::Copying, 500, 2000), "copying [#####---------------] 500 B of 2.0 kB");
        assert!(describe(Phase::Copying, u64::MAX, 1).contains("[####################]"));
    }
}
