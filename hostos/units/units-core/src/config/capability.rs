//! Parses capability names into bit sets.

use super::Section;

/// Returns the set of all known capabilities.
pub fn all() -> u64 {
    (1 << capability_names::COUNT) - 1
}

/// Combines the assignments of a key into a set. Names add capabilities, names after `~` remove them, and an empty
/// value clears the set. Returns `None` if the key is absent.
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

/// Returns the bit of a capability. As in systemd, the `CAP_` prefix is required and case is ignored.
pub(super) fn bit(name: &str) -> Option<u64> {
    let has_prefix = name.get(..4)?.eq_ignore_ascii_case("CAP_");
    if !has_prefix {
        return None;
    }
    capability_names::number(name).map(|number| 1 << number)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::confinement::Confinement;

    #[test]
    fn names_need_their_prefix_in_any_case() {
        assert_eq!(["CAP_KILL", "cap_kill", "KILL", "CAP_X"].map(bit), [Some(32), Some(32), None, None]);
        assert_eq!(all(), 0x1ff_ffff_ffff);
    }

    #[test]
    fn hardening_drops_six_capabilities() {
        let hardened = Confinement {
            no_modules: true,
            no_clock: true,
            no_kernel_log: true,
            no_raw_io: true,
            ..Confinement::default()
        };
        assert_eq!(hardened.lost_capabilities(), 0xc_0a03_0000);
    }
}
