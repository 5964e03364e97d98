//! The age of a machine's kernel, from the version of its release: `0.1.0+6.1.195.1.20261216` has Debian's kernel
//! 6.1.195-1 of 2026-12-16.

use std::fmt;
use std::io::IsTerminal as _;

use time::macros::format_description;
use time::{Date, OffsetDateTime};

/// The age in days beyond which a kernel is reported as outdated. Debian usually publishes a kernel every few weeks.
const OUTDATED_DAYS: i64 = 60;

/// A kernel's version and current age.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Kernel {
    /// The days since Debian built the kernel.
    pub(crate) days: i64,
    /// The version of Debian's package.
    pub(crate) version: String,
}

impl Kernel {
    /// Parses the kernel from a release's version or id. Returns `None` if that names no kernel.
    pub(crate) fn of(release: &str) -> Option<Self> {
        Self::on(release, OffsetDateTime::now_utc().date())
    }

    fn on(release: &str, today: Date) -> Option<Self> {
        let numbers: Vec<&str> = release.split_once('+')?.1.split('-').next()?.split('.').collect();
        let [major, minor, patch, revision, date] = numbers[..] else { return None };
        let built = Date::parse(date, format_description!("[year][month][day]")).ok()?;
        Some(Self {
            days: (today - built).whole_days().max(0),
            version: format!("{major}.{minor}.{patch}-{revision}"),
        })
    }
}

impl fmt::Display for Kernel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "kernel {}, {} {} old",
            self.version,
            self.days,
            if self.days == 1 { "day" } else { "days" }
        )?;
        if self.days > OUTDATED_DAYS {
            write!(f, ": it probably lacks security fixes; upgrade to a release with a newer one")?;
        }
        Ok(())
    }
}

/// Returns whether kernel ages are shown. They are printed on stderr, and only if both stdout and stderr are terminals.
pub(crate) fn is_shown() -> bool {
    std::io::stdout().is_terminal() && std::io::stderr().is_terminal()
}

#[cfg(test)]
mod tests {
    use time::macros::date;

    use super::*;

    #[test]
    fn a_version_or_an_id_gives_the_age() {
        let shown = |release| Kernel::on(release, date!(2027 - 01 - 05)).map(|kernel| kernel.to_string());
        assert_eq!(shown("0.1.0+6.1.195.1.20261216").unwrap(), "kernel 6.1.195-1, 20 days old");
        assert_eq!(shown("1.0.0-rc.1+6.12.9.2.20270104-0123abcd").unwrap(), "kernel 6.12.9-2, 1 day old");
        assert!(shown("0.1.0+6.1.180.1.20261001").unwrap().contains("96 days old: it probably lacks"));
        assert_eq!(["0.1.0-0123abcd", "0.1.0+mine", "0.1.0+1.2.3.4.5", "12"].map(shown), [const { None }; 4]);
    }
}
