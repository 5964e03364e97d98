//! Resolves a user's reference to a machine, and chooses the name under which a machine is displayed.

use fleet_api::Machine;

use crate::client::Client;
use crate::error::CliError;

/// The shortest id prefix that is accepted. Shorter prefixes are ambiguous: `c` may be both a name and the start of an
/// id.
const FEWEST_DIGITS: usize = 8;

/// The machines of the cluster.
pub(crate) struct Machines {
    all: Vec<Machine>,
}

impl Machines {
    pub(crate) async fn of(client: &Client) -> Result<Self, CliError> {
        Ok(Self { all: client.machines().await? })
    }

    /// Finds a machine by name, then by address, then by id or id prefix.
    pub(crate) fn find(&self, word: &str) -> Result<&Machine, CliError> {
        let digits = word.trim_end_matches("...");
        let matches: [&dyn Fn(&Machine) -> bool; 5] = [
            &|it| it.hostname == word,
            &|it| it.hostname.split('.').next() == Some(word),
            &|it| it.primary_ip == word,
            &|it| it.id == word,
            &|it| digits.len() >= FEWEST_DIGITS && it.id.starts_with(digits),
        ];
        for is_meant in matches {
            let found: Vec<&Machine> =
                self.all.iter().filter(|it| !word.is_empty() && is_meant(it)).collect();
            match found.as_slice() {
                [] => {}
                [one] => return Ok(one),
                many => {
                    let ids: Vec<&str> = many.iter().map(|it| it.id.as_str()).collect();
                    let count = many.len();
                    let message =
                        format!("{word} means {count} machines: name one by its id: {}", ids.join(", "));
                    return Err(CliError::Usage(message));
                }
            }
        }
        Err(CliError::NoMachine(word.to_owned()))
    }

    pub(crate) fn all(&self) -> &[Machine] {
        &self.all
    }

    pub(crate) fn by_id(&self, id: &str) -> Option<&Machine> {
        self.all.iter().find(|it| it.id == id)
    }

    /// Returns the machine's host name, or its id if the name is missing or not unique.
    pub(crate) fn called<'a>(&'a self, id: &'a str) -> &'a str {
        let name = self.by_id(id).map(|it| it.hostname.as_str()).filter(|name| !name.is_empty());
        let is_its_own = |name: &&str| self.all.iter().filter(|it| it.hostname == *name).count() == 1;
        name.filter(is_its_own).unwrap_or(id)
    }

    /// Returns whether a machine other than `id` accepts units.
    pub(crate) fn has_other_than(&self, id: &str) -> bool {
        self.all.iter().any(|it| it.id != id && !it.draining)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn machines() -> Machines {
        let machine = |id: &str, ip: &str, hostname: &str| Machine {
            id: id.into(),
            primary_ip: ip.into(),
            hostname: hostname.into(),
            ..Machine::default()
        };
        Machines {
            all: vec![
                machine("c7e50aeb2c014de39bba7343068e61d5", "10.0.0.1", "a"),
                machine("70ae9973c7424de39bba7343068e61d5", "10.0.0.2", "c"),
                machine("70ae9973ffff4de39bba7343068e61d5", "10.0.0.3", "web.example.com"),
                machine("m4", "10.0.0.4", "twin"),
                machine("m5", "10.0.0.5", "twin"),
                machine("deadbeefdeadbeefdeadbeefdeadbeef", "10.0.0.6", "c7e50aeb"),
            ],
        }
    }

    /// Tests the order in which machines are looked up. For example, `c` is both the name of one machine and a prefix
    /// of another machine's id.
    #[test]
    fn a_name_comes_before_an_address_and_that_before_an_id() {
        for (word, ip) in [
            ("c", "10.0.0.2"),
            ("a", "10.0.0.1"),
            ("web", "10.0.0.3"),
            ("web.example.com", "10.0.0.3"),
            ("10.0.0.5", "10.0.0.5"),
            ("m4", "10.0.0.4"),
            ("70ae9973c", "10.0.0.2"),
            ("c7e50aeb", "10.0.0.6"),
            ("c7e50aeb2...", "10.0.0.1"),
        ] {
            assert_eq!(
                machines().find(word).map(|it| it.primary_ip.clone()).ok().as_deref(),
                Some(ip),
                "{word}"
            );
        }
        for word in ["d", "", "7", "c7e5", "10.0.0", "70ae9973", "twin"] {
            assert!(machines().find(word).is_err(), "{word}");
        }
    }

    #[test]
    fn a_name_that_two_share_names_neither() {
        let machines = machines();
        assert_eq!(machines.called("m4"), "m4");
        assert_eq!(machines.called("70ae9973c7424de39bba7343068e61d5"), "c");
        assert_eq!(machines.called("gone"), "gone");
    }
}
