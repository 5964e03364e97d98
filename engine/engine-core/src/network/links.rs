//! The host names and variables that legacy links add. A legacy link is a `--link` on the default bridge, and is stored
//! as `ID:ALIAS`.

use std::net::Ipv4Addr;

use engine_api::host_config::HostConfig;

use crate::record::Record;

/// Splits a link into name and alias. Accepts `NAME`, `NAME:ALIAS`, and inspect's form `/NAME:/PARENT/ALIAS`.
pub fn split(link: &str) -> (&str, &str) {
    let (name, alias) = link.split_once(':').unwrap_or((link, link));
    (name, alias.rsplit('/').next().unwrap_or(alias))
}

/// Whether a container's links are legacy links. Outside the default bridge, the network handles links.
pub fn are_legacy(host: &HostConfig) -> bool {
    matches!(host.network(), "bridge" | "none")
}

/// A resolved legacy link on the default bridge.
pub struct KnownLink {
    pub address: Ipv4Addr,
    pub alias: String,
    pub target: Record,
}

impl KnownLink {
    /// Returns the link's names for /etc/hosts.
    pub fn names(&self) -> String {
        let mut names = vec![self.alias.as_str(), self.target.config.hostname.as_str()];
        if self.target.name != self.alias {
            names.push(&self.target.name);
        }
        names.join(" ")
    }

    /// Returns the environment variables that the link adds.
    pub fn environment(&self, child: &str) -> Vec<String> {
        let alias = self.alias.replace('-', "_").to_ascii_uppercase();
        let mut ports: Vec<(u16, &str)> = self
            .target
            .config
            .exposed_ports
            .keys()
            .filter_map(|p| p.split_once('/'))
            .filter_map(|(n, protocol)| Some((n.parse().ok()?, protocol)))
            .collect();
        ports.sort_unstable();
        let mut env = Vec::new();
        let address = self.address;
        if let Some((port, protocol)) = ports.first() {
            env.push(format!("{alias}_PORT={protocol}://{address}:{port}"));
        }
        for (port, protocol) in &ports {
            let prefix = format!("{alias}_PORT_{port}_{}", protocol.to_ascii_uppercase());
            env.push(format!("{prefix}={protocol}://{address}:{port}"));
            env.push(format!("{prefix}_ADDR={address}"));
            env.push(format!("{prefix}_PORT={port}"));
            env.push(format!("{prefix}_PROTO={protocol}"));
        }
        env.push(format!("{alias}_NAME=/{child}/{}", self.alias));
        for entry in self.target.config.env.iter().flatten() {
            if let Some((key, value)) = entry.split_once('=').filter(|(k, _)| !matches!(*k, "HOME" | "PATH"))
            {
                env.push(format!("{alias}_ENV_{key}={value}"));
            }
        }
        env
    }
}

/// Returns the IDs of the containers that a container is linked to, each with its alias.
pub fn targets(host: &HostConfig) -> impl Iterator<Item = (&str, &str)> {
    let links = if are_legacy(host) { host.links.as_ref() } else { None };
    links.into_iter().flatten().map(|link| split(link))
}

/// Adds the variables of links to an environment. Existing variables win.
pub fn add_environment(env: &mut Vec<String>, name: &str, links: &[KnownLink]) {
    for entry in links.iter().flat_map(|link| link.environment(name)) {
        let key = entry.split('=').next();
        if !env.iter().any(|own| own.split('=').next() == key) {
            env.push(entry);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_are_read_in_every_form() {
        assert_eq!(split("db"), ("db", "db"));
        assert_eq!(split("db:store"), ("db", "store"));
        assert_eq!(split("/db:/web/store"), ("/db", "store"));
        assert_eq!(split("/db"), ("/db", "db"));
    }
}
