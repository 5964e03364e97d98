//! What exists in a swarm of the things that a deployment needs or changes.

use std::collections::{BTreeMap, BTreeSet};

use compose_core::{CONTENT_LABEL, Deployment, FileKind};
use engine_client::{Error, Request};
use http::StatusCode;
use machine_control::failure::Failure;
use serde_json::{Value, json};

use super::record::Record;
use super::swarm::{self, Swarm, id_of, items, name_of, stack_of, text};

#[derive(Default)]
pub(super) struct Observed {
    /// The services of all stacks, each with its `ServiceStatus`.
    pub(super) services: Vec<Value>,
    /// The stack's tasks that have their service's present spec.
    pub(super) tasks: Vec<Value>,
    /// The swarm's networks, by name.
    pub(super) networks: BTreeMap<String, Value>,
    /// All secrets, and the configs that have a name of the deployment's.
    pub(super) files: BTreeMap<(FileKind, String), Value>,
    pub(super) record: Record,
}

impl Observed {
    pub(super) fn of(swarm: &Swarm<'_>, deployment: &Deployment) -> Result<Self, Failure> {
        let mut observed = Self {
            record: Record::read(swarm, &deployment.name)?,
            services: swarm.services()?,
            tasks: swarm.current_tasks(&deployment.name)?,
            ..Self::default()
        };
        let networks =
            swarm.list(&Request::get("/networks"))?.into_iter().filter(|it| it["Scope"] == "swarm");
        observed.networks.extend(networks.map(|network| (name_of(&network).to_owned(), network)));
        // The list has each machine's own network of these names, rather than the swarm's.
        for name in ["host", "bridge"] {
            let is_attached =
                |spec: &Value| items(&spec["TaskTemplate"]["Networks"]).iter().any(|it| it["Target"] == name);
            if deployment.services.iter().any(|service| is_attached(&service.spec)) {
                let found = swarm.find(&Request::get(format!("/networks/{name}")).with("scope", "swarm"))?;
                observed.networks.extend(found.map(|network| (name.to_owned(), network)));
            }
        }
        for kind in [FileKind::Config, FileKind::Secret] {
            let files = deployment.files.iter().filter(|file| file.kind == kind);
            let names: Vec<&str> = files.flat_map(|file| [file.name.as_str(), &file.plain_name]).collect();
            if !names.is_empty() {
                let request = match kind {
                    FileKind::Config => Request::get("/configs").with_filters(&[("names", &names)]),
                    FileKind::Secret => Request::get("/secrets"),
                };
                observed.files.extend(
                    swarm.list(&request)?.into_iter().map(|it| ((kind, name_of(&it).to_owned()), it)),
                );
            }
        }
        Ok(observed)
    }

    /// Returns the stack's service of this name.
    pub(super) fn service(&self, stack: &str, name: &str) -> Option<&Value> {
        self.services.iter().find(|service| name_of(service) == name && stack_of(service) == Some(stack))
    }

    pub(super) fn tasks_of(&self, service: &Value) -> Vec<Value> {
        tasks_of(&self.tasks, service)
    }

    /// Makes a deployment use the stack's existing configs and secrets that have the wanted content under another name:
    /// a secret with an earlier salt, or an object of `docker stack deploy` that a service uses.
    pub(super) fn reuse_files(&self, swarm: &Swarm<'_>, deployment: &mut Deployment) -> Result<(), Failure> {
        let own = self.services.iter().filter(|service| stack_of(service) == Some(&deployment.name));
        let used: BTreeSet<&str> = own.flat_map(|service| file_ids(&service["Spec"])).collect();
        for index in 0..deployment.files.len() {
            let file = &deployment.files[index];
            let kind = file.kind;
            let Some(wanted) = &file.spec else { continue };
            let is_candidate = |stored: &&Value| {
                let is_plain = name_of(stored) == file.plain_name && used.contains(id_of(stored));
                let is_salted = kind == FileKind::Secret
                    && stack_of(stored) == Some(&deployment.name)
                    && stored["Spec"]["Labels"][CONTENT_LABEL] == file.plain_name;
                (is_plain || is_salted) && stored["Spec"]["Templating"] == wanted["Templating"]
            };
            let of_kind = self.files.iter().filter(|((its, _), _)| *its == kind).map(|(_, stored)| stored);
            let mut candidates: Vec<_> = of_kind.filter(is_candidate).collect();
            candidates.sort_by_key(|stored| !used.contains(id_of(stored)));
            let mut found = None;
            for stored in candidates {
                if has_content(swarm, kind, stored, &wanted["Data"])? {
                    found = Some(name_of(stored));
                    break;
                }
            }
            if let Some(name) = found {
                name.clone_into(&mut deployment.files[index].plain_name);
                deployment.keep_plain_name(kind, name);
            }
        }
        Ok(())
    }
}

pub(super) fn tasks_of(tasks: &[Value], service: &Value) -> Vec<Value> {
    tasks.iter().filter(|task| task["ServiceID"] == service["ID"]).cloned().collect()
}

/// Returns the ids of the configs and secrets that a service's spec refers to.
pub(super) fn file_ids(spec: &Value) -> impl Iterator<Item = &str> {
    let container = &spec["TaskTemplate"]["ContainerSpec"];
    let configs = items(&container["Configs"]).iter().map(|it| text(&it["ConfigID"]));
    configs.chain(items(&container["Secrets"]).iter().map(|it| text(&it["SecretID"])))
}

/// A swarm never returns a secret, and returns a config only to administrators. But it rejects an update with other
/// content as invalid. This update names the version 0, so with the same content it fails as outdated, and it never
/// changes anything.
fn has_content(swarm: &Swarm<'_>, kind: FileKind, stored: &Value, data: &Value) -> Result<bool, Failure> {
    let mut spec = stored["Spec"].clone();
    spec["Data"] = data.clone();
    let outdated = json!({ "ID": stored["ID"], "Version": { "Index": 0 } });
    let manager = swarm.manager();
    match manager.try_send(&swarm::update(kind.name(), &outdated, &spec))? {
        Err(Error::Status(StatusCode::BAD_REQUEST, _)) => Ok(false),
        Err(Error::Status(_, message)) if message.contains("out of sequence") => Ok(true),
        Err(error) => Err(manager.failure(&error)),
        Ok(_) => Ok(true),
    }
}
