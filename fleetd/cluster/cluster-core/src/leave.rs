//! The logic of `docker swarm leave`. Before a node erases its files, it asks another manager to
//! [expel](crate::roles::EXPEL) it, so that the remaining managers keep their quorum.

use crate::{Kind, Role};

/// Returns the reason why a node should not leave without `--force`. `managers` counts the known managers, including
/// the node itself.
#[must_use]
pub fn objection(kind: Kind, role: Role, managers: usize) -> Option<String> {
    let consequence = match (managers, kind) {
        (1, Kind::Standalone) => "Removing the last manager erases all current state of the swarm.",
        (1, Kind::Hosted) => {
            "Removing the last manager erases all current state of the swarm, and all keys and units of its cluster."
        }
        _ => "Demote it first, with `docker node demote`.",
    };
    (role == Role::Manager).then(|| {
        format!("You are attempting to leave the swarm on a node that is participating as a manager. {consequence}")
    })
}

/// The outcome of a node's request to be expelled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Notice {
    Accepted,
    Failed {
        /// The number of other managers, as read with a quorum just before the request. It is 0 if that read got no
        /// response.
        other_managers: usize,
    },
    /// The overall deadline has passed. The removal may still be in progress.
    TimedOut,
}

/// What a leaving node does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Next {
    /// Pause, read the managers again and repeat the request.
    Retry,
    /// Keep the store running until the cluster has committed the change of voters, and then erase the node's files.
    HandOver,
    Erase,
}

/// Decides the next step of a leaving node. If a manager's request to be expelled has failed, the manager retries as
/// long as the swarm has a quorum and another manager. The failure may be temporary, because the store refuses to
/// remove the manager until a newly joined successor has caught up.
#[must_use]
pub fn next(role: Role, notice: Notice) -> Next {
    match (role, notice) {
        (Role::Worker, _) | (Role::Manager, Notice::Failed { other_managers: 0 }) => Next::Erase,
        (Role::Manager, Notice::Failed { .. }) => Next::Retry,
        (Role::Manager, Notice::Accepted | Notice::TimedOut) => Next::HandOver,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_manager_needs_force() {
        let text = |kind, managers| objection(kind, Role::Manager, managers).unwrap();
        assert_eq!(objection(Kind::Hosted, Role::Worker, 1), None);
        assert!(text(Kind::Standalone, 1).ends_with("all current state of the swarm."));
        assert!(text(Kind::Hosted, 1).ends_with("all keys and units of its cluster."));
        assert!(text(Kind::Hosted, 2).ends_with("`docker node demote`."));
    }

    #[test]
    fn a_node_can_leave_a_swarm_that_it_does_not_reach() {
        assert_eq!(next(Role::Manager, Notice::Failed { other_managers: 0 }), Next::Erase);
        assert_eq!(next(Role::Manager, Notice::TimedOut), Next::HandOver);
        assert_eq!(next(Role::Worker, Notice::TimedOut), Next::Erase);
    }
}
