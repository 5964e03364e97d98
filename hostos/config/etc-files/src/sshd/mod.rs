//! `sshd_config`, with the semantics of sshd_config(5).
//!
//! The first value of a keyword wins, except that lists such as `AllowUsers` accumulate. A value in a `Match` block
//! that applies to the client overrides the global value. An error in a line that may be an access rule makes the file
//! invalid, while other invalid lines are skipped. If this server cannot enforce a restriction, it refuses the logins
//! that the restriction applies to.

mod harmless;
mod keywords;
mod parse;
mod patterns;
#[cfg(test)]
mod tests;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

pub use patterns::{is_like, matches_address, matches_list};

use crate::{Files, Problem};

/// The path of the main file. The directory `sshd_config.d` is read first, unless the main file includes it explicitly.
pub const PATH: &str = "/etc/ssh/sshd_config";

/// The parsed `sshd_config`, together with all files that it includes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Config {
    directives: Vec<Directive>,
    /// The lines that do not take effect as written.
    pub problems: Vec<Problem>,
    /// The first problem that makes the whole configuration unusable.
    pub error: Option<Problem>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Directive {
    /// The keyword, as the manual spells it.
    keyword: &'static str,
    arguments: Vec<String>,
    /// The criteria of the enclosing `Match` blocks, or `None` for a global directive.
    criteria: Option<Vec<(Criterion, String)>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Criterion {
    User,
    Group,
    Host,
    Address,
    LocalAddress,
    LocalPort,
}

/// An attempt to log in.
#[derive(Clone, Copy, Debug)]
pub struct Client<'a> {
    /// The account's name.
    pub user: &'a str,
    /// The account's user id.
    pub uid: u32,
    /// The names of all the account's groups.
    pub groups: &'a [String],
    /// The client's address, which also serves as its host name, as with `UseDNS no`.
    pub address: IpAddr,
    /// The server address that the client connected to.
    pub server: SocketAddr,
}

impl Config {
    /// Reads the file at `path`, which need not exist.
    pub fn read(files: &dyn Files, path: &str) -> Self {
        parse::read(files, path)
    }

    /// The settings that hold before a client has named an account.
    #[must_use]
    pub fn global(&self) -> Settings {
        let applies = |directive: &&Directive| directive.criteria.as_ref().is_none_or(Vec::is_empty);
        Settings { directives: self.directives.iter().filter(applies).cloned().collect() }
    }

    /// The settings for this client.
    #[must_use]
    pub fn settings(&self, client: &Client<'_>) -> Settings {
        let holds = |(criterion, list): &(Criterion, String)| match criterion {
            Criterion::User => matches_list(list, &[client.user]),
            Criterion::Group => matches_list(list, client.groups),
            Criterion::Host => matches_list(&list.to_lowercase(), &[client.address.to_string()]),
            Criterion::Address => matches_address(list, client.address),
            Criterion::LocalAddress => matches_address(list, client.server.ip()),
            Criterion::LocalPort => list.parse() == Ok(client.server.port()),
        };
        let applies = |it: &&Directive| it.criteria.as_ref().is_some_and(|all| all.iter().all(holds));
        let matched: Vec<&Directive> = self.directives.iter().filter(applies).collect();
        let is_replaced = |directive: &Directive| matched.iter().any(|it| it.keyword == directive.keyword);
        let global = self.global().directives.into_iter().filter(|directive| !is_replaced(directive));
        Settings { directives: global.chain(matched.iter().copied().cloned()).collect() }
    }

    /// Returns the addresses to listen on, or `None` if the files specify none.
    #[must_use]
    pub fn listen(&self) -> Option<Vec<SocketAddr>> {
        let global = self.global();
        let mut ports: Vec<u16> = global.all("Port").filter_map(|port| port.parse().ok()).collect();
        let mut hosts: Vec<_> = global.all("ListenAddress").filter_map(keywords::listen_address).collect();
        let family = global.word("AddressFamily").filter(|family| *family != "any");
        if ports.is_empty() && hosts.is_empty() && family.is_none() {
            return None;
        }
        if ports.is_empty() {
            ports.push(22);
        }
        if hosts.is_empty() {
            hosts = vec![(Ipv4Addr::UNSPECIFIED.into(), None), (Ipv6Addr::UNSPECIFIED.into(), None)];
        }
        hosts.retain(|(host, _)| family.is_none_or(|family| host.is_ipv4() == (family == "inet")));
        let mut addresses = Vec::new();
        for (host, own) in hosts {
            let ports = own.as_ref().map_or(ports.as_slice(), std::slice::from_ref);
            addresses.extend(ports.iter().map(|port| SocketAddr::new(host, *port)));
        }
        addresses.sort();
        addresses.dedup();
        Some(addresses)
    }
}

/// The directives in effect, indexed by keyword in the manual's spelling. The values have been validated, and choices
/// such as `yes` are in lower case.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    directives: Vec<Directive>,
}

impl Settings {
    /// The arguments of the first line with this keyword.
    #[must_use]
    pub fn first(&self, keyword: &str) -> Option<&[String]> {
        self.directives
            .iter()
            .find(|directive| directive.keyword == keyword)
            .map(|it| it.arguments.as_slice())
    }

    /// The arguments of all lines with this keyword.
    pub fn all<'a>(&'a self, keyword: &'a str) -> impl Iterator<Item = &'a str> {
        let lines = self.directives.iter().filter(move |directive| directive.keyword == keyword);
        lines.flat_map(|directive| &directive.arguments).map(String::as_str)
    }

    /// Returns the single value of a keyword. The value `none` gives `None`.
    #[must_use]
    pub fn word(&self, keyword: &str) -> Option<&str> {
        self.first(keyword)?.first().map(String::as_str).filter(|word| !word.eq_ignore_ascii_case("none"))
    }

    /// The value of a keyword that takes a number.
    #[must_use]
    pub fn number(&self, keyword: &str) -> Option<usize> {
        self.word(keyword)?.parse().ok()
    }

    /// The value of a keyword that takes a time.
    #[must_use]
    pub fn time(&self, keyword: &str) -> Option<Duration> {
        keywords::time(self.word(keyword)?)
    }

    /// What the server offers for `Ciphers`, `KexAlgorithms` or `MACs`.
    #[must_use]
    pub fn algorithms(&self, keyword: &str) -> Vec<&'static str> {
        let Some((_, usual, optional)) = keywords::ALGORITHMS.iter().find(|row| row.0 == keyword) else {
            return Vec::new();
        };
        let list = self.word(keyword).filter(|list| !list.starts_with('-')).unwrap_or_default();
        let named = optional
            .split_whitespace()
            .filter(|name| matches_list(list.trim_start_matches(['+', '^']), &[name]));
        usual.split_whitespace().filter(|name| self.allows_algorithm(keyword, name)).chain(named).collect()
    }

    /// Returns whether the list of a keyword such as `PubkeyAcceptedAlgorithms` allows the algorithm `name`. `name`
    /// must be an algorithm that is allowed by default.
    #[must_use]
    pub fn allows_algorithm(&self, keyword: &str, name: &str) -> bool {
        self.word(keyword).is_none_or(|list| match list.strip_prefix('-') {
            Some(removed) => !matches_list(removed, &[name]),
            None => list.starts_with(['+', '^']) || matches_list(list, &[name]),
        })
    }

    /// Returns the keyword that denies this client access, whatever the client's key is.
    #[must_use]
    pub fn refusal(&self, client: &Client<'_>) -> Option<&'static str> {
        let is_user = |pattern: &str| match pattern.rsplit_once('@') {
            Some((user, hosts)) => is_like(user, client.user) && matches_address(hosts, client.address),
            None => is_like(pattern, client.user),
        };
        let is_group = |pattern: &str| client.groups.iter().any(|group| is_like(pattern, group));
        let is_set = |keyword| self.first(keyword).is_some();
        let methods = self.first("AuthenticationMethods");
        let refusals = [
            ("DenyUsers", self.all("DenyUsers").any(is_user)),
            ("AllowUsers", is_set("AllowUsers") && !self.all("AllowUsers").any(is_user)),
            ("DenyGroups", self.all("DenyGroups").any(is_group)),
            ("AllowGroups", is_set("AllowGroups") && !self.all("AllowGroups").any(is_group)),
            ("PermitRootLogin", client.uid == 0 && self.word("PermitRootLogin") == Some("no")),
            ("PubkeyAuthentication", self.word("PubkeyAuthentication") == Some("no")),
            ("RefuseConnection", self.word("RefuseConnection") == Some("yes")),
            ("AuthenticationMethods", methods.is_some_and(|lists| !keywords::one_key_suffices(lists))),
            ("ChrootDirectory", self.word("ChrootDirectory").is_some()),
            ("PubkeyAuthOptions", self.word("PubkeyAuthOptions").is_some()),
        ];
        refusals.into_iter().find_map(|(keyword, refuses)| refuses.then_some(keyword))
    }
}
