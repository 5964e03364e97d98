//! Creates containers. A request is validated, completed and stored on disk before it is answered.
//!
//! An acknowledged container should survive a power cut. If its image is new or its volumes were just populated, the
//! engine therefore waits up to five seconds for that data to reach the disk.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use engine_api::host_config::HostConfig;
use engine_api::network::EndpointSettings;
use engine_core::create::{Assigned, CreateRequest, Plan};
use engine_core::mounts::{self, Planned};
use engine_core::record::Mounted;
use engine_core::{Error, Result, names};
use engine_data::volumes::{Backing, Volume};
use engine_data::{durable, layout};
use engine_host::host::LocalSystem;
use engine_host::{clock, random};
use engine_image::{Image, Lease, Platform, RunConfig};

use super::container::Container;
use super::images::image_to_run;
use super::{BoxFuture, Daemon};

/// How long the engine waits for data to reach the disk when it creates a container. The wait covers a new image and
/// any volumes that were populated from the image.
const DATA_SYNC: Duration = Duration::from_secs(5);

/// The file that fleetd creates on the machines of a cluster whose container logs are rotated. It is not a setting in
/// `daemon.json`, because the engine would need a restart, and its options would be invalid with another log driver.
const LIMIT_LOGS: &str = "/etc/docker/limit-logs";

/// The file systems that must be synced because a volume on them was just populated. Each is identified by one of its
/// directories.
type Filled = BTreeSet<PathBuf>;

/// A container, and warnings about settings that could not be applied.
#[non_exhaustive]
pub struct Created {
    pub container: Arc<Container>,
    pub warnings: Vec<String>,
}

impl Daemon {
    /// Creates a container from a local image, which must be for `platform` if one is given.
    pub fn create(
        self: &Arc<Self>,
        request: CreateRequest,
        platform: Option<Platform>,
    ) -> BoxFuture<'_, Result<Created>> {
        Box::pin(async move {
            self.finish_removal(&request.name).await;
            let daemon = self.clone();
            // Run in a separate task, so that a client that disconnects cannot leave a half-created container.
            let made = tokio::task::spawn_blocking(move || daemon.create_blocking(request, platform)).await;
            made.map_err(|e| Error::internal(format!("creating the container failed: {e}")))?
        })
    }

    fn create_blocking(
        self: &Arc<Self>,
        mut request: CreateRequest,
        platform: Option<Platform>,
    ) -> Result<Created> {
        self.name_host_network(&mut request.host);
        request.check(&LocalSystem)?;
        // The lease protects the container's images until the container is registered as their user.
        let images = self.store.lease();
        let image = match request.config.image.as_str() {
            "" => None,
            name => Some(image_to_run(&images, name, platform.as_ref())?),
        };
        let image_config = image.as_ref().and_then(|image| image.config.config.as_ref());
        request.complete(image_config.unwrap_or(&RunConfig::default()), &self.config, &LocalSystem)?;
        limit_log(&mut request.host.log_config, || std::path::Path::new(LIMIT_LOGS).exists());
        let id = random::id();
        let name = self.reserve_name(&request.name, &id)?;
        let mut made = self.create_reserved(&id, &name, request, image.as_deref(), &images);
        if let (Ok(created), Some(image), None) = (&mut made, &image, platform) {
            created.warnings.extend(foreign_platform(&image.config.platform()));
        }
        if made.is_err() {
            self.volumes.roll_back(&id);
            self.containers.release(&name);
            self.store.remove_writable(&id);
            // The directory may never have been created.
            let _ = std::fs::remove_dir_all(self.container_dir(&id));
        }
        made
    }

    pub(super) fn reserve_name(&self, requested: &str, id: &str) -> Result<String> {
        let shown = requested;
        let requested = requested.strip_prefix('/').unwrap_or(requested);
        if !shown.is_empty() {
            if !names::is_valid(requested) {
                return Err(Error::bad(format!(
                    "Invalid container name ({shown}), only [a-zA-Z0-9][a-zA-Z0-9_.-] are allowed"
                )));
            }
            self.containers.reserve(requested, id)?;
            return Ok(requested.to_owned());
        }
        for attempt in 0..10 {
            let name = random::name(attempt);
            if self.containers.reserve(&name, id).is_ok() {
                return Ok(name);
            }
        }
        let name = names::short(id).to_owned();
        self.containers.reserve(&name, id)?;
        Ok(name)
    }

    /// Looks up the containers that a request names.
    fn resolve_containers(&self, host: &mut HostConfig) -> Result<()> {
        if let Some(other) = host.network_of() {
            // If the other container does not exist yet, it is looked up when this container starts.
            if let Ok(other) = self.containers.find(other) {
                host.network_mode = format!("container:{}", other.id);
            }
        }
        for mode in [&host.pid_mode, &host.ipc_mode] {
            if let Some(other) = mode.strip_prefix("container:") {
                // Report a bad request, because clients react to "not found" by pulling the image.
                self.containers.find(other).map_err(|e| Error::bad(e.message))?;
            }
        }
        self.resolve_links(host)
    }

    /// Creates the files and the record of a container whose name is already reserved. If this fails, the caller must
    /// roll back.
    fn create_reserved(
        &self,
        id: &str,
        name: &str,
        mut request: CreateRequest,
        image: Option<&Image>,
        images: &Lease,
    ) -> Result<Created> {
        self.resolve_containers(&mut request.host)?;
        let assigned = Assigned {
            id: id.to_owned(),
            name: name.to_owned(),
            image_id: image.map(|image| image.id.to_string()).unwrap_or_default(),
            now: clock::now(),
            networks: self.planned_networks(&request)?,
            inherited: self.inherited_mounts(&request.host)?,
        };
        let Plan { mut record, mounts: mut planned, warnings } =
            request.plan(assigned, &self.config, &LocalSystem)?;
        self.resolve_image_mounts(images, id, &mut planned)?;
        // Synced below, together with the container's own record.
        self.store.create_writable(id, image.map(|i| &i.id), false)?;
        layout::note(&self.config.data_root, id)?;
        for Planned { mount, .. } in planned.iter_mut().filter(|planned| planned.mount.is_tmpfs()) {
            self.inherit_mode(id, mount)?;
        }
        let image_config = image.and_then(|image| image.config.config.as_ref());
        let image_working_dir = image_config.map_or("", |config| config.working_dir.as_str());
        if record.config.working_dir != image_working_dir {
            self.create_working_dir(id, &record.config.working_dir)?;
        }
        let (mounts, filled) = self.create_volumes(id, planned)?;
        record.mounts = mounts;
        // Sync the image and the filled volumes, because the container will need them after a power cut.
        if !record.host.auto_remove {
            if let Some(image) = image {
                self.store.settle(&image.config.rootfs.diff_ids, DATA_SYNC);
            }
            for directory in &filled {
                durable::sync_filesystem(directory, DATA_SYNC);
            }
        }

        let dir = self.container_dir(id);
        std::fs::create_dir_all(dir.join("mounts"))?;
        let container = Arc::new(Container::new(dir, record));
        // Sync the parent directories too, so that the layer's directory and the container's directory survive a power
        // cut.
        container.save_new(&self.store.writable_files(id), &self.config.data_root.join("containers"))?;
        self.containers.insert(container.clone());
        self.emit_container(&container, "create");
        Ok(Created { container, warnings })
    }

    fn inherited_mounts(&self, host: &HostConfig) -> Result<Vec<Mounted>> {
        let mut inherited: Vec<Mounted> = Vec::new();
        for spec in host.volumes_from.iter().flatten() {
            let (name, rw) = mounts::split_volumes_from(spec).map_err(Error::bad)?;
            // Report a bad request, because clients react to "not found" by pulling the image.
            let other = self.containers.find(name).map_err(|e| Error::bad(e.message))?;
            for mount in &other.record().mounts {
                let mount = Mounted { rw: mount.rw && rw, no_copy: true, ..mount.clone() };
                inherited.retain(|m| m.target != mount.target);
                inherited.push(mount);
            }
        }
        Ok(inherited)
    }

    /// Creates the volumes that are missing and fills empty ones from the image.
    fn create_volumes(&self, id: &str, planned: Vec<Planned>) -> Result<(Vec<Mounted>, Filled)> {
        let mut mounts = Vec::new();
        let mut filled = Filled::new();
        for Planned { mut mount, labels, options } in planned {
            if mount.is_volume() {
                let wanted = Volume {
                    name: mount.name.clone(),
                    labels,
                    options,
                    anonymous: mount.anonymous,
                    ..Volume::default()
                };
                let (volume, is_new) = self.create_volume_for(wanted, Some(id))?;
                // Only mounts from `--volumes-from` already have a source. If such a volume had to be created, the
                // original was removed, and an empty volume is no substitute.
                if is_new && mount.source == self.volumes.data_dir(&volume.name) {
                    return Err(Error::bad(format!(
                        "volume {} of --volumes-from has been removed",
                        volume.name
                    )));
                }
                mount.source = self.volumes.data_dir(&volume.name);
                mount.name.clone_from(&volume.name);
                filled.extend(self.fill_volume(id, &mount, &volume)?);
            }
            mounts.push(mount);
        }
        Ok((mounts, filled))
    }

    /// Copies the image's files into a volume if the volume is empty. After a copy, returns a directory on the file
    /// system that must be synced.
    fn fill_volume(&self, id: &str, mount: &Mounted, volume: &Volume) -> Result<Option<PathBuf>> {
        if mount.no_copy || volume.has_flag("ro", "rw") {
            return Ok(None);
        }
        let _mounted = if volume.has_filesystem() {
            // Mounting may contact a server, so it is skipped when there is nothing to copy.
            if !self.image_has_directory(id, &mount.target)? {
                return Ok(None);
            }
            Some(self.hold_volumes(std::slice::from_ref(mount))?)
        } else {
            None
        };
        let directory = match volume.backing() {
            Backing::Bind(path) => path,
            _ => mount.source.clone(),
        };
        // A missing directory is reported when the container starts.
        if !directory.is_dir() {
            return Ok(None);
        }
        let was_filled = self.volumes.fill_alone(&volume.name, || self.copy_up(id, mount, &directory))?;
        let to_sync = if directory == mount.source { self.volumes.root().into() } else { directory };
        Ok(was_filled.then_some(to_sync))
    }

    /// Creates the working directory that the client requested, so that files can be copied there before the first
    /// start. This is not needed if the working directory comes from the image, because that directory already exists.
    fn create_working_dir(&self, id: &str, path: &str) -> Result<()> {
        let Some(writable) = self.store.writable(id) else { return Ok(()) };
        let mounts_dir = self.container_dir(id).join("mounts");
        std::fs::create_dir_all(&mounts_dir)?;
        match engine_runtime::mount_root(&super::resolve::overlay(&writable, false), &[], &mounts_dir)?
            .make_directory(path)
        {
            // These errors are reported, with an exit code, when the container starts.
            Err(error) if matches!(error.kind(), ErrorKind::NotADirectory | ErrorKind::AlreadyExists) => {
                Ok(())
            }
            made => Ok(made.map(drop)?),
        }
    }

    /// Returns the networks that the container will join when it starts.
    fn planned_networks(&self, request: &CreateRequest) -> Result<BTreeMap<String, EndpointSettings>> {
        let networks = request.networks(|called| self.network_name(called))?;
        // Skip missing networks, which may be created before the container starts. The start checks them again.
        for (name, settings) in networks.iter().filter(|(name, _)| self.networks.find(name).is_ok()) {
            self.check_endpoint(name, settings)?;
        }
        Ok(networks)
    }
}

/// The warning for an image that this machine probably cannot run.
fn foreign_platform(image: &Platform) -> Option<String> {
    let here = Platform::best_here();
    (!image.architecture.is_empty() && !here.runs(image)).then(|| {
        format!(
            "The requested image's platform ({image}) does not match the detected host platform ({here}) and no specific platform was requested"
        )
    })
}

/// Gives a log that would grow without limit the limits of the driver `local`, if the machine `wants_limit`.
fn limit_log(log: &mut engine_api::host_config::LogConfig, wants_limit: impl FnOnce() -> bool) {
    if log.kind == "json-file" && !log.config.contains_key("max-size") && wants_limit() {
        log.config.insert("max-size".into(), "20m".into());
        log.config.entry("max-file".into()).or_insert_with(|| "5".into());
    }
}

#[test]
fn only_a_log_without_a_chosen_size_is_limited() {
    let limited = |log: serde_json::Value, wants_limit: bool| {
        let mut log = serde_json::from_value(log).expect("a log's settings");
        limit_log(&mut log, || wants_limit);
        serde_json::json!(log.config).to_string()
    };
    let plain = serde_json::json!({ "Type": "json-file" });
    assert_eq!(limited(plain.clone(), true), r#"{"max-file":"5","max-size":"20m"}"#);
    assert_eq!(limited(plain, false), "{}");
    assert_eq!(limited(serde_json::json!({ "Type": "syslog" }), true), "{}");
    let unlimited = serde_json::json!({ "Type": "json-file", "Config": { "max-size": "-1" } });
    assert_eq!(limited(unlimited, true), r#"{"max-size":"-1"}"#);
}
