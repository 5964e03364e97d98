//! Adds a cluster to the user's kubectl configuration, and removes it again.

use std::env::{current_exe, split_paths, var_os};
use std::path::PathBuf;

use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_kubernetes::Programs;
use machine_kubernetes::kubeconfig::{self, Entry};
use machine_types::MachineName;
use time::OffsetDateTime;

use super::{directory, forwarder, update, user};

pub fn select(context: &Context, name: &MachineName) -> Result<(), Failure> {
    if user::is_logged_in(context, name) {
        return user::select(context, name);
    }
    let port = forwarder::ensure_anywhere(context, name)?.port();
    let directory = directory(context, name);
    let plugin = plugin(context, name)?;
    let entry = Entry { cluster: name.as_str(), port, ca: &directory.ca()?, directory: directory.path() };
    let changed = kubeconfig::select(&files()?, &entry, &plugin)?;
    update(context, name, &|record| record.kubeconfigs.extend(changed.iter().cloned()))?;
    eprintln!("Current Kubernetes context is now \"{}\"", kubeconfig::context_name(name.as_str()));
    Ok(())
}

pub fn unselect() -> Result<(), Failure> {
    match kubeconfig::unselect(&files().unwrap_or_default())?.as_deref() {
        None => {}
        Some("") => eprintln!("No Kubernetes context is selected now"),
        Some(previous) => eprintln!("Current Kubernetes context is now \"{previous}\""),
    }
    Ok(())
}

/// Returns a kubeconfig that contains its credentials instead of calling rmachine for them. Unless the user has a
/// cluster login, the kubeconfig works only while the forwarder runs.
pub fn standalone(context: &Context, name: &MachineName) -> Result<String, Failure> {
    if user::is_logged_in(context, name) {
        return user::standalone(context, name);
    }
    let port = forwarder::ensure(context, name)?.port();
    let directory = directory(context, name);
    let (cert, key) = directory.admin(OffsetDateTime::now_utc())?;
    let entry = Entry { cluster: name.as_str(), port, ca: &directory.ca()?, directory: directory.path() };
    Ok(kubeconfig::standalone(&entry, &cert, &key))
}

/// Returns the credential that kubectl requests from its credential plugin before it connects. Unless the user has a
/// cluster login, also starts the forwarder.
pub fn credential(context: &Context, name: &MachineName) -> Result<String, Failure> {
    if user::is_logged_in(context, name) {
        return user::exec_credential(context, name);
    }
    forwarder::ensure(context, name)?;
    Ok(directory(context, name).exec_credential()?)
}

/// Prints where to get kubectl, if the user has none.
pub fn report_missing(programs: Option<&Programs>) {
    if var_os("PATH").iter().flat_map(split_paths).any(|directory| directory.join("kubectl").is_file()) {
        return;
    }
    match programs.and_then(Programs::kubectl) {
        Some(path) => {
            eprintln!("hint: kubectl is not in your PATH; copy {} to a directory that is", path.display())
        }
        None => eprintln!("hint: kubectl is not in your PATH; see https://kubernetes.io/docs/tasks/tools/"),
    }
}

/// Returns the command that prints the credential.
pub(super) fn plugin(context: &Context, name: &MachineName) -> Result<[String; 6], Failure> {
    let program = current_exe().map_err(|error| Failure::because("could not find this program", &error))?;
    let program = program.to_string_lossy();
    let store = context.store.root().to_string_lossy();
    Ok([&*program, "-s", &*store, "kubeconfig", name.as_str(), "--credential"].map(str::to_owned))
}

pub(super) fn files() -> Result<Vec<PathBuf>, Failure> {
    Ok(kubeconfig::files(var_os("KUBECONFIG"), var_os("HOME"))?)
}
