//! The stored record of a container.

use std::collections::BTreeMap;
use std::path::PathBuf;

use engine_api::container::MountPoint;
use engine_api::host_config::HostConfig;
use engine_api::network::EndpointSettings;
use engine_types::RunConfig;
use engine_types::network::{Endpoint, PublishedPort};
use serde::{Deserialize, Serialize};

use crate::lifecycle::State;
use crate::timestamp::Nanos;

/// The persistent configuration and state of a container.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    pub id: String,
    /// The container's name, without the leading slash.
    pub name: String,
    pub created: Nanos,
    pub path: String,
    pub args: Vec<String>,
    /// The image's ID, as `sha256:…`.
    pub image_id: String,
    pub config: RunConfig,
    pub host: HostConfig,
    pub state: State,
    pub restart_count: u32,
    pub mounts: Vec<Mounted>,
    /// The endpoint settings, by network name.
    pub networks: BTreeMap<String, EndpointSettings>,
    /// The ports as they are published now: `80/tcp` → bindings.
    pub ports: engine_api::host_config::PortMap,
    /// Whether the `connect` events for the container's networks have been emitted.
    pub joined: bool,
    /// The container's network interfaces while it runs.
    pub endpoints: Vec<Endpoint>,
    pub published: Vec<PublishedPort>,
    /// Whether a user stopped the container, in which case restart policies leave it alone.
    pub stopped_by_user: bool,
    /// The path of the container's network namespace while it runs.
    pub sandbox: String,
}

impl Record {
    /// The attributes that every event of this container has: labels, image, name.
    pub fn event_attributes(&self) -> BTreeMap<String, String> {
        let mut attributes = self.config.labels.clone().unwrap_or_default();
        attributes.insert("image".into(), self.config.image.clone());
        attributes.insert("name".into(), self.name.clone());
        attributes
    }

    /// Whether this is a `--rm` container that has exited or failed to start, and is only waiting to be removed.
    pub fn is_leaving(&self) -> bool {
        self.host.auto_remove
            && !self.state.is_running()
            && (self.state.finished_at != 0 || !self.state.error.is_empty())
    }

    /// Copies the results of network setup into this record. The setup works on a copy of the record, which is passed
    /// as `from`.
    pub fn set_network(&mut self, from: &Record) {
        self.networks.clone_from(&from.networks);
        self.ports.clone_from(&from.ports);
        self.endpoints.clone_from(&from.endpoints);
        self.published.clone_from(&from.published);
        self.sandbox.clone_from(&from.sandbox);
        self.config.hostname.clone_from(&from.config.hostname);
        self.joined = from.joined;
    }
}

/// A mount of a container, resolved at its creation.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Mounted {
    /// The mount's type: `bind`, `volume`, `tmpfs` or `image`.
    pub kind: String,
    /// The volume's or the image's name.
    pub name: String,
    pub source: PathBuf,
    pub target: String,
    pub mode: String,
    pub rw: bool,
    pub propagation: String,
    pub non_recursive: bool,
    /// Whether an empty volume stays empty instead of being filled from the image.
    pub no_copy: bool,
    /// For a tmpfs, the options for mount(2). For an image mount, the image's ID.
    pub data: String,
    /// The non-default mount flags of a tmpfs: `exec`, `suid`, `dev`, `ro`.
    pub flags: Vec<String>,
    /// Whether the volume was created without a name for this container. `docker rm -v` removes such volumes.
    pub anonymous: bool,
    /// Whether a missing bind source is created, as with `-v` but not with `--mount`.
    pub create_source: bool,
    /// Whether inspect omits the mount, as it does for `--tmpfs`.
    pub hidden: bool,
    /// Whether the mount is recursively read-only.
    pub readonly_below: bool,
    /// The part of a volume that is mounted; empty for all.
    pub subpath: String,
}

impl Mounted {
    /// Whether this mounts a path of the host.
    pub fn is_bind(&self) -> bool {
        self.kind == "bind"
    }

    /// Whether this mounts a named or anonymous volume.
    pub fn is_volume(&self) -> bool {
        self.kind == "volume"
    }

    /// Whether this mounts a tmpfs.
    pub fn is_tmpfs(&self) -> bool {
        self.kind == "tmpfs"
    }

    /// Whether this mounts the files of an image.
    pub fn is_image(&self) -> bool {
        self.kind == "image"
    }

    /// Converts the mount to the form that the API lists.
    pub fn shown(&self) -> MountPoint {
        let source = if self.is_tmpfs() { String::new() } else { self.source.display().to_string() };
        MountPoint {
            kind: self.kind.clone(),
            name: self.name.clone(),
            source,
            destination: self.target.clone(),
            driver: if self.is_volume() { "local".into() } else { String::new() },
            mode: self.mode.clone(),
            rw: self.rw,
            propagation: self.propagation.clone(),
        }
    }
}
