//! Sends the directories beside a Compose file to the cluster. Each becomes an image, which the cluster keeps and
//! distributes like any other. A service mounts the image of a read-only directory, and a new volume starts as a copy of
//! the image of a writable one.
//!
//! The machines decide whether a volume is new, so an outdated plan cannot overwrite data. A service keeps naming its
//! volume's first data afterwards, because removing the name would restart the service.

mod image;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use compose_core::{Deployment, Directory, Origin, Service};
use machine_cluster::cluster;
use machine_control::context::Context;
use machine_control::failure::{self, Failure};
use machine_control::machine::Machine;
use machine_types::MachineName;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use swarm_api::settings::{self, ContainerSettings};
use swarm_api::{ContainerSpec, volumes};

use crate::manager::Manager;
use crate::volumes::{Volumes, size};
use image::{Error, Image, Purpose};

/// The container label with a digest of the mounted files. While it is the same, the service keeps its images.
const DIGEST_LABEL: &str = "rmachine.files";

/// What a deployment sends from the workstation.
#[derive(Default)]
pub(crate) struct Files {
    /// The lines for the plan.
    pub(crate) notes: Vec<String>,
    /// The names of the new volumes that start with the workstation's data.
    pub(crate) seeded: BTreeSet<String>,
    images: Vec<Image>,
}

impl Files {
    /// Calls `store` with the id and the archive of each image that the specs need.
    pub(crate) fn send(
        &self,
        mut store: impl FnMut(&str, &Path) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        self.images.iter().try_for_each(|image| store(&image.id, &image.archive))
    }
}

/// Packs the deployment's directories, and names their images in its specs. It changes nothing in the cluster.
pub(crate) fn plan(
    context: &Context,
    cluster: &MachineName,
    manager: &Manager,
    deployment: &mut Deployment,
) -> Result<Files, Failure> {
    let replacing = deployment.volumes.iter().filter(|volume| volume.origin.is_some());
    let replacing = BTreeSet::from_iter(replacing.map(|volume| volume.name.as_str()));
    let existing = existing_volumes(context, cluster, &replacing)?;
    let services = manager.list("/services")?;
    let files = complete(deployment, &services, &existing, &|| context.cancel().is_cancelled());
    context.cancel().check()?;
    let files = files?;
    let uses_settings = |spec: &Value| container(spec)["Sysctls"][settings::KEY].is_string();
    if let Some(service) = deployment.services.iter().find(|service| uses_settings(&service.spec)) {
        check_managers(&manager.list("/nodes")?, &service.key)?;
    }
    Ok(files)
}

/// Returns those of `names` that the cluster has data for, or that a machine has without the cluster's knowledge.
fn existing_volumes(
    context: &Context,
    cluster: &MachineName,
    names: &BTreeSet<&str>,
) -> Result<BTreeSet<String>, Failure> {
    if names.is_empty() {
        return Ok(BTreeSet::new());
    }
    let listing = Volumes::of(context, cluster)?.list_if_supported()?.unwrap_or_default();
    let records = listing.volumes.into_iter().map(|status| status.volume);
    let created = records.filter(|volume| volume.origin != volumes::Origin::New);
    let mut existing = BTreeSet::from_iter(created.map(|volume| volume.name));
    if names.iter().any(|name| !existing.contains(*name)) {
        for name in cluster::load(context, cluster)?.members.keys() {
            let listed = Machine::load(context, name).and_then(Manager::at).and_then(|it| it.volume_names());
            let listed =
                listed.map_err(|failure| failure.within(&format!("the volumes of `{name}` are unknown")));
            failure::warn(listed.map(|names| existing.extend(names)));
        }
    }
    Ok(existing)
}

/// Refuses a swarm with an older manager, which as the leader would give the service's tasks to nodes that cannot run
/// them.
fn check_managers(nodes: &[Value], service: &str) -> Result<(), Failure> {
    let plugin = json!(settings::plugin());
    for node in nodes.iter().filter(|node| node["Spec"]["Role"] == "manager") {
        let description = &node["Description"];
        // A node that has never been in contact reports no plugins at all.
        if description["Engine"]["Plugins"].as_array().is_some_and(|plugins| !plugins.contains(&plugin)) {
            let name = description["Hostname"].as_str().unwrap_or_default();
            return Err(Failure::new(format!(
                "service {service} has directories or container settings that the release of manager `{name}` does \
                 not know"
            ))
            .hint("upgrade the cluster's machines with `rmachine upgrade`"));
        }
    }
    Ok(())
}

/// Completes the specs, given the swarm's `services` and its `existing` volumes. Reports all problems together.
fn complete(
    deployment: &mut Deployment,
    services: &[Value],
    existing: &BTreeSet<String>,
    is_cancelled: &dyn Fn() -> bool,
) -> Result<Files, Failure> {
    let mut files = Files::default();
    let mut problems = Vec::new();
    let sources =
        Vec::from_iter(deployment.directories.iter().map(|it| (&it.path, mount_points(deployment, it))));
    let mut mounts = BTreeMap::new();
    for source @ (path, mount_points) in BTreeSet::from_iter(&sources) {
        match image::pack(path, Purpose::Mount, mount_points, is_cancelled) {
            Ok(image) => drop(mounts.insert(source, image)),
            Err(error) => problems.push(explain(error, path, None)),
        }
    }
    let mut seeds = BTreeMap::new();
    for volume in &deployment.volumes {
        let Some(origin) = &volume.origin else { continue };
        let name = &volume.name;
        if existing.contains(name) {
            files.notes.extend(has_data(origin).then(|| not_copied(&origin.path, name)));
        } else if origin.exists || !origin.missing.is_empty() {
            match image::pack(&origin.path, Purpose::Seed, &origin.missing, is_cancelled) {
                Ok(image) => drop(seeds.insert(name, (origin, image))),
                Err(error) => problems.push(explain(error, &origin.path, Some(name))),
            }
        }
    }
    for service in &deployment.services {
        let deployed = services.iter().find(|it| it["Spec"]["Name"] == *service.name);
        problems.extend(deployed.into_iter().flat_map(|it| vanished(service, &it["Spec"])));
    }
    Failure::join(problems).map_or(Ok(()), Err)?;

    let mut used = BTreeSet::new();
    for service in &mut deployment.services {
        let deployed = services.iter().find(|it| it["Spec"]["Name"] == *service.name);
        let deployed = deployed.map_or(&Value::Null, |it| container(&it["Spec"]));
        // Settings that cannot be read are replaced.
        let former = read_settings(deployed).unwrap_or_default();
        let wanted = &mut service.spec["TaskTemplate"]["ContainerSpec"];
        let mut settings = read_settings(wanted).map_err(Failure::new)?;
        let own = deployment.directories.iter().zip(&sources).filter(|(it, _)| it.service == service.key);
        let own = own.map(|(directory, source)| (&directory.target, &mounts[source]));
        mount(wanted, &mut settings, &own.collect(), (deployed, &former));
        for volume in wanted["Mounts"].as_array().into_iter().flatten().filter_map(|it| it["Source"].as_str())
        {
            let new = seeds.get(&volume.to_owned()).map(|(_, image)| &image.id);
            let kept = if existing.contains(volume) { former.seeds.get(volume) } else { None };
            settings.seeds.extend(new.or(kept).map(|id| (volume.to_owned(), id.clone())));
        }
        used.extend(settings.images().cloned());
        write_settings(wanted, &settings);
    }

    for (name, (origin, image)) in seeds {
        if has_data(origin) {
            let path = origin.path.display();
            let size = size(image.bytes);
            files
                .notes
                .push(format!("volume {name} starts as a copy of {path} ({size}); it is copied only once"));
            files.seeded.insert(name.clone());
        }
        files.images.push(image);
    }
    files.images.extend(mounts.into_values());
    files.images.retain(|image| used.contains(&image.id));
    for path in files.images.iter().flat_map(|image| &image.skipped) {
        files.notes.push(format!("{} is a socket or a pipe, and is not copied", path.display()));
    }
    Ok(files)
}

/// Returns a problem for each directory that the `deployed` service has, and that this checkout lacks. The translation
/// puts an empty tmpfs in the place of a missing directory, as Compose would create an empty one.
fn vanished(service: &Service, deployed: &Value) -> Vec<Failure> {
    // Settings that cannot be read are replaced.
    let former = read_settings(container(deployed)).unwrap_or_default();
    let mounts = container(&service.spec)["Mounts"].as_array().into_iter().flatten();
    let targets =
        mounts.filter(|mount| mount["Type"] == "tmpfs").filter_map(|mount| mount["Target"].as_str());
    let explain = |target| {
        Failure::new(format!(
            "service {} has files at {target}, but their directory is missing here",
            service.key
        ))
        .hint("deploy from a checkout that has it, or create an empty directory to remove the files")
    };
    targets.filter(|target| former.files.contains_key(*target)).map(explain).collect()
}

/// Returns the paths within a directory at which its service mounts volumes or a tmpfs. The engine cannot create them,
/// because the directory is read-only.
fn mount_points(deployment: &Deployment, directory: &Directory) -> Vec<PathBuf> {
    let service = deployment.services.iter().filter(|service| service.key == directory.service);
    let mounts = service.filter_map(|service| container(&service.spec)["Mounts"].as_array()).flatten();
    let targets = mounts.filter(|mount| mount["Type"] != "bind").filter_map(|mount| mount["Target"].as_str());
    let inner = targets.filter_map(|target| Path::new(target).strip_prefix(&directory.target).ok());
    inner.map(Path::to_owned).collect()
}

/// Adds the `images`, by their mount points, to a container's spec and settings. If the `deployed` container has the
/// same files, its images are kept.
fn mount(
    container: &mut Value,
    settings: &mut ContainerSettings,
    images: &BTreeMap<&String, &Image>,
    (deployed, deployed_settings): (&Value, &ContainerSettings),
) {
    if images.is_empty() {
        return;
    }
    let mut hash = Sha256::new();
    images.iter().for_each(|(target, image)| hash.update(format!("{target}\0{}", image.content)));
    let digest = hex::encode(&hash.finalize()[..16]);
    let is_same = deployed["Labels"][DIGEST_LABEL] == digest
        && deployed_settings.files.keys().eq(images.keys().copied());
    settings.files = if is_same {
        deployed_settings.files.clone()
    } else {
        images.iter().map(|(target, image)| (String::clone(target), image.id.clone())).collect()
    };
    container["Labels"][DIGEST_LABEL] = digest.into();
}

/// Returns the paths at which a deployed service has directories that have travelled with it.
pub(super) fn targets(spec: &Value) -> BTreeSet<String> {
    read_settings(container(spec)).unwrap_or_default().files.into_keys().collect()
}

fn container(spec: &Value) -> &Value {
    &spec["TaskTemplate"]["ContainerSpec"]
}

fn read_settings(container: &Value) -> Result<ContainerSettings, String> {
    let text = container["Sysctls"][settings::KEY].as_str();
    let sysctls = text.map(|text| (settings::KEY.to_owned(), text.to_owned())).into_iter().collect();
    ContainerSettings::of(&ContainerSpec { sysctls, ..ContainerSpec::default() })
}

fn write_settings(container: &mut Value, settings: &ContainerSettings) {
    let mut typed = ContainerSpec::default();
    settings.store(&mut typed);
    for (key, text) in typed.sysctls {
        container["Sysctls"][key] = text.into();
    }
}

/// Whether the path is a file, or a directory that is not known to be empty.
fn has_data(origin: &Origin) -> bool {
    origin.exists && !origin.path.read_dir().is_ok_and(|mut entries| entries.next().is_none())
}

fn not_copied(path: &Path, volume: &str) -> String {
    format!(
        "{} is no longer copied, because volume {volume} exists; to copy it again and lose the volume's data, remove \
         the volume's services, and run `docker volume rm {volume}` on its machine",
        path.display()
    )
}

/// Explains why `source` cannot be sent. `volume` is the volume that it should fill.
fn explain(error: Error, source: &Path, volume: Option<&str>) -> Failure {
    let (cause, hint) = match error {
        Error::Read(path, error) if error.kind() == io::ErrorKind::PermissionDenied => (
            format!("you may not read {}", path.display()),
            "give yourself permission, for example with `sudo setfacl -R -m u:$USER:rX`",
        ),
        Error::Read(path, error) => {
            (format!("{}: {error}", path.display()), "correct the path in the Compose file")
        }
        Error::Write(error) => {
            (format!("its temporary copy failed: {error}"), "set TMPDIR to a directory with enough room")
        }
        Error::Changed => (
            "it changed while it was read".to_owned(),
            "stop what writes to it, for example with `docker compose stop`, and try again",
        ),
        Error::Unsupported(path) => (
            format!("{} is a special file, or its name begins with `.wh.`", path.display()),
            "move that file elsewhere",
        ),
        Error::TooLarge => (
            format!("it has more than {} GiB or {} files", image::MAX_BYTES >> 30, image::MAX_ENTRIES),
            "copy it to a machine with `rmachine scp -r`, and mount it there by its absolute path",
        ),
        Error::Cancelled => ("the command was interrupted".to_owned(), "repeat the command"),
    };
    let source = source.display();
    match volume {
        Some(volume) => Failure::new(format!("{source} cannot be copied into volume {volume}: {cause}"))
            .hint(format!("{hint}; or move {source} away to start with an empty volume")),
        None => Failure::new(format!("{source} cannot be sent to the cluster: {cause}")).hint(hint),
    }
}

#[cfg(test)]
mod tests;
