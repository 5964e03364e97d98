//! Gives a running machine its request to join, and stops the daemons of a former member, over ssh.

use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_control::ssh::shell;
use machine_provision::{Shell, install_member_units, runs_our_image};
use swarm_node::joining::delivery::{FORMER_CA, SET_ASIDE};
use swarm_node::joining::{REQUEST_FILE, Request};

/// The command that makes a newly installed member key readable by the machine's administrators, who need the key to
/// run `etcdctl`. Our image does the same at each boot.
pub(crate) const SHARE_KEY: &str = "if grep -qsx ID=rmachine /etc/os-release; then \
     chgrp core /var/lib/fleet/tls /var/lib/fleet/tls/key.pem && chmod g+rxs /var/lib/fleet/tls; fi && \
     if test -g /var/lib/fleet/tls; then chmod g+r /var/lib/fleet/tls/key.pem; fi";
const JOIN: &str = "PATH=/opt/rmachine/bin:$PATH fleetd --join";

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

/// Takes back a machine's request to join, if it has one. Returns false if its fleetd is too old for such requests.
pub(crate) fn withdraw_request(shell: &Shell) -> Result<bool, Failure> {
    // A command line that a program does not understand makes it exit with 2.
    let output = shell.root(&format!("{JOIN} withdraw || {{ test $? = 2 && echo too-old; }}"))?;
    Ok(!output.ends_with("too-old"))
}

/// Gives a machine its request to join, which it performs by itself. Returns the directory to which the machine has
/// moved its former store, if it had one.
pub(crate) fn deliver_request(shell: &Shell, request: &Request) -> Result<Option<String>, Failure> {
    let output = shell.root_with(&format!("{JOIN} receive"), request.to_json().as_bytes())?;
    tracing::debug!(target: "step", "request delivered");
    Ok(output.lines().find(|line| line.starts_with(SET_ASIDE)).map(str::to_owned))
}

/// Stops a machine's daemons, and keeps them from starting at boot.
pub(crate) fn disable(machine: &Machine) -> Result<(), Failure> {
    run_as_root(machine, "systemctl disable --now fleet.service kv.service")
}

/// Stops the daemons of a former member and deletes its keys. Failures are printed as warnings.
pub fn stop(machine: &Machine) {
    let delete = format!(
        "mv /var/lib/fleet/tls/ca.pem {FORMER_CA} 2> /dev/null; rm -rf /var/lib/fleet/tls {REQUEST_FILE}"
    );
    if let Err(failure) = disable(machine).and_then(|()| run_as_root(machine, &delete)) {
        eprintln!("warning: the daemons of `{}` may still run: {}", machine.record.name, failure.message);
    }
}
