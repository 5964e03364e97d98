//! Removes the units of `systemd-run` once they have ended.

use std::fs;

use unit_file::UnitFile;
use units_api::TRANSIENT_KEY;

use crate::supervisor::Supervisor;

impl Supervisor {
    /// Unloads each transient unit that has stopped since the last call, and deletes its file. A unit stays if it has a
    /// pending job, or if its `X-RemoveWhen=` does not list its state.
    pub(crate) fn remove_transient_units(&mut self) {
        for name in std::mem::take(&mut self.units.host.stopped) {
            let path = self.units.host.options.transient_dir.join(&name);
            let file = fs::read_to_string(&path).ok().and_then(|text| UnitFile::parse(&text).ok());
            let Some(states) = file.as_ref().and_then(|file| file.last("Unit", TRANSIENT_KEY)) else {
                continue;
            };
            let has_ended = self.state(&name).is_some_and(|state| {
                state.job.is_empty() && states.split(' ').any(|wanted| wanted == state.active)
            });
            if let Ok(name) = name.parse()
                && has_ended
                && fs::remove_file(&path).is_ok()
            {
                self.units.file_removed(&name);
            }
        }
    }
}
