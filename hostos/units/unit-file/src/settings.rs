//! Lists the settings that systemd 252 knows, and suggests corrections for misspelt names.
//!
//! The supervisor (`hostos-units`) decides whether a setting has an effect. The supervisor's tables of settings are
//! tested against this module's list.

/// A line for each section: its name, `: `, and its settings, separated by blanks. Lines that begin with `#` are
/// comments.
pub const SYSTEMD_KEYS: &str = include_str!("systemd-keys.txt");

/// The result of looking up a setting's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Spelling {
    /// systemd knows the setting, or leaves it to other programs (`X-...`).
    Known,
    /// The section is unknown. Contains a suggested correction, if any.
    UnknownSection(Option<&'static str>),
    /// The section has no such setting. Contains a suggested correction, if any.
    UnknownKey(Option<&'static str>),
}

/// Looks up a setting.
///
/// ```
/// use unit_file::{Spelling, spelling};
/// assert_eq!(spelling("Service", "ExecStart"), Spelling::Known);
/// assert_eq!(spelling("Service", "ExecStrat"), Spelling::UnknownKey(Some("ExecStart")));
/// ```
#[must_use]
pub fn spelling(section: &str, key: &str) -> Spelling {
    if section.starts_with("X-") || key.starts_with("X-") {
        return Spelling::Known;
    }
    match sections().find(|(name, _)| *name == section) {
        None => Spelling::UnknownSection(text_input::nearest(section, sections().map(|(name, _)| name))),
        Some((_, keys)) if keys.split(' ').any(|known| known == key) => Spelling::Known,
        Some((_, keys)) => Spelling::UnknownKey(text_input::nearest(key, keys.split(' '))),
    }
}

fn sections() -> impl Iterator<Item = (&'static str, &'static str)> {
    SYSTEMD_KEYS.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.split_once(": "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_misspelt_setting_is_recognised() {
        for (section, key, meant) in [
            ("Service", "ExecStrat", Some("ExecStart")),
            ("Service", "Restrat", Some("Restart")),
            ("Service", "execstart", Some("ExecStart")),
            ("Service", "TimeoutStartSecs", Some("TimeoutStartSec")),
            ("Unit", "Descripton", Some("Description")),
            ("Unit", "Afetr", Some("After")),
            ("Install", "WantdBy", Some("WantedBy")),
            ("Service", "Bananas", None),
        ] {
            assert_eq!(spelling(section, key), Spelling::UnknownKey(meant), "{key}");
        }
        assert_eq!(spelling("Sevrice", "ExecStart"), Spelling::UnknownSection(Some("Service")));
        assert_eq!(spelling("Elsewhere", "A"), Spelling::UnknownSection(None));
    }

    #[test]
    fn names_for_other_programs_are_not_checked() {
        assert_eq!(spelling("X-Fleet", "Global"), Spelling::Known);
        assert_eq!(spelling("Unit", "X-Own"), Spelling::Known);
    }
}
