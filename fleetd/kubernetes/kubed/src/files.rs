//! kubed's own files. All are replaced as a whole, and only root may read them. Errors name the file.

use std::fs::File;
use std::io::ErrorKind;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use anyhow::{Context as _, Result, anyhow};
use kube_core::Secrets;
use kube_core::layout::{DIRECTORY, private};
use kube_core::state::{Cluster, Running};

/// The directory for state that lasts until the next boot.
pub(crate) const RUN: &str = "/run/kubed";
pub(crate) const SECRETS: &str = "secrets.json";

pub(crate) fn load_cluster() -> Result<Option<Cluster>> {
    let path = format!("{DIRECTORY}/settings.json");
    read(&path)?
        .map(|text| parse_cluster(text.as_bytes()).with_context(|| format!("cannot use {path}")))
        .transpose()
}

pub(crate) fn parse_cluster(json: &[u8]) -> Result<Cluster> {
    let cluster: Cluster = serde_json::from_slice(json)?;
    cluster.settings.check().map_err(|reason| anyhow!(reason))?;
    Ok(cluster)
}

pub(crate) fn save_cluster(cluster: &Cluster) -> Result<()> {
    write(&format!("{DIRECTORY}/settings.json"), &serde_json::to_string(cluster)?)
}

pub(crate) fn load_running() -> Result<Running> {
    let path = private("running.json");
    let text = read(&path)?.unwrap_or_else(|| "{}".into());
    serde_json::from_str(&text).with_context(|| format!("{path} is damaged; delete it"))
}

pub(crate) fn save_running(running: &Running) -> Result<()> {
    write(&private("running.json"), &serde_json::to_string(running)?)
}

pub(crate) fn load_secrets() -> Result<Option<Secrets>> {
    let path = private(SECRETS);
    // serde's message could quote a key.
    let damaged = |_| anyhow!("{path} is damaged; delete it, and another manager supplies it");
    read(&path)?.map(|text| serde_json::from_str(&text).map_err(damaged)).transpose()
}

pub(crate) fn save_secrets(secrets: &Secrets) -> Result<()> {
    write(&private(SECRETS), &serde_json::to_string(secrets)?)
}

/// Reads a file, or returns `None` if it does not exist.
pub(crate) fn read(path: &str) -> Result<Option<String>> {
    match std::fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        read => {
            Ok(Some(String::from_utf8_lossy(&read.with_context(|| format!("could not read {path}"))?).into()))
        }
    }
}

/// Replaces a file, unless it already contains `text`.
pub(crate) fn write(path: &str, text: &str) -> Result<()> {
    if read(path)?.as_deref() == Some(text) {
        return Ok(());
    }
    let _lock = lock()?;
    swarm_node::state::write(Path::new(path), text)
}

/// Takes the lock for replacing files. The daemon, `install` and `join` may write the same file at the same moment.
pub(crate) fn lock() -> Result<File> {
    let path = format!("{RUN}.lock");
    let file = File::options().append(true).create(true).mode(0o600).open(&path);
    file.and_then(|file| file.lock().map(|()| file)).with_context(|| format!("could not lock {path}"))
}

/// Removes a file, a link or a whole directory, if it exists.
pub(crate) fn remove(path: &str) -> Result<()> {
    match if Path::new(path).is_dir() { std::fs::remove_dir_all(path) } else { std::fs::remove_file(path) } {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.with_context(|| format!("could not remove {path}")),
    }
}
