//! Starts and stops the store and the scheduler on a running machine, over ssh.

use machine_control::failure::Failure;
use machine_control::ignition::MEMBER_CONFIG;
use machine_control::machine::Machine;
use machine_control::ssh::shell;
use machine_provision::{install_member_units, write_member_files};

/// Lets the machine's administrators read a new key, as our image does at each boot. `etcdctl` needs it.
pub(crate) const SHARE_KEY: &str =
    "if test -g /var/lib/fleet/tls; then chmod g+r /var/lib/fleet/tls/key.pem; fi";

pub(crate) fn run_as_root(machine: &Machine, command: &str) -> Result<(), Failure> {
    Ok(shell(machine)?.root(command).map(drop)?)
}

/// Writes the cluster's part of the config to the machine and starts its daemons. The command `before` prepares the data
/// directory, and `after` may add settings.
pub(crate) fn start(machine: &Machine, before: &str, after: &str) -> Result<(), Failure> {
    let config = machine_store::read(&machine.place.dir.join(MEMBER_CONFIG))?;
    let shell = shell(machine)?;
    if machine.driver.has_own_ssh() {
        install_member_units(&shell, &machine.place)?;
    }
    shell.root(before)?;
    write_member_files(&shell, &config)?;
    let units = "kv.service fleet.service";
    shell.root(&format!(
        "{after} && {SHARE_KEY} && sync && systemctl enable {units} && systemctl restart {units}"
    ))?;
    Ok(())
}

/// Makes room for an empty store. If the machine has one, which may be a cluster's last copy, returns where that is now.
pub(crate) fn set_store_aside(machine: &Machine) -> Result<Option<String>, Failure> {
    // A new host does not have the unit yet.
    let script = r#"systemctl stop kv.service >/dev/null
        test -n "$(ls -A /var/lib/kv)" || exit 0
        kept=$(mktemp -d /var/lib/rmachine-former-$(date -u +%Y%m%d)-XXXXXX) && mv /var/lib/kv $kept/ && echo $kept"#;
    let output = shell(machine)?.root(script)?;
    Ok(output.lines().find(|line| line.starts_with("/var/lib/rmachine-former-")).map(str::to_owned))
}

/// Stops the daemons of a former member and deletes its keys, or warns.
pub fn stop(machine: &Machine) {
    let command = "systemctl disable --now fleet.service kv.service && rm -rf /var/lib/fleet/tls";
    if let Err(failure) = run_as_root(machine, command) {
        eprintln!("warning: the daemons of `{}` may still run: {}", machine.record.name, failure.message);
    }
}
