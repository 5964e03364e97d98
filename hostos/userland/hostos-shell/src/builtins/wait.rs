//! The `wait` builtin. A trapped signal interrupts the wait, and the status is then 128 plus the signal number.

use shell_core::place::Place;
use shell_core::text::{decimal, number};
use shell_core::{Bytes, Error, Host as _};

use super::Flags;
use crate::flow::Outcome;
use crate::jobs::Jobs;
use crate::shell::Shell;
use crate::sys::process::{Pid, Progress};

const UNKNOWN: i32 = 127;

pub(super) fn wait(shell: &mut Shell, words: &[Bytes]) -> Outcome {
    let (flags, operands) = Flags::parse(words, "fnp:")?;
    shell.jobs.drop_inherited();
    let place = flags.value(b'p').map(|name| Place::parse(shell, name)).transpose()?;
    if let Some(place) = &place {
        place.unset(shell)?;
    }
    let mut awaited: Vec<Vec<Pid>> = match operands {
        [] => shell.jobs.list.iter().map(|job| job.pids.clone()).collect(),
        _ => operands.iter().map(|word| processes(shell, word)).collect::<Result<_, _>>()?,
    };
    let is_done = |jobs: &Jobs, pids: &[Pid]| match jobs.progress(pids) {
        Progress::Stopped(_) => !flags.has(b'f'),
        progress => progress.has_ended(),
    };
    let waited = if flags.has(b'n') {
        // A job that has been waited for is not the next to end, although its status is still known.
        if !operands.is_empty() {
            awaited.retain(|pids| shell.jobs.list.iter().any(|job| job.pids == *pids));
        }
        let waited =
            shell.wait_until(|jobs| awaited.is_empty() || awaited.iter().any(|pids| is_done(jobs, pids)));
        awaited.retain(|pids| is_done(&shell.jobs, pids));
        awaited.truncate(1);
        waited
    } else {
        if operands.is_empty() && shell.jobs.last_substitution == shell.state.last_background {
            awaited.push(shell.jobs.last_substitution.into_iter().collect());
        }
        awaited.iter().try_for_each(|pids| shell.wait_until(|jobs| is_done(jobs, pids)))
    };
    if let Err(signal) = waited {
        return Ok(128 + signal);
    }
    let ended: std::collections::BTreeSet<_> =
        awaited.iter().filter(|pids| shell.jobs.progress(pids).has_ended()).collect();
    shell.jobs.list.retain(|job| !ended.contains(&job.pids));
    if operands.is_empty() && !flags.has(b'n') {
        return Ok(0);
    }
    let Some(pids @ [.., last]) = awaited.last().map(Vec::as_slice) else { return Ok(UNKNOWN) };
    if let Some(place) = place {
        place.set(shell, decimal(last), false)?;
    }
    Ok(shell.pipeline_status(&shell.statuses(pids)))
}

/// Returns the processes that an operand names, and reports an error if there are none.
fn processes(shell: &Shell, word: &[u8]) -> Result<Vec<Pid>, Error> {
    let found = match number::<Pid>(word) {
        Some(pid) if let Some(job) = shell.jobs.list.iter().find(|job| job.pids.contains(&pid)) => {
            Ok(job.pids.clone())
        }
        Some(pid) if shell.jobs.children.contains_key(&pid) => Ok(vec![pid]),
        Some(pid) => Err(Error::new(format!("pid {pid} is not a child of this shell"))),
        None if word.starts_with(b"%") => shell.jobs.find(word).map(|job| job.pids),
        None => return Err(Error::about(word, "not a pid or valid job spec")),
    };
    Ok(found.inspect_err(|error| shell.warn(&format!("wait: {error}"))).unwrap_or_default())
}
