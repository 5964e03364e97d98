//! Determines which nodes can run a service's image.
//!
//! A client that can reach the registry lists the image's platforms in the spec. Otherwise a node finds out only by
//! trying to run the image. The failed task records the mismatch, and is kept for as long as the service has the same
//! image and settings. `service update --force` changes the settings, so all nodes are tried again. Because each node
//! simply tries the image, a node can also run it by emulating its architecture.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::{Platform, TaskSpec};

use crate::{State, TaskRecord};

/// The prefix of a task's error when the node cannot execute the task's image. Docker's task status has no error kind,
/// so the leader recognises the agent's error by this text.
pub const UNSUPPORTED_PLATFORM: &str = "unsupported platform";
/// Part of a pull's error if the image lacks the node's platform. The text is the same in Docker and in all our
/// releases.
const NOT_IN_INDEX: &str = "no matching manifest for";

/// Converts the kernel's name for an architecture, which nodes report, to the name that images use.
pub fn image_architecture(name: &str) -> &str {
    match name {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

/// Whether a node is one of these platforms. An empty list allows all.
pub(crate) fn is_listed(platforms: &[Platform], node: &Platform) -> bool {
    let fits = |wanted: &Platform| {
        ["", image_architecture(&node.architecture)].contains(&image_architecture(&wanted.architecture))
            && (wanted.os.is_empty() || wanted.os == node.os)
    };
    platforms.is_empty() || platforms.iter().any(fits)
}

/// Whether the spec's list of platforms allows a machine.
pub(crate) fn allows(state: &State, spec: &TaskSpec, machine: &str) -> bool {
    let Some(placement) = &spec.placement else { return true };
    state.presence(machine).is_none_or(|it| is_listed(&placement.platforms, &it.description.platform))
}

/// The tasks that failed because their machine cannot run the image. Only tasks with their service's current spec are
/// included.
pub(crate) struct Mismatches<'a> {
    state: &'a State,
    tasks: BTreeSet<&'a str>,
    /// The machines that cannot run a service's image, by service id.
    pub(crate) machines: BTreeMap<&'a str, BTreeSet<&'a str>>,
}

impl<'a> Mismatches<'a> {
    pub(crate) fn of(state: &'a State) -> Self {
        let mut found = Self { state, tasks: BTreeSet::new(), machines: BTreeMap::new() };
        for (machine, reports) in &state.reports {
            let failed = reports.iter().filter(|(_, report)| {
                report.state.is_terminal()
                    && (report.err.starts_with(UNSUPPORTED_PLATFORM) || report.err.contains(NOT_IN_INDEX))
            });
            for task in failed.filter_map(|(id, _)| state.tasks.get(id)) {
                let service = state.services.get(&task.service_id);
                if task.machine.as_ref() == Some(machine)
                    && state.nodes.contains_key(machine)
                    && service.is_some_and(|service| service.fingerprint == task.fingerprint)
                {
                    found.tasks.insert(&task.id);
                    found.machines.entry(&task.service_id).or_default().insert(machine);
                }
            }
        }
        found
    }

    pub(crate) fn contains(&self, task: &TaskRecord) -> bool {
        self.tasks.contains(task.id.as_str())
    }

    /// Returns whether a task failed because of its node's architecture, and the service can still try a node of
    /// another architecture. Once every architecture has failed, this returns false and the task counts as a normal
    /// failure. An update therefore pauses or rolls back if no node can run its image.
    pub(crate) fn is_misplaced(&self, task: &TaskRecord) -> bool {
        self.contains(task) && self.doubtful_machines(&task.service_id).len() < self.state.nodes.len()
    }

    /// Returns the machines that have an architecture on which the service has already failed.
    pub(crate) fn doubtful_machines(&self, service: &str) -> Vec<&'a String> {
        let Some(machines) = self.machines.get(service) else { return Vec::new() };
        let state = self.state;
        let architecture = |machine: &str| Some(&state.presence(machine)?.description.platform.architecture);
        let failed: BTreeSet<_> = machines.iter().map(|machine| architecture(machine)).collect();
        let is_doubtful = |machine: &&String| {
            let own = architecture(machine);
            own.is_none() || failed.contains(&own)
        };
        state.nodes.keys().filter(is_doubtful).collect()
    }
}
