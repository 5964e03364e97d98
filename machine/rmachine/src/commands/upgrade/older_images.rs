//! What an upgrade must know about releases up to 0.5.0. Their fleetd takes no part in a stored upgrade, so the
//! workstation performs an upgrade from such a release, or back to one, by itself.

/// Returns whether a release can finish a stored upgrade. `text` ends with the release's version.
pub(super) fn follows_stored_upgrades(text: &str) -> bool {
    let version = text.split_whitespace().last().unwrap_or_default();
    let numbers: Vec<u64> = version.split('.').take(2).map_while(|number| number.parse().ok()).collect();
    matches!(numbers[..], [major, minor] if (major, minor) > (0, 5))
}

#[test]
fn only_releases_after_0_5_follow_stored_upgrades() {
    for text in ["fleetd 0.6.0-dev", "0.10.1+6.12", "9.0.0"] {
        assert!(follows_stored_upgrades(text), "{text}");
    }
    for text in ["fleetd 0.5.0", "0.5.1+6.12", "0.4.0", "", "not found"] {
        assert!(!follows_stored_upgrades(text), "{text}");
    }
}
