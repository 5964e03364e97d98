//! Reads the search domains and the hosts file of this workstation, for a local machine that is about to start.

use std::collections::BTreeMap;
use std::net::IpAddr;

use hostos_api::names::Names;
use hostos_api::workstation::ADDRESS;

const HOSTS: &str = "/etc/hosts";
/// The maximum size of the host entries, in bytes of JSON, which is roughly 400 names. The limit exists because the
/// machine's kernel reads this data at every boot, and does so slowly.
const BUDGET: usize = 16 << 10;
/// The maximum bytes that an entry with one IPv4 address needs besides its name.
const OVERHEAD: usize = 24;

/// Returns the search domains and host entries for the machine called `own`. An unreadable file counts as empty, as it
/// does for the C library.
pub(super) fn collect(own: &str, warnings: &mut Vec<String>) -> Names {
    let bytes = std::fs::read(HOSTS).unwrap_or_default();
    let text = text_input::decode(&bytes).unwrap_or_else(|_| String::from_utf8_lossy(&bytes));
    let (hosts, left_out) = translate(&text, own);
    if let Some(name) = left_out {
        warnings.push(format!("{HOSTS} is too long for the machine: it gets the entries before `{name}`"));
    }
    let mut names = Names::default();
    names.hosts = hosts;
    names.search = search_domains();
    names
}

/// Returns the workstation's search domains. They have only the characters of host names, so they need no quoting.
pub(super) fn search_domains() -> Vec<String> {
    hostos_names::search_domains().into_iter().filter(|domain| is_name(domain)).collect()
}

/// Translates the entries of a hosts file for use on the machine. If they do not all fit in `BUDGET`, also returns the
/// name at which the list was cut off.
fn translate(text: &str, own: &str) -> (BTreeMap<String, Vec<IpAddr>>, Option<String>) {
    let is_blocked = |(_, address): &(String, IpAddr)| address.is_unspecified();
    let cost = |(name, _): &(String, IpAddr)| name.len() + OVERHEAD;
    let mut entries: Vec<_> =
        text.lines().flat_map(entries_of).filter(|(name, _)| !is_local(name, own)).collect();
    // Drop the blocked names first: a block list is long, and the machine works without it.
    if entries.iter().map(cost).sum::<usize>() > BUDGET {
        entries.retain(|entry| !is_blocked(entry));
    }
    let mut hosts = BTreeMap::<String, Vec<IpAddr>>::new();
    let mut spent = 0;
    for entry in entries {
        spent += cost(&entry);
        let (name, address) = entry;
        if spent > BUDGET {
            return (hosts, Some(name));
        }
        let addresses = hosts.entry(name).or_default();
        if !addresses.contains(&address) {
            addresses.push(address);
        }
    }
    (hosts, None)
}

fn entries_of(line: &str) -> Vec<(String, IpAddr)> {
    let mut words = line.split('#').next().unwrap_or_default().split_whitespace();
    let address = match words.next().and_then(|word| word.parse::<IpAddr>().ok()).map(|it| it.to_canonical())
    {
        Some(address) if address.is_loopback() => ADDRESS.into(),
        Some(address) if !address.is_multicast() => address,
        _ => return Vec::new(),
    };
    let names = words.map(|name| name.trim_end_matches('.').to_ascii_lowercase());
    names.filter(|name| is_name(name)).map(|name| (name, address)).collect()
}

/// Returns whether `name` refers to the machine itself when the machine resolves it, as `localhost` and the machine's
/// name `own` do.
fn is_local(name: &str, own: &str) -> bool {
    let is_localhost = |label: &str| matches!(label, "localhost" | "localhost4" | "localhost6");
    let mut labels = name.split('.');
    name.eq_ignore_ascii_case(own)
        || name.starts_with("ip6-")
        || labels.next().is_some_and(is_localhost) && name.matches('.').count() <= 1
        || labels.next_back() == Some("localhost")
}

fn is_name(text: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
    (1..=253).contains(&text.len()) && text.chars().all(is_allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_entries_lead_to_the_workstation() {
        let text = "127.0.0.1 localhost localhost.localdomain App.Test. # ads.test\r\n::1 ip6-loopback app.test\n\
            127.0.1.1 laptop dev a.localhost localhost.corp.test\nff02::1 all\n10.1.2.3\tgit bad/name\nfd00::3 git\n\
            0.0.0.0 ads.test\nnonsense here\n";
        let (hosts, left_out) = translate(text, "dev");
        let shown: Vec<String> =
            hosts.iter().map(|(name, addresses)| format!("{name} {addresses:?}")).collect();
        let expected = [
            "ads.test [0.0.0.0]",
            "app.test [10.0.2.2]",
            "git [10.1.2.3, fd00::3]",
            "laptop [10.0.2.2]",
            "localhost.corp.test [10.0.2.2]",
        ];
        assert_eq!((shown, left_out), (expected.map(str::to_owned).to_vec(), None));
    }

    #[test]
    fn a_block_list_gives_way_and_another_long_file_is_cut() {
        let list = |address: &str| {
            let lines: Vec<String> = (0..50_000).map(|n| format!("{address} ad{n}.test")).collect();
            lines.join("\n") + "\n10.1.2.3 git"
        };
        let (hosts, left_out) = translate(&list("0.0.0.0"), "dev");
        assert_eq!((hosts.keys().collect::<Vec<_>>(), left_out), (vec![&"git".to_owned()], None));
        let (hosts, left_out) = translate(&list("127.0.0.1"), "dev");
        assert_eq!(left_out, Some(format!("ad{}.test", hosts.len())));
        assert!(serde_json::to_string(&hosts).unwrap().len() <= BUDGET);
    }
}
