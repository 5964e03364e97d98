//! Reads `Secret=` in the `[X-Fleet]` section, which names the swarm secrets that a unit's machine may fetch.

use crate::placement::SECTION;
use crate::{UnitName, UnitOptions};

pub(crate) const KEY: &str = "Secret";

impl UnitOptions {
    /// Returns whether the unit `name` with these options names `secret`.
    #[must_use]
    pub fn names_secret(&self, name: &UnitName, secret: &str) -> bool {
        self.values(SECTION, KEY)
            .any(|line| name.expand(line).split_whitespace().any(|word| word.trim_matches('"') == secret))
    }
}

#[test]
fn secrets_are_lists_with_specifiers() {
    let text = "[Service]\nSecret=other\n[X-Fleet]\nSecret=\"db\" tls-%i\nSecret=mail\n";
    let options = UnitOptions::parse(text).unwrap();
    let name = "web@1.service".parse().unwrap();
    assert!(crate::Placement::of(&name, &options).is_ok());
    let named = ["db", "tls-1", "mail", "tls-2", "d", "other", ""].map(|it| options.names_secret(&name, it));
    assert_eq!(named, [true, true, true, false, false, false, false]);
}
