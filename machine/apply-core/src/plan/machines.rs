//! Plans the steps for machines. Machines are first added, then changed, then removed, so that the cluster has as many
//! voters as possible while some are down. The planner tracks the number of voters and omits any step that would leave
//! too few.

use std::collections::HashMap;

use cluster_core::Role;
use cluster_core::quorum::is_majority;
use machine_types::MachineName;

use super::Plan;
use crate::{Change, Desired, DesiredMachine, Labels, Note, Observed, ObservedMachine, State, Step};

/// A machine that both the file and the cluster have.
type Pair<'a> = (&'a DesiredMachine, &'a ObservedMachine);

pub(super) struct Planner<'a> {
    pairs: Vec<Pair<'a>>,
    missing: Vec<&'a DesiredMachine>,
    surplus: Vec<&'a ObservedMachine>,
    prune: bool,
    /// The number of voters after the steps planned so far.
    voters: usize,
    serving: usize,
    plan: Plan,
}

impl<'a> Planner<'a> {
    pub(super) fn new(desired: &'a Desired, observed: &'a Observed, prune: bool) -> Self {
        let mut unmatched: HashMap<_, _> = observed.machines.iter().map(|it| (&it.name, it)).collect();
        let mut pairs = Vec::with_capacity(desired.machines.len());
        let mut missing = Vec::new();
        for wanted in &desired.machines {
            match unmatched.remove(&wanted.name) {
                Some(found) => pairs.push((wanted, found)),
                None => missing.push(wanted),
            }
        }
        Self {
            pairs,
            missing,
            surplus: observed.machines.iter().filter(|it| unmatched.contains_key(&it.name)).collect(),
            prune,
            voters: observed.voters,
            serving: observed.serving,
            plan: Plan::default(),
        }
    }

    /// Returns whether the store has a quorum. A cluster that is still to be created counts as having one.
    pub(super) fn has_quorum(&self) -> bool {
        self.voters == 0 || is_majority(self.serving, self.voters)
    }

    /// Returns the steps that start stopped machines. If no machine needs starting, returns the steps that complete
    /// interrupted membership changes.
    pub(super) fn repairs(&self) -> Vec<Step> {
        let listed = || self.pairs.iter().map(|(_, found)| *found);
        let needed = self.surplus.iter().copied().filter(|it| it.votes && !self.has_quorum());
        let stopped = listed().chain(needed).filter(|it| it.state == State::Stopped);
        let stopped: Vec<_> = stopped.map(|it| it.name.clone()).collect();
        if !stopped.is_empty() {
            return vec![Step::Start(stopped)];
        }
        // Initial members are voters before their creation has finished, and there may be no quorum without them.
        let can_finish = |found: &ObservedMachine| found.votes || self.has_quorum();
        let unfinished =
            self.pairs.iter().filter(|(_, found)| found.state == State::Unfinished && can_finish(found));
        let mut steps = creations(unfinished.map(|(wanted, _)| *wanted), Role::Manager);
        if !steps.is_empty() || !self.has_quorum() {
            return steps;
        }
        for found in listed().chain(self.surplus.iter().copied()) {
            if found.votes && found.state == State::Joining {
                steps.push(Step::Join { name: found.name.clone(), role: Role::Manager });
            } else if found.serves && found.role == Role::Worker {
                // The cluster completes a demotion by itself, so no plan may count on this vote.
                steps.push(Step::SetRole { name: found.name.clone(), role: Role::Worker });
            }
        }
        for &(wanted, found) in self.pairs.iter().filter(|(_, found)| !found.votes) {
            let returns = found.state == State::Departed && !(self.prune && renewal(wanted, found).is_some());
            if returns || found.state == State::Joining {
                steps.push(Step::Join { name: wanted.name.clone(), role: wanted.role });
            }
        }
        steps
    }

    pub(super) fn plan(mut self) -> Plan {
        // Remove broken surplus machines first: an unresponsive voter only raises the number of votes needed for a
        // quorum.
        let (mut working, broken): (Vec<_>, Vec<_>) =
            self.surplus.iter().copied().partition(|found| is_working(found));
        for found in broken {
            self.remove(found);
        }
        let (kept, mut renewed) = self.classify();
        self.grow(&kept);
        // Workers that become managers go first, and managers that become workers last.
        renewed.sort_by_key(|((wanted, found), _)| (found.votes, wanted.role == Role::Worker));
        for (pair, step) in renewed {
            self.renew(pair, step);
        }
        let postponed = self.change(&kept);
        for (wanted, found) in kept {
            if wanted.role == Role::Worker && found.role == Role::Manager {
                self.depart(found, Step::SetRole { name: found.name.clone(), role: Role::Worker });
            }
        }
        working.sort_by_key(|found| found.votes);
        for found in working {
            self.remove(found);
        }
        // Reconsider the postponed restarts after the removals: with two voters neither may restart, but a sole voter
        // may.
        for step in postponed {
            if self.can_restart_voter() {
                self.plan.steps.push(step);
            } else {
                self.plan.notes.push(Note::NeedsManagers(step));
            }
        }
        self.plan
    }

    /// Returns two lists: the running machines to keep, and the machines to erase. Each machine in the second list
    /// comes with the step that erases it. The remaining machines are recorded as missing or get a note in the plan.
    /// For a departed or dead machine that must be replaced, this method may also plan the removal.
    fn classify(&mut self) -> (Vec<Pair<'a>>, Vec<(Pair<'a>, Step)>) {
        let mut kept = Vec::with_capacity(self.pairs.len());
        let mut renewed = Vec::new();
        for (wanted, found) in std::mem::take(&mut self.pairs) {
            match (renewal(wanted, found), found.state) {
                (_, State::Unfinished) => self.missing.push(wanted),
                (Some(step @ Step::Remove { .. }), State::Departed) if self.prune && !found.serves => {
                    if self.depart(found, step) {
                        self.missing.push(wanted);
                    }
                }
                (_, State::Unknown) => self.plan.notes.push(Note::Unknown(found.name.clone())),
                (_, State::Down) if differing(wanted, found, Change::Computer).is_some() => {
                    self.replace_computer((wanted, found));
                }
                // Otherwise, a machine that is down is not replaced. Its work could not be moved away, and the machines
                // that are down may hold all copies of some data.
                (_, State::Down) => self.plan.notes.push(Note::Down(found.name.clone())),
                (Some(step), _) if self.prune => renewed.push(((wanted, found), step)),
                (step, _) => {
                    self.plan.notes.extend(step.map(Note::NeedsPrune));
                    kept.push((wanted, found));
                }
            }
        }
        (kept, renewed)
    }

    /// Plans to replace a machine that is down with the computer that its entry now names.
    fn replace_computer(&mut self, (wanted, found): Pair<'a>) {
        let keys = differing(wanted, found, Change::Computer).unwrap_or_default();
        let step = Step::Remove { name: found.name.clone(), keys };
        if !self.prune {
            self.plan.notes.extend([Note::Down(found.name.clone()), Note::NeedsPrune(step)]);
        } else if self.depart(found, step) {
            self.missing.push(wanted);
        }
    }

    fn grow(&mut self, kept: &[Pair<'_>]) {
        let mut missing = std::mem::take(&mut self.missing);
        missing.sort_by_key(|wanted| wanted.group);
        self.create(&missing);
        for (wanted, found) in kept {
            if wanted.role == Role::Manager && !found.votes {
                self.plan.steps.push(Step::SetRole { name: wanted.name.clone(), role: Role::Manager });
                self.add_voter();
            }
            self.label(wanted, &found.labels);
        }
    }

    fn create(&mut self, machines: &[&DesiredMachine]) {
        for role in [Role::Manager, Role::Worker] {
            self.plan.steps.extend(creations(machines.iter().copied(), role));
        }
        for wanted in machines {
            if wanted.role == Role::Manager {
                self.add_voter();
            }
            self.label(wanted, &Labels::new());
        }
    }

    fn renew(&mut self, (wanted, found): Pair<'_>, step: Step) {
        let is_replaced = matches!(step, Step::Remove { .. });
        if !self.depart(found, step) {
            return;
        }
        if is_replaced {
            self.create(&[wanted]);
        } else {
            // The machine rejoins in its former role. Its other changes are left to the next plan.
            if found.votes {
                self.add_voter();
            }
            self.label(wanted, &Labels::new());
        }
    }

    fn label(&mut self, wanted: &DesiredMachine, present: &Labels) {
        let Some(listed) = wanted.labels.as_ref().filter(|labels| *labels != present) else { return };
        let step = |labels| Step::Label { name: wanted.name.clone(), labels };
        let mut labels = if self.prune { Labels::new() } else { present.clone() };
        labels.extend(listed.clone());
        if labels != *listed {
            self.plan.notes.push(Note::NeedsPrune(step(listed.clone())));
        }
        if labels != *present {
            self.plan.steps.push(step(labels));
        }
    }

    /// Plans option changes and upgrades for the machines that are kept. Returns the steps that must be postponed,
    /// because they restart a voter that the store cannot spare yet.
    fn change(&mut self, kept: &[Pair<'_>]) -> Vec<Step> {
        let mut ordered = kept.to_vec();
        ordered.sort_by_key(|(wanted, found)| (!found.is_upgrading, wanted.role == Role::Worker));
        let mut postponed = Vec::new();
        for (wanted, found) in ordered {
            let name = || found.name.clone();
            let differing = |change| differing(wanted, found, change);
            let unchanged = [Change::Never, Change::Computer].into_iter().filter_map(differing);
            self.plan.notes.extend(unchanged.map(|keys| Note::Keeps { name: name(), keys }));
            self.plan
                .notes
                .extend(differing(Change::Elsewhere).map(|keys| Note::Elsewhere { name: name(), keys }));
            let keys: Vec<_> =
                wanted.options.keys().filter(|key| !found.options.contains_key(*key)).cloned().collect();
            if !keys.is_empty() {
                self.plan.notes.push(Note::NotCompared { name: name(), keys });
            }
            let resize = differing(Change::Restart).map(|keys| Step::SetAndRestart { name: name(), keys });
            let restarts = upgrade(wanted, found).into_iter().chain(resize);
            let may_vote = found.role == Role::Manager || wanted.role == Role::Manager;
            if may_vote && !self.can_restart_voter() {
                postponed.extend(restarts);
            } else {
                self.plan.steps.extend(restarts);
            }
            // Set options after the upgrade, because the old release may not know them.
            self.plan.steps.extend(differing(Change::Live).map(|keys| Step::Set { name: name(), keys }));
        }
        postponed
    }

    fn remove(&mut self, found: &ObservedMachine) {
        let step = Step::Remove { name: found.name.clone(), keys: Vec::new() };
        if found.state == State::Unknown {
            self.plan.notes.push(Note::Unknown(found.name.clone()));
        } else if self.prune {
            self.depart(found, step);
        } else {
            self.plan.notes.push(Note::NeedsPrune(step));
        }
    }

    /// Adds a step that removes a machine's vote, unless the remaining voters would have no majority. Returns whether
    /// the step was added.
    fn depart(&mut self, found: &ObservedMachine, step: Step) -> bool {
        let voters = self.voters - usize::from(found.votes);
        let serving = self.serving - usize::from(found.serves);
        if found.votes && !is_majority(serving, voters) {
            self.plan.notes.push(Note::NeedsManagers(step));
            return false;
        }
        self.voters = voters;
        self.serving = serving;
        self.plan.steps.push(step);
        true
    }

    fn add_voter(&mut self) {
        self.voters += 1;
        self.serving += 1;
    }

    fn can_restart_voter(&self) -> bool {
        self.voters <= 1 || is_majority(self.serving - 1, self.voters)
    }
}

fn is_working(found: &ObservedMachine) -> bool {
    found.serves || found.state == State::Running
}

/// Returns the steps that create those `machines` that have this role, one step for each entry of the cluster file.
/// `machines` must be in the order of their entries.
fn creations<'a>(machines: impl Iterator<Item = &'a DesiredMachine>, role: Role) -> Vec<Step> {
    let machines: Vec<_> = machines.filter(|wanted| wanted.role == role).collect();
    let names =
        |group: &[&DesiredMachine]| -> Vec<MachineName> { group.iter().map(|it| it.name.clone()).collect() };
    machines
        .chunk_by(|a, b| a.group == b.group)
        .map(|group| Step::Create { names: names(group), role })
        .collect()
}

/// Returns the step that replaces or reinstalls a machine. Returns `None` unless a changed option requires such a step.
fn renewal(wanted: &DesiredMachine, found: &ObservedMachine) -> Option<Step> {
    if let Some(keys) = differing(wanted, found, Change::Replace) {
        return Some(Step::Remove { name: found.name.clone(), keys });
    }
    differing(wanted, found, Change::Reinstall).map(|keys| Step::Reinstall { name: found.name.clone(), keys })
}

fn upgrade(wanted: &DesiredMachine, found: &ObservedMachine) -> Option<Step> {
    let from = found.release.as_ref()?;
    let to = wanted.release.as_ref()?;
    let is_due = from != to || found.is_upgrading;
    is_due.then(|| Step::Upgrade { name: found.name.clone(), from: from.clone(), to: to.clone() })
}

/// Returns the keys of the options that differ between `wanted` and `found` and require the given kind of `change`.
/// Returns `None` if there are no such options.
fn differing(wanted: &DesiredMachine, found: &ObservedMachine, change: Change) -> Option<Vec<String>> {
    let differs = |(key, value): &(&String, &String)| {
        found.options.get(*key).is_some_and(|(present, its)| *its == change && present != *value)
    };
    let keys: Vec<String> = wanted.options.iter().filter(differs).map(|(key, _)| key.clone()).collect();
    (!keys.is_empty()).then_some(keys)
}
