//! What is stored about a container.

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

/// What is on disk about a container.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    pub id: String,
    /// Without the slash.
    pub name: String,
    pub created: Nanos,
    pub path: String,
    pub args: Vec<String>,
    /// `sha256:…`
    pub image_id: String,
    pub config: RunConfig,
    pub host: HostConfig,
    pub state: State,
    pub restart_count: u32,
    pub mounts: Vec<Mounted>,
    /// By network name.
    pub networks: BTreeMap<String, EndpointSettings>,
    /// The ports as they are published now: `80/tcp` → bindings.
    pub ports: engine_api::host_config::PortMap,
    /// It is in its networks, as far as events have reported.
    pub joined: bool,
    /// Its interfaces, while it runs.
    pub endpoints: Vec<Endpoint>,
    pub published: Vec<PublishedPort>,
    /// Stopped by a user: restart policies leave it alone.
    pub stopped_by_user: bool,
    /// The namespace that carries its network, while it runs.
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

    /// It has ended, and only its removal is left.
    pub fn is_leaving(&self) -> bool {
        self.host.auto_remove
            && !self.state.is_running()
            && (self.state.finished_at != 0 || !self.state.error.is_empty())
    }

    /// Takes over what setting up the network has changed in a working copy.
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
    /// `bind`, `volume`, `tmpfs` or `image`.
    pub kind: String,
    /// The volume's or the image's name.
    pub name: String,
    pub source: PathBuf,
    pub target: String,
    pub mode: String,
    pub rw: bool,
    pub propagation: String,
    pub non_recursive: bool,
    /// Leave an empty volume empty.
    pub no_copy: bool,
    /// Options of a tmpfs, for mount(2); an image's ID.
    pub data: String,
    /// Options of a tmpfs that are flags of the mount and not the default: `exec`, `suid`, `dev`, `ro`.
    pub flags: Vec<String>,
    /// Made for this container without a name; `docker rm -v` takes it away.
    pub anonymous: bool,
    /// A bind source that is made when missing (`-v`, not `--mount`).
    pub create_source: bool,
    /// A tmpfs from `--tmpfs`, which inspect does not list.
    pub hidden: bool,
    /// Read-only with all that is mounted below it.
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

    /// As the API lists it.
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
