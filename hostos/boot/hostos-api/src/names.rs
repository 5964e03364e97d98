//! The names that a local machine takes from its workstation: search domains and the hosts file.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::workstation::ADDRESS;

/// Docker Desktop's names for the workstation.
pub const WORKSTATION: [&str; 2] = ["host.docker.internal", "gateway.docker.internal"];

/// The workstation's search domains and host names, as part of [`crate::workstation::Settings`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Names {
    /// Search domains, in order.
    pub search: Vec<String>,
    /// Addresses as the machine sees them, by lower-case name.
    pub hosts: BTreeMap<String, Vec<IpAddr>>,
}

impl Names {
    /// Renders all names in the format of `/etc/hosts`.
    ///
    /// Containers look these names up through DNS, where a resolver tries `db.DOMAIN` before `db`. So a name without a
    /// dot is also listed with the first search domain appended. As on the workstation, the hosts entry then takes
    /// precedence over a DNS record.
    #[must_use]
    pub fn hosts_file(&self) -> String {
        let mut hosts = self.hosts.clone();
        hosts.extend(WORKSTATION.map(|name| (name.to_owned(), vec![ADDRESS.into()])));
        if let Some(domain) = self.search.first() {
            for (name, addresses) in self.hosts.iter().filter(|(name, _)| !name.contains('.')) {
                hosts.entry(format!("{name}.{domain}")).or_insert_with(|| addresses.clone());
            }
        }
        let mut file = String::new();
        for (name, addresses) in &hosts {
            for address in addresses {
                let _ = writeln!(file, "{address} {name}");
            }
        }
        file
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_names_win_over_the_search_domain_and_the_workstation_keeps_its_names() {
        let names: Names = serde_json::from_str(
            r#"{"search": ["corp.test", "lan"], "hosts": {
                "db": ["10.0.2.2"], "git": ["10.1.0.1"], "git.corp.test": ["10.1.0.2"],
                "host.docker.internal": ["192.168.1.5"]}}"#,
        )
        .unwrap();
        assert_eq!(
            names.hosts_file(),
            "10.0.2.2 db\n10.0.2.2 db.corp.test\n10.0.2.2 gateway.docker.internal\n10.1.0.1 git\n\
             10.1.0.2 git.corp.test\n10.0.2.2 host.docker.internal\n"
        );
    }
}
