//! A fixture for floating address tests. It has three managers, and a client whose storage path lists them as the
//! cluster `home`.

use std::fs;

use fleet_join::{Authority, Holder};
use serde_json::{Value, json};
use time::OffsetDateTime;

use crate::{Lab, Node, built, eventually, machines};

/// A free address of the lab's network.
pub const ADDRESS: &str = "192.168.77.50";
/// The curl command with which the client acts as an administrator.
pub const CURL: &str =
    "cd .rmachine/clusters/home; curl -fsS -m 5 --cacert ca.pem --cert cert.pem --key key.pem";

/// The cluster and its client.
pub struct Home {
    /// The managers `node1` to `node3`.
    pub managers: [Node; 3],
    /// The client, which has `rmachine` and is the managers' router.
    pub client: Node,
}

impl Home {
    /// Starts the cluster, and waits until all managers are ready. They have no floating address yet.
    #[must_use]
    pub fn start(lab: &Lab) -> Self {
        let home = Self { managers: std::array::from_fn(|_| lab.node()), client: lab.node() };
        machines::provision(&home.managers, 3);
        home.managers.iter().for_each(|node| home.boot(node));
        home.write_storage_path();
        home.managers[0].wait_for("docker node ls --format '{{.Status}}'", "Ready\nReady\nReady");
        home
    }

    fn boot(&self, node: &Node) {
        node.must(&format!("ip route add default via {}", self.client.address));
        machines::boot(node);
    }

    fn write_storage_path(&self) {
        let store = self.client.dir().join(".rmachine");
        self.client.must(&format!(
            "mkdir -p bin .rmachine/clusters/home; ln -s '{}' bin",
            built("rmachine").display()
        ));
        let mut cluster =
            json!({"version": 1, "name": "home", "created": "", "token": "", "network": "0.0.0.0"});
        for node @ Node { name, address, .. } in &self.managers {
            let id = node.must("cat etc/machine-id");
            self.client.must(&format!("rmachine create -d none --url tcp://{address} {name}"));
            let file = store.join(format!("machines/{name}/config.json"));
            let mut record: Value = serde_json::from_slice(&fs::read(&file).unwrap()).unwrap();
            record["Id"] = json!(id);
            record["HostOptions"]["Cluster"] = json!("home");
            fs::write(file, record.to_string()).unwrap();
            cluster["members"][name] =
                json!({"address": address, "machine": id, "founder": true, "complete": true});
        }
        let [ca, key] =
            ["ca", "ca-key"].map(|name| self.managers[0].must(&format!("cat var/lib/fleet/tls/{name}.pem")));
        let admin = Authority::load(&ca, &key)
            .unwrap()
            .issue("client", Holder::Admin, OffsetDateTime::now_utc())
            .unwrap();
        let files = [
            ("cluster.json", cluster.to_string()),
            ("ca.pem", ca),
            ("ca-key.pem", key),
            ("cert.pem", admin.cert),
            ("key.pem", admin.key),
        ];
        for (name, text) in files {
            fs::write(store.join("clusters/home").join(name), text).unwrap();
        }
    }

    /// Returns the status that the store member on this manager reports.
    #[must_use]
    pub fn store_status(&self, node: &Node) -> Value {
        let line = format!("{CURL} -d '{{}}' https://{}:2379/v3/maintenance/status", node.address);
        serde_json::from_str(&self.client.must(&line)).unwrap()
    }

    /// The manager that leads the store.
    #[must_use]
    pub fn store_leader(&self) -> &Node {
        let leads = |node: &&Node| {
            let status = self.store_status(node);
            status["leader"] == status["header"]["member_id"]
        };
        self.managers.iter().find(leads).expect("the store has a leader")
    }

    /// Returns all managers except `node`.
    #[must_use]
    pub fn others(&self, node: &Node) -> Vec<&Node> {
        self.managers.iter().filter(|other| other.name != node.name).collect()
    }

    /// Moves [`ADDRESS`] to `node` by temporarily draining the other managers.
    pub fn move_to(&self, node: &Node) {
        let drain = |method: &str| {
            for other in self.others(node) {
                let url = format!(
                    "https://{}:49153/fleet/v1/drain/{}",
                    node.address,
                    other.must("cat etc/machine-id")
                );
                self.client.must(&format!("{CURL} -X {method} {url}"));
            }
        };
        drain("PUT");
        eventually("the address moves", || holder(&self.managers, ADDRESS).name == node.name);
        drain("DELETE");
    }
}

/// Returns whether `address` is assigned in the node's kernel.
#[must_use]
pub fn has(node: &Node, address: &str) -> bool {
    node.inside(|| std::net::UdpSocket::bind((address, 0)).is_ok())
}

/// Waits until exactly one of these nodes has `address`, and returns that node.
#[track_caller]
pub fn holder<'a>(nodes: impl IntoIterator<Item = &'a Node> + Clone, address: &str) -> &'a Node {
    let mut holders = Vec::new();
    eventually("one node has the address", || {
        holders = nodes.clone().into_iter().filter(|node| has(node, address)).collect();
        holders.len() == 1
    });
    holders[0]
}
