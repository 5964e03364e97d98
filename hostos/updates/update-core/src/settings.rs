//! Parses `update.conf`, which consists of `KEY=value` lines. Settings that also exist in Container Linux have the same
//! names.

use std::time::Duration;

use hostos_api::update::{DEFAULT_GROUP, is_valid_name};
use unit_file::{TimeSpan, parse_environment_file, parse_span};

use crate::{Trial, Window};

/// How a machine updates.
#[derive(Clone, Debug)]
pub struct Settings {
    /// URL or directory of the release source. Without one, updates are applied by hand only.
    pub source: Option<String>,
    /// The channel to follow.
    pub channel: String,
    /// Time between two checks of the channel.
    pub interval: Duration,
    /// Whether the machine restarts by itself for a pending update.
    pub restarts: bool,
    /// The maintenance window for automatic restarts.
    pub window: Option<Window>,
    /// The URL of a FleetLock server that must also permit each restart.
    pub lock_url: Option<String>,
    /// The machine's lock group.
    pub lock_group: String,
    /// The number of boot attempts that a new release gets.
    pub tries: u8,
    /// Time that a new release has to become healthy.
    pub health_timeout: Duration,
    /// How long a new release must stay healthy.
    pub health_settle: Duration,
    /// Glob patterns for units and containers. If a name matches, the health check does not expect that unit or
    /// container to run again after an update.
    pub health_ignore: Vec<String>,
}

/// An invalid line in `update.conf`.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {problem}")]
pub struct SettingsError {
    line: usize,
    problem: String,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            source: None,
            channel: "stable".into(),
            interval: Duration::from_secs(3600),
            restarts: true,
            window: None,
            lock_url: None,
            lock_group: DEFAULT_GROUP.into(),
            tries: Trial::MAX_TRIES,
            health_timeout: Duration::from_secs(300),
            health_settle: Duration::from_secs(30),
            health_ignore: Vec::new(),
        }
    }
}

impl Settings {
    /// Reads the file's text. An unknown key is an error: a mistyped window must not mean "restart at any time".
    pub fn parse(text: &str) -> Result<Self, SettingsError> {
        let mut settings = Self::default();
        let mut start = None;
        let mut length = None;
        for (line, text) in (1..).zip(text.lines().map(str::trim)) {
            if text.is_empty() || text.starts_with('#') {
                continue;
            }
            let error = |problem| SettingsError { line, problem };
            let (key, value) = parse_environment_file(text)
                .pop()
                .ok_or_else(|| error(format!("`{text}` is not KEY=value")))?;
            match key.trim_start_matches("LOCKSMITHD_") {
                "REBOOT_WINDOW_START" => start = Some((line, value)),
                "REBOOT_WINDOW_LENGTH" => length = Some((line, duration(&value).map_err(error)?)),
                _ => settings.set(&key, value).map_err(|problem| error(format!("{key}: {problem}")))?,
            }
        }
        settings.window = window(start, length)?;
        Ok(settings)
    }

    fn set(&mut self, key: &str, value: String) -> Result<(), String> {
        let is_url = value.starts_with("http://") || value.starts_with("https://");
        match key {
            "SOURCE" if is_url || value.starts_with('/') => self.source = Some(value),
            "SOURCE" => return Err(format!("`{value}` is neither an http(s) URL nor an absolute path")),
            "LOCK_URL" if is_url => self.lock_url = Some(value),
            "LOCK_URL" => return Err(format!("`{value}` is not an http(s) URL")),
            "CHANNEL" | "GROUP" => self.channel = name(value)?,
            "LOCK_GROUP" | "LOCKSMITHD_GROUP" => self.lock_group = name(value)?,
            "INTERVAL" => self.interval = duration(&value)?,
            "REBOOT_STRATEGY" => match value.as_str() {
                "reboot" | "etcd-lock" | "best-effort" => self.restarts = true,
                "off" => self.restarts = false,
                _ => return Err(format!("`{value}` is not a strategy; use reboot or off")),
            },
            "TRIES" => match value.parse() {
                Ok(tries @ 1..=Trial::MAX_TRIES) => self.tries = tries,
                _ => return Err(format!("`{value}` is not a number from 1 to {}", Trial::MAX_TRIES)),
            },
            "HEALTH_TIMEOUT" => self.health_timeout = duration(&value)?,
            "HEALTH_SETTLE" => self.health_settle = duration(&value)?,
            "HEALTH_IGNORE" => self.health_ignore = value.split_whitespace().map(str::to_owned).collect(),
            _ => return Err("unknown setting; `hostos update --help` lists the settings".into()),
        }
        Ok(())
    }

    /// Returns the trial settings for a new release. The watchdog's timeout is the health check's time limit plus extra
    /// time for booting. A failing health check can therefore report its reason before the watchdog resets the machine.
    #[must_use]
    pub fn trial(&self) -> Trial {
        let limit = self.health_timeout.saturating_mul(2).saturating_add(self.health_settle);
        Trial { tries: self.tries, watchdog: u16::try_from(limit.as_secs()).unwrap_or(u16::MAX) }
    }
}

fn window(
    start: Option<(usize, String)>,
    length: Option<(usize, Duration)>,
) -> Result<Option<Window>, SettingsError> {
    match (start, length) {
        (None, None) => Ok(None),
        (Some((line, start)), Some((_, length))) => {
            Window::new(&start, length).map(Some).map_err(|_| SettingsError {
                line,
                problem: format!("`{start}` is not a calendar expression such as `04:00` or `Thu 04:00`"),
            })
        }
        (Some((line, _)), None) | (None, Some((line, _))) => Err(SettingsError {
            line,
            problem: "set both REBOOT_WINDOW_START and REBOOT_WINDOW_LENGTH".into(),
        }),
    }
}

fn name(value: String) -> Result<String, String> {
    if is_valid_name(&value) {
        Ok(value)
    } else {
        Err(format!("`{value}` is not a name of letters, digits, dots and hyphens"))
    }
}

fn duration(value: &str) -> Result<Duration, String> {
    match parse_span(value, Duration::from_secs(1)) {
        Some(TimeSpan::Finite(span)) if span.as_secs() > 0 => Ok(span),
        _ => Err(format!("`{value}` is not a duration of a second or more, such as `90s` or `1h30m`")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locksmiths_settings_are_understood() {
        let text = "GROUP=beta\nREBOOT_STRATEGY=off\nLOCKSMITHD_REBOOT_WINDOW_START=\"Thu 04:00\"\n\
                    LOCKSMITHD_REBOOT_WINDOW_LENGTH=1h30m\nLOCKSMITHD_GROUP=db\n";
        let settings = Settings::parse(text).unwrap();
        assert_eq!((&*settings.channel, &*settings.lock_group, settings.restarts), ("beta", "db", false));
        assert_eq!(settings.window.unwrap().to_string(), "Thu 04:00 for 1h 30min");
    }

    #[test]
    fn mistakes_are_named_with_their_line() {
        for (text, expected) in [
            ("REBOOT_WINDOW=04:00", "unknown setting"),
            ("REBOOT_WINDOW_START=04:00", "set both"),
            ("REBOOT_WINDOW_START=soon\nREBOOT_WINDOW_LENGTH=1h", "not a calendar expression"),
            ("CHANNEL=../x", "not a name"),
            ("TRIES=4", "from 1 to 3"),
            ("INTERVAL=0", "not a duration"),
            ("SOURCE=example.org", "neither"),
            ("off", "not KEY=value"),
        ] {
            let error = Settings::parse(&format!("# comment\n{text}")).unwrap_err().to_string();
            assert!(error.starts_with("line 2: ") && error.contains(expected), "{error}");
        }
    }
}
