//! Reads this machine's cluster membership from the files that fleetd maintains. Nothing is cached, because the files
//! change with each renewal, CA rotation, promotion and demotion.

use std::path::Path;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use fleet_join::{CertificateRole, MemberRole};
use kube_core::node::Node;
use swarm_node::hosted::keys::Keys;

const FLEET_CONF: &str = "/etc/fleet/fleet.conf";

#[derive(Clone)]
pub(crate) struct Member {
    pub(crate) id: String,
    pub(crate) is_manager: bool,
    /// The names and addresses in the machine's certificate.
    pub(crate) certified: Vec<String>,
    pub(crate) node: Node,
    /// The endpoints at which the machine reaches kv.
    pub(crate) endpoints: Vec<String>,
}

impl Member {
    pub(crate) fn load() -> Result<Self> {
        let keys = Keys::default();
        ensure!(is_in_cluster(), "this machine is not a member of a cluster, which Kubernetes needs");
        ensure!(!keys.is_locked(), "this machine's keys are locked: run `docker swarm unlock`");
        let (chain, _) = keys.identity().load()?;
        let Some(CertificateRole::Machine { id, role }) = CertificateRole::of(&chain[0]) else {
            bail!("{} is not the certificate of a machine", keys.path("identity.pem").display());
        };
        let certified = fleet_join::names_of(&chain[0]);
        let config = text_input::read(Path::new(FLEET_CONF))
            .with_context(|| format!("could not read {FLEET_CONF}"))?;
        let host_name = nix::unistd::gethostname().unwrap_or_default();
        let node = Node::choose(
            &id,
            &certified,
            &host_name.to_string_lossy(),
            &values(&config, "public_ip").concat(),
        );
        Ok(Self {
            node: node.map_err(|reason| anyhow!(reason))?,
            id,
            is_manager: role == MemberRole::Manager,
            certified,
            endpoints: values(&config, "etcd_servers"),
        })
    }
}

/// Whether the machine is still a member of its cluster.
pub(crate) fn is_in_cluster() -> bool {
    Keys::default().path("ca.pem").exists()
}

/// Returns the items of a key's list in `fleet.conf`. A single value counts as a list of one item.
fn values(config: &str, key: &str) -> Vec<String> {
    let value =
        config.lines().rev().filter_map(|line| line.split_once('=')).find(|(name, _)| name.trim() == key);
    let list = value.map_or("", |(_, value)| value.trim());
    let list = list.strip_prefix('[').and_then(|list| list.strip_suffix(']')).unwrap_or(list);
    list.split(',')
        .map(|item| item.trim().trim_matches('"').to_owned())
        .filter(|item| !item.is_empty())
        .collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn lists_and_single_values_are_read_and_the_last_line_counts() {
        let config =
            "etcd_servers = old\n# public_ip = 1\netcd_servers = [\"https://a:1\", \"https://[::1]:2\"]\n";
        assert_eq!(super::values(config, "etcd_servers"), ["https://a:1", "https://[::1]:2"]);
        assert!(super::values(config, "public_ip").is_empty());
        assert_eq!(super::values("public_ip=\"192.0.2.1\"", "public_ip"), ["192.0.2.1"]);
    }
}
