//! Finds out which machine owns a host before anything is written to the host.
//!
//! This module prevents accidents, not attacks: anyone who can log in as root can reach a host from another storage
//! path, or under another name. An installation records its machine in [`OWNER_FILE`]. Releases up to 0.4.0 did not
//! write that file, so the engine's certificates decide whether a host is free for a new machine.

use std::fs;
use std::path::Path;

use machine_core::driver::{DriverError, Event, MachineDir, Session};

use crate::Shell;
use crate::install::{BIN, UNIT};
use crate::login::is_from_docker_machine;

/// The file on a host that holds the id of the machine that was last installed there.
const OWNER_FILE: &str = "/opt/rmachine/owner";
/// The directory in the storage path that records each adopted host as an empty file, named after its machine id. The
/// file outlives `rm`. It shows that the host was adopted by this storage path, and not by a copy of the storage path.
const ADOPTED: &str = "adopted";

/// Why a machine may be installed on a host. This decides what happens if the host appears to have another owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Claim {
    /// A driver has just created the host. Any signs of an owner were inherited from a disk image, and are ignored.
    Created,
    /// The machine was installed there before, and gets new keys or settings.
    Installed,
    /// The host existed before the machine, and must not belong to another machine or to a cluster.
    Adopt,
    /// The user takes the host from its present owner, whose keys and store are set aside.
    TakeOver,
}

impl Claim {
    /// Returns `Created` if there is a `hostbox` program to install, and `Installed` otherwise. Only a new machine has
    /// a `hostbox` to install.
    pub(crate) fn by_programs(hostbox: Option<&Path>) -> Self {
        if hostbox.is_some() { Self::Created } else { Self::Installed }
    }
}

/// What an earlier installation has left on a host.
#[derive(Clone, Debug, Default)]
struct Installation {
    owner_id: String,
    /// Whether this storage path gave the host its machine id.
    was_adopted_here: bool,
    /// The CA that the engine trusts. It is empty if our engine is not installed.
    engine_ca: String,
    /// The machine of this storage path that has the engine's certificate.
    known_as: Option<String>,
    is_cluster_member: bool,
}

/// The reason why a host cannot be adopted as a new machine.
#[derive(Debug, PartialEq, Eq)]
enum Conflict {
    OtherMachine(String),
    ClusterMember,
    OtherStoragePath,
}

impl Installation {
    fn read(shell: &Shell, machine: &MachineDir) -> Result<Self, DriverError> {
        let mut found = Self {
            owner_id: owner_id(shell)?,
            is_cluster_member: shell
                .succeeds("test -d /var/lib/fleet/tls && systemctl is-enabled fleet.service")?,
            ..Self::default()
        };
        found.was_adopted_here = machine.store.join(ADOPTED).join(&found.owner_id).is_file();
        if shell.succeeds(&format!("test -e /etc/systemd/system/{UNIT}"))? || crate::our_image::is_on(shell)?
        {
            found.engine_ca = read_certificate(shell, "/etc/docker/ca.pem")?;
            found.known_as = holder_of(&read_certificate(shell, "/etc/docker/server.pem")?, machine);
        }
        Ok(found)
    }

    /// Returns the reason why the host is not free, or `None` if it is free.
    ///
    /// If the host's installation comes from an interrupted `create` of this machine, the host is free. Otherwise the
    /// host must not be a cluster member, and one of these conditions must hold:
    ///
    /// - The host has no engine of ours.
    /// - This storage path adopted the host, and has since removed its machine.
    fn conflict(&self, id: &str, name: &str, ca: &str) -> Option<Conflict> {
        let is_interrupted_create = self.owner_id == id || self.known_as.as_deref() == Some(name);
        if is_interrupted_create {
            return None;
        }
        if let Some(other) = &self.known_as {
            return Some(Conflict::OtherMachine(other.clone()));
        }
        if self.is_cluster_member {
            return Some(Conflict::ClusterMember);
        }
        if self.engine_ca.is_empty() {
            return None;
        }
        let has_unknown_owner = !self.owner_id.is_empty() && !self.was_adopted_here;
        (has_unknown_owner || self.engine_ca != ca.trim()).then_some(Conflict::OtherStoragePath)
    }
}

/// Checks that the machine may write to the host, and records it as the owner.
pub(crate) fn claim(shell: &Shell, session: &Session<'_>, claim: Claim) -> Result<(), DriverError> {
    match claim {
        Claim::Created => {}
        Claim::Installed => check_owner(shell, session.place)?,
        Claim::Adopt | Claim::TakeOver => adopt(shell, session, claim)?,
    }
    let id = session.place.id.simple().to_string();
    if claim != Claim::Created {
        let directory = session.place.store.join(ADOPTED);
        fs::create_dir_all(&directory).and_then(|()| fs::write(directory.join(&id), "")).map_err(
            |error| DriverError::failed(format!("could not write to {}", directory.display())).source(error),
        )?;
    }
    shell.write(OWNER_FILE, 0o644, format!("{id}\n").as_bytes())
}

/// Returns the id of the host's machine, or an empty string. Releases up to 0.4.0 recorded the id only in the
/// `fleet.service` of a cluster member.
fn owner_id(shell: &Shell) -> Result<String, DriverError> {
    let output = shell.root(&format!(
        "if test -e {OWNER_FILE}; then cat {OWNER_FILE}
        elif systemctl is-enabled fleet.service >/dev/null; then
            sed -n s/^Environment=FLEET_MACHINE_ID=//p /etc/systemd/system/fleet.service || true
        fi"
    ))?;
    // Take the last line, because login scripts may print first.
    let last = output.lines().last().unwrap_or_default();
    let is_id = last.len() == 32 && last.bytes().all(|byte| byte.is_ascii_hexdigit());
    Ok(if is_id { last.to_owned() } else { String::new() })
}

fn adopt(shell: &Shell, session: &Session<'_>, claim: Claim) -> Result<(), DriverError> {
    let machine = session.place;
    // Without a CA of our own, any installed engine is treated as belonging to another owner.
    let ca = fs::read_to_string(machine.dir.join("ca.pem")).unwrap_or_default();
    let found = Installation::read(shell, machine)?;
    let Some(conflict) =
        found.conflict(&machine.id.simple().to_string(), machine.name.as_str(), from_pem_start(&ca))
    else {
        return Ok(());
    };
    if claim == Claim::TakeOver {
        return set_aside(shell, session, found.is_cluster_member);
    }
    let share = "to use it as it is, copy the storage path of the workstation that created it";
    let (problem, advice) = match conflict {
        Conflict::OtherMachine(name) => (
            format!("is machine `{name}` already"),
            format!("to give that machine another name, use `rmachine rename {name} NAME`"),
        ),
        Conflict::ClusterMember => (
            "is a member of a cluster".into(),
            "to use that cluster, ask for a token, and run `rmachine cluster login`".into(),
        ),
        Conflict::OtherStoragePath => ("is a machine of another storage path".into(), share.into()),
    };
    Err(DriverError::check(format!("the host for `{}` {problem}; nothing was changed there", machine.name)).hint(format!(
        "{advice}\nhint: `--generic-take-over` takes the host from its present owner, and out of its cluster"
    )))
}

/// Fails if the host belongs to another machine or to a cluster. Changes nothing.
pub fn check_unclaimed(shell: &Shell, session: &Session<'_>) -> Result<(), DriverError> {
    adopt(shell, session, Claim::Adopt)
}

/// Fails if the host of an existing machine has since been installed as another machine.
pub fn check_owner(shell: &Shell, machine: &MachineDir) -> Result<(), DriverError> {
    if is_from_docker_machine(machine) {
        return Ok(());
    }
    let owner_id = owner_id(shell)?;
    if owner_id.is_empty() || owner_id == machine.id.simple().to_string() {
        return Ok(());
    }
    let name = &machine.name;
    Err(DriverError::failed(format!(
        "the host of `{name}` was taken over by another machine, and is left alone"
    ))
    .hint(format!("`rmachine ssh {name} hostname` shows its present name")))
}

/// Stops the former cluster's daemons, and backs up the files that the installation would replace. Containers, images
/// and volumes stay in place.
fn set_aside(shell: &Shell, session: &Session<'_>, is_cluster_member: bool) -> Result<(), DriverError> {
    let directory = shell.root("mktemp -d /var/lib/rmachine-former-$(date -u +%Y%m%d)-XXXXXX")?;
    session.observer.notice(Event::Warning(format!(
        "taking the host over; its former keys, and the store if it had one, are kept there in {directory}"
    )));
    shell.root(&format!(
        "for path in /etc/docker /etc/fleet /etc/fleet.env /etc/kv.env /var/lib/fleet/tls \
             /var/lib/kubernetes/private /var/lib/kubernetes/settings.json; do
            test ! -e $path || cp -a $path {directory}/ || exit
        done"
    ))?;
    if is_cluster_member {
        shell
            .root(&format!("test ! -e /var/lib/kubernetes/settings.json || PATH={BIN}:$PATH kubed remove"))?;
        shell.root(&format!(
            "systemctl disable --now fleet.service kv.service && rm -r /var/lib/fleet/tls && \
             {{ test ! -e /var/lib/kv || mv /var/lib/kv {directory}/; }}"
        ))?;
    }
    Ok(())
}

/// Searches the storage path of `machine` for the machine whose engine has this certificate, and returns its name.
fn holder_of(certificate: &str, machine: &MachineDir) -> Option<String> {
    let mut machines = fs::read_dir(machine.dir.parent()?).ok()?.flatten();
    let holder = machines.find(|entry| {
        fs::read_to_string(entry.path().join("server.pem")).is_ok_and(|text| text.trim() == certificate)
    })?;
    Some(holder.file_name().to_string_lossy().into_owned())
}

/// Returns the certificate in a file on the host, ignoring any output of login scripts. Returns an empty string if the
/// file is missing.
fn read_certificate(shell: &Shell, path: &str) -> Result<String, DriverError> {
    let output = shell.root(&format!("test ! -e {path} || cat {path}"))?;
    Ok(from_pem_start(&output).to_owned())
}

fn from_pem_start(text: &str) -> &str {
    text.find("-----BEGIN").map_or("", |start| &text[start..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_machine_gets_only_a_host_that_no_other_has() {
        for (owner_id, engine_ca, known_as, is_cluster_member, expected) in [
            ("", "", None, false, None),
            ("removed", "our CA", None, false, None),
            ("", "our CA", None, false, None),
            ("of a copy", "our CA", None, false, Some(Conflict::OtherStoragePath)),
            ("failed early", "", None, false, None),
            ("our id", "their CA", None, false, None),
            ("our id", "our CA", None, true, None),
            ("", "our CA", Some("new"), true, None),
            ("", "our CA", Some("old"), false, Some(Conflict::OtherMachine("old".into()))),
            ("", "their CA", None, false, Some(Conflict::OtherStoragePath)),
            ("their id", "their CA", None, true, Some(Conflict::ClusterMember)),
            ("of a copy", "our CA", None, true, Some(Conflict::ClusterMember)),
            ("", "", None, true, Some(Conflict::ClusterMember)),
        ] {
            let found = Installation {
                owner_id: owner_id.into(),
                was_adopted_here: owner_id == "removed",
                engine_ca: engine_ca.into(),
                known_as: known_as.map(str::to_owned),
                is_cluster_member,
            };
            assert_eq!(found.conflict("our id", "new", "our CA\n"), expected, "{found:?}");
        }
    }
}
