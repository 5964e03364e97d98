//! Reads `Secret=` in the `[X-Fleet]` section, which names the swarm secrets that a unit's machine may fetch.

use crate::placement::SECTION;
use crate::{UnitName, UnitOptions, glob_matches};

pub(crate) const KEY: &str = "Secret";

impl UnitOptions {
    /// Returns whether the unit `name` with these options names `secret`.
    #[must_use]
    pub fn names_secret(&self, name: &UnitName, secret: &str) -> bool {
        self.secret_words().any(|word| name.expand(word) == secret)
    }

    /// Returns whether the unit names `secret`, or is a template of which an instance would.
    #[must_use]
    pub fn may_name_secret(&self, name: &UnitName, secret: &str) -> bool {
        if !name.is_template() {
            return self.names_secret(name, secret);
        }
        self.secret_words().any(|word| glob_matches(&name.expand(&word.replace("%i", "*")), secret))
    }

    fn secret_words(&self) -> impl Iterator<Item = &str> {
        self.values(SECTION, KEY).flat_map(str::split_whitespace).map(|word| word.trim_matches('"'))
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
    let template = "web@.service".parse().unwrap();
    assert_eq!(["tls-2", "db", "d"].map(|it| options.may_name_secret(&template, it)), [true, true, false]);
}
