//! Decides the next step of a machine that has a stored request to found or join a cluster. The step follows from what
//! the machine has done so far, so it continues at the right place after a crash or a reboot.

use crate::Role;

/// The file with the request. It exists until the machine is a member in its final role.
pub const REQUEST_FILE: &str = "/var/lib/fleet/join.json";
/// The entry in an image's list of features which says that its fleetd performs such a request.
pub const IMAGE_FEATURE: &str = "join-request";

/// What a machine has done for its request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Progress {
    pub has_credentials: bool,
    /// Whether the store has accepted the machine's member as a learner.
    pub is_learner: bool,
}

/// An action of the joining machine. Each can be repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Step {
    /// Create a key, and get its certificate: from a manager, or as a founder with the CA's key.
    Certify,
    /// Add a learner to the store, in the place of any former member with the machine's name or address.
    AddLearner,
    /// Make the learner a voter. This is the only step that needs the machine's own daemons.
    Promote,
    /// Delete the request.
    Finish,
}

/// Returns the next step. A learner is added only once: if it disappears, an administrator has removed the machine.
#[must_use]
pub fn next_step(role: Role, is_founder: bool, progress: Progress) -> Step {
    if !progress.has_credentials {
        Step::Certify
    } else if role == Role::Worker || is_founder {
        Step::Finish
    } else if progress.is_learner {
        Step::Promote
    } else {
        Step::AddLearner
    }
}

#[cfg(test)]
mod tests {
    use super::Step::*;
    use super::*;

    #[test]
    fn only_a_manager_that_joins_changes_the_members_of_the_store() {
        let stages = [(false, false), (true, false), (true, true)];
        let steps = |role, is_founder| {
            stages.map(|(has_credentials, is_learner)| {
                next_step(role, is_founder, Progress { has_credentials, is_learner })
            })
        };
        assert_eq!(steps(Role::Manager, false), [Certify, AddLearner, Promote]);
        assert_eq!(steps(Role::Manager, true), [Certify, Finish, Finish]);
        assert_eq!(steps(Role::Worker, false), [Certify, Finish, Finish]);
    }
}
