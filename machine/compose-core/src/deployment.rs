//! The result of a translation: everything that must exist in the swarm for one Compose project.

use std::fmt;
use std::path::PathBuf;

use serde_json::Value;

use crate::defaults::Defaults;

/// The label that makes an object part of a stack, for `docker stack ls`, `ps` and `rm`.
pub const NAMESPACE_LABEL: &str = "com.docker.stack.namespace";
/// The service label that records the image's name as the Compose file has it.
pub const IMAGE_LABEL: &str = "com.docker.stack.image";
/// The label of a config or secret that is named by its content. Its value is the [`StoredFile::plain_name`].
pub const CONTENT_LABEL: &str = "rmachine.content-of";

/// One Compose project, in the swarm's terms. Specs refer to networks, configs and secrets by name.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Deployment {
    /// The stack's name, which is the project's.
    pub name: String,
    /// The networks that the services use, except the predefined `host` and `bridge`.
    pub networks: Vec<Network>,
    /// The configs and secrets, including single files that services mount from the workstation.
    pub files: Vec<StoredFile>,
    /// The services. Each comes after those that it depends on.
    pub services: Vec<Service>,
    /// The read-only paths of the workstation that travel with the stack, and that no config can hold.
    pub directories: Vec<Directory>,
    /// The named volumes that the services mount, including those that replace writable directories.
    pub volumes: Vec<Volume>,
    /// What behaves differently in a cluster than under `docker compose up`. The plan prints each in a line.
    pub notes: Vec<Note>,
}

/// A network of the stack.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Network {
    pub name: String,
    /// The body of `POST /networks/create`. It is `None` for an external network, which must exist.
    pub spec: Option<Value>,
}

/// Whether a [`StoredFile`] is a config or a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FileKind {
    Config,
    Secret,
}

impl FileKind {
    /// The word in the API's routes, in the singular: `config` or `secret`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Config => "config",
            Self::Secret => "secret",
        }
    }

    /// The fields of a container's spec: the list of references, and the name and the id in each reference.
    pub(crate) fn fields(self) -> [&'static str; 3] {
        match self {
            Self::Config => ["Configs", "ConfigName", "ConfigID"],
            Self::Secret => ["Secrets", "SecretName", "SecretID"],
        }
    }
}

/// A config or a secret.
#[derive(Clone, PartialEq)]
#[non_exhaustive]
pub struct StoredFile {
    pub kind: FileKind,
    /// The name in the swarm. Unless the file is external, the name ends in a digest of the content, so an existing
    /// object of this name needs no update.
    pub name: String,
    /// The name without the digest, which `docker stack deploy` gives the object.
    pub plain_name: String,
    /// The body of `POST /configs/create` or `/secrets/create`, with the data. It is `None` for an external object,
    /// which must exist.
    pub spec: Option<Value>,
}

impl fmt::Debug for StoredFile {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} {}", self.kind.name(), self.name)
    }
}

/// A service of the stack.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Service {
    /// The service's key in the Compose file, such as `web`.
    pub key: String,
    /// The name in the swarm, such as `shop_web`.
    pub name: String,
    /// The body of `POST /services/create`. The image is not pinned yet, and each reference to a config or a secret has
    /// the name in place of the id: see [`Service::set_file_ids`].
    pub spec: Value,
    /// The image's name. A service that is built and names no image has Compose's default, `PROJECT-KEY`.
    pub image: String,
    /// The service's `build` section in Compose's model, if the image is built.
    pub build: Option<Value>,
    /// Compose's `pull_policy`, such as `never` or `build`. It is empty if the file has none.
    pub pull_policy: String,
    /// Compose's `platform`, such as `linux/amd64`.
    pub platform: Option<String>,
    /// The services of this deployment that must be ready first.
    pub dependencies: Vec<Dependency>,
    pub lifetime: Lifetime,
    pub(crate) defaults: Defaults,
}

/// How long a service's tasks run, which decides when a deployment stops waiting for them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lifetime {
    /// The tasks are restarted whenever they end. The service is ready when they run and are healthy.
    Server,
    /// The service is a job that must exit with 0, such as a migration that other services wait for.
    Once,
    /// A task that exits with 0 stays ended, but the file does not say whether it ever exits. The service is ready when
    /// its tasks have exited with 0, or keep running. Its spec may be that of a job.
    MayEnd,
}

/// An entry of `depends_on`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Dependency {
    /// The [`Service::key`] of the service to wait for.
    pub key: String,
    pub condition: Condition,
    /// Whether the dependent service must not start if the condition fails.
    pub is_required: bool,
    /// Whether the dependent service restarts after this one was updated.
    pub restarts: bool,
}

/// What a service waits for in a [`Dependency`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    Started,
    Healthy,
    Completed,
}

/// A read-only directory of the workstation, or a file that is empty or too large for a config. The service's spec does
/// not mention it yet.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Directory {
    /// The absolute path on the workstation.
    pub path: PathBuf,
    /// The [`Service::key`] of the service that mounts it.
    pub service: String,
    /// The path in the container.
    pub target: String,
}

/// A named volume.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Volume {
    pub name: String,
    /// Whether the Compose file expects the volume to exist.
    pub is_external: bool,
    /// The writable path of the workstation that the volume replaces.
    pub origin: Option<Origin>,
}

/// What a new volume is filled with, once.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Origin {
    /// The absolute path on the workstation. A directory's content becomes the volume's. A file is copied into the
    /// volume as `content`.
    pub path: PathBuf,
    /// Whether the path exists, so that there is something to copy, if only a directory's owner and mode.
    pub exists: bool,
    /// The directories within the volume that services mount and that the workstation lacks. They must be created.
    pub missing: Vec<PathBuf>,
}

/// A difference from `docker compose up` that does not prevent the deployment.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Note {
    /// The place in the Compose file, such as `services.web.expose`, or several places with commas between them.
    pub path: String,
    pub text: String,
}

impl fmt::Display for Note {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {}", self.path, self.text)
    }
}

/// A reason why a project cannot be deployed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Problem {
    /// The place in the Compose file, such as `services.web.network_mode`.
    pub path: String,
    /// What is wrong.
    pub text: String,
    /// What to do about it.
    pub hint: String,
}

impl fmt::Display for Problem {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {}; {}", self.path, self.text, self.hint)
    }
}
