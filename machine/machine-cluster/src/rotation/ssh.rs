//! Replaces a machine's ssh keys. An old key is removed only after a login with its successor has worked.

use std::path::{Path, PathBuf};
use std::time::Duration;

use access_core::ssh::is_openssh_session;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_control::progress::Printer;
use machine_control::ssh::{shell, ssh_failure, target};
use machine_control::tasks::runtime;
use machine_core::files::{KNOWN_HOSTS, LOGIN_KEY, LOGIN_PUBLIC_KEY};
use machine_provision::Shell;
use machine_ssh::{HostKey, KeyPair, Session, Target};
use machine_store::write_atomic;

use super::Rotation;
use super::authorized_keys::{self, is_from_storage_path, is_of_user, with_successor};
use crate::kv::eventually;
use crate::leave::remove_file;
use crate::roster::records::{self, HOST_KEY, public_login_key};

/// How long to wait for sshd to restart, or for fleetd to authorise a user's key again.
pub(super) const LOGIN_TIMEOUT: Duration = Duration::from_secs(60);
/// The script that prints the id and the title of each OpenSSH process outside containers.
const LIST_OPENSSH: &str = r#"cd /proc; for id in $(grep -ls '^sshd' [0-9]*/comm | cut -d/ -f1); do
    test "$(readlink $id/ns/pid $id/ns/net)" != "$(readlink self/ns/pid self/ns/net)" || echo "$id $(tr '\0\n' '  ' < $id/cmdline)"
done"#;

/// Returns the login keys of the storage paths that created the machines. These keys cannot be recognised by their
/// comments, because providers replace the comments.
pub(super) fn held_keys(rotation: &Rotation<'_>) -> Result<Vec<String>, Failure> {
    let mut keys = Vec::new();
    for machine in rotation.machines()? {
        keys.extend(rotation.entry(&machine)?.login_key);
    }
    Ok(keys)
}

/// Deletes the login keys that are stored for PXE and discovery configs, so that the next configs get new keys. Also
/// replaces the key of the installers, whose holder could put anything on a computer that joins later.
pub(super) fn discard_boot_keys(rotation: &Rotation<'_>) -> Result<(), Failure> {
    if machine_provision::installer::replace_key(rotation.context.store.root())? {
        eprintln!(
            "note: the installer's ssh key is replaced: write your media again with `rmachine image installer`, and restart \
             computers that wait in the installer"
        );
    }
    discard_keys_of_configs(&rotation.context.store.cluster(rotation.cluster))
}

pub(super) fn discard_keys_of_configs(cluster: &Path) -> Result<(), Failure> {
    config_directories(cluster)
        .flat_map(|it| [it.join(LOGIN_KEY), it.join(LOGIN_PUBLIC_KEY)])
        .try_for_each(remove_file)
}

/// Returns the directories below a cluster's that have the login key of a PXE or discovery config.
pub(super) fn config_directories(cluster: &Path) -> impl Iterator<Item = PathBuf> {
    let of_pxe =
        std::fs::read_dir(cluster.join("pxe")).into_iter().flatten().flatten().map(|entry| entry.path());
    of_pxe.chain([cluster.join("discovery")]).filter(|path| path.is_dir())
}

/// Replaces a machine's ssh host key. This applies only to machines with our image, since only they get their host key
/// from a workstation.
pub(super) fn replace_host_key(rotation: &Rotation<'_>, machine: &Machine) -> Result<(), Failure> {
    if !rotation.entry(machine)?.is_host_key_copied {
        return Ok(());
    }
    let name = &machine.record.name;
    let pair = new_pair(rotation, &format!("host-key-{}", machine.record.id), name.as_str())?;
    let unusable = |error| Failure::because("the new ssh host key is unusable", &error);
    let key = HostKey::from_public(&pair.public).map_err(unusable)?;
    let target = Target { host_key: Some(key.clone()), ..target(machine)? };
    if log_in(&target).is_err() {
        let shell = shell(machine)?;
        shell.write(&format!("/etc/ssh/{HOST_KEY}.pub"), 0o644, format!("{}\n", pair.public).as_bytes())?;
        shell.write(&format!("/etc/ssh/{HOST_KEY}"), 0o600, pair.private.as_bytes())?;
        // The restart may end the session, so only the next login shows whether it has worked.
        let _ = shell.root("sync; systemctl restart sshd.service");
        eventually(rotation.context, LOGIN_TIMEOUT, || log_in(&target))?;
    }
    if machine.place.dir.join(HOST_KEY).exists() {
        store(machine, HOST_KEY, &pair)?;
    }
    let line = key.to_known_hosts(&[name.to_string(), "*".into()]).map_err(unusable)?;
    Ok(write_atomic(&machine.place.dir.join(KNOWN_HOSTS), line.as_bytes(), 0o600)?)
}

pub(super) fn replace_login_key(
    rotation: &Rotation<'_>,
    machine: &Machine,
    old_keys: &[String],
) -> Result<(), Failure> {
    let name = &machine.record.name;
    let shell = shell(machine)?;
    // Two kinds of key are not replaced here. A user's personal key is replaced together with the user's certificate,
    // and a key in ssh-agent is not held by any storage path.
    let personal = public_login_key(&rotation.context.store.cluster(rotation.cluster));
    if let Some(old) = public_login_key(&machine.place.dir).filter(|key| Some(key) != personal.as_ref()) {
        let pair =
            new_pair(rotation, &format!("login-key-{}", machine.record.id), &format!("rmachine {name}"))?;
        authorized_keys::edit(&shell, |lines| with_successor(lines, &old, &pair.public))?;
        log_in(&Target { private_key: pair.private.clone(), ..target(machine)? }).map_err(|failure| {
            failure.hint(format!(
                "if its sshd does not read ~/.ssh, replace `{old}` there with `{}`",
                pair.public
            ))
        })?;
        store(machine, LOGIN_KEY, &pair)?;
    }
    remove_old_keys(machine, &shell, old_keys)?;
    records::disown(&machine.place.dir)?;
    Printer::new(name).step("its old ssh keys are removed");
    Ok(())
}

/// Finishes a machine's rotation. An old storage path may have authorised a key during the rotation, so this removes
/// the storage paths' login keys a second time. The machine's current login key stays. Also warns about authorised keys
/// that rmachine did not add.
pub(super) fn finish(rotation: &Rotation<'_>, machine: &Machine, old_keys: &[String]) -> Result<(), Failure> {
    let shell = eventually(rotation.context, LOGIN_TIMEOUT, || shell(machine))?;
    remove_old_keys(machine, &shell, old_keys)?;
    let is_key = |line: &&String| !line.trim().is_empty() && !line.trim().starts_with('#');
    for (path, lines) in authorized_keys::read(&shell)? {
        if lines.iter().filter(is_key).any(|line| !is_of_user(line) && !is_from_storage_path(line, &[])) {
            eprintln!(
                "warning: {path} on `{}` has keys that rmachine did not put there; they stay",
                machine.record.name
            );
        }
    }
    Ok(())
}

/// Ends all ssh connections that an old key may have opened, because servers check a key only at login.
pub(super) fn end_sessions(rotation: &Rotation<'_>, machine: &Machine) -> Result<(), Failure> {
    let session = shell(machine)?;
    let user = target(machine)?.user;
    let listed = session.root(LIST_OPENSSH)?;
    let processes = listed.lines().filter_map(|line| line.split_once(' '));
    let is_login = |title: &str| is_openssh_session(title, "root") || is_openssh_session(title, &user);
    let ids: Vec<&str> = processes
        .filter(|(id, title)| id.parse::<u32>().is_ok() && is_login(title))
        .map(|(id, _)| id)
        .collect();
    let command = if !ids.is_empty() {
        format!("kill -9 {}", ids.join(" "))
    } else if !machine.driver.has_own_ssh() || machine_provision::runs_our_image(&machine.place) {
        "systemctl restart sshd.service".to_owned()
    } else {
        return Err(Failure::new("its ssh server is not OpenSSH"));
    };
    // This session ends too, so there may be no answer.
    let _ = session.root(&command);
    eventually(rotation.context, LOGIN_TIMEOUT, || log_in(&target(machine)?))
}

fn remove_old_keys(machine: &Machine, shell: &Shell, old_keys: &[String]) -> Result<(), Failure> {
    let own = public_login_key(&machine.place.dir);
    let stays = |line: &&String| {
        own.as_ref().is_some_and(|own| line.contains(own)) || !is_from_storage_path(line, old_keys)
    };
    authorized_keys::edit(shell, |lines| lines.iter().filter(stays).cloned().collect())
}

fn new_pair(rotation: &Rotation<'_>, name: &str, comment: &str) -> Result<KeyPair, Failure> {
    let [private, public] = rotation.journal.value(name, || {
        let pair = KeyPair::generate(comment)
            .map_err(|error| Failure::because("could not create an ssh key", &error))?;
        Ok([pair.private, pair.public.trim().to_owned()])
    })?;
    Ok(KeyPair { private, public })
}

fn store(machine: &Machine, file: &str, pair: &KeyPair) -> Result<(), Failure> {
    let path = machine.place.dir.join(file);
    write_atomic(&path, pair.private.as_bytes(), 0o600)?;
    Ok(write_atomic(&path.with_extension("pub"), format!("{}\n", pair.public).as_bytes(), 0o644)?)
}

fn log_in(target: &Target) -> Result<(), Failure> {
    runtime()?.block_on(async {
        Session::connect(target).await.map_err(|error| ssh_failure(&error))?.close().await;
        Ok(())
    })
}
