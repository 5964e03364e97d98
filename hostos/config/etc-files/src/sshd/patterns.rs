//! Patterns as in ssh_config(5): wildcards, lists with exclusions, and networks.

use std::net::IpAddr;

/// Matches a wildcard pattern, where `*` is any text and `?` is one character.
#[must_use]
pub fn is_like(pattern: &str, text: &str) -> bool {
    unit_file::glob::matches(&pattern.replace('[', "[[]").replace('\\', "[\\]"), text)
}

/// Matches `texts` against a comma-separated list of patterns. Returns true if some text matches a plain pattern, and
/// no text matches a pattern that is negated with `!`.
#[must_use]
pub fn matches_list(list: &str, texts: &[impl AsRef<str>]) -> bool {
    decide(list, |pattern| texts.iter().any(|text| is_like(pattern, text.as_ref())))
}

/// Matches an address against a list of patterns and networks. Host names never match, as with `UseDNS no`.
#[must_use]
pub fn matches_address(list: &str, address: IpAddr) -> bool {
    decide(list, |pattern| match network(pattern) {
        Some((base, host_bits)) => {
            let differences = bits(base) ^ bits(address);
            base.is_ipv4() == address.is_ipv4() && differences.checked_shr(host_bits).unwrap_or(0) == 0
        }
        None => is_like(&pattern.to_lowercase(), &address.to_string()),
    })
}

/// Whether all networks in the list are valid. `10.0.0.1/8` is not.
pub(super) fn has_valid_networks(list: &str) -> bool {
    list.split(',').filter(|entry| entry.contains('/')).all(|entry| {
        network(entry.trim_start_matches('!')).is_some_and(|(base, host)| bits(base).trailing_zeros() >= host)
    })
}

fn decide(list: &str, matches: impl Fn(&str) -> bool) -> bool {
    let (excluded, included): (Vec<_>, Vec<_>) =
        list.split(',').map(str::trim).partition(|pattern| pattern.starts_with('!'));
    !excluded.iter().any(|pattern| matches(&pattern[1..])) && included.into_iter().any(matches)
}

/// Parses a network into its address and its number of host bits.
fn network(text: &str) -> Option<(IpAddr, u32)> {
    let (address, prefix) = text.split_once('/').map_or((text, None), |(it, prefix)| (it, Some(prefix)));
    let address: IpAddr = address.parse().ok()?;
    let width: u32 = if address.is_ipv4() { 32 } else { 128 };
    Some((address, prefix.map_or(Some(0), |prefix| width.checked_sub(prefix.parse().ok()?))?))
}

fn bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_bits().into(),
        IpAddr::V6(address) => address.to_bits(),
    }
}
