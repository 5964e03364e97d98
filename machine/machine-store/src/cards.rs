//! Finds out which computer a machine is, by the MAC addresses of its network cards. Every command that must not boot or
//! erase another machine's computer asks here, and so does Wake-on-LAN.

use std::collections::BTreeMap;
use std::path::Path;

use machine_types::MachineName;
use serde_json::Value;

use crate::{Store, StoreError};

/// The file in a machine's directory that caches what the machine last reported to its cluster.
pub const REPORT: &str = "report.json";

/// Returns the [`REPORT`] in a machine's directory, if there is one.
#[must_use]
pub fn report(directory: &Path) -> Option<Value> {
    serde_json::from_slice(&std::fs::read(directory.join(REPORT)).ok()?).ok()
}

/// Returns a machine's cards in lower case: those that it has reported, or else those [`recorded`] in its driver's data.
#[must_use]
pub fn of(directory: &Path, driver: &Value) -> Vec<String> {
    report(directory).map_or_else(|| recorded(driver), |report| addresses(&report["cards"]))
}

/// Returns the cards that a driver saw when it installed a computer.
#[must_use]
pub fn recorded(driver: &Value) -> Vec<String> {
    let mut cards = addresses(&driver["MACAddresses"]);
    // Only the drivers of real computers have the list. While it is empty, they know the card that the user has named.
    if cards.is_empty() && driver["MACAddresses"].is_array() {
        cards.extend(driver["MACAddress"].as_str().map(str::to_ascii_lowercase));
    }
    cards
}

/// Returns the machine that each known card belongs to. A damaged record is skipped, so that it does not block every
/// installation.
///
/// # Errors
/// Fails if the machines cannot be listed.
pub fn owners(store: &Store) -> Result<BTreeMap<String, MachineName>, StoreError> {
    let mut owners = BTreeMap::new();
    for record in store.names()?.iter().filter_map(|name| store.load(name).ok()) {
        let cards = of(&store.machine(&record.name), &record.driver);
        owners.extend(cards.into_iter().map(|card| (card, record.name.clone())));
    }
    Ok(owners)
}

fn addresses(list: &Value) -> Vec<String> {
    list.as_array().into_iter().flatten().filter_map(Value::as_str).map(str::to_ascii_lowercase).collect()
}

#[test]
fn a_report_replaces_the_cards_of_the_installation() {
    let directory = tempfile::tempdir().unwrap();
    let cards = |driver: &str| of(directory.path(), &driver.parse().unwrap());
    let installed = r#"{ "MACAddress": "0a", "MACAddresses": ["0A", "0b"] }"#;
    assert_eq!(cards(installed), ["0a", "0b"]);
    assert_eq!(cards(r#"{ "MACAddress": "0a", "MACAddresses": [] }"#), ["0a"]);
    assert!(cards(r#"{ "MACAddress": "0a" }"#).is_empty());
    std::fs::write(directory.path().join(REPORT), r#"{ "cards": ["0c"] }"#).unwrap();
    assert_eq!(cards(installed), ["0c"]);
}
