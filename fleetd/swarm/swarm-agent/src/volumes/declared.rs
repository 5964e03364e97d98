//! Protects the data at the paths that a task's image declares as `VOLUME`.
//!
//! Such a path is where a database keeps its files. Its image creates a new database in an empty directory, and two of
//! its containers destroy each other's writes. Nothing else tells a database from a web server whose replicas share
//! their uploads.

use std::collections::BTreeSet;
use std::path::Path;

use engine_client::Request;
use serde_json::Value;
use swarm_api::Mount;
use swarm_api::agent::Assignment;
use swarm_api::volumes::{DECLARED_VOLUME, SHARED_LABEL, Volume};
use tokio::sync::MutexGuard;

use super::admission::{SERVICE_LABEL, named_mounts};
use super::{Records, clearance};
use crate::Agent;
use crate::engine::{Result, found, invalid};

/// Fails if a task would get an empty volume where its service had its data.
pub(crate) async fn require_former_data(agent: &Agent, task: &Assignment, image: &str) -> Result<()> {
    let records = agent.volumes.records.borrow().clone();
    if vacated(&records, task).next().is_none() {
        return Ok(());
    }
    let objection = objection_to_paths(&records, task, &declared(agent, image).await?);
    objection.map_or(Ok(()), |objection| Err(invalid(objection)))
}

/// Fails if a task would be its service's second writer of a database. The caller must hold the lock that is returned
/// until the task's container has started.
pub(crate) async fn require_sole_writer<'a>(
    agent: &'a Agent,
    task: &Assignment,
    image: &str,
    records: &Records,
) -> Result<Option<MutexGuard<'a, ()>>> {
    if records.is_empty() {
        return Ok(None);
    }
    let declared = declared(agent, image).await?;
    let mounts = Vec::from_iter(exclusive_mounts(records, &agent.config.machine, task, &declared));
    if mounts.is_empty() {
        return Ok(None);
    }
    let turn = agent.volumes.exclusive_start.lock().await;
    let service = service_name(task);
    for Mount { source, .. } in mounts {
        let containers = clearance::containers(&agent.engine, source).await?;
        let mut others =
            containers.iter().filter(|it| clearance::is_task(it) && clearance::name_of(it) != task.name);
        if let Some(other) =
            others.find(|it| it.labels.as_ref().and_then(|it| it.get(SERVICE_LABEL)) == service)
        {
            return Err(invalid(format!(
                "{DECLARED_VOLUME} in volume {source} would get a second writer beside {}; run one replica, or give \
                 the service the label {SHARED_LABEL}=true if two writers do no harm",
                clearance::name_of(other)
            )));
        }
    }
    Ok(Some(turn))
}

async fn declared(agent: &Agent, image: &str) -> Result<BTreeSet<String>> {
    let request = Request::get(format!("/images/{image}/json"));
    let image: Value = found(agent.engine.client.json(&request).await)?.unwrap_or_default();
    Ok(image["Config"]["Volumes"].as_object().into_iter().flatten().map(|(path, _)| path.clone()).collect())
}

fn service_name(task: &Assignment) -> Option<&String> {
    task.container.labels.get(SERVICE_LABEL)
}

fn has_mount_at(task: &Assignment, path: &str) -> bool {
    task.container.mounts.iter().any(|mount| Path::new(&mount.target) == Path::new(path))
}

/// The volumes with which the task's service last ran, each with a path at which this task mounts nothing.
fn vacated<'r>(records: &'r Records, task: &'r Assignment) -> impl Iterator<Item = (&'r Volume, &'r String)> {
    let former = records.values().flat_map(|volume| {
        volume.mount_points.get(&task.service_id).into_iter().flatten().map(move |path| (volume, path))
    });
    former.filter(|(_, path)| !has_mount_at(task, path))
}

pub(super) fn objection_to_paths(
    records: &Records,
    task: &Assignment,
    declared: &BTreeSet<String>,
) -> Option<String> {
    vacated(records, task).find_map(|(volume, former)| {
        let overlaps = |path: &String| Path::new(path).starts_with(former) || Path::new(former).starts_with(path);
        let path = declared.iter().find(|path| overlaps(path) && !has_mount_at(task, path))?;
        Some(format!(
            "{DECLARED_VOLUME} {path} would start empty, while the data stays in volume {0}; mount {0} at {former} \
             again, or mount any volume at {path} to do without that data",
            volume.name
        ))
    })
}

/// The task's mounts that no other task of its service may have at the same time.
pub(super) fn exclusive_mounts<'t>(
    records: &'t Records,
    machine: &'t str,
    task: &'t Assignment,
    declared: &'t BTreeSet<String>,
) -> impl Iterator<Item = &'t Mount> {
    named_mounts(task).filter(move |mount| {
        let is_shared = |volume: &Volume| {
            let labels = mount.volume_options.iter().map(|options| &options.labels).chain([&volume.labels]);
            labels.filter_map(|labels| labels.get(SHARED_LABEL)).any(|value| value == "true")
                || service_name(task).is_some_and(|service| volume.sharers.contains(service))
        };
        let mut own = records.values().filter(|it| it.machine == machine && it.name == mount.source);
        !mount.read_only
            && declared.iter().any(|path| Path::new(path).starts_with(&mount.target))
            && own.any(|volume| !is_shared(volume))
    })
}
