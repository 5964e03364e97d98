//! Watches, continues and cancels the upgrade that a cluster performs. Every administrator can do so, and needs neither
//! the release nor the cluster's lock.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use machine_cluster::kv::{Kv, eventually};
use machine_cluster::upgrades::{Outcome, Phase, Step, Upgrade};
use machine_cluster::{cluster, roster, unfinished};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::progress::{self, Printer};
use machine_types::MachineName;

const POLL_INTERVAL: Duration = Duration::from_millis(700);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// The seconds that the leader has, beyond a step's own limit, to notice that the limit has passed.
const LEADER_MARGIN: u64 = 120;

/// What an administrator does with a cluster's upgrade.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Control {
    Watch,
    Continue,
    Cancel,
}

pub(super) fn control(context: &Context, name: &MachineName, control: Control) -> Result<(), Failure> {
    cluster::load(context, name)?;
    roster::sync(context, name);
    let kv = Kv::of(context, name)?;
    let stored = eventually(context, ANSWER_TIMEOUT, || kv.upgrade())?;
    if control == Control::Cancel {
        unfinished::forget_upgrade(context, name)?;
        if stored.is_some() {
            kv.cancel_upgrade()?;
        }
    }
    match (control, stored) {
        (Control::Cancel, stored) => {
            if let Some(running) = stored.filter(|upgrade| upgrade.current().is_some()) {
                follow(context, name, running)?;
            }
            progress::report(&format!("Cluster `{name}` upgrades no further machine"));
            Ok(())
        }
        (_, None) => Err(Failure::new(format!("cluster `{name}` has no upgrade of its own"))
            .hint("begin one with `rmachine upgrade NAME…`")),
        (Control::Continue, Some(mut upgrade)) => {
            kv.continue_upgrade()?;
            upgrade.is_stopped = false;
            until_done(context, name, upgrade).map(drop)
        }
        (Control::Watch, Some(upgrade)) => until_done(context, name, upgrade).map(drop),
    }
}

/// Prints an upgrade's progress until it no longer runs. Fails unless it has come to its end.
pub(super) fn until_done(
    context: &Context,
    name: &MachineName,
    upgrade: Upgrade,
) -> Result<Upgrade, Failure> {
    let upgrade = follow(context, name, upgrade)?;
    let Some((step, outcome)) = last_failure(&upgrade) else {
        let skipped = upgrade.steps.iter().filter(|step| matches!(step.outcome(), Some(Outcome::Skipped(_))));
        return match names(skipped).as_str() {
            "" => Ok(upgrade),
            skipped => Err(Failure::new(format!("the upgrade has ended without {skipped}"))),
        };
    };
    let mut hints = Vec::new();
    if matches!(outcome, Outcome::Broken(_)) && step.takes_lock {
        let name = &step.name;
        hints.push(format!(
            "`{name}` may stay drained and hold the restart lock until you upgrade it again or remove it"
        ));
    }
    hints.extend(choices(&upgrade, name));
    Err(Failure::new(failure_of(step, outcome)).hint(hints.join("\nhint: ")))
}

/// Prints an upgrade's progress until it no longer runs, and returns its last state.
fn follow(context: &Context, name: &MachineName, mut upgrade: Upgrade) -> Result<Upgrade, Failure> {
    let unwatched = |failure: Failure| {
        failure.hint(format!(
            "the cluster continues by itself: `rmachine upgrade --watch --cluster {name}` shows how far it is, and \
             `rmachine upgrade --cancel --cluster {name}` ends it"
        ))
    };
    let kv = Kv::of(context, name)?;
    let mut shown: BTreeMap<String, (Printer, String)> = BTreeMap::new();
    let mut changed = Instant::now();
    loop {
        for step in &upgrade.steps {
            let (Some(line), Ok(machine)) = (line_of(step), step.name.parse()) else { continue };
            let (printer, last) =
                shown.entry(step.machine.clone()).or_insert_with(|| (Printer::new(&machine), String::new()));
            if *last != line {
                printer.step(&line);
                *last = line;
            }
        }
        let Some(step) = upgrade.current() else { return Ok(upgrade) };
        context.cancel().check().map_err(|error| unwatched(error.into()))?;
        std::thread::sleep(POLL_INTERVAL);
        let is_late = changed.elapsed().as_secs() > step.limit.saturating_add(LEADER_MARGIN);
        match kv.upgrade() {
            Ok(Some(newer)) if newer.id == upgrade.id && newer != upgrade => {
                upgrade = newer;
                changed = Instant::now();
            }
            Ok(Some(same)) if same.id == upgrade.id && is_late => {
                return Err(unwatched(Failure::new(format!(
                    "the upgrade of `{}` makes no progress",
                    step.name
                ))));
            }
            Ok(Some(same)) if same.id == upgrade.id => {}
            Ok(_) => return Err(Failure::new("another command has cancelled or replaced the upgrade")),
            Err(failure) if is_late => return Err(unwatched(failure)),
            // No member answers while a manager that the quorum needs restarts.
            Err(failure) => tracing::debug!(why = failure.message, "the upgrade is not seen"),
        }
    }
}

/// Returns what a step is doing, if it has begun and has not failed.
pub(super) fn line_of(step: &Step) -> Option<String> {
    let note = step.note.as_str();
    Some(match (&step.phase, note) {
        (Phase::Draining | Phase::Returning(_), "") => return None,
        (Phase::Draining | Phase::Returning(_), _) => format!("waiting: {note}"),
        (Phase::Installing, "") => "installing".to_owned(),
        (Phase::Restarting(_), "") => "restarting into the image that its boot server offers".to_owned(),
        (Phase::Installing | Phase::Restarting(_), _) => note.to_owned(),
        (Phase::Ended(outcome), _) if !outcome.is_failure() => outcome.text().to_owned(),
        _ => return None,
    })
}

/// Returns the step that has failed, unless an administrator has continued past it.
pub(super) fn last_failure(upgrade: &Upgrade) -> Option<(&Step, &Outcome)> {
    let ended = upgrade.steps.iter().filter_map(|step| Some((step, step.outcome()?)));
    let last = ended.rev().find(|(_, outcome)| !matches!(outcome, Outcome::Skipped(_)));
    last.filter(|(_, outcome)| outcome.is_failure())
}

pub(super) fn failure_of(step: &Step, outcome: &Outcome) -> String {
    format!("the upgrade of machine `{}` has failed: {}", step.name, outcome.text())
}

/// Says what an administrator can do about an upgrade that a failure has stopped.
pub(super) fn choices(upgrade: &Upgrade, cluster: &MachineName) -> Option<String> {
    let waiting = names(upgrade.steps.iter().filter(|step| step.outcome().is_none()));
    upgrade.is_stopped.then(|| {
        format!(
            "`rmachine upgrade --continue --cluster {cluster}` goes on with {waiting}, and `rmachine upgrade --cancel --cluster {cluster}` \
             ends the upgrade"
        )
    })
}

fn names<'a>(steps: impl Iterator<Item = &'a Step>) -> String {
    steps.map(|step| format!("`{}`", step.name)).collect::<Vec<_>>().join(", ")
}
