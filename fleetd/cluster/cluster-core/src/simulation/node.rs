//! Simulates fleetd on one node, which either repeats its pass or leaves the swarm.
//!
//! The simulation makes one assumption about timing: any work that a manager has begun finishes or fails before a new
//! member of the store has started and caught up.

use super::world::{Cause, World, require, url};
use crate::leave::{self, Next, Notice};
use crate::pass::{Observation, Pass, Step, Store};
use crate::{Kind, Role, members, roles};

pub(super) struct Node {
    pub(super) name: String,
    pub(super) kind: Kind,
    // State in the store.
    pub(super) desired: Option<Role>,
    pub(super) assigned: Option<Role>,
    pub(super) is_listed: bool,
    pub(super) is_revoked: bool,
    // State on the node's disk.
    pub(super) certified: Role,
    pub(super) is_stale: bool,
    pub(super) has_ca_key: bool,
    store: Store,
    /// The id of the member whose data the node holds.
    pub(super) data: Option<u64>,
    pub(super) is_gone: bool,
    // State in the node's memory.
    pub(super) is_up: bool,
    pub(super) is_prepared: bool,
    pub(super) pass: Option<Pass>,
    issued: Role,
    /// Whether the node's member was removed but is still needed for the change of voters.
    pub(super) owes_vote: bool,
    /// Set while this node is leaving. The value is the index of the manager that the user expects to stay.
    pub(super) leaving: Option<usize>,
    /// The failure to report for the node's pending request to leave, in case no manager accepts that request.
    notice: Option<Notice>,
    pub(super) is_expelled: bool,
}

impl Node {
    pub(super) fn new(at: usize, kind: Kind, role: Role) -> Self {
        Self {
            name: format!("n{at}"),
            kind,
            desired: Some(role),
            assigned: (kind == Kind::Standalone).then_some(role),
            is_listed: false,
            is_revoked: false,
            certified: role,
            is_stale: false,
            has_ca_key: role.holds_ca_key(),
            store: Store::Absent,
            data: None,
            is_gone: false,
            is_up: true,
            is_prepared: false,
            pass: None,
            issued: role,
            owes_vote: false,
            leaving: None,
            notice: None,
            is_expelled: false,
        }
    }

    fn erase_store(&mut self) {
        assert!(!self.owes_vote, "{} stops its member before the voters have changed", self.name);
        self.store = Store::Absent;
        self.data = None;
    }
}

impl World {
    pub(super) fn step_node(&mut self, at: usize) {
        self.next_step(at);
    }

    /// Runs the node alone until it has performed this step.
    pub(super) fn run_node_through(&mut self, at: usize, step: Step) {
        assert!((0..100).any(|_| self.next_step(at) == Some(step)), "n{at} does not get to {step:?}");
    }

    fn next_step(&mut self, at: usize) -> Option<Step> {
        let had_quorum = self.has_quorum();
        let node = &mut self.nodes[at];
        require(node.is_up)?;
        if node.leaving.is_some() {
            let line = self.continue_leaving(at)?;
            self.finish_step(at, had_quorum, line);
            return None;
        }
        let mut pass = node.pass.take().unwrap_or_else(|| Pass::new(node.kind));
        let step = pass.next_step(node.certified, node.store)?;
        let outcome = self.perform(at, step, &mut pass);
        self.nodes[at].pass = outcome.map(|()| pass);
        self.finish_step(at, had_quorum, format!("n{at}: {step:?} -> {outcome:?}"));
        if step == Step::StartStore {
            self.finish_jobs();
        }
        outcome.map(|()| step)
    }

    /// Performs one step. Returns `None` if the step fails.
    fn perform(&mut self, at: usize, step: Step, pass: &mut Pass) -> Option<()> {
        use Step::*;
        let is_local =
            matches!(step, Revive | UseCertificate | AwaitHandover | ChangeRole | StartStore | EraseStore);
        require(is_local || self.reaches_store(at))?;
        let member = self.member(at).cloned();
        let has_signer = self.other_managers(at).into_iter().any(|it| self.can_manage(it));
        let node = &mut self.nodes[at];
        let Node { certified, assigned, is_stale, .. } = *node;
        match step {
            Revive | FollowLock | FollowStores | FollowRoots | NoteCertificate | FollowRevocations
            | Report | Relocate | PreferOwn => {}
            Prepare => node.is_listed |= !std::mem::replace(&mut node.is_prepared, true),
            CheckCertificate => pass.observe(Observation::Certificate { certified, assigned, is_stale }),
            Resign => self.remove_member(at)?,
            SignCertificate | RequestCertificate => {
                require(if step == SignCertificate { node.has_ca_key } else { has_signer })?;
                node.issued = if step == SignCertificate { Role::Manager } else { certified.next(assigned) };
                pass.observe(Observation::Issued { changes_role: node.issued != certified });
            }
            AwaitHandover => node.owes_vote = false,
            UseCertificate | ChangeRole => {
                node.certified = node.issued;
                node.has_ca_key = node.issued.holds_ca_key();
                node.is_stale = false;
                if step == ChangeRole {
                    assert!(!node.owes_vote, "n{at} changes its role before the voters have changed");
                    if node.kind == Kind::Standalone {
                        node.erase_store();
                    }
                    node.is_prepared = false;
                    self.end_jobs(at);
                }
            }
            Enlist => node.is_listed = true,
            AddLearner => {
                self.change(&members::add_node(&self.members, &url(at)))?;
                // A crash at this step happens before the node has recorded that it was added.
                if self.nodes[at].kind == Kind::Standalone && self.crash_after != Some(0) {
                    self.nodes[at].store = Store::Added;
                }
            }
            StartStore => self.start_store(at),
            FindMember => pass.observe(Observation::Member { member, assigned }),
            Promote => {
                if let Some(member) = &member {
                    self.change(&members::promote(&self.members, member.id))?;
                }
                pass.observe(Observation::Promoted { is_member: member.is_some() });
            }
            ConfirmRole => {
                node.owes_vote = false;
                pass.observe(Observation::Desired { is_manager: node.desired == Some(Role::Manager) });
            }
            EraseStore => node.erase_store(),
            Fail => return None,
        }
        Some(())
    }

    /// Starts the node's store. If the store has no data, it takes on the identity of the member that was added for
    /// this node, provided that the member still exists.
    pub(super) fn start_store(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        node.store = Store::Present;
        if let Some(member) = self.members.iter_mut().find(|it| it.is_at(&url(at)) && it.name.is_empty())
            && node.data.is_none()
        {
            node.data = Some(member.id);
            member.name.clone_from(&node.name);
        }
    }

    /// Crashes a node. The user repeats an interrupted `leave`.
    pub(super) fn crash(&mut self, at: usize) {
        self.log.push(format!("n{at} crashes"));
        self.end_jobs(at);
        let node = &mut self.nodes[at];
        node.pass = None;
        node.notice = None;
        node.is_prepared = false;
        node.owes_vote = false;
    }

    fn other_managers(&self, at: usize) -> Vec<usize> {
        (0..self.nodes.len()).filter(|other| *other != at && self.nodes[*other].is_listed).collect()
    }

    /// Sends the node's request to leave, or acts on the outcome of an earlier request. Returns a line for the log, or
    /// `None` while the outcome is pending.
    fn continue_leaving(&mut self, at: usize) -> Option<String> {
        require(self.jobs.iter().all(|job| job.cause != Cause::Leave(at)))?;
        let Some(failure) = self.nodes[at].notice.take() else {
            let others = if self.reaches_store(at) { self.other_managers(at) } else { Vec::new() };
            // Before each attempt, a real node pauses or stops its tasks, which gives a change of voters time to
            // complete.
            self.nodes[at].owes_vote = false;
            self.nodes[at].notice = Some(Notice::Failed { other_managers: others.len() });
            if let Some(by) = others.into_iter().find(|it| self.can_manage(*it)) {
                self.begin(by, Cause::Leave(at), roles::EXPEL.iter().map(|step| (at, *step)).collect());
            }
            return Some(format!("n{at} asks to be expelled"));
        };
        let node = &mut self.nodes[at];
        let next = leave::next(node.certified, if node.is_expelled { Notice::Accepted } else { failure });
        node.owes_vote &= next != Next::HandOver;
        if next != Next::Retry {
            node.erase_store();
            node.is_gone = true;
            node.is_up = false;
            node.has_ca_key = false;
            node.leaving = None;
            self.end_jobs(at);
        }
        Some(format!("n{at}: {next:?}"))
    }
}
