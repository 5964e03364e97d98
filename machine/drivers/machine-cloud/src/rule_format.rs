//! Reads and edits a provider's list of firewall rules as JSON. An update replaces the whole list, so the user's own
//! entries must pass through unchanged even if rmachine does not understand them.

use machine_core::firewall::{Ports, Rules, Source};
use serde_json::Value;

/// Hetzner's limit on the sources of one firewall entry.
const MAX_SOURCES: usize = 100;

/// A provider's JSON format for one entry in a list of firewall rules.
pub trait RuleFormat {
    /// The JSON pointer to the addresses that an entry admits.
    const SOURCES: &'static str;

    /// The ports of an inbound entry for TCP or UDP.
    fn ports(entry: &Value) -> Option<Ports>;

    /// Builds an entry that admits `source` to `ports`.
    fn entry(ports: Ports, source: Source) -> Value;

    /// Whether the entry also admits something that is not an address, such as a tag.
    fn has_other_sources(_entry: &Value) -> bool {
        false
    }

    /// Parses the firewall rules in a provider's list.
    fn read(entries: &[Value]) -> Rules {
        let mut rules = Rules::new();
        for entry in entries {
            let sources = entry.pointer(Self::SOURCES).and_then(Value::as_array).into_iter().flatten();
            rules.extend(sources.filter_map(|source| Self::ports(entry).zip(parse(source))));
        }
        rules
    }

    /// Returns the list with the change applied. Providers allow few entries, so the sources of one port range share an
    /// entry.
    fn edit(entries: &[Value], add: &Rules, remove: &Rules) -> Vec<Value> {
        let mut entries = entries.to_vec();
        entries.retain_mut(|entry| {
            let Some(ports) = Self::ports(entry) else { return true };
            let Some(Value::Array(sources)) = entry.pointer_mut(Self::SOURCES) else { return true };
            sources.retain(|source| !parse(source).is_some_and(|source| remove.contains(&(ports, source))));
            !sources.is_empty() || Self::has_other_sources(entry)
        });
        for (ports, source) in add - &Self::read(&entries) {
            let same = entries.iter_mut().filter(|entry| Self::ports(entry) == Some(ports));
            let mut lists = same.filter_map(|entry| entry.pointer_mut(Self::SOURCES)?.as_array_mut());
            match lists.find(|sources| sources.len() < MAX_SOURCES) {
                Some(sources) => sources.push(source.to_string().into()),
                None => entries.push(Self::entry(ports, source)),
            }
        }
        entries
    }
}

fn parse(source: &Value) -> Option<Source> {
    source.as_str()?.parse().ok()
}
