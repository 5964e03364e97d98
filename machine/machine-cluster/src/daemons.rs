//! Gives a running machine its request to join, and stops the daemons of a former member, over ssh.

use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_control::ssh::shell;
use machine_provision::{Shell, install_member_units, runs_our_image};
use swarm_node::joining::delivery::{FORMER_CA, SET_ASIDE};
use swarm_node::joining::{REQUEST_FILE, Request};

use crate::former_members;

/// The command that makes a newly installed member key readable by the machine's administrators, who need the key to
/// run `etcdctl`. Our image does the same at each boot.
pub(crate) const SHARE_KEY: &str = "if grep -qsx ID=rmachine /etc/os-release; then \
     chgrp core /var/lib/fleet/tls /var/lib/fleet/tls/key.pem && chmod g+rxs /var/lib/fleet/tls; fi && \
     if test -g /var/lib/fleet/tls; then chmod g+r /var/lib/fleet/tls/key.pem; fi";
const JOIN: &str = "PATH=/opt/rmachine/bin:$PATH fleetd --join";
const KEYS: &str = "/var/lib/fleet/tls";
/// The command that discards the free blocks of a computer's boot disk, where older releases have left copies of the
/// keys. Not every disk can do that.
const TRIM: &str =
    "{ test ! -e /run/hostos/boot-disk || { sync; timeout 20 fstrim /var 2> /dev/null; true; }; }";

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

/// Stops the daemons of a former member, overwrites its keys, and removes the ssh keys of the cluster's other
/// administrators. Failures are printed as warnings.
pub fn stop(machine: &Machine) {
    let name = &machine.record.name;
    let erase = format!(
        "mv {KEYS}/ca.pem {FORMER_CA} 2> /dev/null; {} && {TRIM}",
        erasure(&format!("{KEYS}/* {REQUEST_FILE}"), &format!("{KEYS} {REQUEST_FILE}"))
    );
    if let Err(failure) = disable(machine) {
        eprintln!("warning: the daemons of `{name}` may still run: {}", failure.message);
        return;
    }
    if let Err(failure) = run_as_root(machine, &erase) {
        eprintln!("warning: the disk of `{name}` may still have the cluster's keys: {}", failure.message);
    }
    former_members::revoke_other_logins(machine);
}

/// Returns a command that overwrites `files` in place, and then deletes `paths` even if that has failed. It does not
/// rely on fleetd, which may be of any release.
fn erasure(files: &str, paths: &str) -> String {
    format!(
        "failed=0; for file in {files}; do test -f \"$file\" && test ! -L \"$file\" || continue; \
         dd if=/dev/zero of=\"$file\" bs=4096 count=$(($(wc -c < \"$file\") / 4096 + 1)) conv=notrunc 2> /dev/null || failed=1; \
         done; sync; rm -rf {paths} && test $failed = 0"
    )
}

#[test]
fn keys_are_overwritten_before_they_are_deleted() {
    let root = tempfile::tempdir().unwrap();
    let path = |name: &str| root.path().join(name);
    std::fs::create_dir(path("tls")).unwrap();
    std::fs::write(path("tls/key"), "k".repeat(5000)).unwrap();
    std::fs::hard_link(path("tls/key"), path("blocks")).unwrap();
    let mut shell = std::process::Command::new("sh");
    // The test does not wait for all disks of its host.
    let script = format!("sync() {{ :; }}; {}", erasure("tls/* missing", "tls missing"));
    assert!(shell.args(["-c", &script]).current_dir(root.path()).status().unwrap().success());
    assert!(!path("tls").exists());
    assert_eq!(std::fs::read(path("blocks")).unwrap(), [0; 8192]);
}
