//! Stores the pod network's state in `node.json` and in one file per pod in `attachments/`.
//!
//! The files are not synced to disk, because losing them in a power cut is harmless. All pods end in a power cut, and
//! kubed and kubelet send their settings again when they start.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::{fs, io};

use replace_file::Durability;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{CniDirectories, HostPort, PodError, Settings, cni};
use crate::dual_stack::Subnet;

/// The node's settings, as kubed and kubelet reported them.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Node {
    pub(super) ranges: Vec<Subnet>,
    pub(super) settings: Option<Settings>,
}

impl Node {
    pub(super) fn cni(&self) -> Option<&CniDirectories> {
        self.settings.as_ref()?.cni.as_ref()
    }

    /// Returns the IPv4 range of the bridge. Outside a cluster, the range defaults to 10.88.0.0/16, as in other
    /// container runtimes.
    pub(super) fn range(&self) -> Result<Subnet, PodError> {
        let default = self.settings.is_none().then(|| Subnet::new(Ipv4Addr::new(10, 88, 0, 0), 16));
        self.ranges.iter().copied().find(|range| !range.is_ipv6()).or(default).ok_or(PodError::NoRange)
    }
}

/// The network record of a pod. The pod either has an address and ports on the bridge, or was connected by CNI plugins.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Attachment {
    pub(super) namespace: PathBuf,
    pub(super) address: Option<Ipv4Addr>,
    pub(super) ports: Vec<HostPort>,
    pub(super) cni: Option<cni::Call>,
}

impl Attachment {
    pub(super) fn has_namespace(&self) -> bool {
        const NSFS_MAGIC: i128 = 0x6e73_6673;
        rustix::fs::statfs(&self.namespace).is_ok_and(|found| i128::from(found.f_type) == NSFS_MAGIC)
    }
}

#[derive(Debug)]
pub(super) struct Store {
    node: PathBuf,
    attachments: PathBuf,
}

impl Store {
    pub(super) fn new(directory: &Path) -> Self {
        Self { node: directory.join("node.json"), attachments: directory.join("attachments") }
    }

    pub(super) fn node(&self) -> Node {
        read(&self.node).ok().flatten().unwrap_or_default()
    }

    pub(super) fn save_node(&self, node: &Node) -> Result<(), PodError> {
        write(&self.node, node)
    }

    /// Reads all attachments, and deletes the files that were not written completely.
    pub(super) fn attachments(&self) -> Result<BTreeMap<String, Attachment>, PodError> {
        let mut all = BTreeMap::new();
        for path in list(&self.attachments)? {
            let id = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            match read(&path) {
                Ok(Some(attachment)) if path.extension().is_none() => drop(all.insert(id, attachment)),
                Err(PodError::File { source, .. }) if source.raw_os_error().is_some() => {
                    return Err(failed("read", &path, source));
                }
                _ => self.remove(&id)?,
            }
        }
        Ok(all)
    }

    pub(super) fn save(&self, id: &str, attachment: &Attachment) -> Result<(), PodError> {
        write(&self.attachments.join(id), attachment)
    }

    pub(super) fn remove(&self, id: &str) -> Result<(), PodError> {
        remove(&self.attachments.join(id))
    }
}

pub(super) fn remove(path: &Path) -> Result<(), PodError> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(failed("remove", path, error)),
        _ => Ok(()),
    }
}

/// The entries of a directory; none if it is missing.
pub(super) fn list(directory: &Path) -> Result<Vec<PathBuf>, PodError> {
    match fs::read_dir(directory) {
        Ok(entries) => Ok(entries.flatten().map(|entry| entry.path()).collect()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(failed("list", directory, error)),
    }
}

pub(super) fn read<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, PodError> {
    match fs::read(path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some).map_err(|error| failed("read", path, error)),
    }
}

pub(super) fn write(path: &Path, value: &impl Serialize) -> Result<(), PodError> {
    let bytes = serde_json::to_vec(value).map_err(io::Error::from);
    bytes.and_then(|bytes| replace(path, &bytes)).map_err(|error| failed("write", path, error))
}

/// Replaces a file. Only root may read it, because a plugin's configuration can hold credentials.
fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    replace_file::replace(path, bytes, 0o600, Durability::Unsynced)
}

fn failed(action: &'static str, path: &Path, source: io::Error) -> PodError {
    PodError::File { action, path: path.to_owned(), source }
}
