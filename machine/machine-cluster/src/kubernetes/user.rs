//! Configures a logged-in user's kubectl to connect to a manager's fleetd, which accepts the user's cluster credential.

use std::path::{Path, PathBuf};

use kube_client::Client;
use machine_control::context::Context;
use machine_control::credential;
use machine_control::failure::{self, Failure};
use machine_kubernetes::kubeconfig::{self, Entry, Remote};
use machine_types::MachineName;

use super::kubectl::{files, plugin};
use crate::kv::Kv;
use crate::users;

/// Returns whether this storage path has logged in to the cluster as a user.
pub(super) fn is_logged_in(context: &Context, name: &MachineName) -> bool {
    credential::user(&context.store.cluster(name)).is_some()
}

/// Returns whether this storage path has logged in to the cluster, and a manager currently offers Kubernetes.
pub fn has_kubernetes(context: &Context, name: &MachineName) -> bool {
    is_logged_in(context, name) && matches!(users::kubernetes_url(context, name), Ok(Some(_)))
}

/// Returns a client that reaches Kubernetes as kubectl does, with the rights of the user's role.
pub(super) fn client(context: &Context, name: &MachineName) -> Result<Client, Failure> {
    let url = users::kubernetes_url(context, name)?;
    let url = url.ok_or_else(|| Failure::new(format!("no manager of cluster `{name}` serves Kubernetes")))?;
    let [ca, cert, key] =
        ["ca.pem", "cert.pem", "key.pem"].map(|file| context.store.cluster(name).join(file));
    let client = Client::from_files(url.trim_end_matches(users::KUBERNETES_PATH), &ca, &cert, &key);
    let client = client.map_err(|error| Failure::because("the keys of the cluster are unusable", &error))?;
    Ok(client.with_prefix(users::KUBERNETES_PATH))
}

pub(super) fn select(context: &Context, name: &MachineName) -> Result<(), Failure> {
    let (remote, directory) = locate(context, name)?;
    let entry =
        Entry { cluster: name.as_str(), port: 0, ca: &read(&directory, "ca.pem")?, directory: &directory };
    kubeconfig::select_at(&files()?, &entry, &remote, &plugin(context, name)?)?;
    eprintln!("Current Kubernetes context is now \"{}\"", kubeconfig::context_name(name.as_str()));
    Ok(())
}

pub(super) fn standalone(context: &Context, name: &MachineName) -> Result<String, Failure> {
    let (remote, directory) = locate(context, name)?;
    let entry =
        Entry { cluster: name.as_str(), port: 0, ca: &read(&directory, "ca.pem")?, directory: &directory };
    Ok(kubeconfig::standalone_at(
        &entry,
        &remote,
        &read(&directory, "cert.pem")?,
        &read(&directory, "key.pem")?,
    ))
}

pub(super) fn exec_credential(context: &Context, name: &MachineName) -> Result<String, Failure> {
    // This renews the certificate when that is due.
    Kv::of(context, name)?;
    let directory = context.store.cluster(name);
    Ok(kubeconfig::exec_credential(&read(&directory, "cert.pem")?, &read(&directory, "key.pem")?))
}

/// Removes the cluster's kubectl context. Failures are printed as warnings.
pub(super) fn forget(context: &Context, name: &MachineName) {
    for file in files().unwrap_or_default() {
        failure::warn(
            kubeconfig::remove(&file, name.as_str(), &context.store.cluster(name)).map_err(Into::into),
        );
    }
}

fn locate(context: &Context, name: &MachineName) -> Result<(Remote, PathBuf), Failure> {
    let url = users::kubernetes_url(context, name)?;
    let url = url.ok_or_else(|| Failure::new(format!("cluster `{name}` has no Kubernetes")))?;
    let directory = context.store.cluster(name);
    Ok((Remote::new(url, credential::user(&directory).and_then(|user| user.namespace)), directory))
}

fn read(directory: &Path, file: &str) -> Result<String, Failure> {
    Ok(String::from_utf8_lossy(&machine_store::read(&directory.join(file))?).into_owned())
}
