//! Does for the directories of Kubernetes' claims what the engine does for its volumes. kubed creates and deletes them.
//!
//! | path below `/var/lib/kubernetes/volumes` | content |
//! | --- | --- |
//! | `NAME` | the data of the PersistentVolume `NAME` |
//! | `.cluster/closed/NAME` | that directory during the end of a transfer, when kubelet must not find it |
//! | `.cluster/staging/NAME` | a copy that is being filled |
//! | `.cluster/set-aside/SECONDS-RANDOM-NAME` | a superseded directory, with the time at which it was set aside |
//!
//! kubelet and earlier releases expect the data directly in `NAME`, so the mark is an extended attribute. One rename
//! then installs both. All functions block.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use engine_node_api::volumes::{Change, Claim, Held, Holdings};
use rustix::fs::XattrFlags;
use swarm_api::volumes::KUBERNETES_PREFIX;

const ROOT: &str = "/var/lib/kubernetes/volumes";
const KUBELET_PODS: &str = "/var/lib/kubelet/pods";
const CLOSED: &str = ".cluster/closed";
const STAGING: &str = ".cluster/staging";
const SET_ASIDE: &str = ".cluster/set-aside";
/// The attribute with the directory's name and claim. With the name, a user's copy of the directory has no mark.
const ATTRIBUTE: &str = "trusted.rmachine.volume";
const LONGEST_ATTRIBUTE: usize = 4096;
/// How long a directory that was set aside is kept.
const KEPT: Duration = Duration::from_hours(7 * 24);

/// The directories of one node.
pub(super) struct Directories {
    root: PathBuf,
}

impl Default for Directories {
    fn default() -> Self {
        Self { root: ROOT.into() }
    }
}

impl Directories {
    /// Adds the directories to the engine's volumes.
    pub(super) fn add_to(&self, holdings: &mut Holdings) -> io::Result<()> {
        for part in ["", CLOSED] {
            for name in names_in(&self.root.join(part))?.iter().filter(|name| !name.starts_with('.')) {
                let mut held = Held::default();
                held.path = self.root.join(part).join(name);
                held.claim = read_claim(&held.path, name);
                held.is_closed = part == CLOSED;
                holdings.volumes.insert(format!("{KUBERNETES_PREFIX}{name}"), held);
            }
        }
        holdings.staging.extend(names_in(&self.root.join(STAGING))?);
        Ok(())
    }

    /// Returns a staging directory, which is created if it does not exist.
    pub(super) fn stage(&self, staging: &str) -> io::Result<PathBuf> {
        let path = self.path(STAGING, staging)?;
        create_private(&path)?;
        Ok(path)
    }

    /// Performs a change. It can be repeated after a crash.
    pub(super) fn change(&self, change: &Change) -> io::Result<()> {
        if let Change::DeleteStaging { staging } = change {
            return self.set_aside(&self.path(STAGING, staging)?, SystemTime::UNIX_EPOCH);
        }
        let name = change.volume().and_then(|name| name.strip_prefix(KUBERNETES_PREFIX)).unwrap_or_default();
        let open = self.path("", name)?;
        let closed = self.path(CLOSED, name)?;
        let present = if closed.exists() { &closed } else { &open };
        let mark = read_claim(present, name).map(|claim| claim.mark);
        match change {
            Change::Claim { claim, .. } if mark.as_ref().is_none_or(|mark| *mark == claim.mark) => {
                write_claim(present, name, claim)
            }
            Change::Reclaim { former, claim, .. } if mark.as_ref() == Some(former) => {
                write_claim(present, name, claim)
            }
            Change::SetClosed { is_closed: true, .. } => rename(present, &closed),
            Change::SetClosed { is_closed: false, .. } => rename(present, &open),
            Change::Install { claim, .. } if mark.as_ref() == Some(&claim.mark) => Ok(()),
            Change::Install { staging, claim, .. } => {
                let staging = self.path(STAGING, staging)?;
                write_claim(&staging, name, claim)?;
                self.set_aside(&open, SystemTime::now())?;
                self.set_aside(&closed, SystemTime::now())?;
                rename(&staging, &open)
            }
            Change::SetAside { mark: expected, .. } if mark.as_ref() == Some(expected) => {
                self.set_aside(present, SystemTime::now())
            }
            _ => Err(io::Error::other("it has another mark")),
        }
    }

    /// Deletes the directories that were set aside more than a week before `now`.
    pub(super) fn sweep(&self, now: SystemTime) -> io::Result<()> {
        let directory = self.root.join(SET_ASIDE);
        for name in names_in(&directory)? {
            // A directory with another kind of name was put there by a user.
            let Some(Ok(seconds)) = name.split('-').next().map(str::parse::<u32>) else { continue };
            if SystemTime::UNIX_EPOCH + Duration::from_secs(seconds.into()) + KEPT < now {
                fs::remove_dir_all(directory.join(name))?;
            }
        }
        Ok(())
    }

    fn set_aside(&self, path: &Path, time: SystemTime) -> io::Result<()> {
        if !path.try_exists()? {
            return Ok(());
        }
        let seconds = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let unique = format!("{seconds}-{:08x}-{name:.200}", rand::random::<u32>());
        rename(path, &self.root.join(SET_ASIDE).join(unique))
    }

    fn path(&self, part: &str, name: &str) -> io::Result<PathBuf> {
        if name.is_empty() || name.starts_with('.') || name.contains('/') {
            return Err(io::Error::other(format!("{name:?} is not a valid name of a directory")));
        }
        Ok(self.root.join(part).join(name))
    }
}

/// Returns the UIDs of the pods for which kubelet has mounted a PersistentVolume. kubelet creates the mount point before
/// it mounts the volume, and deletes it after the pod's containers have ended, so no user is missed.
pub(super) fn pods_with(name: &str) -> io::Result<BTreeSet<String>> {
    let mut pods = BTreeSet::new();
    for pod in names_in(Path::new(KUBELET_PODS))? {
        let volumes = Path::new(KUBELET_PODS).join(&pod).join("volumes/kubernetes.io~local-volume");
        if names_in(&volumes)?.contains(name) {
            pods.insert(pod);
        }
    }
    Ok(pods)
}

fn names_in(directory: &Path) -> io::Result<BTreeSet<String>> {
    match fs::read_dir(directory) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(BTreeSet::new()),
        entries => entries?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect(),
    }
}

/// Reads a directory's claim. With an unreadable one, the directory counts as unmarked, and so as not being the volume.
fn read_claim(directory: &Path, name: &str) -> Option<Claim> {
    let mut bytes = [0; LONGEST_ATTRIBUTE];
    let length = rustix::fs::getxattr(directory, ATTRIBUTE, &mut bytes[..]).ok()?;
    let (owner, claim): (String, Claim) = serde_json::from_slice(&bytes[..length]).ok()?;
    (owner == name).then_some(claim)
}

fn write_claim(directory: &Path, name: &str, claim: &Claim) -> io::Result<()> {
    let directory = File::open(directory)?;
    rustix::fs::fsetxattr(&directory, ATTRIBUTE, &serde_json::to_vec(&(name, claim))?, XattrFlags::empty())?;
    directory.sync_all()
}

/// Renames a directory so that the change survives a power cut.
fn rename(from: &Path, to: &Path) -> io::Result<()> {
    to.parent().into_iter().try_for_each(create_private)?;
    fs::rename(from, to)?;
    [to, from].into_iter().filter_map(Path::parent).try_for_each(|parent| File::open(parent)?.sync_all())
}

fn create_private(directory: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(directory)
}
