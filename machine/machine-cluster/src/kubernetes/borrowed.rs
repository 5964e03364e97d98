//! Fetches Kubernetes' settings and keys from a manager over ssh, for a workstation that did not install Kubernetes.
//!
//! If the storage path has only a user login, the keys are deleted once no command needs them. A stored copy would
//! still work after the user was removed from the cluster.

use std::fs::File;

use machine_control::context::Context;
use machine_control::failure::{self, Failure};
use machine_control::machine::Machine;
use machine_control::ssh;
use machine_kubernetes::{Installation, Settings, kubeconfig};
use machine_provision::Shell;
use machine_types::MachineName;
use serde_json::Value;

use super::{directory, has_nodes};
use crate::{cluster, keys, roles, roster};

/// The lock file in a cluster's directory. Every command that uses the keys holds a shared lock on it.
const LOCK: &str = "kubernetes.lock";
pub(crate) const SETTINGS: &str = "/var/lib/kubernetes/settings.json";
pub(crate) const SECRETS: &str = "/var/lib/kubernetes/private/secrets.json";

/// A guard that keeps the cluster's Kubernetes keys in the storage path, if the cluster has Kubernetes.
#[must_use]
pub struct Keys<'a> {
    context: &'a Context,
    cluster: MachineName,
    /// The shared lock on the keys. It is taken only if this storage path has logged in to the cluster as a user.
    lock: Option<File>,
}

/// Fetches the keys that the storage path lacks, and the settings that another workstation may have changed. Failures
/// are printed as warnings.
pub fn keys<'a>(context: &'a Context, cluster: &MachineName) -> Keys<'a> {
    let mut keys = Keys { context, cluster: cluster.clone(), lock: None };
    if roster::is_shared(context, cluster) && keys::is_administrator(&context.store.cluster(cluster)) {
        failure::warn(keys.fetch());
    }
    keys
}

/// Fetches the Kubernetes keys for the clusters of these machines.
pub fn keys_around<'a>(context: &'a Context, machines: &[MachineName]) -> Vec<Keys<'a>> {
    cluster::names_around(context, machines).iter().map(|cluster| keys(context, cluster)).collect()
}

impl Keys<'_> {
    fn fetch(&mut self) -> Result<(), Failure> {
        let path = self.context.store.cluster(&self.cluster);
        if keys::is_login(&path) {
            let path = path.join(LOCK);
            let lock = File::create(&path).and_then(|file| file.lock_shared().map(|()| file));
            self.lock =
                Some(lock.map_err(|error| {
                    Failure::because(format!("could not lock {}", path.display()), &error)
                })?);
        }
        if !has_nodes(self.context, &self.cluster) {
            return Ok(());
        }
        let managers = roles::confirmed_managers(self.context, &self.cluster).unwrap_or_default();
        let directory = directory(self.context, &self.cluster);
        let Some(Installation { mut settings, secrets }) = managers.iter().find_map(read) else {
            if directory.exists() {
                return Ok(());
            }
            return Err(Failure::new(format!(
                "no manager of cluster `{}` provides the keys of its Kubernetes",
                self.cluster
            )));
        };
        settings.serial = 0;
        let _lock = cluster::lock(self.context, &self.cluster)?;
        if !directory.exists() {
            directory.create(&settings, Some(&secrets))?;
        } else if directory.ca()? != secrets.ca && self.lock.is_some() {
            // The local keys date from before a rotation.
            directory.set_secrets(&secrets)?;
        }
        Ok(directory.update(&|record| {
            record.settings = settings.clone();
            record.installed = true;
        })?)
    }
}

impl Drop for Keys<'_> {
    fn drop(&mut self) {
        let is_last = self.lock.as_ref().is_some_and(|lock| lock.unlock().is_ok() && lock.try_lock().is_ok());
        let directory = directory(self.context, &self.cluster);
        // After a restore, no machine has the keys until Kubernetes is started again.
        if is_last
            && directory.exists()
            && has_nodes(self.context, &self.cluster)
            && let Err(error) = std::fs::remove_dir_all(directory.path())
        {
            eprintln!("warning: could not remove the keys in {}: {error}", directory.path().display());
        }
    }
}

/// Updates the stored Kubernetes keys and the kubeconfig's CA after a rotation, if this storage path stores those keys.
pub(crate) fn follow_rotation(
    context: &Context,
    cluster: &MachineName,
    manager: &Machine,
) -> Result<(), Failure> {
    let directory = directory(context, cluster);
    let Some(record) = directory.record()? else { return Ok(()) };
    let unread = || Failure::new(format!("could not read Kubernetes' new keys on `{}`", manager.record.name));
    directory.set_secrets(&read(manager).ok_or_else(unread)?.secrets)?;
    let ca = directory.ca()?;
    for file in &record.kubeconfigs {
        failure::warn(
            kubeconfig::set_ca(file, cluster.as_str(), directory.path(), &ca).map_err(Failure::from),
        );
    }
    Ok(())
}

/// Reads a manager's Kubernetes installation. Returns `None` for a worker, or a machine that does not answer.
fn read(machine: &Machine) -> Option<Installation> {
    let shell = ssh::shell(machine).ok()?;
    Some(Installation {
        settings: settings_through(&shell)?,
        secrets: serde_json::from_value(read_file(&shell, SECRETS)?).ok()?,
    })
}

/// Reads only a machine's Kubernetes settings. Returns `None` if the user is not an administrator.
pub(super) fn settings(machine: &Machine) -> Option<Settings> {
    settings_through(&ssh::shell(machine).ok()?)
}

/// Reads a manager's former keys of Secrets, each sealed under its successor. Returns `None` if it does not answer as a
/// manager of Kubernetes.
pub(super) fn former_keys(machine: &Machine) -> Option<Vec<String>> {
    let shell = ssh::shell(machine).ok()?;
    shell.root(&format!("test -e {SECRETS}")).ok()?;
    Some(serde_json::from_value(read_file(&shell, SETTINGS)?["formerKeys"].take()).unwrap_or_default())
}

fn settings_through(shell: &Shell) -> Option<Settings> {
    serde_json::from_value(read_file(shell, SETTINGS)?.get("settings")?.clone()).ok()
}

fn read_file(shell: &Shell, path: &str) -> Option<Value> {
    // The file has one line. Take the last line of the output, because login scripts may print first.
    serde_json::from_str(shell.root(&format!("cat {path}")).ok()?.lines().last()?).ok()
}
