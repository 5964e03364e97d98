//! Formats and parses the names of the registry's keys.
//!
//! A schedule entry holds all that its machine must know, so an agent watches only its own prefix and the global
//! units.

use fleet_unit::UnitName;

/// fleet's own prefix.
pub const DEFAULT_PREFIX: &str = "/_coreos.com/fleet";

/// Builds and parses the keys below a prefix.
#[derive(Clone, Debug)]
pub struct Keys {
    prefix: String,
}

/// A parsed key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Key {
    /// `unit/NAME`
    Unit(UnitName),
    /// `global/NAME`
    Global(UnitName),
    /// `previous/NAME`
    Previous(UnitName),
    /// `schedule/MACHINE/NAME`
    Schedule(String, UnitName),
    /// `machine/ID`
    Machine(String),
    /// `state/MACHINE/NAME`
    State(String, UnitName),
    /// `setting/ID/metadata/KEY`
    Metadata(String, String),
    /// `setting/ID/drain`
    Drain(String),
    /// `setting/ID/removed`
    Removed(String),
    /// `join/token/ROLE`
    Token(String),
    /// `join/invitation/DIGEST`
    Invitation(String),
    /// `join/member/ID`
    Member(String),
    /// `join/revoked/SERIAL`
    Revoked(String),
}

impl Keys {
    /// Keys below `prefix`; a slash at its end does not matter.
    #[must_use]
    pub fn new(prefix: &str) -> Self {
        Self { prefix: format!("{}/", prefix.trim_end_matches('/')) }
    }

    /// Returns the prefix of all keys.
    #[must_use]
    pub fn all(&self) -> &str {
        &self.prefix
    }

    /// Returns the start and the exclusive end of the key range that covers the units, machines, schedule, states and
    /// settings. The range excludes the join keys, which workers may not read. Global units appear in it as ordinary
    /// units.
    #[must_use]
    pub fn fleet(&self) -> (String, String) {
        // `join/` and `global/` sort before `machine/`, and no prefix sorts after `unit/`. The range ends at `unit0`
        // because `0` follows `/` in ASCII.
        (self.machines(), format!("{}unit0", self.prefix))
    }

    /// Returns the prefix of all units.
    #[must_use]
    pub fn units(&self) -> String {
        format!("{}unit/", self.prefix)
    }

    /// Returns the prefix of the global units.
    #[must_use]
    pub fn globals(&self) -> String {
        format!("{}global/", self.prefix)
    }

    /// Returns the prefix of one machine's assignments.
    #[must_use]
    pub fn schedule_of(&self, machine: &str) -> String {
        format!("{}schedule/{machine}/", self.prefix)
    }

    /// Returns the prefix of all assignments.
    #[must_use]
    pub fn schedule(&self) -> String {
        format!("{}schedule/", self.prefix)
    }

    /// Returns the prefix of all machine records.
    #[must_use]
    pub fn machines(&self) -> String {
        format!("{}machine/", self.prefix)
    }

    /// Returns the prefix of all unit states.
    #[must_use]
    pub fn states(&self) -> String {
        format!("{}state/", self.prefix)
    }

    /// Returns the prefix of one machine's unit states.
    #[must_use]
    pub fn states_of(&self, machine: &str) -> String {
        format!("{}state/{machine}/", self.prefix)
    }

    /// Returns the prefix of one machine's run-time settings.
    #[must_use]
    pub fn settings_of(&self, machine: &str) -> String {
        format!("{}{machine}/", self.settings())
    }

    /// Returns the prefix of all machines' run-time settings.
    #[must_use]
    pub fn settings(&self) -> String {
        format!("{}setting/", self.prefix)
    }

    /// Returns the prefix of the machines that have joined.
    #[must_use]
    pub fn members(&self) -> String {
        format!("{}join/member/", self.prefix)
    }

    /// Returns the prefix of the unused invitations.
    #[must_use]
    pub fn invitations(&self) -> String {
        format!("{}join/invitation/", self.prefix)
    }

    /// Returns the prefix of the revoked certificates.
    #[must_use]
    pub fn revoked(&self) -> String {
        format!("{}join/revoked/", self.prefix)
    }

    /// Returns the name of a machine's marker key. The key exists as long as all of that machine's valid certificates
    /// are known to be worker certificates.
    pub(crate) fn only_worker(&self, id: &str) -> String {
        format!("{}join/only-worker/{id}", self.prefix)
    }

    /// Returns the name of the scheduler's election.
    #[must_use]
    pub fn scheduler(&self) -> String {
        format!("{}scheduler", self.prefix)
    }

    /// The text of a key.
    #[must_use]
    pub fn text(&self, key: &Key) -> String {
        let prefix = &self.prefix;
        match key {
            Key::Unit(name) => format!("{prefix}unit/{name}"),
            Key::Global(name) => format!("{prefix}global/{name}"),
            Key::Previous(name) => format!("{prefix}previous/{name}"),
            Key::Schedule(machine, name) => format!("{prefix}schedule/{machine}/{name}"),
            Key::Machine(id) => format!("{prefix}machine/{id}"),
            Key::State(machine, name) => format!("{prefix}state/{machine}/{name}"),
            Key::Metadata(id, key) => format!("{prefix}setting/{id}/metadata/{key}"),
            Key::Drain(id) => format!("{prefix}setting/{id}/drain"),
            Key::Removed(id) => format!("{prefix}setting/{id}/removed"),
            Key::Token(role) => format!("{prefix}join/token/{role}"),
            Key::Invitation(digest) => format!("{prefix}join/invitation/{digest}"),
            Key::Member(id) => format!("{prefix}join/member/{id}"),
            Key::Revoked(serial) => format!("{prefix}join/revoked/{serial}"),
        }
    }

    /// Parses a key. Returns `None` for a key that is not the registry's.
    #[must_use]
    pub fn parse(&self, key: &[u8]) -> Option<Key> {
        let text = std::str::from_utf8(key).ok()?.strip_prefix(&self.prefix)?;
        let (kind, rest) = text.split_once('/')?;
        let pair = || rest.split_once('/');
        Some(match kind {
            "unit" => Key::Unit(rest.parse().ok()?),
            "global" => Key::Global(rest.parse().ok()?),
            "previous" => Key::Previous(rest.parse().ok()?),
            "schedule" => Key::Schedule(pair()?.0.to_owned(), pair()?.1.parse().ok()?),
            "machine" => Key::Machine(rest.to_owned()),
            "state" => Key::State(pair()?.0.to_owned(), pair()?.1.parse().ok()?),
            "setting" => match pair()? {
                (id, "drain") => Key::Drain(id.to_owned()),
                (id, "removed") => Key::Removed(id.to_owned()),
                (id, setting) => Key::Metadata(id.to_owned(), setting.strip_prefix("metadata/")?.to_owned()),
            },
            "join" => match pair()? {
                ("token", role) => Key::Token(role.to_owned()),
                ("invitation", digest) => Key::Invitation(digest.to_owned()),
                ("member", id) => Key::Member(id.to_owned()),
                ("revoked", serial) => Key::Revoked(serial.to_owned()),
                _ => return None,
            },
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_read_as_they_are_written() {
        let keys = Keys::new("/x/");
        let name: UnitName = "web@1.service".parse().expect("a valid name");
        for key in [
            Key::Unit(name.clone()),
            Key::Global(name.clone()),
            Key::Previous(name.clone()),
            Key::Schedule("m1".into(), name.clone()),
            Key::Machine("m1".into()),
            Key::State("m1".into(), name),
            Key::Metadata("m1".into(), "region".into()),
            Key::Drain("m1".into()),
            Key::Removed("m1".into()),
            Key::Token("worker".into()),
            Key::Invitation("0123".into()),
            Key::Member("m1".into()),
            Key::Revoked("0a0b".into()),
        ] {
            assert_eq!(keys.parse(keys.text(&key).as_bytes()), Some(key));
        }
        assert_eq!(keys.parse(b"/y/unit/a.service"), None);
        assert_eq!(keys.parse(b"/x/unit/nonsense"), None);
        assert_eq!(keys.parse(b"/x/scheduler/1234"), None);
    }
}
