//! Decides whether the source of a bind mount is a path on the machine or a workstation path that must be shared.
//!
//! Symbolic links are resolved here, because a container can create links in any directory that it has ever had write
//! access to. Such a link is followed only if the machine could already reach its target.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};
use std::time::SystemTime;

use super::{Bind, IfMissing};
use crate::directory::{Directory, normalize};

/// The engine's socket on a machine.
const ENGINE_SOCKET: &str = "/var/run/docker.sock";
/// The maximum number of symbolic links to follow, as in Linux.
const MAX_LINKS: usize = 40;

/// The paths that belong to the machine that runs the containers. Everything below these paths belongs to the machine
/// too, except for `USER_TREES`.
const MACHINE_TREES: &[&str] = &[
    "/boot",
    "/dev",
    "/etc/docker",
    "/etc/hostname",
    "/etc/localtime",
    "/etc/machine-id",
    "/etc/os-release",
    "/etc/resolv.conf",
    "/lib/modules",
    "/proc",
    "/run",
    "/sys",
    "/usr/lib/modules",
    "/var/lib/containerd",
    "/var/lib/docker",
    "/var/lib/kubelet",
    "/var/log/containers",
    "/var/log/pods",
    "/var/run",
];
/// The path prefix for a share that cannot keep its own path on the machine. A number may follow the prefix.
const RELOCATED: &str = "/mnt/workstation";
/// The directories inside the machine's trees that hold the user's own files.
const USER_TREES: &[&str] = &["/run/media", "/run/user"];
/// The system directories. A bind of exactly one of these, such as `/etc`, mounts the machine's directory. A bind of a
/// path below one of them mounts the workstation's path if that path exists, or if its nearest existing ancestor
/// belongs to the user.
const SYSTEM: &[&str] = &["/etc", "/lib", "/usr", "/var", "/var/lib", "/var/log"];

/// The type of file at a workstation path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Entry {
    /// The path does not exist.
    Missing,
    /// A directory or a regular file.
    Shareable,
    /// A symbolic link with this content.
    Link(PathBuf),
    /// A socket, a pipe or a device.
    Special,
}

/// The workstation's file system. No method follows a link.
pub trait Files {
    /// Returns the kind of file at `path`.
    ///
    /// # Errors
    /// The reason why the path cannot be examined, such as missing permissions.
    fn entry(&self, path: &Path) -> Result<Entry, String>;

    /// Returns when the file was last created, moved or changed: its ctime, which no program can set.
    fn changed(&self, path: &Path) -> Option<SystemTime>;

    /// Returns whether the file belongs to the user rather than to the system.
    fn is_own(&self, _path: &Path) -> bool {
        false
    }
}

/// The directories to which a machine has ever had write access, each with the time when that access began.
pub type Exposed = BTreeMap<PathBuf, SystemTime>;

/// The facts about the workstation that determine what a bind mounts. The paths in this struct contain no symbolic
/// links.
pub struct Workstation<'a> {
    /// The workstation's file system.
    pub files: &'a dyn Files,
    /// The machine's socket on the workstation.
    pub socket: &'a Path,
    /// The directories that hold keys and must not be shared.
    pub closed: &'a [PathBuf],
    /// The directories in which containers may have created links.
    pub exposed: &'a Exposed,
    /// The shares that the user set up.
    pub permanent: &'a [Directory],
    /// The shares that were created for earlier binds.
    pub on_demand: &'a [Directory],
}

/// The resolved source of a bind mount.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Place {
    /// This path of the machine.
    Machine(PathBuf),
    /// This path of the workstation, which has no links in it.
    Share(PathBuf),
    /// This path of the workstation, which must first be created as a directory.
    Create(PathBuf),
}

/// A link that a container may have created, and the directory that this container could write to.
struct Suspect<'a> {
    link: PathBuf,
    within: &'a Path,
}

impl Workstation<'_> {
    /// Decides what a bind mounts.
    ///
    /// # Errors
    /// The message for the client: why the bind is refused, and what to do.
    pub fn place(&self, bind: &Bind) -> Result<Place, String> {
        let written = normalize(Path::new(&bind.source));
        // Respect a share that the user chose to mount at a different path, or with `:ro`.
        let is_chosen = |share: &Directory| {
            written.starts_with(&share.target)
                && (share.read_only || share.source != Path::new(&share.target))
        };
        // A service that binds /var/log wants the logs of each node, not those of the workstation.
        let is_of_nodes = bind.if_missing == IfMissing::Keep && written.starts_with("/var/log");
        if is_of_nodes || is_of_the_machine(&written) || self.permanent.iter().any(is_chosen) {
            return Ok(Place::Machine(bind.source.clone().into()));
        }
        let refuse = |reason: String| format!("cannot share {} with the machine: {reason}", bind.source);
        let (path, suspects) = self.resolve(&written).map_err(refuse)?;
        if path == self.socket {
            return Ok(Place::Machine(ENGINE_SOCKET.into()));
        }
        let covers =
            |share: &Directory| path.starts_with(&share.source) && (bind.read_only || !share.read_only);
        if let Some(Suspect { link, .. }) = suspects.iter().find(|it| !path.starts_with(it.within))
            && !self.permanent.iter().chain(self.on_demand).any(covers)
        {
            let link = link.display();
            let path = path.display();
            return Err(refuse(format!(
                "a container may have created the symbolic link {link}, which leads to {path}; \
                 if you want that path, name it in the mount"
            )));
        }
        if is_of_the_machine(&path) {
            return Ok(Place::Machine(path));
        }
        if let Some(closed) = self.closed.iter().find(|closed| path.starts_with(closed))
            && !self.permanent.iter().any(|share| share.source.starts_with(closed) && covers(share))
        {
            return Err(refuse(format!(
                "{} holds your keys, and is closed to machines; copy what the container needs to another directory",
                closed.display()
            )));
        }
        match (self.files.entry(&path).map_err(refuse)?, bind.if_missing) {
            (Entry::Shareable, _) => Ok(Place::Share(path)),
            (Entry::Special | Entry::Link(_), _) => Err(refuse(
                "only directories and regular files can be shared; the ssh agent is at \
                 /run/host-services/ssh-auth.sock, and servers of the workstation at host.docker.internal"
                    .to_owned(),
            )),
            (Entry::Missing, _) if is_system(&path) && !self.is_in_project(&path) => {
                Ok(Place::Machine(bind.source.clone().into()))
            }
            (Entry::Missing, IfMissing::Keep) => Ok(Place::Machine(bind.source.clone().into())),
            (Entry::Missing, IfMissing::Create) => Ok(Place::Create(path)),
            (Entry::Missing, IfMissing::Fail) => Err(format!(
                "invalid mount config for type \"bind\": bind source path does not exist: {}",
                bind.source
            )),
        }
    }

    /// Returns whether the user owns the nearest existing ancestor of a missing path. An example is a project directory
    /// such as `/var/www/shop`.
    fn is_in_project(&self, path: &Path) -> bool {
        let nearest = path.ancestors().find(|dir| self.files.entry(dir) != Ok(Entry::Missing));
        nearest.is_some_and(|dir| !is_of_the_machine(dir) && self.files.is_own(dir))
    }

    /// Resolves the symbolic links in a path, whose last components need not exist.
    fn resolve(&self, path: &Path) -> Result<(PathBuf, Vec<Suspect<'_>>), String> {
        let mut resolved = PathBuf::new();
        let mut rest = path.to_owned();
        let mut suspects = Vec::new();
        let mut links = 0;
        loop {
            let mut parts = rest.components();
            let Some(part) = parts.next() else { return Ok((resolved, suspects)) };
            let mut next = parts.as_path().to_owned();
            match part {
                Component::ParentDir => drop(resolved.pop()),
                Component::CurDir => {}
                // The root replaces what was resolved so far.
                Component::RootDir | Component::Prefix(_) => resolved.push(part),
                Component::Normal(name) => {
                    resolved.push(name);
                    if let Entry::Link(content) = self.files.entry(&resolved)? {
                        links += 1;
                        if links > MAX_LINKS {
                            return Err("too many levels of symbolic links".to_owned());
                        }
                        suspects.extend(self.suspects(&resolved));
                        resolved.pop();
                        next = content.join(next);
                    }
                }
            }
            rest = next;
        }
    }

    /// Returns each shared directory through which a container may have created this link.
    ///
    /// A shared directory is ruled out only if neither the link nor any directory between the two has changed since the
    /// sharing began. The directories in between matter because a container could have moved a directory with an old
    /// link into place.
    fn suspects(&self, link: &Path) -> Vec<Suspect<'_>> {
        let around = link.ancestors().skip(1).filter_map(|dir| self.exposed.get_key_value(dir));
        let is_newer = |(dir, since): &(&PathBuf, &SystemTime)| {
            let mut below = link.ancestors().take_while(|part| part != dir);
            below.any(|part| self.files.changed(part).is_none_or(|changed| changed >= **since))
        };
        around.filter(is_newer).map(|(within, _)| Suspect { link: link.to_owned(), within }).collect()
    }
}

fn is_below(path: &Path, trees: &[&str]) -> bool {
    trees.iter().any(|tree| path.starts_with(tree))
}

fn is_of_the_machine(path: &Path) -> bool {
    let is_whole = path.parent().is_none() || SYSTEM.iter().any(|dir| path == Path::new(dir));
    let is_relocated = path.to_string_lossy().starts_with(RELOCATED);
    is_whole || is_relocated || (is_below(path, MACHINE_TREES) && !is_below(path, USER_TREES))
}

/// Returns whether a path belongs to the system. Home directories, mounts and temporary files do not, even on systems
/// that keep them below `/var`.
fn is_system(path: &Path) -> bool {
    is_below(path, SYSTEM) && !is_below(path, &["/var/home", "/var/mnt", "/var/tmp"])
}

#[cfg(test)]
mod tests;
