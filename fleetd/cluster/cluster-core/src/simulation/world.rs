//! Simulates the store (including kvd's own checks) and the work of the managers. This module also checks the
//! invariants. Each step is atomic.

use std::collections::{BTreeMap, VecDeque};

use super::node::Node;
use crate::members::{self, Change, Member};
use crate::roles::{self, Step};
use crate::{Kind, Role};

#[derive(Default)]
pub(super) struct World {
    pub(super) nodes: Vec<Node>,
    pub(super) members: Vec<Member>,
    pub(super) jobs: Vec<Job>,
    /// The number of steps until the acting process crashes and restarts.
    pub(super) crash_after: Option<usize>,
    /// The history, which is printed when a test fails.
    pub(super) log: Vec<String>,
    last_id: u64,
}

/// Steps that one manager performs in order. The first failure ends them.
pub(super) struct Job {
    by: usize,
    pub(super) steps: VecDeque<(usize, Step)>,
    pub(super) cause: Cause,
    was_listed: bool,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Cause {
    Alignment,
    Leave(usize),
    Removal,
}

impl World {
    /// Creates a converged swarm, in which the managers come first.
    pub(super) fn new(kind: Kind, managers: usize, workers: usize) -> Self {
        let mut world = Self::default();
        for at in 0..managers {
            world.join(kind, Role::Manager);
            world.change(&[Change::AddLearner(url(at))]).unwrap();
            world.start_store(at);
            world.members[at].is_learner = false;
            world.nodes[at].is_listed = true;
            world.nodes[at].is_prepared = true;
        }
        (0..workers).for_each(|_| world.join(kind, Role::Worker));
        world
    }

    pub(super) fn member(&self, at: usize) -> Option<&Member> {
        members::find(&self.members, self.nodes[at].kind, &self.nodes[at].name, &url(at))
    }

    fn serves(&self, member: &Member) -> bool {
        self.nodes.iter().any(|node| node.data == Some(member.id) && node.is_up && !node.is_revoked)
    }

    pub(super) fn has_quorum(&self) -> bool {
        self.has_quorum_without(None)
    }

    /// Checks for a quorum without member `id`, independently of the rule under test.
    fn has_quorum_without(&self, id: Option<u64>) -> bool {
        let voters = self.members.iter().filter(|it| !it.is_learner && Some(it.id) != id);
        voters.map(|it| if self.serves(it) { 1 } else { -1 }).sum::<i32>() > 0
    }

    pub(super) fn reaches_store(&self, at: usize) -> bool {
        self.nodes[at].is_up && !self.nodes[at].is_revoked && self.has_quorum()
    }

    pub(super) fn can_manage(&self, at: usize) -> bool {
        self.nodes[at].has_ca_key && self.reaches_store(at)
    }

    /// Applies changes to the members. Returns `None` if the store refuses a change.
    pub(super) fn change(&mut self, changes: &[Change]) -> Option<()> {
        for change in changes {
            match *change {
                Change::AddLearner(ref url) => {
                    require(!self.members.iter().any(|it| it.is_learner || it.is_at(url)))?;
                    self.last_id += 1;
                    self.members.push(Member::new(self.last_id, String::new(), vec![url.clone()], true));
                }
                Change::Update(id, ref url) => {
                    require(!self.members.iter().any(|it| it.is_at(url)))?;
                    self.members.iter_mut().find(|it| it.id == id)?.peer_urls = vec![url.clone()];
                }
                Change::Promote(id) => {
                    let at = self.members.iter().position(|it| it.id == id && self.serves(it))?;
                    self.members[at].is_learner = false;
                }
                Change::Remove(id) => {
                    let at = self.members.iter().position(|it| it.id == id)?;
                    require(self.has_quorum_without(Some(id)))?;
                    let voted = !self.members.remove(at).is_learner;
                    self.nodes
                        .iter_mut()
                        .filter(|it| it.data == Some(id))
                        .for_each(|it| it.owes_vote = voted);
                }
            }
        }
        Some(())
    }

    pub(super) fn remove_member(&mut self, at: usize) -> Option<()> {
        self.change(&Vec::from_iter(self.member(at).map(|it| Change::Remove(it.id))))
    }

    pub(super) fn begin(&mut self, by: usize, cause: Cause, steps: VecDeque<(usize, Step)>) {
        self.jobs.push(Job { by, steps, cause, was_listed: false });
    }

    /// Performs one step of a manager's job. An idle manager becomes the leader, unless another manager is acting as
    /// leader.
    pub(super) fn step_manager(&mut self, by: usize) {
        let Some(index) = self.jobs.iter().position(|job| job.by == by) else {
            if self.can_manage(by) && self.jobs.iter().all(|job| job.cause != Cause::Alignment) {
                self.lead(by);
            }
            return;
        };
        let mut job = self.jobs.remove(index);
        let had_quorum = self.has_quorum();
        let (at, step) = job.steps.pop_front().unwrap();
        let outcome = require(self.can_manage(by)).and_then(|()| self.apply(at, step, &mut job.was_listed));
        match (outcome, job.cause) {
            (Some(()), _) if !job.steps.is_empty() => self.jobs.push(job),
            (Some(()), Cause::Leave(leaver)) => self.nodes[leaver].is_expelled = true,
            _ => {}
        }
        self.finish_step(by, had_quorum, format!("n{by}: {step:?} n{at} -> {outcome:?}"));
    }

    /// Runs a manager until it has finished one job.
    pub(super) fn run_manager(&mut self, by: usize) {
        self.step_manager(by);
        while self.jobs.iter().any(|job| job.by == by) {
            self.step_manager(by);
        }
    }

    pub(super) fn finish_jobs(&mut self) {
        while let Some(job) = self.jobs.first() {
            self.step_manager(job.by);
        }
    }

    pub(super) fn end_jobs(&mut self, by: usize) {
        self.jobs.retain(|job| job.by != by);
    }

    fn lead(&mut self, by: usize) {
        let table = |role: fn(&Node) -> Option<Role>| -> BTreeMap<_, _> {
            self.nodes.iter().filter_map(|it| Some((it.name.clone(), role(it)?))).collect()
        };
        let listed = self.nodes.iter().filter(|it| it.is_listed).map(|it| it.name.clone()).collect();
        let mut all = VecDeque::new();
        for (name, steps) in roles::align(&table(|it| it.desired), &table(|it| it.assigned), &listed) {
            let at = self.nodes.iter().position(|it| it.name == name).unwrap();
            all.extend(steps.into_iter().map(|step| (at, step)));
        }
        if !all.is_empty() {
            self.begin(by, Cause::Alignment, all);
        }
    }

    fn apply(&mut self, at: usize, step: Step, was_listed: &mut bool) -> Option<()> {
        let node = &mut self.nodes[at];
        match step {
            Step::RemoveMember => {
                *was_listed = node.is_listed;
                if *was_listed {
                    self.remove_member(at)?;
                }
            }
            Step::Unlist => node.is_listed &= !*was_listed,
            Step::Desire(role) => node.desired = node.desired.and(Some(role)),
            Step::Assign(role) => node.assigned = Some(role),
            Step::Unassign => node.assigned = None,
            Step::Revoke => node.is_revoked = true,
            Step::MarkDown => {}
            Step::Forget => {
                node.is_listed = false;
                node.assigned = None;
                node.desired = None;
            }
        }
        Some(())
    }

    /// Logs a step and checks the invariants. Then crashes the node `by` that performed the step, if `crash_after` has
    /// counted down to zero.
    pub(super) fn finish_step(&mut self, by: usize, had_quorum: bool, line: String) {
        self.log.push(line);
        assert!(self.has_quorum() || !had_quorum, "the step has lost the quorum");
        for voter in self.members.iter().filter(|it| !it.is_learner) {
            let node = self.nodes.iter().find(|node| node.data == Some(voter.id));
            let is_manager = node.is_some_and(|it| it.certified == Role::Manager && !it.is_revoked);
            assert!(is_manager, "{} votes, but has lost its data or its certificate", voter.name);
        }
        if self.crash_after == Some(0) {
            self.crash(by);
        }
        self.crash_after = self.crash_after.and_then(|steps| steps.checked_sub(1));
    }

    /// Runs all processes in turn until they converge, for a limited time.
    pub(super) fn settle(&mut self) {
        for _ in 0..300 {
            if self.jobs.is_empty() && self.difference().is_none() {
                return;
            }
            for at in 0..self.nodes.len() {
                self.step_node(at);
                self.step_manager(at);
            }
        }
    }

    /// Ends all faults, and checks that the swarm converges and stays converged.
    pub(super) fn converge(&mut self) {
        self.crash_after = None;
        self.power_on();
        for _ in 0..2 {
            self.settle();
            // A pass that is under way may still act on what it saw earlier.
            for at in 0..self.nodes.len() {
                (0..20).for_each(|_| self.step_node(at));
            }
        }
        assert_eq!(self.difference(), None);
    }

    /// Describes the first difference from the desired state, if there is any.
    fn difference(&self) -> Option<String> {
        let mut managers = 0;
        for (at, node) in self.nodes.iter().enumerate().filter(|(_, it)| !it.is_gone) {
            let is_manager = node.desired == Some(Role::Manager);
            managers += usize::from(is_manager);
            let facts = [
                ("has a manager's certificate", node.certified == Role::Manager),
                ("has the CA's key", node.has_ca_key),
                ("has a copy of the store", node.data.is_some()),
                ("is listed", node.is_listed),
                ("votes", self.member(at).is_some_and(|it| !it.is_learner)),
            ];
            let wrong = facts.into_iter().find(|(_, holds)| !node.is_revoked && *holds != is_manager);
            if wrong.is_some() || node.leaving.is_some() || node.is_stale && !node.is_revoked {
                return Some(format!("n{at} is not in step as {:?}: {wrong:?}", node.desired));
            }
        }
        (self.members.len() != managers).then(|| format!("{managers} managers have {:?}", self.members))
    }
}

impl Drop for World {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("{}", self.log.join("\n"));
        }
    }
}

pub(super) fn url(at: usize) -> String {
    format!("https://n{at}")
}

pub(super) fn require(condition: bool) -> Option<()> {
    condition.then_some(())
}
