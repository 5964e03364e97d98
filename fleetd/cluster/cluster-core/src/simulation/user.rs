//! Simulates user requests and outages. A request that the swarm would reject has no effect.
//!
//! The simulated user does not force actions that are documented to destroy a swarm: a manager leaves only while
//! another manager stays and no machine is off.
//!
//! The user also does not remove a demoted node, or make it leave, while the node's earlier attempt to add its member
//! is still in progress. Doing so would leave a learner behind, which only `kvctl member remove` can remove.

use super::node::Node;
use super::world::{Cause, World};
use crate::roles::{self, Step};
use crate::{Kind, Role};

const MAX_NODES: usize = 7;

impl World {
    pub(super) fn join(&mut self, kind: Kind, role: Role) {
        if self.nodes.len() < MAX_NODES {
            self.log.push(format!("join n{} as {kind:?} {role:?}", self.nodes.len()));
            self.nodes.push(Node::new(self.nodes.len(), kind, role));
        }
    }

    pub(super) fn promote(&mut self, at: usize) {
        self.set_role(at, Role::Manager);
    }

    pub(super) fn demote(&mut self, at: usize) {
        let listed = self.nodes.iter().filter(|it| it.is_listed).map(|it| (it.name.clone(), it.is_up));
        if roles::can_spare(&self.nodes[at].name, &listed.collect())
            && self.successors(at).next().is_some()
            && !self.is_counted_on(at)
        {
            self.set_role(at, Role::Worker);
        }
    }

    fn set_role(&mut self, at: usize, role: Role) {
        if self.has_quorum() && self.is_free(at) && self.nodes[at].desired != Some(role) {
            self.log.push(format!("make n{at} a {role:?}"));
            let node = &mut self.nodes[at];
            node.assigned = node.assigned.or(node.desired);
            node.desired = Some(role);
        }
    }

    /// `docker swarm leave --force`.
    pub(super) fn leave(&mut self, at: usize) {
        let is_settled = |it: &usize| self.nodes[*it].is_listed && !self.is_being_demoted(*it);
        let successor = self.successors(at).find(is_settled);
        let are_all_up = self.nodes.iter().all(|it| it.is_up || it.is_gone);
        let may_go = self.is_free(at) && !self.is_counted_on(at) && !self.has_unlisted_learner(at);
        if successor.is_some() && are_all_up && may_go {
            self.log.push(format!("n{at} leaves"));
            self.nodes[at].leaving = successor;
            self.nodes[at].pass = None;
        }
    }

    /// `docker node rm --force`.
    pub(super) fn remove(&mut self, at: usize) {
        let node = &self.nodes[at];
        let by = self.successors(at).find(|it| self.can_manage(*it));
        let is_permitted =
            node.desired.is_some_and(|it| roles::objection_to_removal("", it, node.is_up, true).is_none());
        let votes = self.member(at).is_some_and(|it| !it.is_learner);
        let may_be_adding =
            !votes && (node.certified == Role::Manager || node.assigned == Some(Role::Manager));
        if let Some(by) = by
            && is_permitted
            && self.is_free(at)
            && !may_be_adding
        {
            self.log.push(format!("remove n{at}"));
            self.begin(by, Cause::Removal, roles::REMOVE.iter().map(|step| (at, *step)).collect());
        }
    }

    pub(super) fn power_off(&mut self, at: usize) {
        if self.nodes.iter().all(|it| it.leaving.is_none()) {
            self.crash(at);
            self.log.push(format!("n{at} stays off"));
            self.nodes[at].is_up = false;
        }
    }

    pub(super) fn power_on(&mut self) {
        self.log.push("all machines are on".into());
        self.nodes.iter_mut().for_each(|node| node.is_up = !node.is_gone);
    }

    /// Returns the nodes other than `at` whose desired role is manager, except nodes that have left or are leaving.
    fn successors(&self, at: usize) -> impl Iterator<Item = usize> {
        let stays = move |it: &usize| self.is_free(*it) && self.nodes[*it].desired == Some(Role::Manager);
        (0..self.nodes.len()).filter(move |it| *it != at).filter(stays)
    }

    /// Returns whether the node has neither left nor begun to leave.
    fn is_free(&self, at: usize) -> bool {
        let node = &self.nodes[at];
        !node.is_gone && !node.is_revoked && node.leaving.is_none() && !self.is_planned(at, Step::Revoke)
    }

    fn is_counted_on(&self, at: usize) -> bool {
        self.nodes.iter().any(|it| it.leaving == Some(at))
    }

    fn is_being_demoted(&self, at: usize) -> bool {
        self.nodes[at].assigned == Some(Role::Worker)
            || self.nodes[at].certified == Role::Worker
            || [Step::Unlist, Step::Assign(Role::Worker)].iter().any(|step| self.is_planned(at, *step))
    }

    fn has_unlisted_learner(&self, at: usize) -> bool {
        self.member(at).is_some_and(|it| it.is_learner)
            && (!self.nodes[at].is_listed || self.is_planned(at, Step::Unlist))
    }

    fn is_planned(&self, at: usize, step: Step) -> bool {
        self.jobs.iter().any(|job| job.steps.contains(&(at, step)))
    }
}
