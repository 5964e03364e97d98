//! Protects the data at the paths that a task's image declares as `VOLUME`.
//!
//! Such a path is where a database keeps its files. Its image creates a new database in an empty directory, and two of
//! its containers destroy each other's writes. Nothing in a service's spec tells a database from a web server whose
//! replicas share their uploads. If the image declares no such path, the common databases are recognized by their files.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use engine_client::Request;
use serde_json::Value;
use swarm_api::Mount;
use swarm_api::agent::Assignment;
use swarm_api::volumes::{DECLARED_VOLUME, FOUND_DATABASE, SHARED_LABEL, Volume};
use tokio::sync::MutexGuard;

use super::admission::{SERVICE_LABEL, named_mounts};
use super::{Records, blocking, clearance};
use crate::Agent;
use crate::engine::{Result, found, invalid};

/// Files that mark the data directory of PostgreSQL, MySQL, MariaDB or MongoDB.
const DATABASE_FILES: [&str; 4] = ["PG_VERSION", "ibdata1", "aria_log_control", "WiredTiger"];
/// How many entries of a volume's top directory are examined. A volume may hold millions of uploads.
const MAX_ENTRIES: usize = 64;

/// Fails if a task would get an empty volume where its service had its data.
pub(crate) async fn require_former_data(agent: &Agent, task: &Assignment, image: &str) -> Result<()> {
    let records = agent.volumes.records.borrow().clone();
    if vacated(&records, task).next().is_none() {
        return Ok(());
    }
    let objection = objection_to_paths(&records, task, &declared(agent, image).await?);
    objection.map_or(Ok(()), |objection| Err(invalid(objection)))
}

/// Fails if a task would be a database's second writer, beside a task of its service or of a [twin](Volume::twins). The
/// caller must hold the lock that is returned until the task's container has started.
pub(crate) async fn require_sole_writer<'a>(
    agent: &'a Agent,
    task: &Assignment,
    image: &str,
    records: &Records,
) -> Result<Option<MutexGuard<'a, ()>>> {
    if records.is_empty() {
        return Ok(None);
    }
    let machine = &agent.config.machine;
    let declared = declared(agent, image).await?;
    let exclusive = Vec::from_iter(exclusive_mounts(records, machine, task, &declared));
    let mut databases = Vec::new();
    for mount in Vec::from_iter(unshared_mounts(records, machine, task)) {
        if exclusive.contains(&mount) {
            databases.push((&mount.source, DECLARED_VOLUME));
        } else if mounts_database(agent, mount).await? {
            databases.push((&mount.source, FOUND_DATABASE));
        }
    }
    if databases.is_empty() {
        return Ok(None);
    }
    let turn = agent.volumes.exclusive_start.lock().await;
    let Some(service) = service_name(task) else { return Ok(Some(turn)) };
    for (source, subject) in databases {
        let volume = records.values().find(|it| it.machine == *machine && it.name == *source);
        let twins = volume.and_then(|volume| volume.twins.get(service));
        let containers = clearance::containers(&agent.engine, source).await?;
        for other in
            containers.iter().filter(|it| clearance::is_task(it) && clearance::name_of(it) != task.name)
        {
            let remedy = match other.labels.as_ref().and_then(|it| it.get(SERVICE_LABEL)) {
                Some(name) if name == service => "run one replica",
                Some(name) if twins.is_some_and(|it| it.contains(name)) => {
                    "remove the former service, as `docker stack deploy --prune` does"
                }
                _ => continue,
            };
            return Err(invalid(format!(
                "{subject} in volume {source} would get a second writer beside {}; {remedy}, or give the service the \
                 label {SHARED_LABEL}=true if two writers do no harm",
                clearance::name_of(other)
            )));
        }
    }
    Ok(Some(turn))
}

/// A mount of only a part of a volume does not count, because each replica may have its own part.
async fn mounts_database(agent: &Agent, mount: &Mount) -> Result<bool> {
    if mount.volume_options.as_ref().is_some_and(|options| !options.subpath.is_empty()) {
        return Ok(false);
    }
    let request = Request::get(format!("/volumes/{}", mount.source));
    let volume: Value = found(agent.engine.client.json(&request).await)?.unwrap_or_default();
    let Some(directory) = volume["Mountpoint"].as_str().map(PathBuf::from) else { return Ok(false) };
    blocking(move || Ok(holds_database(&directory))).await
}

/// Whether a directory, or one directly below it, is a database's.
fn holds_database(directory: &Path) -> bool {
    let is_marked = |it: &Path| DATABASE_FILES.iter().any(|name| it.join(name).symlink_metadata().is_ok());
    let mut entries = std::fs::read_dir(directory).into_iter().flatten().flatten().take(MAX_ENTRIES);
    is_marked(directory)
        || entries.any(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()) && is_marked(&entry.path()))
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
    let is_declared = |mount: &&Mount| declared.iter().any(|path| Path::new(path).starts_with(&mount.target));
    unshared_mounts(records, machine, task).filter(is_declared)
}

/// The task's writable mounts of recorded volumes that the user has not declared as shared.
fn unshared_mounts<'t>(
    records: &'t Records,
    machine: &'t str,
    task: &'t Assignment,
) -> impl Iterator<Item = &'t Mount> {
    named_mounts(task).filter(move |mount| {
        let is_shared = |volume: &Volume| {
            let labels = mount.volume_options.iter().map(|options| &options.labels).chain([&volume.labels]);
            labels.filter_map(|labels| labels.get(SHARED_LABEL)).any(|value| value == "true")
                || service_name(task).is_some_and(|service| volume.sharers.contains(service))
        };
        let mut own = records.values().filter(|it| it.machine == machine && it.name == mount.source);
        !mount.read_only && own.any(|volume| !is_shared(volume))
    })
}
