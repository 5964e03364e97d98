//! Generates the hosts, hostname and resolv.conf files for a container without an IPv6 address. This module does no
//! I/O.

use std::net::IpAddr;

use crate::dual_stack::files;
pub use crate::dual_stack::files::hostname;

/// `/etc/hosts`: Docker's fixed lines, then `entries` (address, names), in order.
#[must_use]
pub fn hosts(entries: &[(String, String)]) -> String {
    files::hosts(true, entries)
}

/// The settings of a resolv.conf that the engine uses.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Resolver {
    pub servers: Vec<IpAddr>,
    pub search: Vec<String>,
    pub options: Vec<String>,
}

impl Resolver {
    /// Parses the host's resolv.conf.
    #[must_use]
    pub fn parse(text: &str) -> Self {
        Self::narrow(files::Resolver::parse(text))
    }

    /// Replaces the host's settings with those of `--dns`, `--dns-search` and `--dns-opt`.
    #[must_use]
    pub fn overridden(self, servers: &[IpAddr], search: &[String], options: &[String]) -> Self {
        Self::narrow(self.widen().overridden(servers, search, options))
    }

    /// Returns the servers that a container can reach directly, or public servers if there are none.
    #[must_use]
    pub fn reachable_servers(&self) -> Vec<IpAddr> {
        self.widen().reachable_servers(false)
    }

    /// Renders resolv.conf for a container on the default bridge, which queries the servers directly.
    #[must_use]
    pub fn text(&self) -> String {
        self.widen().text(false)
    }

    /// Renders resolv.conf for a container on the host's network, with the servers unchanged.
    #[must_use]
    pub fn host_text(&self) -> String {
        self.widen().host_text()
    }

    /// Renders resolv.conf for a container that uses the engine's resolver.
    #[must_use]
    pub fn embedded_text(&self) -> String {
        self.widen().embedded_text()
    }

    fn widen(&self) -> files::Resolver {
        let Self { servers, search, options } = self.clone();
        files::Resolver { servers, named: false, search, options }
    }

    fn narrow(files::Resolver { servers, search, options, .. }: files::Resolver) -> Self {
        Self { servers, search, options }
    }
}
