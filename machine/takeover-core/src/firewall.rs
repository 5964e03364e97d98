//! Finds the firewall rules that a server would lose.
//!
//! The rules are not carried over, because they were written for another system. They name its interfaces, depend on
//! its programs, such as fail2ban, and usually close the ports that a machine needs. Rules that a container engine has
//! written do not count, since our engine writes its own.

use std::collections::BTreeMap;
use std::fmt;

use serde_json::Value;

use crate::Facts;

/// The survey's keys for the output of `iptables-save` and its variants.
const IPTABLES: [&str; 4] = ["iptables", "ip6tables", "iptables-legacy", "ip6tables-legacy"];
const NFTABLES: &str = "nftables";
/// The prefixes of the chains, tables and interfaces of container engines.
const GENERATED: [&str; 10] =
    ["DOCKER", "docker", "br-", "KUBE-", "kube", "CNI-", "cni", "NETAVARK", "netavark", "engine"];
/// The targets that change what happens to a packet, unlike a lone `ACCEPT`.
const EFFECTS: [&str; 6] = ["drop", "reject", "dnat", "snat", "masquerade", "redirect"];
/// The number of rules that a description lists.
const SHOWN: usize = 12;

/// The firewall of the old system.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Firewall {
    /// The policies and rules that decide about packets, each after the name of its program.
    pub rules: Vec<String>,
    /// The complete output of each program that has such rules, by the program's name.
    pub listings: BTreeMap<&'static str, String>,
}

/// Returns the server's firewall, unless it lets every packet pass unchanged.
#[must_use]
pub fn find(facts: &Facts) -> Option<Firewall> {
    let mut firewall = Firewall { rules: Vec::new(), listings: BTreeMap::new() };
    let lines = |program| Vec::from_iter(facts.rows(program).map(|[line]| line));
    for program in IPTABLES.into_iter().chain([NFTABLES]) {
        let listing = lines(program);
        let rules = if program == NFTABLES {
            of_nftables(&listing, &[lines("iptables"), lines("ip6tables")].concat())
        } else {
            of_iptables(&listing)
        };
        if rules.iter().any(|rule| has_word(rule, &EFFECTS)) {
            firewall.rules.extend(rules.iter().map(|rule| format!("{program}: {rule}")));
            firewall.listings.insert(program, listing.join("\n") + "\n");
        }
    }
    // ufw surrounds the few rules of its user with dozens of its own.
    firewall.rules.sort_by_key(|rule| rule.contains("-A ufw") && !rule.contains("-user-input"));
    (!firewall.rules.is_empty()).then_some(firewall)
}

impl Firewall {
    /// Returns whether an Ignition config loads rules for each IP version that the old firewall filters.
    #[must_use]
    pub fn is_replaced_by(&self, config: &str) -> bool {
        let config: Value = serde_json::from_str(config).unwrap_or_default();
        let items = |section: &str, list: &str| config[section][list].as_array().into_iter().flatten();
        let loads = |program: &str| {
            let unit = format!("{program}-restore.service");
            items("storage", "files").any(|file| file["path"] == format!("/var/lib/{program}/rules-save"))
                && items("systemd", "units").any(|it| it["name"] == unit && it["enabled"] == true)
        };
        let has_ipv6 = |rule: &String| {
            ["ip6tables", "nftables: ip6 ", "nftables: inet "].iter().any(|it| rule.starts_with(it))
        };
        let has_ipv4 = |rule: &String| !rule.starts_with("ip6tables") && !rule.starts_with("nftables: ip6 ");
        (loads("iptables") || !self.rules.iter().any(has_ipv4))
            && (loads("ip6tables") || !self.rules.iter().any(has_ipv6))
    }
}

/// Lists the first rules, each on a line of its own.
impl fmt::Display for Firewall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.rules.iter().take(SHOWN).try_for_each(|rule| write!(f, "\n  {rule}"))?;
        match self.rules.len().saturating_sub(SHOWN) {
            0 => Ok(()),
            more => write!(f, "\n  and {more} more"),
        }
    }
}

fn of_iptables(listing: &[&str]) -> Vec<String> {
    let has_docker = listing.iter().any(|line| line.starts_with(":DOCKER "));
    let rule = |line: &&str| match Vec::from_iter(line.split_whitespace())[..] {
        // Docker sets this policy.
        [":FORWARD", "DROP", ..] if has_docker => None,
        [chain, "DROP", ..] => Some(format!("-P {} DROP", chain.strip_prefix(':')?)),
        ["-A", chain, ref rest @ ..] => {
            let is_bridge = |pair: &[&str]| ["-i", "-o"].contains(&pair[0]) && is_generated(pair[1]);
            let is_engines = is_generated(chain) || chain != "INPUT" && rest.windows(2).any(is_bridge);
            (decides(line) && (chain == "DOCKER-USER" || !is_engines)).then(|| (*line).to_owned())
        }
        _ => None,
    };
    listing.iter().filter_map(rule).collect()
}

/// Returns the rules of `nft list ruleset`, without the chains that it shows for `iptables` too.
fn of_nftables(listing: &[&str], iptables: &[&str]) -> Vec<String> {
    let mut rules = Vec::new();
    let mut table = ["", ""];
    let mut chain = None;
    for line in listing {
        match Vec::from_iter(line.split_whitespace())[..] {
            ["table", family, name, ..] => table = [family, name],
            ["chain", name, ..] => {
                let is_repeated = ["ip", "ip6"].contains(&table[0])
                    && iptables.contains(&format!("*{}", table[1]).as_str())
                    && iptables.iter().any(|line| line.starts_with(&format!(":{name} ")));
                chain = (!is_repeated && !is_generated(table[1]) && !is_generated(name)).then_some(name);
            }
            ["set" | "map", ..] => chain = None,
            ["type", .., "accept;"] => {}
            _ if decides(line) => {
                rules.extend(chain.map(|chain| format!("{} {chain}: {line}", table.join(" "))))
            }
            _ => {}
        }
    }
    rules
}

fn decides(rule: &str) -> bool {
    has_word(rule, &EFFECTS) || has_word(rule, &["accept"])
}

/// Returns whether a rule has one of these words outside of its comments and log prefixes.
fn has_word(rule: &str, wanted: &[&str]) -> bool {
    let mut words = rule.split('"').step_by(2).flat_map(|text| text.split([' ', ';', ',']));
    words.any(|word| wanted.iter().any(|it| word.eq_ignore_ascii_case(it)))
}

fn is_generated(name: &str) -> bool {
    GENERATED.iter().any(|prefix| name.starts_with(prefix))
}
