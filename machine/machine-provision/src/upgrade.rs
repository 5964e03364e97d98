//! Replaces the daemons on a host, and restores the old daemons if the new ones do not start.
//!
//! The old program is kept as `hostbox.previous` until the new program runs, so an interrupted upgrade can be repeated.

use std::path::Path;

use machine_core::driver::{DriverError, Event, Session};

use crate::Shell;
use crate::install::{BIN, UNIT, copy_program, link_programs};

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

/// Installs `hostbox` and restarts the daemons that are enabled. Returns `false` if the host has it already.
pub fn upgrade(shell: &Shell, hostbox: &Path, session: &Session<'_>) -> Result<bool, DriverError> {
    let keep = format!(
        "cd {BIN} && if test -e hostbox.previous; then echo resumed; else ln hostbox hostbox.previous; fi"
    );
    let is_resumed = shell.root(&keep)? == "resumed";
    let is_new = copy_program(shell, hostbox, session)? || is_resumed;
    if is_new && let Err(error) = restart(shell) {
        session.observer.notice(Event::Step("the new daemons do not start; changing back".into()));
        shell.root(&format!(
            "cd {BIN} && {{ test hostbox -ef hostbox.previous || mv -f hostbox.previous hostbox; }}"
        ))?;
        restart(shell)?;
        return Err(DriverError::failed("the host runs its old daemons again").source(error));
    }
    shell.root(&format!("sync && rm -f {BIN}/hostbox.previous"))?;
    Ok(is_new)
}

fn restart(shell: &Shell) -> Result<(), DriverError> {
    link_programs(shell)?;
    // The host may have units of its own with these names.
    let script = format!(
        "for unit in {UNIT} kv.service fleet.service kubernetes.service; do
            grep -qs -e {BIN}/ -e kubed /etc/systemd/system/$unit && systemctl is-enabled $unit || continue
            systemctl restart $unit && systemctl is-active $unit || exit
        done"
    );
    shell.root(&script).map(drop)
}
