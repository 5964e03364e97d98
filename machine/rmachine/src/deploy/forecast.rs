//! Decides what a deployment or the removal of services does to volumes: which start empty, which lose their last
//! service, and which changes look like a mistake. It does no I/O.

use std::collections::BTreeSet;

use compose_core::{Deployment, NAMESPACE_LABEL};
use machine_control::failure::Failure;
use serde_json::Value;
use swarm_api::volumes::{SHARED_LABEL, is_local_type};

use super::swarm::items;

/// One service's use of a named volume.
#[derive(Clone, Debug)]
pub(crate) struct Use {
    pub(crate) service: String,
    pub(crate) stack: String,
    /// The service's image, without a tag or digest.
    image: String,
    pub(crate) volume: String,
    target: String,
    is_writable: bool,
    /// Whether the stack expects the volume to exist.
    is_external: bool,
    /// Whether the data matters and is on a machine's disk, unlike that of a cache or a file server.
    has_local_data: bool,
    /// Whether the service's label says that its volumes are caches.
    is_cache: bool,
    /// How many replicas write to the volume at once, unless its label says that this is intended.
    writers: u64,
}

/// The uses of volumes before and after a plan.
#[derive(Default)]
pub(crate) struct Change {
    /// The uses by the services that exist.
    pub(crate) present: Vec<Use>,
    /// The uses by the services that the plan deploys.
    deployed: Vec<Use>,
    /// The services that the plan deploys, each with every path at which it mounts something other than a named volume.
    other_mounts: BTreeSet<(String, String)>,
    /// The names of all services that exist.
    pub(crate) services: BTreeSet<String>,
    /// The services that the plan removes or deploys again.
    pub(crate) replaced: BTreeSet<String>,
    /// The services that the file no longer lists, but that stay without `--prune`.
    pub(crate) surplus: BTreeSet<String>,
}

/// What a [`Change`] does to one volume.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Effect {
    StartsEmpty {
        volume: String,
    },
    /// The volume starts empty, and seems meant to be `former` under a new name.
    Replaces {
        volume: String,
        former: String,
    },
    LosesUsers {
        volume: String,
    },
    /// A service with an anonymous volume is removed.
    LeavesAnonymous {
        volume: String,
        service: String,
    },
    /// A service gets a copy from the workstation, or a directory of its machine, in the place of the volume.
    IsHidden {
        volume: String,
        service: String,
        path: String,
    },
    /// A service that has kept data in the volume gets the label of a cache.
    BecomesCache {
        volume: String,
        service: String,
    },
    /// The volume is new, and another stack has one of the same name. The project may have been renamed.
    HasNamesake {
        volume: String,
        stack: String,
    },
    /// A service gets the volume at another path, so its program may no longer find its data.
    ChangesPath {
        volume: String,
        service: String,
        former: String,
        path: String,
    },
    /// Several replicas begin to write to the volume, which destroys the files of most databases.
    GetsReplicas {
        volume: String,
        service: String,
        count: u64,
    },
    /// An external volume does not exist.
    IsAbsent {
        volume: String,
    },
    /// A renamed service would write to the volume while it still runs under its former name.
    GetsTwoWriters {
        volume: String,
        new: String,
        former: String,
    },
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
        Use {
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
            volume,
        }
    };
    mounts.map(with_mount).filter(|it| !it.volume.is_empty()).collect()
}

fn repository(image: &str) -> &str {
    let name = image.split('@').next().unwrap_or(image);
    name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).map_or(name, |(repository, _)| repository)
}

impl Change {
    /// Adds the services of a stack that the plan deploys.
    pub(crate) fn deploy(&mut self, deployment: &Deployment) {
        for service in &deployment.services {
            self.replaced.insert(service.name.clone());
            self.deployed.extend(uses(&service.spec));
            let container = &service.spec["TaskTemplate"]["ContainerSpec"];
            let mounts = items(&container["Mounts"]).iter().filter(|mount| mount["Type"] == "bind");
            let files = items(&container["Configs"]).iter().chain(items(&container["Secrets"]));
            let directories = deployment.directories.iter().filter(|it| it.service == service.key);
            let paths = mounts
                .filter_map(|mount| mount["Target"].as_str())
                .chain(files.filter_map(|file| file["File"]["Name"].as_str()))
                .chain(directories.map(|it| it.target.as_str()));
            self.other_mounts.extend(paths.map(|path| (service.name.clone(), path.to_owned())));
        }
    }

    /// Returns the new volumes whose names another stack has used too. A project takes its name from its directory, so
    /// a renamed directory gives a second stack.
    pub(crate) fn namesakes(&self, existing: &BTreeSet<String>) -> BTreeSet<Effect> {
        let mut effects = BTreeSet::new();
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

    /// Returns the effects. `existing` has the names of the volumes that the cluster and its machines have.
    pub(crate) fn effects(&self, existing: &BTreeSet<String>) -> BTreeSet<Effect> {
        let mut effects = BTreeSet::new();
        for old in self.present.iter().filter(|old| old.has_local_data && self.is_orphaned(&old.volume)) {
            effects.insert(Effect::LosesUsers { volume: old.volume.clone() });
        }
        for old in self.present.iter().filter(|old| old.has_local_data) {
            let Use { volume, service, target: path, .. } = old.clone();
            if self.deployed.iter().any(|new| new.service == service && new.volume == volume && new.is_cache)
            {
                effects.insert(Effect::BecomesCache { volume: volume.clone(), service: service.clone() });
            }
            if self.other_mounts.contains(&(service.clone(), path.clone())) {
                effects.insert(Effect::IsHidden { volume, service, path });
            }
        }
        for new in self.new_uses().filter(|new| !exists(&new.volume, existing)) {
            let volume = new.volume.clone();
            if new.is_external {
                effects.insert(Effect::IsAbsent { volume });
            } else if new.has_local_data {
                let mut same = self.deployed.iter().filter(|other| other.volume == volume);
                let former = same.find_map(|new| self.present.iter().find(|old| self.is_successor(new, old)));
                effects.insert(match former {
                    Some(old) => Effect::Replaces { volume, former: old.volume.clone() },
                    None => Effect::StartsEmpty { volume },
                });
            }
        }
        for new in self.deployed.iter().filter(|new| new.is_writable && !self.services.contains(&new.service))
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
        }
        effects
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

impl Effect {
    /// Returns the line of the plan.
    pub(crate) fn describe(&self) -> String {
        match self {
            Self::StartsEmpty { volume } => format!("{volume} starts empty"),
            Self::Replaces { volume, former } => format!("{volume} starts empty, in the place of {former}"),
            Self::LosesUsers { volume } => format!("{volume} loses its last service, and keeps its data"),
            Self::IsHidden { volume, service, path } => {
                format!("{volume} is replaced at {path} in {service}")
            }
            Self::LeavesAnonymous { volume, service } => format!(
                "{volume}, an anonymous volume of {service}, is not passed on to another service, and `docker volume \
                 prune` deletes it"
            ),
            Self::BecomesCache { volume, service } => {
                format!(
                    "{volume} becomes a cache of {service}, which may then start elsewhere with an empty volume"
                )
            }
            Self::HasNamesake { volume, stack } => format!(
                "{volume} is new, but stack {stack} has one like it; only if that is this project under a former name, add `-p {stack}`"
            ),
            Self::ChangesPath { volume, service, former, path } => {
                format!(
                    "{volume} is mounted at {path} in {service}, which does not start if its image needs the data at {former}"
                )
            }
            Self::GetsReplicas { volume, service, count } => {
                format!(
                    "{volume} is written by {count} replicas of {service}; if it holds a VOLUME of their image, only one starts \
                     without the label {SHARED_LABEL}=true"
                )
            }
            Self::IsAbsent { volume } => format!("{volume} is external, but does not exist"),
            Self::GetsTwoWriters { volume, new, former } => {
                format!("{volume} would be written by both {former} and {new}")
            }
        }
    }

    /// Returns whether `--start-empty` may name this volume.
    pub(crate) fn accepts_flag_for(&self, name: &str) -> bool {
        matches!(self, Self::Replaces { volume, .. } | Self::StartsEmpty { volume } | Self::IsHidden { volume, .. } if volume == name)
    }

    /// Returns why the plan must not be applied. `may_start_empty` has the values of `--start-empty`.
    pub(crate) fn refusal(&self, may_start_empty: &[String]) -> Option<Failure> {
        match self {
            Self::Replaces { volume, former } if !may_start_empty.contains(volume) => Some(
                Failure::new(format!("volume {volume} would start empty, while the data stays in {former}")).hint(format!(
                    "to keep using the data, give the volume `name: {former}` in its Compose file; otherwise add \
                     `--start-empty {volume}`"
                )),
            ),
            Self::IsHidden { volume, service, path } if !may_start_empty.contains(volume) => Some(
                Failure::new(format!("service `{service}` would no longer see the data of volume {volume} at {path}")).hint(
                    format!(
                        "mount the path as before, and empty a mounted file that was empty then; to go on without the \
                         data, add `--start-empty {volume}`"
                    ),
                ),
            ),
            Self::IsAbsent { volume } => Some(
                Failure::new(format!("the external volume {volume} is on no machine that answers")).hint(format!(
                    "restore it, create it with `docker volume create {volume}`, or remove `external` from its Compose \
                     file; `--machines-only` creates the machines first"
                )),
            ),
            Self::GetsTwoWriters { volume, new, former } => Some(
                Failure::new(format!("the new service `{new}` would write to volume {volume} while `{former}` still does"))
                    .hint(format!("`--prune` removes `{former}` first, and keeps the volume")),
            ),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Returns the spec of a stack's service that mounts `volume` at `/data`.
    fn spec(service: &str, image: &str, volume: &str) -> Value {
        let labels = json!({ NAMESPACE_LABEL: service.split('_').next() });
        let mount = json!({ "Type": "volume", "Source": volume, "Target": "/data", "VolumeOptions": { "Labels": labels } });
        let container = json!({ "Image": image, "Mounts": [mount] });
        json!({ "Name": service, "Labels": labels, "TaskTemplate": { "ContainerSpec": container } })
    }

    /// Returns the effects of deploying `new` in a cluster with the service `shop_db`, which the file no longer lists.
    fn effects(new: &Value, prune: bool, existing: &[&str]) -> Vec<String> {
        let old = BTreeSet::from(["shop_db".to_owned()]);
        let mut change = Change {
            present: uses(&spec("shop_db", "postgres:15@sha256:00", "shop_data")),
            deployed: uses(new),
            services: old.clone(),
            ..Change::default()
        };
        if prune {
            change.replaced = old;
        } else {
            change.surplus = old;
        }
        let existing = existing.iter().map(ToString::to_string).collect();
        change.effects(&existing).iter().map(Effect::describe).collect()
    }

    #[test]
    fn a_renamed_stack_or_volume_needs_consent() {
        let store = spec("store_db", "postgres:16", "store_data");
        let pair = "store_data starts empty, in the place of shop_data";
        let orphan = "shop_data loses its last service, and keeps its data";
        assert_eq!(effects(&store, true, &[]), [pair, orphan]);
        assert_eq!(effects(&store, false, &[]), [pair]);
        assert_eq!(effects(&store, true, &["store_data"]), [orphan]);
        assert!(effects(&spec("shop_db", "other", "shop_rows"), true, &[])[0].contains("in the place of"));

        let effect = Effect::Replaces { volume: "store_data".into(), former: "shop_data".into() };
        assert!(effect.refusal(&["shop_data".into()]).unwrap().hint.contains("`name: shop_data`"));
        assert!(effect.refusal(&["store_data".into()]).is_none());
    }

    #[test]
    fn an_unrelated_stack_only_starts_empty() {
        assert_eq!(effects(&spec("wiki_app", "wiki", "wiki_data"), false, &[]), ["wiki_data starts empty"]);
        assert_eq!(effects(&spec("wiki_app", "wiki", "wiki_pages"), true, &[])[0], "wiki_pages starts empty");
        assert_eq!(effects(&spec("wiki_app", "wiki", "wiki_{{.Task.Slot}}"), false, &["wiki_1"]), [""; 0]);
    }

    #[test]
    fn a_renamed_service_keeps_its_volume_only_with_prune() {
        for service in ["shop_pg", "store_db"] {
            let renamed = spec(service, "postgres", "shop_data");
            assert_eq!(effects(&renamed, true, &[]), [""; 0]);
            let expected = format!("shop_data would be written by both shop_db and {service}");
            assert_eq!(effects(&renamed, false, &[]), [expected]);
        }
    }

    #[test]
    fn another_path_and_a_second_replica_are_named() {
        let mut new = spec("shop_db", "postgres:18", "shop_data");
        new["TaskTemplate"]["ContainerSpec"]["Mounts"][0]["Target"] = "/other".into();
        let expected = "shop_data is mounted at /other in shop_db, which does not start if its image needs the data at /data";
        assert_eq!(effects(&new, true, &[]), [expected]);

        let mut new = spec("shop_db", "postgres:15", "shop_data");
        new["Mode"]["Replicated"]["Replicas"] = 2.into();
        assert!(effects(&new, true, &[])[0].starts_with("shop_data is written by 2 replicas of shop_db"));
        new["TaskTemplate"]["ContainerSpec"]["Mounts"][0]["VolumeOptions"]["Labels"]["rmachine.shared"] =
            "true".into();
        assert_eq!(effects(&new, true, &[]), [""; 0]);
    }

    #[test]
    fn caches_and_file_servers_are_not_named_but_an_external_volume_must_exist() {
        let changed = |pointer: &str, value: Value| {
            let mut spec = spec("wiki_app", "wiki", "photos");
            *spec.pointer_mut(pointer).unwrap() = value;
            spec
        };
        let options = "/TaskTemplate/ContainerSpec/Mounts/0/VolumeOptions";
        let nfs = json!({ "Labels": { NAMESPACE_LABEL: "wiki" }, "DriverConfig": { "Options": { "type": "nfs" } } });
        assert_eq!(effects(&changed(options, nfs), false, &[]), [""; 0]);
        assert_eq!(
            effects(&changed("/Labels", json!({ "rmachine.volumes": "ignore" })), false, &[]),
            [""; 0]
        );
        assert_eq!(
            effects(&changed(options, json!({})), false, &[]),
            ["photos is external, but does not exist"]
        );
        assert_eq!(effects(&changed(options, json!({})), false, &["photos"]), [""; 0]);
    }

    #[test]
    fn anything_else_in_the_place_of_a_volume_needs_consent() {
        let bind = json!({ "Mounts": [{ "Type": "bind", "Source": "/srv", "Target": "/data" }] });
        let config = json!({ "Configs": [{ "File": { "Name": "/data" } }] });
        for container in [bind, config] {
            let new = json!({ "Name": "shop_db", "TaskTemplate": { "ContainerSpec": container } });
            let mut change =
                Change { present: uses(&spec("shop_db", "app", "shop_data")), ..Change::default() };
            change.deploy(&compose_core::from_stack_specs("shop", &[("service", new)]));
            let effects = change.effects(&BTreeSet::new());
            let refusal = effects.iter().find_map(|effect| effect.refusal(&[])).unwrap();
            assert_eq!(
                refusal.message,
                "service `shop_db` would no longer see the data of volume shop_data at /data"
            );
            assert!(effects.iter().all(|effect| effect.refusal(&["shop_data".into()]).is_none()));
        }
    }

    #[test]
    fn a_project_in_a_renamed_directory_learns_its_former_name() {
        let change =
            Change { deployed: uses(&spec("shop-main_db", "app", "shop-main_data")), ..Change::default() };
        let existing = ["shop_data", "wiki_pages"].map(str::to_owned).into();
        let lines = Vec::from_iter(change.namesakes(&existing).iter().map(Effect::describe));
        let expected = "shop-main_data is new, but stack shop has one like it; only if that is this project under a former name, add `-p shop`";
        assert_eq!(lines, [expected]);
    }

    #[test]
    fn the_label_of_a_cache_is_named_when_it_is_added() {
        let mut new = spec("shop_db", "postgres:15", "shop_data");
        new["Labels"]["rmachine.volumes"] = "ignore".into();
        assert!(effects(&new, true, &[])[0].starts_with("shop_data becomes a cache of shop_db"));
    }
}
