//! The installer mode of a boot. It uses no disk, starts only the ssh server, and answers workstations that
//! [search](crate::searches) for installers.

use hostos_hardware::cards;

use crate::system::COMMAND_LINE;

/// Whether this boot is the installer.
pub(crate) fn is_running() -> bool {
    install_api::is_installer(&COMMAND_LINE)
}

/// Whether this installer was started from another Linux system, which will boot again after a restart.
pub(crate) fn replaces_a_system() -> bool {
    is_running() && hostos_stage1::watchdog::trial_seconds().is_some()
}

/// Returns the installer's banner for the consoles.
pub(crate) fn banner() -> String {
    let flags = if replaces_a_system() { "--hostos" } else { "-d metal" };
    let mut lines = vec![format!("This is the installer. It waits for `rmachine create {flags}`.")];
    lines.extend(cards::all().iter().map(|card| format!("{}: MAC {}", card.name, card.mac)));
    lines.join("\n")
}
