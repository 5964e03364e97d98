//! Makes the installer try the disk's config in memory, while the old system can still return.

use machine_core::driver::{DriverError, Session};
use machine_provision::{Shell, first_config, quote};
use takeover_core::Stage;

use crate::install::{DIRECTORY, allow_interruption};
use crate::record::Record;
use crate::step;

/// Fails if the first boot could not apply the config in [`DIRECTORY`], or if rmachine could not log in afterwards.
pub(crate) fn rehearse(shell: &Shell, record: &Record, session: &Session<'_>) -> Result<(), DriverError> {
    let has_users_config = first_config::has_users_config(session.place);
    if has_users_config {
        step(session, "trying the config in its memory");
    }
    // Downloads may outlast the watchdog's countdown. Once the disk is damaged, the watchdog must stay off.
    let feed = if record.stage < Stage::Writing { "echo >/dev/watchdog0" } else { ":" };
    let user = quote(&record.kept.user);
    let rehearsal =
        format!("hostos ignition rehearse --boot-disk \"$(readlink disk)\" --login {user} config.ign");
    // The files are named after the shell, because the rehearsal of an interrupted command may still be running.
    let output = shell.run(&format!(
        "cd {DIRECTORY} || exit; ({rehearsal} >log.$$ 2>&1; echo $? >code.$$) &
         until [ -s code.$$ ]; do {feed}; sleep 1; done; cat code.$$ log.$$; rm code.$$ log.$$"
    ))?;
    let (code, log) = output.split_once('\n').unwrap_or((&output, ""));
    let reason = match code {
        "0" => return Ok(()),
        "1" => {
            return Err(DriverError::check(
                "the server could not be used after its first boot with this config",
            )
            .evidence(log.lines().map(str::to_owned).collect())
            .hint("correct the config of `--ignition`"));
        }
        _ if !has_users_config => return Ok(()),
        // Releases up to 0.5.0 do not know the command.
        "2" => "this image cannot try the config before it erases the disk",
        "3" => log.lines().last().unwrap_or_default().trim_start_matches("warning: "),
        _ => "the rehearsal of the config was killed, perhaps for lack of memory",
    };
    allow_interruption(session, reason, "")
}
