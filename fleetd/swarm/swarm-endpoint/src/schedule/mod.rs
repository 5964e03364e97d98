//! Chooses the machine of a container, without I/O. Availability, capacity, ports and the strategy are decided by
//! `swarm_core::placement`, as for services; this module adds classic swarm's conditions.

mod config;
mod expression;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

pub(crate) use config::{Config, Usage};
pub(crate) use expression::{Expression, Kind};
use swarm_api::ApiError;
use swarm_api::agent::Presence;
pub(crate) use swarm_core::placement::plain::{CPUS_LABEL, NANOS_PER_CPU, PLACED_LABEL};
use swarm_core::placement::{Attributes, Candidate, Obstacle, Reservation};
use swarm_core::platforms::image_architecture;

use crate::engine::Info;
use crate::inventory::Containers;
use crate::{Member, Result, Settings};

/// A machine as it is now.
#[derive(Default)]
pub(crate) struct Machine {
    pub(crate) member: Member,
    pub(crate) info: Info,
    pub(crate) is_up: bool,
    pub(crate) containers: Containers,
    /// The usage of each of the machine's containers.
    pub(crate) usage: Vec<Usage>,
    /// All names of the machine's images. They are read only if an affinity needs them.
    pub(crate) images: Vec<String>,
}

/// What a container needs of its machine.
#[derive(Default)]
pub(crate) struct Needs {
    pub(crate) usage: Usage,
    pub(crate) expressions: Vec<Expression>,
    /// The objects that the container requires. Each entry has a description for messages, and the ids of the machines
    /// that have the object.
    pub(crate) required: Vec<(String, BTreeSet<String>)>,
    /// The container's local volumes by name, each with the ids of the machines that are known to have its data.
    pub(crate) volumes: Vec<(String, BTreeSet<String>)>,
    /// The sets of preferred machine ids, the most important first.
    pub(crate) preferred: Vec<BTreeSet<String>>,
    /// The image's architectures. Machines of other architectures rank last, since they can only emulate the image.
    pub(crate) architectures: Vec<String>,
}

/// Returns the index of the best machine, or an error that lists each machine's obstacle.
pub(crate) fn choose(machines: &[Machine], needs: &Needs, settings: Settings, random: u32) -> Result<usize> {
    let presences: Vec<_> = machines.iter().map(|machine| machine.presence(settings)).collect();
    let candidates: Vec<_> =
        machines.iter().zip(&presences).map(|(machine, it)| machine.candidate(it)).collect();
    let request = needs.usage.request();
    // A user who names the machine may want a separate volume on each.
    let follows_data = !needs.expressions.iter().any(Expression::names_machine);
    let mut eligible = Vec::new();
    let mut obstacles = Vec::new();
    for (index, machine) in machines.iter().enumerate() {
        let lacks_data = || {
            let volume = if follows_data { needs.absent_volume(machines, index) } else { None };
            volume.map(|name| format!("does not have the data of the volume {name}"))
        };
        let obstacle = candidates[index].obstacle(&request).map(describe);
        match obstacle.or_else(|| machine.mismatch(needs)).or_else(lacks_data) {
            Some(obstacle) => obstacles.push(format!("{} {obstacle}", machine.info.name)),
            None => eligible.push(index),
        }
    }
    let mut prefer = |suits: &dyn Fn(&Machine) -> bool| {
        if eligible.iter().any(|index| suits(&machines[*index])) {
            eligible.retain(|index| suits(&machines[*index]));
        }
    };
    prefer(&|machine| {
        let own = image_architecture(&machine.info.architecture);
        needs.architectures.iter().any(|it| image_architecture(it) == own)
    });
    needs.expressions.iter().filter(|it| it.is_soft).for_each(|it| prefer(&|machine| machine.satisfies(it)));
    needs.preferred.iter().for_each(|ids| prefer(&|machine| ids.contains(&machine.member.id)));
    let ranked: Vec<_> = eligible.iter().map(|index| &candidates[*index]).collect();
    settings.strategy.choose(&request, &ranked, random).map(|best| eligible[best]).ok_or_else(|| {
        let lacks_resources = |it: &Candidate<'_>| {
            matches!(it.obstacle(&request), Some(Obstacle::Memory { .. } | Obstacle::Cpu { .. }))
        };
        // Classic swarm's words, which scripts look for.
        let summary = if candidates.iter().all(lacks_resources) {
            "no resources available to schedule container"
        } else {
            "Unable to find a node that satisfies the following conditions"
        };
        ApiError::new(500, format!("{summary}: {}", obstacles.join("; ")))
    })
}

impl Needs {
    /// Returns a volume whose data is on other machines than the one at `index`. A container counts as data, since it
    /// may not have written yet.
    pub(crate) fn absent_volume(&self, machines: &[Machine], index: usize) -> Option<&str> {
        let is_absent = |(name, holders): &&(String, BTreeSet<String>)| {
            let has_data = |machine: &Machine| {
                holders.contains(&machine.member.id)
                    || machine.containers.iter().any(|it| it.has_volume(name))
            };
            !has_data(&machines[index]) && machines.iter().any(has_data)
        };
        self.volumes.iter().find(is_absent).map(|(name, _)| name.as_str())
    }
}

fn describe(obstacle: Obstacle) -> String {
    match obstacle {
        Obstacle::HostPort(protocol, port) => format!("has another container on port {port}/{protocol}"),
        other => other.to_string(),
    }
}

impl Machine {
    /// Returns the machine's reserved resources, and the total that may be reserved.
    pub(crate) fn capacity(&self, settings: Settings) -> (Reservation, Reservation) {
        let presence = self.presence(settings);
        let total = Reservation::from(&presence.description.resources);
        (total.minus(self.candidate(&presence).free), total)
    }

    fn presence(&self, settings: Settings) -> Presence {
        let stretch = |amount: u64| (amount as f64 * (1.0 + settings.overcommit)) as i64;
        let mut presence = Presence::default();
        presence.description.resources.memory_bytes = stretch(self.info.mem_total);
        presence.description.resources.nano_cpus = stretch(u64::from(self.info.cpus) * NANOS_PER_CPU);
        presence
    }

    fn candidate<'a>(&'a self, presence: &'a Presence) -> Candidate<'a> {
        let mut candidate =
            Candidate::new(Attributes { machine: &self.member.id, spec: &self.member.spec, presence });
        candidate.present = self.is_up;
        candidate.free = candidate.free.minus(self.member.reserved);
        for usage in &self.usage {
            candidate.reserve(&usage.request());
        }
        candidate
    }

    fn mismatch(&self, needs: &Needs) -> Option<String> {
        if let Some(expression) = needs.expressions.iter().find(|it| !it.is_soft && !self.satisfies(it)) {
            return Some(format!("does not satisfy {expression}"));
        }
        if let Some((object, _)) = needs.required.iter().find(|(_, ids)| !ids.contains(&self.member.id)) {
            return Some(format!("does not have {object}"));
        }
        let slots: usize = self.attribute("containerslots")?.parse().ok()?;
        let used = self.containers.iter().filter(|it| it.is_active()).count();
        (used >= slots).then(|| format!("has no free slot (containerslots={slots})"))
    }

    fn satisfies(&self, expression: &Expression) -> bool {
        let containers = self.containers.iter();
        match (expression.kind, expression.key.as_str()) {
            (Kind::Constraint, "node") => expression.holds([&*self.info.name, &self.info.id]),
            (Kind::Constraint, key) => expression.holds(self.attribute(key).as_deref()),
            (Kind::Affinity, "image") => expression.holds(self.images.iter().map(String::as_str)),
            (Kind::Affinity, "container") => expression
                .holds(containers.flat_map(|it| [it.name(), &it.id, it.id.get(..12).unwrap_or(&it.id)])),
            (Kind::Affinity, key) => {
                expression.holds(containers.filter_map(|it| it.labels.get(key)).map(String::as_str))
            }
        }
    }

    /// Returns the value for a constraint's key: a label of the node or its engine, or a built-in attribute such as
    /// `node.role`, as in the constraints of services.
    fn attribute(&self, key: &str) -> Option<String> {
        let of_node = |name: &str| self.member.spec.labels.get(name).cloned();
        let of_engine = |name: &str| self.info.all_labels().remove(name);
        match (key, key.split_once(".labels.")) {
            ("node.id", _) => Some(swarm_api::node_id(&self.member.id)),
            ("node.hostname", _) => Some(self.info.name.clone()),
            ("node.role", _) => Some(self.member.spec.role.to_string()),
            ("node.ip", _) => Some(self.member.host.clone()),
            ("node.platform.os", _) => Some(self.info.os_type.clone()),
            ("node.platform.arch", _) => Some(self.info.architecture.clone()),
            (_, Some(("node", name))) => of_node(name),
            (_, Some(("engine", name))) => of_engine(name),
            _ => of_node(key).or_else(|| of_engine(key)),
        }
    }
}
