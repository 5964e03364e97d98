//! Reads `journald.conf`, which limits the size of the journal and the rate at which a unit may write to it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use unit_file::{TimeSpan, UnitFile, parse_size, parse_span};
use units_core::Options;

use super::rate_limit::Rate;

/// The default size limit of an in-memory journal. A small or full disk never reduces a journal's limit below this
/// value either, although the configuration may set a lower limit.
const SMALL: u64 = 64 << 20;

/// The settings from `journald.conf` and its drop-ins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Settings {
    max_use: Option<u64>,
    runtime_max_use: Option<u64>,
    keep_free: Option<u64>,
    interval: Option<Duration>,
    burst: Option<u32>,
}

/// The space on the journal's filesystem, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Space {
    total: u64,
    /// The free space plus the space that the journal already uses.
    available: u64,
    in_memory: bool,
}

impl Space {
    pub(super) fn of(dir: &Path, used: u64) -> Self {
        use nix::sys::statfs::{TMPFS_MAGIC, statfs};
        let Ok(status) = statfs(dir) else { return Self::default() };
        let block = status.block_size().unsigned_abs();
        Self {
            total: status.blocks().saturating_mul(block),
            available: status.blocks_available().saturating_mul(block).saturating_add(used),
            in_memory: status.filesystem_type() == TMPFS_MAGIC,
        }
    }
}

impl Settings {
    /// Reads the settings. Also returns a warning for each line that has no effect.
    pub(crate) fn read(options: &Options) -> (Self, Vec<String>) {
        let mut settings = Self::default();
        let mut warnings = Vec::new();
        for path in files(options) {
            let problems = match text_input::read(&path) {
                Ok(text) => settings.add(&text),
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
                Err(error) => vec![format!(" {error}")],
            };
            warnings.extend(problems.iter().map(|problem| format!("{}:{problem}, ignoring", path.display())));
        }
        (settings, warnings)
    }

    fn add(&mut self, text: &str) -> Vec<String> {
        let file = match UnitFile::parse(text) {
            Ok(file) => file,
            Err(error) => return vec![format!(" {error}")],
        };
        let mut problems: Vec<_> =
            file.problems.iter().map(|problem| format!("{}: {}", problem.line, problem.message)).collect();
        for unit_file::Assignment { section, key, value, line, .. } in &file.assignments {
            let is_valid = match (section.as_str(), key.as_str()) {
                ("Journal", "SystemMaxUse") => set(&mut self.max_use, value, parse_size),
                ("Journal", "RuntimeMaxUse") => set(&mut self.runtime_max_use, value, parse_size),
                ("Journal", "SystemKeepFree") => set(&mut self.keep_free, value, parse_size),
                ("Journal", "RateLimitIntervalSec" | "RateLimitInterval") => {
                    set(&mut self.interval, value, span)
                }
                ("Journal", "RateLimitBurst") => set(&mut self.burst, value, |text| text.parse().ok()),
                ("Journal", "Storage") if matches!(value.as_str(), "auto" | "persistent") => true,
                _ => {
                    problems.push(format!("{line}: {key}= in section '{section}' is not supported"));
                    continue;
                }
            };
            if !is_valid {
                problems.push(format!("{line}: could not read {key}={value}"));
            }
        }
        problems
    }

    pub(crate) fn rate(&self) -> Rate {
        Rate {
            interval: self.interval.unwrap_or(Duration::from_secs(30)),
            burst: self.burst.unwrap_or(10_000),
        }
    }

    /// Returns the maximum total size of the journal in bytes. `default_max` caps the result if the configured size is
    /// missing or 0.
    pub(super) fn size(&self, space: Space, default_max: u64) -> u64 {
        let (set, default) = match space.in_memory {
            true => (self.runtime_max_use, SMALL),
            false => (self.max_use, SMALL.max(space.total / 10)),
        };
        let keep_free = self.keep_free.unwrap_or((space.total / 100 * 15).min(4 << 30));
        let room = space.available.saturating_sub(keep_free).max(SMALL);
        set.filter(|size| *size > 0).unwrap_or(default.min(default_max)).clamp(64 << 10, room)
    }
}

/// Lists the main configuration file, then the drop-ins sorted by name. A drop-in in `/etc` replaces a drop-in of the
/// same name in `/run`.
fn files(options: &Options) -> Vec<PathBuf> {
    let mut drop_ins = BTreeMap::new();
    for base in [&options.runtime_dir, &options.config_dir] {
        let entries = std::fs::read_dir(base.join("systemd/journald.conf.d")).into_iter().flatten().flatten();
        drop_ins.extend(entries.map(|entry| (entry.file_name(), entry.path())));
    }
    let drop_ins = drop_ins.into_values().filter(|path| path.extension().is_some_and(|end| end == "conf"));
    std::iter::once(options.config_dir.join("systemd/journald.conf")).chain(drop_ins).collect()
}

/// Parses `value` into `setting` and returns whether the value is valid. An empty value restores the default.
fn set<T>(setting: &mut Option<T>, value: &str, parse: impl Fn(&str) -> Option<T>) -> bool {
    match parse(value) {
        _ if value.is_empty() => *setting = None,
        Some(parsed) => *setting = Some(parsed),
        None => return false,
    }
    true
}

fn span(text: &str) -> Option<Duration> {
    match parse_span(text, Duration::from_secs(1))? {
        TimeSpan::Finite(span) => Some(span),
        TimeSpan::Infinite => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_size_follows_the_disk_and_the_settings() {
        // Each case has a settings line, the total and available MiB, whether the filesystem is in memory, and the
        // journal's expected limit in MiB.
        for (line, total, available, in_memory, expected) in [
            ("", 2000, 1600, false, 200),
            ("", 900_000, 800_000, false, 4096),
            ("", 2000, 400, false, 100),
            ("", 2000, 0, false, 64),
            ("SystemMaxUse=10M", 2000, 0, false, 10),
            ("SystemMaxUse=8G", 900_000, 800_000, false, 8192),
            ("SystemMaxUse=0", 2000, 1600, false, 200),
            ("SystemKeepFree=1500M", 2000, 1600, false, 100),
            ("SystemMaxUse=1G", 2000, 1600, true, 64),
            ("RuntimeMaxUse=1G", 2000, 1600, true, 1024),
        ] {
            let mut settings = Settings::default();
            assert!(settings.add(&format!("[Journal]\n{line}\n")).is_empty());
            let space = Space { total: total << 20, available: available << 20, in_memory };
            assert_eq!(settings.size(space, 4 << 30) >> 20, expected, "{line} {space:?}");
        }
    }
}
