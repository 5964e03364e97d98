//! Replaces the daemons on a host, and restores the old daemons if the new ones do not start.
//!
//! The new program is delivered together with its installer. [`upgrade`] runs the installer over ssh, and in a cluster
//! the host's fleetd runs it when the host's turn has come. The old program is kept as `hostbox.previous` until the new
//! program runs, so an interrupted installer can be run again.

use std::path::Path;

use machine_core::driver::{DriverError, Session};

use crate::Shell;
use crate::install::{BIN, LINK_PROGRAMS, UNIT, copy_program, digest_of};

/// The directory with the delivered program and its installer. fleetd's module `upgrade::daemons` looks there.
const DELIVERED: &str = "/opt/rmachine/next";
/// The installer's exit code if the host runs its old daemons.
const KEPT_OLD: &str = "3";

/// Returns whether rmachine has installed its daemons on the host.
#[must_use]
pub fn has_daemons(shell: &Shell) -> bool {
    shell.root(&format!("test -x {BIN}/hostbox")).is_ok()
}

/// Returns the SHA-256 of the host's `hostbox` in hex, and whether the upgrade that installed this program is still
/// unfinished.
pub fn installed_daemons(shell: &Shell) -> Result<(String, bool), DriverError> {
    let output = shell.root(&format!("cd {BIN} && sha256sum hostbox && ls"))?;
    let digest = output.split_whitespace().next().unwrap_or_default();
    Ok((digest.to_owned(), output.lines().any(|file| file == "hostbox.previous")))
}

/// Copies `hostbox` and its installer to the host, and leaves the running daemons alone. Returns what the new fleetd
/// prints as its version, which is empty if the program does not run there.
pub fn deliver_daemons(shell: &Shell, hostbox: &Path, session: &Session<'_>) -> Result<String, DriverError> {
    copy_program(shell, hostbox, DELIVERED, session)?;
    shell.write(&format!("{DELIVERED}/install"), 0o644, installer().as_bytes())?;
    shell.root(&format!(
        "cd {DELIVERED} && rm -f code log && ln -sf hostbox fleetd && sync && {{ ./fleetd --version || true; }}"
    ))
}

/// Installs `hostbox` and restarts the daemons that are enabled. Returns `false` if the host has it already.
pub fn upgrade(shell: &Shell, hostbox: &Path, session: &Session<'_>) -> Result<bool, DriverError> {
    let (digest, _) = digest_of(hostbox)?;
    if installed_daemons(shell)? == (digest.clone(), false) {
        return Ok(false);
    }
    deliver_daemons(shell, hostbox, session)?;
    let output = shell.root(&format!("sh {DELIVERED}/install {digest} 2>&1; echo $?"))?;
    match output.rsplit_once('\n').unwrap_or(("", &output)) {
        (_, "0") => Ok(true),
        (log, KEPT_OLD) => Err(DriverError::failed(format!("the host runs its old daemons again: {log}"))),
        (log, _) => {
            Err(DriverError::failed(format!("neither the new daemons nor the old ones start: {log}")))
        }
    }
}

/// Returns the installer, whose argument is the digest of the new program. It restarts only our own units, because the
/// host may have others with the same names.
fn installer() -> String {
    format!(
        r#"cd {BIN} || exit
digest=$1
is_new() {{ test -e $1 && sha256sum $1 | grep -q "^$digest "; }}
restart() {{
    {LINK_PROGRAMS} || {{ echo "the program does not list the daemons"; return 1; }}
    for unit in {UNIT} kv.service fleet.service kubernetes.service; do
        grep -qs -e {BIN}/ -e kubed /etc/systemd/system/$unit && systemctl is-enabled $unit > /dev/null || continue
        systemctl restart $unit && systemctl is-active $unit > /dev/null || {{ echo "$unit does not start"; return 1; }}
    done
}}
if is_new {DELIVERED}/hostbox; then
    {{ test -e hostbox.previous || ln hostbox hostbox.previous; }} && mv -f {DELIVERED}/hostbox hostbox
fi
if ! is_new hostbox; then
    echo "the new program is not in place"
elif restart; then
    sync && rm -f hostbox.previous
    exit
fi
test ! -e hostbox.previous || test hostbox -ef hostbox.previous || mv -f hostbox.previous hostbox || exit
rm -f hostbox.previous
restart && exit {KEPT_OLD}
exit 1
"#
    )
}
