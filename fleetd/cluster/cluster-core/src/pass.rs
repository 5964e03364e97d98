//! One pass that synchronizes a node with its swarm. It updates the node's store addresses, root certificates, own
//! certificate, role, autolock state and voting membership in the store.
//!
//! The node performs each step and reports what it observed, and that observation decides the next steps. Every step
//! can be repeated, so a pass that fails halfway is dropped and a new pass begins.

use std::collections::VecDeque;

use crate::members::Member;
use crate::{Kind, Role};

/// An action that a node performs. The variants are roughly in the order in which a pass runs them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Step {
    /// Repair what would keep the node from reaching the store, such as a manager's expired certificate.
    Revive,
    /// Create the swarm's record if it is missing, and add this manager to the list of managers. This is done once
    /// after each start.
    Prepare,
    /// Read the key that locks a manager's credentials.
    FollowLock,
    /// Record where the store serves clients.
    FollowStores,
    /// Trust the swarm's root certificates.
    FollowRoots,
    /// Check the node's certificate. Observes [`Observation::Certificate`].
    CheckCertificate,
    /// Remove the node's own member from the store, if it still has one.
    Resign,
    /// Sign the node's next certificate with the CA's key. Observes [`Observation::Issued`].
    SignCertificate,
    /// Request the next certificate from a manager. Observes [`Observation::Issued`].
    RequestCertificate,
    /// Store the new certificate and use it.
    UseCertificate,
    /// After this node's member has been removed, wait until the store has completed the change of voters, because that
    /// change still needs the removed member's vote.
    AwaitHandover,
    /// Replace the credentials, including the CA's key, and restart. A restart is needed because the store authorizes
    /// each connection by the certificate that opened it. On a hosted node, this step ends the pass.
    ChangeRole,
    /// Record the certificate's serial number, so that it can be revoked.
    NoteCertificate,
    /// Write the revocation lists that kvd reads.
    FollowRevocations,
    /// Report which roots the node trusts.
    Report,
    /// Add the node to the list of managers.
    Enlist,
    /// Add the node's member to the store.
    AddLearner,
    /// Start the node's member.
    StartStore,
    /// Update the address of the node's member, if it has changed.
    Relocate,
    /// Look up the node's member. Observes [`Observation::Member`].
    FindMember,
    /// Make the node's member a voter. Observes [`Observation::Promoted`].
    Promote,
    /// Send requests to the node's own member from now on.
    PreferOwn,
    /// Wait for a possible demotion or removal to complete, then check whether the node should still be a manager.
    /// Observes [`Observation::Desired`].
    ConfirmRole,
    /// Stop the node's member and delete its data.
    EraseStore,
    /// Fail the pass: this manager is not a member of the store.
    Fail,
}

/// What a step found.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Observation {
    /// The result of checking the node's certificate. The certificate is stale if it is old, was not issued by the
    /// swarm's current CA, or names another address.
    Certificate { certified: Role, assigned: Option<Role>, is_stale: bool },
    /// The node has a new certificate, which it does not use yet.
    Issued { changes_role: bool },
    /// The node's store member, if it has one, and the node's assigned role. The role is needed only on a hosted node.
    Member { member: Option<Member>, assigned: Option<Role> },
    /// The result of a promotion. The member is now a voter, unless it has been removed from the store.
    Promoted { is_member: bool },
    /// Whether the node should still be a manager: its spec says so, and it has not been removed.
    Desired { is_manager: bool },
}

/// The state of a node's own member of the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Store {
    Absent,
    /// A standalone node has added its member to the store, but has not started that member.
    Added,
    /// The member is running (standalone node), or its data exists (hosted node).
    Present,
}

/// The progress of one pass.
#[derive(Clone, Debug)]
pub struct Pass {
    kind: Kind,
    steps: VecDeque<Step>,
    last: Step,
    observed: Option<Observation>,
}

impl Pass {
    /// A pass that has not begun.
    #[must_use]
    pub fn new(kind: Kind) -> Self {
        Self { kind, steps: [Step::Revive].into(), last: Step::Revive, observed: None }
    }

    /// Records the observation of the last step.
    pub fn observe(&mut self, observation: Observation) {
        self.observed = Some(observation);
    }

    /// Returns the next step, once the last step has succeeded. `role` is the node's current role.
    pub fn next_step(&mut self, role: Role, store: Store) -> Option<Step> {
        if self.steps.is_empty() {
            let node =
                Node { is_hosted: self.kind == Kind::Hosted, is_manager: role == Role::Manager, store };
            self.steps = node.plan(self.last, self.observed.take()).into();
        }
        self.last = self.steps.pop_front()?;
        Some(self.last)
    }
}

struct Node {
    is_hosted: bool,
    is_manager: bool,
    store: Store,
}

impl Node {
    /// Returns the steps that follow `last`, up to the next point at which a decision is needed.
    fn plan(&self, last: Step, observed: Option<Observation>) -> Vec<Step> {
        use Step::*;
        let Some(observed) = observed else {
            return match last {
                Revive => after(
                    self.is_hosted && self.is_manager,
                    &[Prepare, FollowLock],
                    &[FollowStores, FollowRoots, CheckCertificate],
                ),
                UseCertificate => self.with_certificate(),
                ChangeRole if !self.is_hosted => self.with_certificate(),
                _ => Vec::new(),
            };
        };
        match observed {
            Observation::Certificate { certified, assigned, is_stale } => match certified.next(assigned) {
                role if role == certified && !is_stale => self.with_certificate(),
                Role::Manager if self.is_manager => vec![SignCertificate],
                Role::Manager => vec![RequestCertificate],
                // The leader has normally removed this node's member already. `Resign` covers the case where the node
                // was adding its member at that moment.
                Role::Worker => after(certified == Role::Manager, &[Resign], &[RequestCertificate]),
            },
            Observation::Issued { changes_role: false } => vec![UseCertificate],
            Observation::Issued { changes_role: true } => {
                let had_member = if self.is_hosted { self.is_manager } else { self.store == Store::Present };
                after(had_member, &[AwaitHandover], &[ChangeRole])
            }
            Observation::Member { member, assigned } if self.is_hosted => self.hosted_vote(member, assigned),
            Observation::Member { member: Some(member), .. } if member.is_learner => PROMOTION.to_vec(),
            Observation::Promoted { .. } if self.is_hosted => Vec::new(),
            Observation::Member { member: Some(_), .. } | Observation::Promoted { is_member: true } => {
                vec![PreferOwn, Report]
            }
            // The node is being demoted, or was demoted and promoted again before it noticed.
            Observation::Member { member: None, .. } | Observation::Promoted { is_member: false } => {
                vec![ConfirmRole]
            }
            Observation::Desired { is_manager: true } if self.is_hosted => {
                [&[EraseStore, Enlist, AddLearner, StartStore], PROMOTION].concat()
            }
            Observation::Desired { is_manager: false } if self.is_hosted => Vec::new(),
            Observation::Desired { is_manager } => {
                after(is_manager && self.store == Store::Present, &[EraseStore], &[Fail])
            }
        }
    }

    /// Plans the steps of a node whose certificate is up to date.
    fn with_certificate(&self) -> Vec<Step> {
        use Step::*;
        if self.is_hosted {
            return vec![Report, FindMember];
        }
        if !self.is_manager {
            return vec![Report];
        }
        let start: &[Step] = match self.store {
            Store::Absent => &[Enlist, AddLearner, StartStore],
            Store::Added => &[StartStore],
            Store::Present => &[],
        };
        [&[Prepare, NoteCertificate, FollowLock, FollowRevocations], start, &[Relocate, FindMember]].concat()
    }

    /// Plans the steps that add, promote or erase a hosted node's store member. If the machine's role was never changed
    /// (`assigned` is `None`), rmachine adds and removes the member instead.
    fn hosted_vote(&self, member: Option<Member>, assigned: Option<Role>) -> Vec<Step> {
        use Step::*;
        match (member, assigned) {
            (Some(member), _) if !member.is_learner => vec![PreferOwn],
            (Some(learner), Some(Role::Manager)) => after(learner.name.is_empty(), &[StartStore], PROMOTION),
            (None, Some(Role::Manager)) if self.is_manager => vec![ConfirmRole],
            (None, Some(Role::Worker)) if self.store == Store::Present && !self.is_manager => {
                vec![EraseStore]
            }
            _ => Vec::new(),
        }
    }
}

/// The steps of a promotion. The node is first listed as a manager again, because a demotion may have just removed it
/// from that list, and the managers cannot find a voter that is not listed.
const PROMOTION: &[Step] = &[Step::Enlist, Step::Promote];

/// Returns `steps`, preceded by `first` if `applies` is true.
fn after(applies: bool, first: &[Step], steps: &[Step]) -> Vec<Step> {
    [if applies { first } else { &[] }, steps].concat()
}

#[cfg(test)]
mod tests {
    use super::Step::*;
    use super::*;

    /// Returns the steps of a node that is up to date.
    fn idle(kind: Kind, role: Role) -> Vec<Step> {
        let member = (role == Role::Manager).then(|| Member::new(1, "a".into(), Vec::new(), false));
        let store = if member.is_some() { Store::Present } else { Store::Absent };
        let mut pass = Pass::new(kind);
        let mut steps = Vec::new();
        while let Some(step) = pass.next_step(role, store) {
            match step {
                CheckCertificate => {
                    pass.observe(Observation::Certificate {
                        certified: role,
                        assigned: None,
                        is_stale: false,
                    });
                }
                FindMember => pass.observe(Observation::Member { member: member.clone(), assigned: None }),
                _ => {}
            }
            steps.push(step);
        }
        steps
    }

    #[test]
    fn a_node_that_is_in_step_follows_the_swarm_and_changes_no_member() {
        let follow: &[Step] = &[FollowStores, FollowRoots, CheckCertificate];
        let pass = |before: &[Step], then: &[Step]| [&[Revive], before, follow, then].concat();
        assert_eq!(idle(Kind::Hosted, Role::Worker), pass(&[], &[Report, FindMember]));
        assert_eq!(
            idle(Kind::Hosted, Role::Manager),
            pass(&[Prepare, FollowLock], &[Report, FindMember, PreferOwn])
        );
        assert_eq!(idle(Kind::Standalone, Role::Worker), pass(&[], &[Report]));
        let duties = [
            Prepare,
            NoteCertificate,
            FollowLock,
            FollowRevocations,
            Relocate,
            FindMember,
            PreferOwn,
            Report,
        ];
        assert_eq!(idle(Kind::Standalone, Role::Manager), pass(&[], &duties));
    }
}
