//! `hostos template`: lists the files that make up the machine's identity. PID 1 removes these files as the machine
//! powers off.
//!
//! Only this command removes a machine's identity. A machine cannot detect at boot that it is a clone, because a
//! restored backup or a moved disk can also have a different firmware UUID, network card and `instance-id`.

use std::collections::BTreeSet;
use std::fs;

use anyhow::{Context as _, Result, bail, ensure};
use serde_json::Value;
use update_core::paths;

use crate::host::{Host, replace};
use crate::wipe;

/// The files to remove when making a template: those that hold the machine's identity, and the markers that record its
/// first boot. If the markers stayed, a clone would not apply its own config.
const IDENTITY: [&str; 12] = [
    "/etc/.ignition-result.json",
    "/etc/hostname",
    "/etc/machine-id",
    "/etc/ssh/ssh_host_ed25519_key",
    "/etc/ssh/ssh_host_ed25519_key.pub",
    "/etc/systemd/system-preset/20-ignition.preset",
    "/etc/systemd/system/cloud-config-runcmd.service",
    "/etc/systemd/system/multi-user.target.wants/cloud-config-runcmd.service",
    "/var/lib/cloud-config/addresses.done",
    "/var/lib/cloud-config/runcmd",
    "/var/lib/cloud-config/runcmd.started",
    "/var/lib/hostos/leases",
];

const NETWORK: &str = "/etc/systemd/network";
/// The name prefixes of the `.network` files that were generated from a cloud provider's data.
const PROVIDED: [&str; 2] = ["50-cloud-init-", "zz-cloud"];

/// The paths that prevent a machine from becoming a template, each with a description for the error message. They hold
/// keys and memberships, which clones must not share. Simply deleting these paths would lose data or access.
const OBSTACLES: [(&str, &str); 7] = [
    ("/etc/docker/server-key.pem", "the key of its engine"),
    ("/var/lib/fleet/tls", "its place in a cluster"),
    ("/var/lib/fleet/discovery.json", "its place in a cluster"),
    ("/var/lib/fleet/join.json", "its place in a cluster"),
    ("/var/lib/kv/member", "its member of a store"),
    ("/var/lib/kubernetes", "its place in Kubernetes"),
    ("/opt/rmachine/owner", "its owner"),
];

/// The list of the key files that hostos-provision removes from a copy whose config has keys of its own.
const BUILDER_KEYS: &str = "/var/lib/hostos/template-keys";

pub(crate) fn run(host: &Host, is_confirmed: bool, removes_keys: bool, keeps_keys: bool) -> Result<String> {
    let files = identity(host, removes_keys)?;
    let mut builder_keys = Vec::new();
    if !removes_keys && !keeps_keys {
        builder_keys.extend(login_files(host).into_iter().filter(|file| !file.contains('\n')));
    }
    for file in &builder_keys {
        eprintln!(
            "warning: the keys in {file} may log in to every copy whose config has no ssh keys; \
             --remove-keys removes them"
        );
    }
    ensure!(
        is_confirmed,
        "this machine will lose its name, ids and ssh host key, and power off; add --yes to confirm"
    );
    // The empty request marks the running slot as good and ends any trial, so that copies boot the running release.
    wipe::request(host, |_| Ok(()))?;
    replace(&host.path(BUILDER_KEYS), builder_keys.join("\n").as_bytes())?;
    let request = host.path(paths::TEMPLATE_REQUEST);
    replace(&request, files.join("\n").as_bytes())?;
    host.shut_down_soon("poweroff")?;
    Ok("the machine powers off; this disk and each copy of it then boot as new machines".to_owned())
}

fn identity(host: &Host, removes_keys: bool) -> Result<Vec<String>> {
    let data_root = data_root(host)?;
    let swarm = format!("{data_root}/swarm/node.json");
    for (path, what) in OBSTACLES.into_iter().chain([(swarm.as_str(), "its place in a swarm")]) {
        let found = host.path(path);
        if found.is_file() || fs::read_dir(found).is_ok_and(|mut entries| entries.next().is_some()) {
            bail!(
                "copies of this machine would share {what} ({path}), so nothing was changed; \
                 build the template from a new disk of `rmachine image disk`"
            );
        }
    }
    let mut files = Vec::from(IDENTITY.map(str::to_owned));
    files.push(format!("{data_root}/engine-id"));
    for entry in fs::read_dir(host.path(NETWORK)).into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.ends_with(".network") && PROVIDED.iter().any(|start| name.starts_with(start)) {
            files.push(format!("{NETWORK}/{name}"));
        }
    }
    if removes_keys {
        files.extend(login_files(host));
    }
    if let Some(file) = files.iter().find(|file| file.contains('\n')) {
        bail!("{file:?} has a line break in its name, so nothing was changed");
    }
    Ok(files)
}

/// The files with authorized keys in all home directories.
fn login_files(host: &Host) -> BTreeSet<String> {
    let mut files = BTreeSet::new();
    for home in host.read("/etc/passwd").lines().filter_map(|line| line.split(':').nth(5)) {
        let main = format!("{home}/.ssh/authorized_keys");
        let further = fs::read_dir(host.path(&format!("{main}.d"))).into_iter().flatten().flatten();
        files.extend(further.map(|entry| format!("{main}.d/{}", entry.file_name().display())));
        files.extend([format!("{main}2"), main]);
    }
    files.retain(|file| fs::metadata(host.path(file)).is_ok_and(|found| found.len() > 0));
    files
}

fn data_root(host: &Host) -> Result<String> {
    let path = "/etc/docker/daemon.json";
    let text = host.user_file(path)?.filter(|text| !text.trim().is_empty());
    let settings: Value = serde_json::from_str(text.as_deref().unwrap_or("{}")).context(path)?;
    Ok(settings["data-root"].as_str().unwrap_or("/var/lib/docker").to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity_with(paths: &[&str]) -> Result<Vec<String>> {
        let root = tempfile::tempdir()?;
        let host = Host::at(root.path())?;
        replace(&host.path("/etc/docker/daemon.json"), br#"{"data-root": "/var/engine"}"#)?;
        paths.iter().try_for_each(|path| replace(&host.path(path), b""))?;
        identity(&host, false)
    }

    #[test]
    fn the_users_network_files_stay() {
        let provided = "/etc/systemd/network/50-cloud-init-0.network";
        let files = identity_with(&[provided, "/etc/systemd/network/10-own.network"]).unwrap();
        assert_eq!(files[IDENTITY.len()..], ["/var/engine/engine-id", provided]);
    }

    #[test]
    fn authorized_keys_go_on_request() -> Result<()> {
        let root = tempfile::tempdir()?;
        let host = Host::at(root.path())?;
        let keys = "/home/core/.ssh/authorized_keys.d/ignition".to_owned();
        replace(&host.path("/etc/passwd"), b"core:x:500:500::/home/core:/bin/sh\n")?;
        replace(&host.path(&keys), b"ssh-ed25519 A")?;
        assert!(identity(&host, true)?.contains(&keys));
        assert!(!identity(&host, false)?.contains(&keys));
        Ok(())
    }

    #[test]
    fn members_and_managed_machines_are_refused() {
        for path in ["/var/engine/swarm/node.json", "/var/lib/fleet/tls/locked", "/etc/docker/server-key.pem"]
        {
            assert!(identity_with(&[path]).unwrap_err().to_string().contains("would share"), "{path}");
        }
    }
}
