//! Contents of hosts, hostname and resolv.conf for a container without an IPv6 address. Pure.

use std::net::IpAddr;

use crate::dual_stack::files;
pub use crate::dual_stack::files::hostname;

/// `/etc/hosts`: Docker's fixed lines, then `entries` (address, names), in order.
#[must_use]
pub fn hosts(entries: &[(String, String)]) -> String {
    files::hosts(true, entries)
}

/// What matters of a resolv.conf.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Resolver {
    pub servers: Vec<IpAddr>,
    pub search: Vec<String>,
    pub options: Vec<String>,
}

impl Resolver {
    /// Reads the host's file.
    #[must_use]
    pub fn parse(text: &str) -> Self {
        Self::narrow(files::Resolver::parse(text))
    }

    /// `--dns`, `--dns-search`, `--dns-opt` each replace what the host has.
    #[must_use]
    pub fn overridden(self, servers: &[IpAddr], search: &[String], options: &[String]) -> Self {
        Self::narrow(self.widen().overridden(servers, search, options))
    }

    /// Servers a container can reach by itself; public ones if none is left.
    #[must_use]
    pub fn reachable_servers(&self) -> Vec<IpAddr> {
        self.widen().reachable_servers(false)
    }

    /// The file for a container on the default bridge: the servers themselves.
    #[must_use]
    pub fn text(&self) -> String {
        self.widen().text(false)
    }

    /// The file for a container on the host's network: servers as they are.
    #[must_use]
    pub fn host_text(&self) -> String {
        self.widen().host_text()
    }

    /// The file for a container with the engine's own resolver.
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
