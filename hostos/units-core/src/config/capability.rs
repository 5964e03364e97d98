//! Names of capabilities and sets of them as bits.

use caps::Capability;

use super::Section;

/// Every known capability.
pub fn all() -> u64 {
    caps::all().iter().map(Capability::bitmask).sum()
}

/// The set that the lines of a key add up to: words add, words behind `~` take away, an empty line
/// empties. Nothing if the key does not occur.
pub(crate) fn parse_set(section: &Section<'_>, key: &str) -> Option<u64> {
    let mut set: Option<u64> = None;
    for value in section.file.values(section.name, key) {
        let (inverted, words) = value.strip_prefix('~').map_or((false, value), |rest| (true, rest));
        let bits = words.split_ascii_whitespace().filter_map(bit).fold(0, |bits, bit| bits | bit);
        set = Some(match (set, inverted) {
            _ if value.is_empty() => 0,
            (None, true) => all() & !bits,
            (Some(known), true) => known & !bits,
            (known, false) => known.unwrap_or(0) | bits,
        });
    }
    set
}

fn bit(name: &str) -> Option<u64> {
    Some(name.parse::<Capability>().ok()?.bitmask())
}
