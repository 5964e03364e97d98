//! Generates a container's hosts, hostname and resolv.conf files. This module does no I/O.

use std::net::IpAddr;

/// Renders `/etc/hosts`: Docker's fixed lines, then `entries` (address, names), in order. Without `ipv6` the IPv6 lines
/// are omitted, since the loopback then has no `::1`.
#[must_use]
pub fn hosts(ipv6: bool, entries: &[(String, String)]) -> String {
    let mut text = String::from("127.0.0.1\tlocalhost\n");
    if ipv6 {
        text.push_str(
            "::1\tlocalhost ip6-localhost ip6-loopback\nfe00::0\tip6-localnet\n\
             ff00::0\tip6-mcastprefix\nff02::1\tip6-allnodes\nff02::2\tip6-allrouters\n",
        );
    }
    for (address, names) in entries {
        text.push_str(&format!("{address}\t{names}\n"));
    }
    text
}

/// Applies the differences between `old` and `new` to `current`, a hosts file that the container may have edited.
#[must_use]
pub fn merge_hosts(current: &str, old: &str, new: &str) -> String {
    if current == old {
        return new.to_owned();
    }
    let has = |text: &str, line: &str| text.lines().any(|own| own == line);
    let kept = current.lines().filter(|line| has(new, line) || !has(old, line));
    let added = new.lines().filter(|line| !has(old, line) && !has(current, line));
    kept.chain(added).flat_map(|line| [line, "\n"]).collect()
}

/// Renders `/etc/hostname`.
#[must_use]
pub fn hostname(name: &str) -> String {
    format!("{name}\n")
}

/// Returns whether a server's address must be qualified with an interface, as in `fe80::53%eth0`.
pub(crate) fn needs_zone(server: IpAddr) -> bool {
    matches!(server, IpAddr::V6(server) if server.is_unicast_link_local())
}

/// Returns the interface suffix of `server` in a resolv.conf, such as `eth0` for the line `nameserver fe80::53%eth0`.
/// `host` is the text of that file.
pub(crate) fn zone_of(host: &str, server: IpAddr) -> Option<&str> {
    host.lines().find_map(|line| {
        let word = line.split(['#', ';']).next()?.trim_start().strip_prefix("nameserver")?;
        let (address, zone) = word.split_whitespace().next()?.split_once('%')?;
        (address.parse() == Ok(server)).then_some(zone)
    })
}

/// Adds interface suffixes to the servers in `text`, the output of [`Resolver::host_text`]. The suffixes come from
/// `host`, the host's resolv.conf.
#[must_use]
pub fn with_zones(text: &str, host: &str) -> String {
    let zone = |line: &str| zone_of(host, line.strip_prefix("nameserver ")?.parse().ok()?);
    let complete = |line| match zone(line) {
        Some(zone) => format!("{line}%{zone}\n"),
        None => format!("{line}\n"),
    };
    text.lines().map(complete).collect()
}

/// The settings of a resolv.conf that the engine uses.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Resolver {
    pub servers: Vec<IpAddr>,
    /// Whether the user specified the servers. If so, they are used whatever their addresses are.
    pub named: bool,
    pub search: Vec<String>,
    pub options: Vec<String>,
}

impl Resolver {
    /// Parses the host's resolv.conf. The result may include servers on the host's loopback, which are unreachable from
    /// other network namespaces.
    #[must_use]
    pub fn parse(text: &str) -> Self {
        let mut resolver = Self::default();
        for line in text.lines() {
            let line = line.split(['#', ';']).next().unwrap_or("");
            let mut words = line.split_whitespace();
            let key = words.next();
            let rest = words.map(str::to_owned);
            match key {
                Some("nameserver") => resolver
                    .servers
                    .extend(rest.filter_map(|word| word.split('%').next()?.parse::<IpAddr>().ok())),
                Some("search" | "domain") => resolver.search = rest.collect(),
                Some("options") => resolver.options.extend(rest),
                _ => {}
            }
        }
        resolver
    }

    /// Replaces the host's settings with those of `--dns`, `--dns-search` and `--dns-opt`.
    #[must_use]
    pub fn overridden(mut self, servers: &[IpAddr], search: &[String], options: &[String]) -> Self {
        if !servers.is_empty() {
            self.servers = servers.to_vec();
            self.named = true;
        }
        if !search.is_empty() {
            self.search = search.iter().filter(|domain| domain.as_str() != ".").cloned().collect();
        }
        if !options.is_empty() {
            self.options = options.to_vec();
        }
        self
    }

    /// Returns the servers that a container can reach directly, or public servers if there are none.
    #[must_use]
    pub fn reachable_servers(&self, ipv6: bool) -> Vec<IpAddr> {
        let is_reachable = |ip: &IpAddr| !ip.is_loopback() && !needs_zone(*ip) && (ip.is_ipv4() || ipv6);
        let reachable: Vec<IpAddr> = self.servers.iter().copied().filter(is_reachable).collect();
        if reachable.is_empty() { vec![[8, 8, 8, 8].into(), [8, 8, 4, 4].into()] } else { reachable }
    }

    /// Renders resolv.conf for a container on the default bridge, which queries the servers directly.
    #[must_use]
    pub fn text(&self, ipv6: bool) -> String {
        if self.named {
            return self.host_text();
        }
        self.render(&self.reachable_servers(ipv6))
    }

    /// Renders resolv.conf for a container on the host's network, with the servers unchanged.
    #[must_use]
    pub fn host_text(&self) -> String {
        self.render(&self.servers)
    }

    /// Renders resolv.conf for a container that uses the engine's resolver.
    #[must_use]
    pub fn embedded_text(&self) -> String {
        let mut with_ndots = self.clone();
        if !with_ndots.options.iter().any(|option| option.starts_with("ndots:")) {
            with_ndots.options.push("ndots:0".into());
        }
        with_ndots.render(&[[127, 0, 0, 11].into()])
    }

    fn render(&self, servers: &[IpAddr]) -> String {
        let mut text = String::new();
        if !self.search.is_empty() {
            text.push_str(&format!("search {}\n", self.search.join(" ")));
        }
        for server in servers {
            text.push_str(&format!("nameserver {server}\n"));
        }
        if !self.options.is_empty() {
            text.push_str(&format!("options {}\n", self.options.join(" ")));
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hosts_resolver_is_made_fit_for_a_container() {
        let host = Resolver::parse(
            "# c\nnameserver 127.0.0.53\nnameserver 10.0.0.2 ; x\nsearch a.b c.d\noptions edns0\n",
        );
        assert_eq!(host.text(false), "search a.b c.d\nnameserver 10.0.0.2\noptions edns0\n");
        assert_eq!(host.embedded_text(), "search a.b c.d\nnameserver 127.0.0.11\noptions edns0 ndots:0\n");
        assert!(Resolver::parse("nameserver ::1\n").text(false).contains("8.8.8.8"));
        let own = host.overridden(&["1.2.3.4".parse().unwrap()], &[".".into()], &[]);
        assert_eq!(own.text(false), "nameserver 1.2.3.4\noptions edns0\n");
        let local = own.overridden(&["127.0.0.1".parse().unwrap()], &[], &[]);
        assert_eq!(local.text(false), "nameserver 127.0.0.1\noptions edns0\n");
    }

    #[test]
    fn a_link_local_server_is_only_for_the_hosts_network() {
        let text = "nameserver fe80::53%eth0\nnameserver 10.0.0.2\n";
        let host = Resolver::parse(text);
        assert_eq!(with_zones(&host.host_text(), text), text);
        assert_eq!(host.text(true), "nameserver 10.0.0.2\n");
    }

    #[test]
    fn edits_of_hosts_survive_a_change() {
        let old = "same\ndeleted\nleft\n";
        let new = "same\ndeleted\njoined\n";
        assert_eq!(merge_hosts("same\nleft\nown", old, new), "same\nown\njoined\n");
    }

    #[test]
    fn hosts_has_dockers_head() {
        let entries = [("172.17.0.2".into(), "abc web".into())];
        assert_eq!(hosts(false, &entries), "127.0.0.1\tlocalhost\n172.17.0.2\tabc web\n");
        let text = hosts(true, &entries);
        assert!(text.starts_with("127.0.0.1\tlocalhost\n"));
        assert!(text.ends_with("ff02::2\tip6-allrouters\n172.17.0.2\tabc web\n"));
    }
}
