//! Writes messages to the journal, and copies warnings to the console.

use std::path::PathBuf;

use units_core::config::exec::LogRate;
use units_core::{Moment, Options};

use crate::clock::wall_clock;
use crate::console::Consoles;
use crate::journal::{Entry, RateLimit, Settings, Transport, Writer};

pub(crate) struct Log {
    pub(crate) journal: Writer,
    console: Option<PathBuf>,
    /// The kernel's consoles, which receive the output of units with `journal+console`. They are used only by PID 1,
    /// and only if `console` is not set.
    kernel_consoles: Option<Consoles>,
    /// The time of the next sync of the journal.
    sync_at: Option<Moment>,
    rate_limit: RateLimit,
    /// The warnings last reported about `journald.conf`.
    warnings: Vec<String>,
}

impl Log {
    pub(crate) fn open(options: &Options) -> Self {
        let journal = Writer::open(options.journal_dir.as_deref(), options.journal_max);
        let mut log = Self {
            journal,
            console: options.console.clone(),
            kernel_consoles: (options.pid1 && options.console.is_none())
                .then(|| Consoles::below("/".as_ref())),
            sync_at: None,
            rate_limit: RateLimit::default(),
            warnings: Vec::new(),
        };
        log.configure(options);
        log
    }

    /// Applies `journald.conf`.
    pub(crate) fn configure(&mut self, options: &Options) {
        let (settings, warnings) = Settings::read(options);
        self.rate_limit.default = settings.rate();
        self.journal.configure(settings);
        if warnings != self.warnings {
            warnings.iter().for_each(|warning| self.write(4, "", warning));
            self.warnings = warnings;
        }
    }

    pub(crate) fn set_rate(&mut self, unit: &str, rate: LogRate) {
        match (rate.interval, rate.burst) {
            (None, None) => self.rate_limit.overrides.remove(unit),
            own => self.rate_limit.overrides.insert(unit.to_owned(), own),
        };
    }

    /// Ends the expired rate-limit intervals, and logs how many messages were dropped in them.
    pub(crate) fn report_dropped(&mut self, now: Moment) {
        for (unit, count) in self.rate_limit.expire(now) {
            self.write(
                4,
                &unit,
                &format!("Suppressed {count} messages; raise LogRateLimitBurst= to keep them."),
            );
        }
    }

    /// Returns the time of the next sync or report of dropped messages.
    pub(crate) fn next_deadline(&self) -> Option<Moment> {
        self.sync_at.into_iter().chain(self.rate_limit.next_report()).min()
    }

    /// Logs a message from the supervisor. `unit` is empty if the message is not about a unit.
    pub(crate) fn write(&mut self, priority: u8, unit: &str, message: &str) {
        let message =
            if message.starts_with(unit) { message.to_owned() } else { format!("{unit}: {message}") };
        tracing::debug!(unit, priority, message, "journal");
        if priority <= 4 {
            self.to_console("units", &message);
        }
        self.append(Transport::Supervisor, std::process::id(), unit, "units", priority, &message);
    }

    /// Appends an entry with the current time.
    pub(crate) fn append(
        &mut self,
        transport: Transport,
        pid: u32,
        unit: &str,
        identifier: &str,
        priority: u8,
        message: &str,
    ) {
        self.store(&Entry {
            realtime: wall_clock(),
            monotonic: crate::clock::now().0,
            priority,
            transport,
            pid,
            unit: unit.to_owned(),
            identifier: identifier.to_owned(),
            message: message.to_owned(),
            fields: Vec::new(),
        });
    }

    /// Appends an entry from a datagram of journald's native protocol.
    pub(crate) fn append_native(&mut self, pid: u32, unit: String, datagram: &[u8]) {
        let mut fields = crate::journal::native::parse(datagram);
        let mut take = |name: &str| Some(fields.remove(fields.iter().position(|field| field.0 == name)?).1);
        let Some(message) = take("MESSAGE") else { return };
        let priority = take("PRIORITY").and_then(|text| text.parse::<u8>().ok()).filter(|level| *level < 8);
        let identifier = take("SYSLOG_IDENTIFIER").unwrap_or_else(|| "unknown".into());
        self.store(&Entry {
            realtime: wall_clock(),
            monotonic: crate::clock::now().0,
            priority: priority.unwrap_or(6),
            transport: Transport::Native,
            pid,
            unit,
            identifier,
            message,
            fields,
        });
    }

    fn store(&mut self, entry: &Entry) {
        let is_kept = entry.transport == Transport::Supervisor
            || self.rate_limit.admit(&entry.unit, entry.priority, Moment(entry.monotonic));
        if is_kept {
            self.journal.append(entry);
        }
    }

    /// Syncs the journal if a sync is due. If there are unsynced records and no sync is scheduled, schedules a sync.
    pub(crate) fn sync_if_due(&mut self) {
        let now = crate::clock::now();
        if self.sync_at.take_if(|at| *at <= now).is_some() {
            self.journal.sync();
        }
        if self.journal.is_dirty() && self.sync_at.is_none() {
            self.sync_at = Some(now.after(self.journal.sync_after()));
        }
    }

    /// Prints a line on the console for a unit with `journal+console`.
    pub(crate) fn show_output(&mut self, identifier: &str, message: &str) {
        match &mut self.kernel_consoles {
            Some(consoles) => consoles.write(format!("{identifier}: {message}\r\n")),
            None => self.to_console(identifier, message),
        }
    }

    fn to_console(&self, identifier: &str, message: &str) {
        use std::io::Write as _;
        let Some(path) = &self.console else { return };
        if let Ok(mut console) = std::fs::OpenOptions::new().write(true).open(path) {
            let _ = console.write_all(format!("{identifier}: {message}\r\n").as_bytes());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::time::Duration;

    use super::*;

    #[test]
    fn on_a_machine_output_reaches_every_console_and_warnings_do_not() {
        let root = tempfile::tempdir().unwrap();
        let at = |path: &str| root.path().join(path);
        for (path, text) in
            [("sys/class/tty/console/active", "tty0 gone ttyS0\n"), ("dev/tty0", ""), ("dev/ttyS0", "")]
        {
            fs::create_dir_all(at(path).parent().unwrap()).unwrap();
            fs::write(at(path), text).unwrap();
        }
        let mut options = Options::below(root.path());
        options.pid1 = true;
        let mut log = Log::open(&options);
        *log.kernel_consoles.as_mut().expect("PID 1 has consoles") = Consoles::below(root.path());
        log.write(3, "app.service", "failed");
        log.show_output("app", "hello");
        for console in ["dev/tty0", "dev/ttyS0"] {
            test_kit::eventually(console, Duration::from_secs(10), || {
                fs::read(at(console)).unwrap() == b"app: hello\r\n"
            });
        }
    }
}
