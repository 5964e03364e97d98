//! The `[Match]` section, which selects the links that a file applies to.

use unit_file::glob::matches;

use super::sections::Setting;

/// The properties of a link that `[Match]` can test.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LinkFacts {
    /// The link's name, such as `eth0`.
    pub name: String,
    /// Hardware address.
    pub mac: Vec<u8>,
    /// The link's driver, such as `virtio_net`. It is empty if there is none.
    pub driver: String,
    /// The link's type, such as `ether`.
    pub kind: String,
}

/// The properties of a link that `[Match]` needs in addition to `LinkFacts`.
#[derive(Debug, Default)]
pub(crate) struct Identity<'a> {
    pub(crate) alternative_names: &'a [String],
    pub(crate) permanent: &'a [u8],
    /// The kind of virtual link, such as `bond`. It is empty for hardware.
    pub(crate) kind: &'a str,
    /// The device's path, such as `pci-0000:00:03.0`.
    pub(crate) path: String,
}

/// The conditions of a `[Match]` section. A link must meet all of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Match {
    names: Vec<String>,
    macs: Vec<Vec<u8>>,
    drivers: Vec<String>,
    kinds: Vec<String>,
    netdev_kinds: Vec<String>,
    paths: Vec<String>,
    /// Whether the section has an option that cannot be evaluated. If so, the file matches no link.
    impossible: bool,
}

impl Match {
    pub(crate) fn by_name(name: &str) -> Self {
        Self { names: vec![name.to_owned()], ..Self::default() }
    }

    pub(crate) fn by_mac(mac: Vec<u8>) -> Self {
        Self { macs: vec![mac], ..Self::default() }
    }

    /// The names that are not patterns.
    pub(crate) fn full_names(&self) -> impl Iterator<Item = &str> {
        self.names.iter().map(String::as_str).filter(|name| !name.contains(['*', '?', '[', '!']))
    }

    pub(super) fn set(&mut self, setting: &Setting) -> Result<(), String> {
        let words = |list: &mut Vec<String>| setting.list(list, |word| Some(word.to_owned()));
        match setting.key.as_str() {
            "Name" | "OriginalName" => words(&mut self.names),
            "Driver" => words(&mut self.drivers),
            "Type" => words(&mut self.kinds),
            "Kind" => words(&mut self.netdev_kinds),
            "Path" => words(&mut self.paths),
            "MACAddress" | "PermanentMACAddress" => setting.list(&mut self.macs, mac),
            other => {
                // Ignoring an unknown condition would apply the file to links that it was not meant for.
                self.impossible = true;
                Err(format!("{other}= of [Match] is not understood, so the file is for no link"))
            }
        }
    }

    /// Whether the section has no conditions.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.macs.is_empty() && self.has_no_pattern()
    }

    fn has_no_pattern(&self) -> bool {
        [&self.names, &self.drivers, &self.kinds, &self.netdev_kinds, &self.paths]
            .iter()
            .all(|it| it.is_empty())
    }

    /// Whether the section matches every link.
    #[must_use]
    pub fn is_for_all(&self) -> bool {
        self.names.iter().any(|name| name == "*") && self.drivers.is_empty() && self.macs.is_empty()
    }

    /// Whether the section matches `link`.
    #[must_use]
    pub fn fits(&self, link: &LinkFacts) -> bool {
        self.fits_identity(link, &Identity::default())
    }

    pub(crate) fn fits_identity(&self, link: &LinkFacts, identity: &Identity<'_>) -> bool {
        let names = [&link.name].into_iter().chain(identity.alternative_names);
        let names: Vec<&str> = names.map(String::as_str).collect();
        // Bonds, bridges and VLANs inherit their MAC address from a network card. A match by MAC address alone is meant
        // for the card.
        let is_borrowed = matches!(identity.kind, "bond" | "bridge" | "vlan") && self.has_no_pattern();
        let has_address = |mac: &Vec<u8>| *mac == link.mac || mac == identity.permanent;
        !self.impossible
            && !self.is_empty()
            && !is_borrowed
            && any(&self.names, &names)
            && any(&self.drivers, &[link.driver.as_str()])
            && any(&self.kinds, &[link.kind.as_str()])
            && any(
                &self.netdev_kinds,
                Vec::from_iter(Some(identity.kind).filter(|it| !it.is_empty())).as_slice(),
            )
            && any(&self.paths, &[identity.path.as_str()])
            && (self.macs.is_empty() || self.macs.iter().any(has_address))
    }
}

/// Returns whether any pattern matches any of the texts. A `!` before the first pattern inverts the result. An empty
/// list of patterns always matches.
fn any(patterns: &[String], texts: &[&str]) -> bool {
    let Some(first) = patterns.first() else { return true };
    let fits = |pattern: &String| texts.iter().any(|text| matches(pattern.trim_start_matches('!'), text));
    patterns.iter().any(fits) != first.starts_with('!')
}

/// Parses a MAC address: `52:54:00:12:34:56`, `52-54-00-12-34-56` or `5254.0012.3456`.
pub(crate) fn mac(text: &str) -> Option<Vec<u8>> {
    let digits: String = text.chars().filter(|c| !":-.".contains(*c)).collect();
    if digits.len() != 12 || !digits.is_ascii() {
        return None;
    }
    (0..6).map(|at| u8::from_str_radix(&digits[2 * at..2 * at + 2], 16).ok()).collect()
}
