//! Starts and stops the store and the scheduler on a running machine, over ssh.

use fleet_join::{MemberRole, canonical_pem};
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_control::ssh::shell;
use machine_provision::{Shell, install_member_units, runs_our_image};

/// The command that makes a newly installed member key readable by the machine's administrators, who need the key to
/// run `etcdctl`. Our image does the same at each boot.
pub(crate) const SHARE_KEY: &str = "if grep -qsx ID=rmachine /etc/os-release; then \
     chgrp core /var/lib/fleet/tls /var/lib/fleet/tls/key.pem && chmod g+rxs /var/lib/fleet/tls; fi && \
     if test -g /var/lib/fleet/tls; then chmod g+r /var/lib/fleet/tls/key.pem; fi";
/// The file on a former member that has its cluster's CA certificate, and so says whose backups the machine has.
const FORMER_CA: &str = "/var/lib/fleet/former-ca.pem";

pub(crate) fn run_as_root(machine: &Machine, command: &str) -> Result<(), Failure> {
    Ok(shell(machine)?.root(command).map(drop)?)
}

/// Installs our image's units on a host that runs its own operating system.
pub(crate) fn install_units(machine: &Machine, shell: &Shell) -> Result<(), Failure> {
    if machine.driver.has_own_ssh() && !runs_our_image(&machine.place) {
        install_member_units(shell, &machine.place)?;
    }
    Ok(())
}

/// Starts the daemons of a role, now and at every boot.
pub(crate) fn start(machine: &Machine, role: MemberRole) -> Result<(), Failure> {
    let command = match role {
        MemberRole::Manager => {
            "systemctl enable kv.service fleet.service && sync && systemctl restart kv.service fleet.service"
        }
        // Remove `/var/lib/kv`, because both fleetd and rmachine treat a machine with that directory as a manager.
        MemberRole::Worker => {
            "systemctl disable --now kv.service && { test ! -d /var/lib/kv || rmdir /var/lib/kv; } && \
             systemctl enable fleet.service && sync && systemctl restart fleet.service"
        }
    };
    run_as_root(machine, command)
}

/// Moves a machine's existing store and backups aside, since they may be a cluster's last copy. Returns their new
/// location, if there were any. The backups stay if the machine was a member under the CA `returns_to`, in PEM.
pub(crate) fn set_store_aside(
    machine: &Machine,
    returns_to: Option<&str>,
) -> Result<Option<String>, Failure> {
    let shell = shell(machine)?;
    let former = shell.root(&format!("cat /var/lib/fleet/tls/ca.pem {FORMER_CA} 2> /dev/null || true"))?;
    let is_return =
        returns_to.and_then(|ca| canonical_pem(ca).ok()).is_some_and(|ca| former.contains(ca.trim()));
    let backups = if is_return { "" } else { backup_core::DIRECTORY };
    // A new host does not have the unit yet.
    let script = format!(
        r#"systemctl stop kv.service >/dev/null; rm -f {FORMER_CA}
        found=$(for dir in /var/lib/kv /var/lib/kv-restore {backups}; do test -z "$(ls -A $dir)" || echo $dir; done)
        test -n "$found" || exit 0
        kept=$(mktemp -d /var/lib/rmachine-former-$(date -u +%Y%m%d)-XXXXXX) && mv $found $kept/ && echo $kept"#
    );
    let output = shell.root(&script)?;
    Ok(output.lines().find(|line| line.starts_with("/var/lib/rmachine-former-")).map(str::to_owned))
}

/// Stops a machine's daemons, and keeps them from starting at boot.
pub(crate) fn disable(machine: &Machine) -> Result<(), Failure> {
    run_as_root(machine, "systemctl disable --now fleet.service kv.service")
}

/// Stops the daemons of a former member and deletes its keys. Failures are printed as warnings.
pub fn stop(machine: &Machine) {
    let delete = format!("mv /var/lib/fleet/tls/ca.pem {FORMER_CA} 2> /dev/null; rm -rf /var/lib/fleet/tls");
    if let Err(failure) = disable(machine).and_then(|()| run_as_root(machine, &delete)) {
        eprintln!("warning: the daemons of `{}` may still run: {}", machine.record.name, failure.message);
    }
}
