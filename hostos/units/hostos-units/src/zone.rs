//! Reads the machine's time zone, and detects when it changes.

use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::LazyLock;

use nix::sys::inotify::{AddWatchFlags, InitFlags, Inotify};
use unit_file::Zone;

use crate::supervisor::Supervisor;

/// The zone in which `systemctl` and `journalctl` show and read times.
pub(crate) static LOCAL: LazyLock<Zone> = LazyLock::new(|| {
    let named = std::env::var("TZ").ok().and_then(|value| Zone::from_variable(&value));
    named.unwrap_or_else(|| read(Path::new("/etc")))
});

pub(crate) fn read(etc: &Path) -> Zone {
    Zone::from_tzif(&std::fs::read(etc.join("localtime")).unwrap_or_default())
}

pub(crate) fn timestamp(micros: u64) -> String {
    units_core::timestamp_in(micros, &LOCAL)
}

impl Supervisor {
    /// Recalculates the timers whenever the time zone changes.
    pub(crate) fn follow_zone(&mut self) -> std::io::Result<()> {
        let etc = self.units.host.options.config_dir.clone();
        std::fs::create_dir_all(&etc)?;
        let events = Inotify::init(InitFlags::IN_CLOEXEC | InitFlags::IN_NONBLOCK)?;
        let replaced = AddWatchFlags::IN_CREATE | AddWatchFlags::IN_MOVED_TO | AddWatchFlags::IN_DELETE;
        events.add_watch(&etc, replaced | AddWatchFlags::IN_CLOSE_WRITE)?;
        let mut known = read(&etc);
        self.watch(OwnedFd::from(events), move |supervisor, events| {
            let _ = nix::unistd::read(events, &mut [0; 4096]);
            let zone = read(&etc);
            if zone != known {
                known = zone;
                supervisor.units.rearm_timers();
            }
        })
    }
}
