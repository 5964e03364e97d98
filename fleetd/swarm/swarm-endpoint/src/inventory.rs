//! Tracks which container is on which machine, and which resources it uses there.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use http::Method;
use serde::Deserialize;
use swarm_api::{ApiError, Labels, Timestamp};

use crate::client::{Request, fields, objects};
use crate::engine::Engine;
use crate::engines::{Answers, Engines, each};
use crate::schedule::{Config, Usage};
use crate::{Result, lock};

/// An entry of `GET /containers/json`.
#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Container {
    pub(crate) id: String,
    pub(crate) names: Vec<String>,
    pub(crate) labels: Labels,
    pub(crate) state: String,
    pub(crate) image: String,
    pub(crate) command: String,
    pub(crate) created: i64,
    pub(crate) mounts: Vec<MountPoint>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct MountPoint {
    /// The name of the volume, if the mount is of one.
    name: String,
}

impl Container {
    pub(crate) fn has_volume(&self, name: &str) -> bool {
        self.mounts.iter().any(|mount| mount.name == name)
    }

    /// Returns the container's own name. The other entries of `names` are links.
    pub(crate) fn name(&self) -> &str {
        let mut names = self.names.iter().map(|name| name.trim_start_matches('/'));
        names.find(|name| !name.contains('/')).unwrap_or_default()
    }

    /// Whether the container holds its ports and reservations.
    pub(crate) fn is_active(&self) -> bool {
        swarm_core::placement::plain::is_active(&self.state)
    }
}

pub(crate) type Containers = Arc<Vec<Container>>;

/// The facts about a container that are missing from the engine's container list.
#[derive(Clone, Default)]
pub(crate) struct Details {
    pub(crate) usage: Usage,
    pub(crate) created: Timestamp,
}

/// What is remembered of one engine.
#[derive(Default)]
pub(crate) struct Inventory {
    pub(crate) containers: Containers,
    /// The cached details by container id, so that each container is inspected once.
    pub(crate) details: BTreeMap<String, Details>,
    /// The local volumes by name, each with whether it may have data. Only a volume that this endpoint created, and
    /// that no container has been seen to mount, counts as empty.
    pub(crate) volumes: BTreeMap<String, bool>,
    /// The repositories of images that users built or committed on the engine through this endpoint.
    pub(crate) built: BTreeSet<String>,
    /// The containers that were removed by force while the engine was down. They are removed from the engine when it
    /// returns.
    abandoned: BTreeSet<String>,
}

impl Engine {
    /// Lists the engine's containers. If the engine does not answer, returns the last known list.
    pub(crate) async fn containers(self: Arc<Self>) -> Containers {
        if self.is_up()
            && let Ok(list) = self.query(&Request::get("/containers/json").with("all", "1")).await
        {
            let mut containers: Vec<Container> =
                objects(list).iter().filter_map(|it| fields(it).ok()).collect();
            let mut inventory = lock(&self.inventory);
            containers.retain(|container| !inventory.abandoned.contains(&container.id));
            let ids: BTreeSet<_> = containers.iter().map(|container| &container.id).collect();
            inventory.details.retain(|id, _| ids.contains(id));
            let mounts = containers.iter().flat_map(|container| &container.mounts);
            inventory.volumes.extend(mounts.map(|mount| (mount.name.clone(), true)));
            inventory.containers = Arc::new(containers);
            return Arc::clone(&inventory.containers);
        }
        self.last_containers()
    }

    pub(crate) fn last_containers(&self) -> Containers {
        Arc::clone(&lock(&self.inventory).containers)
    }

    pub(crate) async fn details(&self, id: &str) -> Result<Details> {
        if let Some(details) = lock(&self.inventory).details.get(id) {
            return Ok(details.clone());
        }
        let document = self.query(&Request::get(format!("/containers/{id}/json"))).await?;
        let usage =
            Usage::of(&fields(&document["HostConfig"])?, &fields::<Config>(&document["Config"])?.labels);
        let details = Details { usage, created: fields(&document["Created"])? };
        lock(&self.inventory).details.insert(id.to_owned(), details.clone());
        Ok(details)
    }

    pub(crate) fn forget(&self, id: &str) {
        Arc::make_mut(&mut lock(&self.inventory).containers).retain(|container| container.id != id);
    }

    pub(crate) fn abandon(&self, id: &str) {
        lock(&self.inventory).abandoned.insert(id.to_owned());
        self.forget(id);
    }

    pub(crate) async fn remove_abandoned(&self) {
        let abandoned = lock(&self.inventory).abandoned.clone();
        for id in abandoned {
            let request = Request::new(Method::DELETE, format!("/containers/{id}"));
            if self.query(&request.with("force", "1")).await.err().is_none_or(|error| error.status == 404) {
                lock(&self.inventory).abandoned.remove(&id);
            }
        }
    }
}

impl Engines {
    /// Finds a container by id, name, `MACHINE/NAME` or id prefix. If `reference` is the full id or the name of a
    /// container that was seen before, the container's last known machine is tried first. This avoids requests to the
    /// other machines.
    pub(crate) async fn container(&self, reference: &str) -> Result<(Arc<Engine>, Container)> {
        let last: Answers<_> =
            self.known().into_iter().map(|it| (Arc::clone(&it), it.last_containers())).collect();
        if let Ok((engine, container)) = find(&last, reference)
            && engine.is_up()
        {
            if container.id == reference {
                return Ok((engine, container));
            }
            if container.name() == reference
                && let Some(same) =
                    Arc::clone(&engine).containers().await.iter().find(|it| it.name() == reference)
            {
                return Ok((engine, same.clone()));
            }
        }
        find(&each(&self.all().await, Engine::containers).await, reference)
    }
}

/// Looks a container up as an engine does: by id, then by name, then by the beginning of its id.
pub(crate) fn find(lists: &Answers<Containers>, reference: &str) -> Result<(Arc<Engine>, Container)> {
    let wanted = reference.trim_start_matches('/');
    let rank = |engine: &Engine, container: &Container| match wanted.split_once('/') {
        Some((machine, name)) if container.name() == name && engine.is_called(machine) => Some(1),
        _ if container.id == wanted => Some(0),
        _ if container.names.iter().any(|name| name.trim_start_matches('/') == wanted) => Some(2),
        _ => (!wanted.is_empty() && container.id.starts_with(wanted)).then_some(3),
    };
    let mut matches = BTreeMap::<_, Vec<_>>::new();
    for (engine, containers) in lists {
        for container in containers.iter() {
            if let Some(rank) = rank(engine, container) {
                matches.entry(rank).or_default().push((Arc::clone(engine), container.clone()));
            }
        }
    }
    match matches.into_values().next() {
        None => Err(ApiError::new(404, format!("No such container: {reference}"))),
        Some(mut best) if best.len() == 1 => Ok(best.remove(0)),
        Some(best) => Err(ambiguous(reference, best.iter().map(|(engine, it)| (&**engine, it.name())))),
    }
}

pub(crate) fn ambiguous<'a>(
    reference: &str,
    matches: impl Iterator<Item = (&'a Engine, &'a str)>,
) -> ApiError {
    let names: Vec<_> = matches.map(|(engine, name)| format!("{}/{name}", engine.name())).collect();
    ApiError::bad_request(format!("{reference} is ambiguous: use one of {}", names.join(", ")))
}

/// Fails if a container has this name.
pub(crate) fn check_name_is_free(lists: &Answers<Containers>, name: &str) -> Result {
    if name.is_empty() {
        return Ok(());
    }
    for (engine, containers) in lists {
        let Some(holder) = containers.iter().find(|container| container.name() == name) else { continue };
        let advice = if engine.is_up() {
            "You have to remove (or rename) that container to be able to reuse that name.".to_owned()
        } else {
            format!("That machine is down: `docker rm -f {name}` frees the name.")
        };
        let id = &holder.id;
        let machine = engine.name();
        return Err(ApiError::new(
            409,
            format!(
                "Conflict. The container name \"/{name}\" is already in use by container \"{id}\" on {machine}. {advice}"
            ),
        ));
    }
    Ok(())
}
