//! Decides what a deployment or the removal of services does to volumes: which start empty, which lose their last
//! service, and which changes look like a mistake. It does no I/O.

mod effect;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use compose_core::{Deployment, NAMESPACE_LABEL};
pub(crate) use effect::Effect;
use replication_core::{Summary, labels};
use serde_json::Value;
use swarm_api::images::repository;
use swarm_api::volumes::{SHARED_LABEL, Volume, is_local_type};

use super::files;
use super::swarm::{items, name_of};

/// One service's use of a named volume.
#[derive(Clone, Debug, Default)]
pub(crate) struct Use {
    pub(crate) service: String,
    pub(crate) stack: String,
    /// The service's image, without a tag or digest.
    image: String,
    pub(crate) volume: String,
    subpath: String,
    target: String,
    is_writable: bool,
    /// Whether the stack expects the volume to exist.
    is_external: bool,
    /// Whether the data matters and is on a machine's disk, unlike that of a cache or a file server.
    has_local_data: bool,
    /// Whether the service's label says that its volumes are caches.
    pub(crate) is_cache: bool,
    /// How many replicas write to the volume at once, unless its label says that this is intended.
    writers: u64,
    /// Whether the service has no rules for its placement, so that it simply runs where the volume is.
    follows: bool,
    /// Whether the service asks to be spread over the machines.
    is_spread: bool,
    /// Whether the service has tasks on several machines, each with its own volume of this name.
    is_per_machine: bool,
    /// The size of the replicated volume that the mount's labels ask for.
    replicated_size: Option<u64>,
}

/// The uses of volumes before and after a plan.
#[derive(Default)]
pub(crate) struct Change {
    /// The uses by the services that exist.
    present: Vec<Use>,
    /// The last uses of the volumes whose services were removed.
    removed: Vec<Use>,
    /// The anonymous volumes that the services have now.
    anonymous: Vec<Use>,
    /// The services and paths at which another mount has covered an anonymous volume.
    covered: BTreeSet<(String, String)>,
    /// The machines that have a volume, by its name.
    machines: BTreeMap<String, BTreeSet<String>>,
    /// The copies of the replicated volumes.
    replicated: Vec<Summary>,
    /// The uses by the services that the plan deploys.
    deployed: Vec<Use>,
    /// The services that the plan deploys, each with every path at which it mounts something other than a named volume.
    other_mounts: BTreeSet<(String, String)>,
    /// The stacks of the services that the plan deploys, by the services' names.
    stacks: BTreeMap<String, String>,
    /// The services that the plan deploys, each with every directory of its machine that it writes to.
    directories: BTreeSet<(String, String)>,
    /// The specs of all services that exist, by name.
    services: BTreeMap<String, Value>,
    /// The services that the plan removes or deploys again.
    pub(crate) replaced: BTreeSet<String>,
    /// The services that the file no longer lists, but that stay without `--prune`.
    pub(crate) surplus: BTreeSet<String>,
}

/// Returns the uses in a service's spec.
pub(crate) fn uses(spec: &Value) -> Vec<Use> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let container = &spec["TaskTemplate"]["ContainerSpec"];
    let mounts =
        container["Mounts"].as_array().into_iter().flatten().filter(|mount| mount["Type"] == "volume");
    let placement = &spec["TaskTemplate"]["Placement"];
    let is_spread = placement["MaxReplicas"] == 1 || !placement["Preferences"][0].is_null();
    let replicas = if is_spread { None } else { spec["Mode"]["Replicated"]["Replicas"].as_u64() };
    let has_rules =
        is_spread || !placement["Constraints"][0].is_null() || !placement["MaxReplicas"].is_null();
    let is_global = spec["Mode"]["Global"].is_object() || spec["Mode"]["GlobalJob"].is_object();
    let is_cache = spec["Labels"]["rmachine.volumes"] == "ignore";
    let with_mount = |mount: &Value| {
        let volume = text(&mount["Source"]);
        let options = &mount["VolumeOptions"];
        let driver = &options["DriverConfig"];
        let is_local = matches!(driver["Name"].as_str(), None | Some("" | "local"))
            && is_local_type(driver["Options"]["type"].as_str().unwrap_or_default());
        let is_per_task = volume.contains(".Task.ID") || volume.contains(".Task.Name");
        let is_harmless = mount["ReadOnly"] == true
            || volume.contains(".Task.")
            || [options, spec].iter().any(|it| it["Labels"][SHARED_LABEL] == "true");
        let own_labels = serde_json::from_value(options["Labels"].clone()).unwrap_or_default();
        Use {
            // The check of the spec reports labels that are not valid.
            replicated_size: labels::size(&own_labels).ok().flatten(),
            writers: if is_harmless { 0 } else { replicas.unwrap_or(1) },
            service: text(&spec["Name"]),
            stack: text(&spec["Labels"][NAMESPACE_LABEL]),
            image: repository(&text(&container["Image"])).to_owned(),
            target: text(&mount["Target"]),
            is_writable: mount["ReadOnly"] != true,
            // A stack labels every volume that it may create.
            is_external: options["Labels"][NAMESPACE_LABEL].is_null(),
            has_local_data: is_local && !is_per_task && !is_cache,
            is_cache,
            follows: !has_rules && !is_global,
            is_per_machine: is_global
                || is_spread && spec["Mode"]["Replicated"]["Replicas"].as_u64() > Some(1),
            is_spread,
            subpath: text(&options["Subpath"]),
            volume,
        }
    };
    mounts.map(with_mount).filter(|it| !it.volume.is_empty()).collect()
}

/// Returns the paths at which a spec mounts a directory of its machine, a tmpfs, a config or a secret.
fn other_mounts(spec: &Value) -> impl Iterator<Item = &str> {
    let container = &spec["TaskTemplate"]["ContainerSpec"];
    let mounts = items(&container["Mounts"]).iter().filter(|mount| mount["Type"] != "volume");
    let files = items(&container["Configs"]).iter().chain(items(&container["Secrets"]));
    mounts
        .filter_map(|mount| mount["Target"].as_str())
        .chain(files.filter_map(|file| file["File"]["Name"].as_str()))
}

/// Returns the directories of its machine that a spec writes to, and that the engine creates if they are missing.
fn directories(spec: &Value) -> impl Iterator<Item = &str> {
    let mounts = items(&spec["TaskTemplate"]["ContainerSpec"]["Mounts"]).iter();
    let written = mounts.filter(|it| it["BindOptions"]["CreateMountpoint"] == true && it["ReadOnly"] != true);
    written.filter_map(|mount| mount["Source"].as_str())
}

impl Change {
    /// Adds the services of a stack that the plan deploys.
    pub(crate) fn deploy(&mut self, deployment: &Deployment) {
        for service in &deployment.services {
            self.replaced.insert(service.name.clone());
            self.deployed.extend(uses(&service.spec));
            self.stacks.insert(service.name.clone(), deployment.name.clone());
            let travelling = deployment.directories.iter().filter(|it| it.service == service.key);
            let paths = other_mounts(&service.spec).chain(travelling.map(|it| it.target.as_str()));
            self.other_mounts.extend(paths.map(|path| (service.name.clone(), path.to_owned())));
            self.directories
                .extend(directories(&service.spec).map(|it| (service.name.clone(), it.to_owned())));
        }
    }

    /// Adds the swarm's services and the records of its volumes.
    pub(crate) fn observe(&mut self, services: &[Value], records: &[Volume]) {
        for service in services {
            self.present.extend(uses(&service["Spec"]));
            self.services.insert(name_of(service).to_owned(), service["Spec"].clone());
        }
        for record in records {
            self.machines.entry(record.name.clone()).or_default().insert(record.hostname.clone());
            let use_by = |service: &String, target: &String| Use {
                service: service.clone(),
                stack: record.labels.get(NAMESPACE_LABEL).cloned().unwrap_or_default(),
                volume: record.name.clone(),
                target: target.clone(),
                has_local_data: true,
                ..Use::default()
            };
            if let Some(replica) = &record.replica {
                let uses = record.users.iter().map(|service| use_by(service, &replica.target));
                let (covered, mounted): (Vec<_>, Vec<_>) = uses.partition(|it| self.is_covered(it));
                self.covered.extend(covered.into_iter().map(|it| (it.service, it.target)));
                self.anonymous.extend(mounted);
                continue;
            }
            for (service, targets) in record.last_mounts.iter().filter(|it| !self.services.contains_key(it.0))
            {
                self.removed.extend(targets.iter().map(|target| use_by(service, target)));
            }
        }
    }

    /// Adds the swarm's replicated volumes.
    pub(crate) fn observe_copies(&mut self, replicated: &[Summary]) {
        self.replicated.extend_from_slice(replicated);
    }

    /// Returns whether a service already mounts something else in the place of its anonymous volume.
    fn is_covered(&self, anonymous: &Use) -> bool {
        let Some(spec) = self.services.get(&anonymous.service) else { return true };
        let target = &anonymous.target;
        uses(spec).iter().any(|it| it.target == *target)
            || other_mounts(spec).any(|path| path == target)
            || files::targets(spec).contains(target)
    }

    /// Returns the new volumes whose names another stack has used too. A project takes its name from its directory, so
    /// a renamed directory gives a second stack.
    pub(crate) fn namesakes(&self, existing: &BTreeSet<String>) -> BTreeSet<Effect> {
        let mut effects = BTreeSet::new();
        if self.stacks.keys().any(|service| self.services.contains_key(service)) {
            return effects;
        }
        for new in self.new_uses().filter(|new| new.has_local_data && !exists(&new.volume, existing)) {
            let ending = format!("_{}", new.name_in_stack());
            for other in existing {
                let Some(stack) = other.strip_suffix(&ending) else { continue };
                let users = Vec::from_iter(self.present.iter().filter(|old| old.volume == *other));
                if stack != new.stack
                    && (users.is_empty() || users.iter().any(|old| old.target == new.target))
                {
                    effects
                        .insert(Effect::HasNamesake { volume: new.volume.clone(), stack: stack.to_owned() });
                }
            }
        }
        effects
    }

    /// Returns the deployed uses of volumes that no service mounts yet. Only the machines know whether these exist.
    pub(crate) fn new_uses(&self) -> impl Iterator<Item = &Use> {
        self.deployed.iter().filter(|new| self.present.iter().all(|old| old.volume != new.volume))
    }

    /// Returns the replicated volumes that the deployed services ask for, each with its size.
    pub(crate) fn replicated_sizes(&self) -> BTreeSet<(&str, u64)> {
        self.deployed.iter().filter_map(|new| Some((new.volume.as_str(), new.replicated_size?))).collect()
    }

    /// Returns the effects. `existing` has the names of the volumes that the cluster and its machines have.
    pub(crate) fn effects(&self, existing: &BTreeSet<String>) -> BTreeSet<Effect> {
        let mut effects = BTreeSet::new();
        for old in self.present.iter().filter(|old| old.has_local_data && self.is_orphaned(&old.volume)) {
            effects.insert(Effect::LosesUsers { volume: old.volume.clone() });
        }
        for old in self.present.iter().filter(|old| old.has_local_data) {
            let Use { volume, service, .. } = old.clone();
            if self.deployed.iter().any(|new| new.service == service && new.volume == volume && new.is_cache)
            {
                effects.insert(Effect::BecomesCache { volume, service });
            }
        }
        for old in
            self.present.iter().chain(&self.removed).chain(&self.anonymous).filter(|old| old.has_local_data)
        {
            effects.extend(self.stacks.keys().filter(|service| self.hides(service, old)).map(|service| {
                Effect::IsHidden {
                    volume: old.volume.clone(),
                    service: service.clone(),
                    path: old.target.clone(),
                }
            }));
        }
        for service in self.stacks.keys() {
            effects.extend(self.split(service));
            let former = self.services.get(service).into_iter().flat_map(directories).map(str::to_owned);
            let left = former.filter(|it| !self.directories.contains(&(service.clone(), it.clone())));
            effects.extend(
                left.map(|directory| Effect::LeavesDirectory { directory, service: service.clone() }),
            );
        }
        for new in self.new_uses().filter(|new| !exists(&new.volume, existing)) {
            let volume = new.volume.clone();
            if new.is_external {
                effects.insert(Effect::IsAbsent { volume });
            } else if new.has_local_data {
                let mut same = self.deployed.iter().filter(|other| other.volume == volume);
                effects.insert(
                    same.find_map(|new| self.replacement(new)).unwrap_or(Effect::StartsEmpty { volume }),
                );
            }
        }
        for new in
            self.deployed.iter().filter(|new| new.is_writable && !self.services.contains_key(&new.service))
        {
            let is_renamed = |old: &&Use| {
                let is_alike = old.stack == new.stack || (old.image == new.image && old.target == new.target);
                let is_same_data = old.volume == new.volume && old.has_local_data;
                self.surplus.contains(&old.service) && old.is_writable && is_same_data && is_alike
            };
            effects.extend(self.present.iter().find(is_renamed).map(|old| Effect::GetsTwoWriters {
                volume: new.volume.clone(),
                new: new.service.clone(),
                former: old.service.clone(),
            }));
        }
        for new in self.deployed.iter().filter(|new| new.has_local_data) {
            effects.extend(self.changes_of_use(new));
            effects.extend(self.spreading(new));
            effects.extend(self.change_of_copies(&new.volume));
        }
        for old in self.present.iter().filter(|old| old.has_local_data && self.is_dropped(old)) {
            let Use { volume, service, target: path, .. } = old.clone();
            effects.insert(Effect::IsDropped { volume, service, path });
        }
        effects
    }

    /// Returns what happens to the copies of a volume that a deployed service mounts.
    fn change_of_copies(&self, volume: &str) -> Option<Effect> {
        let kept = self.present.iter().filter(|old| !self.replaced.contains(&old.service));
        let users = Vec::from_iter(kept.chain(&self.deployed).filter(|it| it.volume == volume));
        let size = users.iter().filter_map(|it| it.replicated_size).max();
        let copies = self.replicated.iter().find(|copies| copies.name == volume);
        let volume = volume.to_owned();
        match (copies, size) {
            (None, Some(_)) if self.machines.contains_key(&volume) => Some(Effect::GainsCopy { volume }),
            (None, Some(_)) => Some(Effect::IsReplicated { volume }),
            (Some(copies), Some(size)) if size > copies.size && !copies.is_redundant => {
                Some(Effect::GrowsLater { volume })
            }
            // A service that has never had the labels uses a volume as it is.
            (Some(copies), None) if users.iter().any(|it| copies.askers.contains(&it.service)) => {
                Some(Effect::LosesCopy { volume })
            }
            _ => None,
        }
    }

    /// Returns whether a deployed service would miss the data of `old`, with no named volume to take its place.
    fn hides(&self, service: &String, old: &Use) -> bool {
        let place = (service.clone(), old.target.clone());
        let has_other_mount = self.other_mounts.contains(&place);
        if self.services.contains_key(service) {
            // Its machine refuses to start it if a dropped or moved mount leaves the image's VOLUME empty.
            let has_volume =
                self.deployed.iter().any(|new| new.service == *service && new.target == old.target);
            let uncovers_older_data = self.covered.contains(&place) && !has_volume;
            return *service == old.service && (has_other_mount || uncovers_older_data);
        }
        let mut at_path = self.deployed.iter().filter(|new| new.target == old.target);
        if at_path.any(|new| new.volume == old.volume || new.service == *service) {
            return false;
        }
        let has_ended = !self.stacks.contains_key(&old.service) && self.stacks[service] == old.stack;
        let has_other_path =
            self.deployed.iter().any(|new| new.service == *service && new.volume == old.volume);
        *service == old.service || has_ended && (has_other_mount || has_other_path)
    }

    /// Returns whether a deployed service loses a mount of a volume that others keep, or gets another part of it.
    fn is_dropped(&self, old: &Use) -> bool {
        let is_kept = |new: &Use| {
            new.service == old.service
                && new.volume == old.volume
                && new.target == old.target
                && new.subpath == old.subpath
        };
        self.stacks.contains_key(&old.service)
            && !self.deployed.iter().any(is_kept)
            && !self.is_orphaned(&old.volume)
    }

    /// Returns the effect on a volume that has been one, or that other services share, if it becomes one for each machine.
    fn spreading(&self, new: &Use) -> Option<Effect> {
        let is_whole = |other: &&Use| other.volume == new.volume && !other.is_per_machine;
        let is_own = |old: &Use| old.service == new.service && old.volume == new.volume;
        let was_spread = self.present.iter().any(|old| is_own(old) && old.is_per_machine);
        if !new.is_per_machine || was_spread || new.volume.contains("{{") {
            return None;
        }
        self.present.iter().chain(&self.deployed).find(is_whole)?;
        // A service with a limit for each node has always had its own volumes, also while it had one replica.
        let has_followed = self.present.iter().any(|old| is_own(old) && !old.is_spread);
        Some(Effect::IsSpread {
            volume: new.volume.clone(),
            service: new.service.clone(),
            has_data: has_followed,
        })
    }

    /// Returns the effect of a new volume, if it seems meant to continue another.
    fn replacement(&self, new: &Use) -> Option<Effect> {
        let volume = new.volume.clone();
        let present = self.present.iter().find(|old| self.is_successor(new, old));
        let removed = self.removed.iter().find(|old| {
            let is_in_its_place = old.service == new.service || !self.stacks.contains_key(&old.service);
            old.stack == new.stack
                && old.target == new.target
                && is_in_its_place
                && self.is_orphaned(&old.volume)
        });
        if let Some(old) = present.or(removed) {
            return Some(Effect::Replaces { volume, former: old.volume.clone() });
        }
        let old = self.anonymous.iter().find(|old| old.service == new.service && old.target == new.target)?;
        let machine = self.machines.get(&old.volume)?.first()?.clone();
        Some(Effect::ReplacesAnonymous { volume, former: old.volume.clone(), machine })
    }

    /// Returns the effect on a service that begins to mount volumes of different machines, and so could not start.
    fn split(&self, service: &String) -> Option<Effect> {
        let own =
            self.deployed.iter().filter(|new| new.service == *service && new.follows && new.has_local_data);
        let placed = own.filter_map(|new| {
            let machines = self.machines.get(&new.volume).filter(|machines| machines.len() == 1)?;
            Some((&new.volume, machines.first()?))
        });
        let placed = Vec::from_iter(placed);
        let (first, machine) = *placed.first()?;
        let (volume, _) = placed.iter().find(|(_, other)| *other != machine)?;
        Some(Effect::IsApart {
            volume: String::clone(volume),
            service: service.clone(),
            other: first.clone(),
            machine: machine.clone(),
        })
    }

    /// Returns what is risky about the way in which a service will use a volume, compared with its present way.
    fn changes_of_use(&self, new: &Use) -> Vec<Effect> {
        let is_same = |other: &&Use| other.service == new.service && other.volume == new.volume;
        let is_kept = |old: &&Use| self.deployed.iter().filter(is_same).any(|it| it.target == old.target);
        let former: Vec<_> = self.present.iter().filter(is_same).collect();
        let mut effects = Vec::new();
        if let Some(old) = former.iter().find(|old| !is_kept(old))
            && former.iter().all(|old| old.target != new.target)
        {
            effects.push(Effect::ChangesPath {
                volume: new.volume.clone(),
                service: new.service.clone(),
                former: old.target.clone(),
                path: new.target.clone(),
            });
        }
        if new.writers > 1 && former.iter().all(|old| old.writers <= 1) {
            let Use { volume, service, writers, .. } = new.clone();
            effects.push(Effect::GetsReplicas { volume, service, count: writers });
        }
        effects
    }

    fn is_orphaned(&self, volume: &str) -> bool {
        let kept = self.present.iter().filter(|old| !self.replaced.contains(&old.service));
        kept.chain(&self.deployed).all(|it| it.volume != volume)
    }

    /// Returns whether `new` seems to continue `old` under another name. Both must have the same mount point, and two
    /// more things must speak for it, because unrelated services often share a mount point such as `/data`.
    fn is_successor(&self, new: &Use, old: &Use) -> bool {
        let is_ending = self.replaced.contains(&old.service) || self.surplus.contains(&old.service);
        let continues = self.deployed.iter().any(|it| it.service == old.service && it.volume == old.volume);
        let signs = [
            new.service == old.service,
            new.image == old.image,
            new.name_in_stack() == old.name_in_stack(),
            self.is_orphaned(&old.volume),
        ];
        let is_likely = signs.into_iter().filter(|sign| *sign).count() >= 2;
        old.has_local_data && is_ending && !continues && new.target == old.target && is_likely
    }
}

impl Use {
    fn name_in_stack(&self) -> &str {
        self.volume.strip_prefix(&format!("{}_", self.stack)).unwrap_or(&self.volume)
    }
}

/// A name with a template exists if any volume fits the text around the template.
fn exists(name: &str, existing: &BTreeSet<String>) -> bool {
    match name.split_once("{{").zip(name.rsplit_once("}}")) {
        Some(((start, _), (_, end))) => existing.iter().any(|it| it.starts_with(start) && it.ends_with(end)),
        None => existing.contains(name),
    }
}
