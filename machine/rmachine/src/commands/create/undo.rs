//! Rolls back a failed create. The logs that explain the failure are kept, and shown below the error. The installation
//! of a real computer or an existing host cannot be undone, so such a machine is kept as unfinished.

use std::time::Duration;

use machine_control::context::Context;
use machine_control::failure::{Failure, chain};
use machine_control::machine::Machine;
use machine_control::ssh;
use machine_core::driver::Cancel;
use machine_core::files;

use crate::aftermath::Image;

/// The number of lines of a unit's log that are shown.
const LINES: usize = 8;
/// The number of log lines to read. It is large enough for a unit that was restarted several times before it counted as
/// failed.
const READ: usize = 60;
/// The timeout for reading the journal of a machine that just failed.
const JOURNAL_LIMIT: Duration = Duration::from_secs(20);

/// Removes the machine, and returns its error with the logs that explain it.
pub(super) fn undo(context: &Context, mut machine: Machine, mut failure: Failure) -> Failure {
    let name = machine.record.name.clone();
    if machine.kind.bare_metal().is_some() || super::takeover::must_stay(&machine) {
        add_hint(&mut failure, &format!("the same command continues; `rmachine rm {name}` gives it up"));
        return failure.within(&format!("`{name}` is not finished"));
    }
    if failure.code != Failure::INTERRUPTED {
        explain(&machine, &mut failure);
        if let Some(log) = save_console_log(context, &machine) {
            add_hint(&mut failure, &format!("its console log has more: {log}"));
        }
    }
    let image = Image::of(&machine);
    // This must happen even after Ctrl-C.
    let removed = machine.remove_resources(&Cancel::default());
    let gone = removed.and_then(|()| Ok(context.store.remove(&name)?));
    if let Err(left) = gone {
        // Do not report the same error twice: a repeated create may itself have failed at this removal.
        if left.message != failure.message {
            failure.message.push_str(&format!("\nerror: `{name}` is not removed: {}", left.message));
        }
        failure.hint = left.hint;
        add_hint(
            &mut failure,
            &format!("`rmachine rm {name}` tries again; `rm -f` frees the name in any case"),
        );
    } else if let Some(image) = image {
        image.delete();
    }
    failure
}

/// Adds the end of a unit's log to the failure, if the failure's hint points to that log. The hint is then dropped,
/// because the machine is about to be removed.
fn explain(machine: &Machine, failure: &mut Failure) {
    let Some(unit) = unit_to_look_at(&failure.hint) else { return };
    let command = format!("journalctl -u {unit} -n {READ} -o cat --no-pager");
    match ssh::output_as_root(machine, &command, JOURNAL_LIMIT) {
        Ok(log) => {
            let lines = relevant_lines(&log, unit);
            if !lines.is_empty() {
                failure.evidence.extend(lines);
                failure.hint.clear();
            }
        }
        Err(error) => tracing::debug!(error.message, unit, "its log cannot be read"),
    }
}

/// Returns the last distinct lines that the unit's programs wrote. The supervisor's own lines are returned only if the
/// programs wrote nothing, because after a few restarts they would crowd out the programs' lines.
fn relevant_lines(log: &str, unit: &str) -> Vec<String> {
    let prefix = format!("{unit}: ");
    let last = |own: bool| {
        let mut lines: Vec<String> = Vec::new();
        for line in log.lines().rev().map(str::trim_end).filter(|line| !line.is_empty()) {
            if line.starts_with(&prefix) == own && lines.len() < LINES && !lines.iter().any(|it| it == line) {
                lines.push(line.to_owned());
            }
        }
        lines.reverse();
        lines
    };
    let lines = last(false);
    if lines.is_empty() { last(true) } else { lines }
}

/// Extracts the failed unit's name from the hint of a boot report; see [`hostos_api::UNIT_LOG_COMMAND`].
fn unit_to_look_at(hint: &str) -> Option<&str> {
    let unit = hint.split_once(hostos_api::UNIT_LOG_COMMAND)?.1.split(['`', ' ']).next()?;
    let allowed = |c: char| c.is_ascii_alphanumeric() || "@._-".contains(c);
    (!unit.is_empty() && unit.chars().all(allowed)).then_some(unit)
}

pub(super) fn add_hint(failure: &mut Failure, hint: &str) {
    if !failure.hint.is_empty() {
        failure.hint.push_str("\nhint: ");
    }
    failure.hint.push_str(hint);
}

fn save_console_log(context: &Context, machine: &Machine) -> Option<String> {
    let log = std::fs::read(machine.place.dir.join(files::SERIAL)).ok().filter(|log| !log.is_empty())?;
    let dir = context.store.failed();

    let path = dir.join(format!("{}.serial.log", machine.record.name));
    let saved = context.store.make_dir(&dir).and_then(|()| machine_store::write_atomic(&path, &log, 0o600));
    if let Err(error) = saved {
        tracing::debug!(error = chain(&error), "console log not saved");
        return None;
    }
    Some(path.display().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_program_said_counts_more_than_that_it_was_started_again() {
        let said = "error: unknown setting `log-levle`, is it `log-level`?";
        let round = format!("{said}\nx.service: Main process exited\nx.service: Failed to start X.\n");
        assert_eq!(relevant_lines(&round.repeat(5), "x.service"), [said]);
        let silent = "x.service: Main process exited, status=203/EXEC\nx.service: Failed to start X.\n";
        assert_eq!(relevant_lines(&silent.repeat(5), "x.service").len(), 2);
        assert_eq!(relevant_lines("", "x.service"), Vec::<String>::new());
    }

    #[test]
    fn the_unit_is_read_from_the_hint_and_is_nothing_but_a_name() {
        let hint = "look at `journalctl -u docker.service` on the machine";
        assert_eq!(unit_to_look_at(hint), Some("docker.service"));
        assert_eq!(unit_to_look_at("see `journalctl -u a;reboot`"), None);
        assert_eq!(unit_to_look_at("try again"), None);
    }
}
