//! Ends the access that a machine and its cluster have to each other once the machine is no longer a member.
//!
//! Such a machine no longer learns of removed users, so it must not keep the administrators' ssh keys.

use machine_control::context::Context;
use machine_control::failure::{self, Failure};
use machine_control::machine::Machine;
use machine_control::ssh;
use machine_core::quorum::Quorum;
use machine_provision::quote;
use machine_ssh::LoginKey;
use machine_types::MachineName;

use crate::roster::records;
use crate::rotation::authorized_keys::{self, is_of_user};
use crate::users::recovery_key;

/// Removes the ssh keys of the cluster's administrators, except the key with which this workstation still has to finish
/// the departure. Failures are printed as warnings.
pub(crate) fn revoke_other_logins(machine: &Machine) {
    let revoke = || {
        let own = match LoginKey::parse(&ssh::target(machine)?.private_key) {
            Ok(LoginKey::Open(key)) => Some(key.public_key().to_string()),
            // A user's key has no passphrase, and is not in an agent.
            _ => None,
        };
        authorized_keys::edit(&ssh::shell(machine)?, |lines| without_other_users(lines, own.as_deref()))
    };
    failure::warn(revoke().map_err(|failure| still_admits(machine, failure)));
}

fn without_other_users(lines: &[String], own: Option<&str>) -> Vec<String> {
    let own = own.and_then(|key| key.split(' ').nth(1));
    let stays = |line: &&String| !is_of_user(line) || line.split(' ').any(|word| Some(word) == own);
    lines.iter().filter(stays).cloned().collect()
}

/// Removes this administrator's own ssh key from a former member that goes back to the workstation that created it.
/// Call this last. The key stays if the creator's keys are gone, because it may then be the only way in.
pub fn give_up_login(context: &Context, machine: &Machine) {
    let has_creator =
        machine.capabilities().cached_from.is_some_and(|it| !recovery_key::was_used(context, &it))
            && records::stored_entry(&machine.place.dir).is_some_and(|entry| !entry.is_disowned);
    if !has_creator {
        return;
    }
    // `daemons::stop` has already warned of a machine that does not answer.
    let Ok(shell) = ssh::shell(machine) else { return };
    let Ok(mut files) = authorized_keys::read(&shell) else { return };
    let is_key = |line: &&String| !line.trim().is_empty() && !line.trim().starts_with('#');
    let has_other_key = files.values().flatten().filter(is_key).any(|line| !is_of_user(line));
    files.retain(|_, lines| lines.iter().any(|line| is_of_user(line)));
    if files.is_empty() || !has_other_key {
        return;
    }
    // One command changes all files, since no login follows it. Its success may close the connection.
    let paths = Vec::from_iter(files.keys().map(|path| quote(path))).join(" ");
    if let Err(error) = shell.root(&format!("sed -i '/ rmachine-user=[^ ]*$/d' {paths} && sync"))
        && ssh::shell(machine).and_then(|shell| authorized_keys::read(&shell)).is_ok()
    {
        failure::warn(Err(still_admits(machine, error.into())));
    }
}

fn still_admits(machine: &Machine, failure: Failure) -> Failure {
    failure.within(&format!("`{}` may still let the cluster's administrators log in", machine.record.name))
}

/// Says what the disks of the `leaving` managers hold, and which command makes that worthless. `quorum` is the
/// cluster's before they leave. Returns `None` if only workers leave.
pub fn disclosure(quorum: &Quorum, leaving: &[MachineName]) -> Option<String> {
    let managers = |serves: bool| {
        let voters = quorum.voters.iter().filter(|voter| voter.serves == serves);
        let names = voters.filter_map(|voter| voter.machine.as_ref()).filter(|name| leaving.contains(name));
        Vec::from_iter(names.map(|name| format!("`{name}`"))).join(", ")
    };
    let rotate = format!("`rmachine cluster rotate --cluster {}`", quorum.cluster);
    let dead = managers(false);
    if !dead.is_empty() {
        return Some(format!(
            "warning: the disk of a manager that does not answer ({dead}) keeps the key of the cluster's CA, which gives root \
             on every machine, and the store with its secrets, Kubernetes' keys and the backup bucket's access key\n\
             hint: unless that disk is destroyed, run {rotate} after the removal"
        ));
    }
    let running = managers(true);
    (!running.is_empty()).then(|| {
        format!("hint: a manager ({running}) could have copied the key of the cluster's CA; if you distrust it, run {rotate}")
    })
}

#[cfg(test)]
mod tests {
    use machine_core::quorum::Voter;

    use super::*;

    #[test]
    fn only_the_keys_of_other_administrators_go() {
        let lines = [
            "ssh-ed25519 CREATOR rmachine web",
            "expiry-time=\"20300101\" ssh-ed25519 OWN 01 rmachine-user=ann",
            "expiry-time=\"20300101\" ssh-ed25519 OWN2 02 rmachine-user=bob",
            "# expired: 03 rmachine-user=kim",
        ]
        .map(String::from);
        assert_eq!(without_other_users(&lines, Some("ssh-ed25519 OWN comment")), lines[..2]);
        assert_eq!(without_other_users(&lines, None), lines[..1]);
    }

    #[test]
    fn the_removal_of_a_manager_names_the_rotation() {
        let name = |text: &str| text.parse::<MachineName>().unwrap();
        let voters = [("a", true), ("b", true), ("c", false)]
            .map(|(it, serves)| Voter { machine: Some(name(it)), serves });
        let quorum = Quorum { cluster: name("prod"), voters: voters.into() };
        let text = |leaving: &str| disclosure(&quorum, &[name(leaving)]);
        assert_eq!(text("worker"), None);
        for (leaving, start) in [
            ("b", "hint: a manager (`b`)"),
            ("c", "warning: the disk of a manager that does not answer (`c`)"),
        ] {
            let text = text(leaving).unwrap();
            assert!(
                text.starts_with(start) && text.contains("`rmachine cluster rotate --cluster prod`"),
                "{text}"
            );
        }
    }
}
