//! What is stored about a container.

use std::collections::BTreeMap;
use std::path::PathBuf;

use engine_api::container::{Health, MountPoint};
use engine_api::host_config::HostConfig;
use engine_api::network::EndpointSettings;
use engine_types::RunConfig;
use engine_types::network::{Endpoint, PublishedPort};
use serde::{Deserialize, Serialize};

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
    /// It is in its networks, as far as events have told.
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
    /// It has ended, and only its removal is left.
    pub fn is_leaving(&self) -> bool {
        self.host.auto_remove
            && !self.state.running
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

    /// Whether `on-failure:N` allows another restart.
    pub fn has_tries_left(&self) -> bool {
        let most = self.host.restart_policy.maximum_retry_count;
        most == 0 || i64::from(self.restart_count) < most
    }
}

/// A mount of a container, resolved at its creation.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Mounted {
    /// `bind`, `volume` or `tmpfs`.
    pub kind: String,
    /// The volume's name.
    pub name: String,
    pub source: PathBuf,
    pub target: String,
    pub mode: String,
    pub rw: bool,
    pub propagation: String,
    pub non_recursive: bool,
    /// Leave an empty volume empty.
    pub no_copy: bool,
    /// Options of a tmpfs, for mount(2).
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
    pub fn shown(&self) -> MountPoint {
        let source = if self.kind == "tmpfs" { String::new() } else { self.source.display().to_string() };
        MountPoint {
            kind: self.kind.clone(),
            name: self.name.clone(),
            source,
            destination: self.target.clone(),
            driver: if self.kind == "volume" { "local".into() } else { String::new() },
            mode: self.mode.clone(),
            rw: self.rw,
            propagation: self.propagation.clone(),
        }
    }
}

/// Where a container stands.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct State {
    /// Also true while it is paused, and between the tries of a restart policy.
    pub running: bool,
    pub paused: bool,
    pub restarting: bool,
    pub oom_killed: bool,
    pub removing: bool,
    pub dead: bool,
    pub pid: i32,
    pub exit_code: i32,
    pub error: String,
    pub started_at: Nanos,
    pub finished_at: Nanos,
    pub health: Option<Health>,
}

impl State {
    /// Docker's word for it.
    pub fn status(&self) -> &'static str {
        match self {
            State { running: true, paused: true, .. } => "paused",
            State { running: true, restarting: true, .. } => "restarting",
            State { running: true, .. } => "running",
            State { removing: true, .. } => "removing",
            State { dead: true, .. } => "dead",
            State { started_at: 0, .. } => "created",
            _ => "exited",
        }
    }

    /// The program runs right now.
    pub fn is_alive(&self) -> bool {
        self.running && !self.restarting
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_words() {
        let mut s = State::default();
        assert_eq!(s.status(), "created");
        s.started_at = 1;
        assert_eq!(s.status(), "exited");
        s.running = true;
        assert_eq!(s.status(), "running");
        s.restarting = true;
        assert!(s.status() == "restarting" && !s.is_alive());
        s.restarting = false;
        s.paused = true;
        assert_eq!(s.status(), "paused");
    }
}
