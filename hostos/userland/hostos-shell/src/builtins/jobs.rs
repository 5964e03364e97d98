//! The `jobs`, `fg`, `bg` and `disown` builtins.

use shell_core::options::Flag;
use shell_core::text::{number, show};
use shell_core::{Bytes, Error, Host as _};

use super::Flags;
use crate::flow::Outcome;
use crate::jobs::Job;
use crate::shell::Shell;
use crate::sys;
use crate::sys::process::Progress;

/// Returns the jobs that the operands name. Without operands, returns all jobs if `all` is set, or else the current
/// job.
fn select(shell: &mut Shell, operands: &[Bytes], all: bool) -> Result<Vec<Job>, Error> {
    shell.collect_children();
    let jobs = &shell.jobs;
    let by_pid = |pid| jobs.list.iter().find(|job| job.pids.contains(&pid)).cloned();
    match operands {
        [] if all => Ok(jobs.list.clone()),
        [] => Ok(vec![jobs.find(b"%+")?]),
        _ => operands
            .iter()
            .map(|word| number(word).and_then(by_pid).map_or_else(|| jobs.find(word), Ok))
            .collect(),
    }
}

pub(super) fn jobs(shell: &mut Shell, words: &[Bytes]) -> Outcome {
    let (flags, operands) = Flags::parse(words, "lprs")?;
    let mut jobs = select(shell, operands, true)?;
    jobs.retain(|job| match shell.jobs.progress(&job.pids) {
        Progress::Running => !flags.has(b's'),
        Progress::Stopped(_) => !flags.has(b'r'),
        _ if flags.last_of(b"rs").is_some() => false,
        // A subshell cannot tell its parent which finished jobs it has reported. If it listed them all, `$(jobs | wc
        // -l)` would never decrease. As in bash, the only finished job that it lists is the job of `$!`.
        _ => !shell.jobs.is_inherited || job.pids.last() == shell.state.last_background.as_ref(),
    });
    if flags.has(b'p') {
        return shell.print_lines(jobs.iter().map(|job| job.pids[0].to_string()));
    }
    shell.print_lines(jobs.iter().map(|job| shell.jobs.describe(job, flags.has(b'l'))))?;
    jobs.retain(|job| shell.jobs.progress(&job.pids).has_ended());
    jobs.iter().for_each(|job| shell.jobs.remove(job.id));
    Ok(0)
}

pub(super) fn fg(shell: &mut Shell, words: &[Bytes]) -> Outcome {
    let job = controlled(shell, words)?.remove(0);
    shell.print_line(&job.text)?;
    shell.give_terminal(job.pids[0]);
    let resumed = resume(shell, &job);
    shell.jobs.remove(job.id);
    let statuses = shell.wait_foreground(&job.pids, || job.text);
    resumed?;
    Ok(shell.pipeline_status(&statuses))
}

pub(super) fn bg(shell: &mut Shell, words: &[Bytes]) -> Outcome {
    for job in controlled(shell, words)? {
        shell.print_line(format!("[{}]+ {} &", job.id, show(&job.text)))?;
        resume(shell, &job)?;
    }
    Ok(0)
}

fn controlled(shell: &mut Shell, words: &[Bytes]) -> Result<Vec<Job>, Error> {
    if shell.is_on(Flag::Monitor) {
        select(shell, Flags::parse(words, "")?.1, false)
    } else {
        Err(Error::new("no job control"))
    }
}

fn resume(shell: &mut Shell, job: &Job) -> Result<(), Error> {
    job.signal(libc::SIGCONT).map_err(|error| sys::error(&job.text, error))?;
    for pid in &job.pids {
        if let Some(progress @ Progress::Stopped(_)) = shell.jobs.children.get_mut(pid) {
            *progress = Progress::Running;
        }
    }
    Ok(())
}

pub(super) fn disown(shell: &mut Shell, words: &[Bytes]) -> Outcome {
    let (flags, operands) = Flags::parse(words, "ahr")?;
    let mut jobs = select(shell, operands, flags.last_of(b"ar").is_some())?;
    jobs.retain(|job| !flags.has(b'r') || shell.jobs.progress(&job.pids) == Progress::Running);
    let is_selected = |job: &Job| jobs.iter().any(|selected| selected.id == job.id);
    match flags.has(b'h') {
        true => shell.jobs.list.iter_mut().for_each(|job| job.survives_hangup |= is_selected(job)),
        false => shell.jobs.list.retain(|job| !is_selected(job)),
    }
    Ok(0)
}
