//! The operator's actions that differ between a site of machines and a site of namespaces. On machines, rmachine
//! performs these actions. In namespaces, Patroni may use etcd as its store instead of kvd.

use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use system_tests::debian_root;

use super::stack::endpoints;
use crate::software::{Machines, NODES, Namespaces, Site, until};

pub(super) const KVD_PORT: u16 = 2379;
const ETCD_PORT: u16 = 3379;

pub(super) trait Operator {
    /// Where Patroni's store serves clients.
    fn store_port(&self) -> u16 {
        KVD_PORT
    }

    /// Cuts a node off from the other nodes but not from clients, or connects it again.
    fn link(&self, node: &str, up: bool) -> Result<()>;

    /// Shuts a node down and boots it again. A node that is a machine is also upgraded to another image.
    fn update(&self, node: &str) -> Result<()>;

    fn back_up(&self) -> Result<()>;

    fn restore(&self) -> Result<()>;
}

/// Makes a node's member the leader of the store.
pub(super) fn move_leader(site: &dyn Site, port: u16, node: &str) -> Result<()> {
    until("the store's leader moves", || try_to_move_leader(site, port, node))
}

/// Tries once to move the leadership. This fails during an election, which busy emulated machines may hold at any time.
fn try_to_move_leader(site: &dyn Site, port: u16, node: &str) -> Result<()> {
    let status = site.as_root(node, &format!("{} endpoint status -w json", etcdctl(&loopback(port))))?;
    let status = &serde_json::from_str::<Value>(&status)?[0]["Status"];
    let id = status["header"]["member_id"].as_u64().context("the status has no member id")?;
    if status["leader"] != id {
        site.as_root(node, &format!("{} move-leader {id:x}", etcdctl(&endpoints(site, port)?)))?;
    }
    Ok(())
}

/// Returns an etcdctl command that uses the node's certificate. The command clears the machine's environment variables,
/// because they would conflict with its flags.
fn etcdctl(endpoints: &str) -> String {
    let files = "--cacert ca.pem --cert cert.pem --key key.pem --dial-timeout 30s --command-timeout 30s";
    format!("cd /var/lib/fleet/tls && env -i PATH=\"$PATH\" etcdctl {files} --endpoints {endpoints}")
}

fn loopback(port: u16) -> String {
    format!("https://127.0.0.1:{port}")
}

fn backup_file(site: &dyn Site) -> String {
    site.dir().join("database.db").display().to_string()
}

pub(super) struct OnMachines<'a> {
    site: &'a Machines,
    next_image: String,
}

impl<'a> OnMachines<'a> {
    pub(super) fn new(site: &'a Machines) -> Result<Self> {
        Ok(Self { site, next_image: crate::updates::variant(&site.cluster.here, "90.0.0", "")? })
    }

    fn rmachine(&self, words: &[&str]) -> Result<()> {
        self.site.cluster.here.rmachine(words).map(drop)
    }
}

impl Operator for OnMachines<'_> {
    fn link(&self, node: &str, up: bool) -> Result<()> {
        self.site.link(node, up)
    }

    fn update(&self, node: &str) -> Result<()> {
        self.rmachine(&["upgrade", "--timeout", "300", "--image", &self.next_image, node])
    }

    fn back_up(&self) -> Result<()> {
        self.rmachine(&["cluster", "backup", self.site.cluster.name, &backup_file(self.site)])
    }

    fn restore(&self) -> Result<()> {
        let file = backup_file(self.site);
        let restore =
            ["cluster", "restore", "-f", self.site.cluster.name, &file, "--application-keys=restore"];
        ensure!(
            self.rmachine(&restore[..5]).is_err(),
            "Patroni's election was rolled back without a request"
        );
        self.rmachine(&restore)
    }
}

pub(super) struct InNamespaces<'a> {
    site: &'a Namespaces,
    /// The directory of etcd's programs, if Patroni uses etcd as its store.
    etcd: Option<PathBuf>,
}

impl<'a> InNamespaces<'a> {
    pub(super) fn with_kvd(site: &'a Namespaces) -> Self {
        Self { site, etcd: None }
    }

    /// Starts Debian 13's etcd on each node, with the same certificates and timing settings as that node's kvd. The
    /// swarm keeps using kvd.
    pub(super) fn with_etcd(site: &'a Namespaces) -> Result<Self> {
        let programs = debian_root("etcd", &["etcd-server"])?.join("usr/bin");
        let unit = format!(
            "[Service]\nEnvironmentFile=/etc/etcd.env\nExecStart={}/etcd --data-dir /var/lib/etcd\nRestart=always\n",
            programs.display()
        );
        for node in &site.nodes {
            std::fs::write(node.dir().join("host/units/etcd.service"), &unit)?;
            node.must(&format!(
                "sed 's/:{KVD_PORT}/:{ETCD_PORT}/g; s/:2380/:3380/g; /RULES/d; /CRL/d' etc/kv.env >etc/etcd.env &&
                ln -s $PWD/host/units/etcd.service host/units/multi-user.target.wants &&
                systemctl daemon-reload && systemctl start etcd"
            ));
        }
        let operator = Self { site, etcd: Some(programs) };
        operator.wait_for_store()?;
        Ok(operator)
    }

    fn on_all(&self, script: &str) -> Result<()> {
        NODES.iter().try_for_each(|node| self.site.as_root(node, script).map(drop))
    }

    fn wait_for_store(&self) -> Result<()> {
        let read = format!("{} get ready", etcdctl(&loopback(self.store_port())));
        until("the store serves", || self.on_all(&read))
    }
}

impl Operator for InNamespaces<'_> {
    fn store_port(&self) -> u16 {
        if self.etcd.is_some() { ETCD_PORT } else { KVD_PORT }
    }

    /// Cuts or restores a node's link to the other nodes. The cut uses ARP entries with a wrong MAC address, which make
    /// packets vanish without an error.
    fn link(&self, node: &str, up: bool) -> Result<()> {
        let others = NODES.into_iter().filter(|other| *other != node);
        for (from, to) in others.flat_map(|other| [(node, other), (other, node)]) {
            let verb = if up { "del" } else { "replace" };
            let to = self.site.address(to)?;
            self.site.as_root(from, &format!("ip neigh {verb} {to} lladdr 02:00:00:00:00:ff dev eth0"))?;
        }
        Ok(())
    }

    fn update(&self, node: &str) -> Result<()> {
        let stores = if self.etcd.is_some() { "kv etcd" } else { "kv" };
        self.site.as_root(node, &format!("systemctl stop fleet && systemctl stop {stores}"))?;
        self.site.power_off(node)?;
        self.site.power_on(node)
    }

    fn back_up(&self) -> Result<()> {
        let save =
            format!("{} snapshot save '{}'", etcdctl(&loopback(self.store_port())), backup_file(self.site));
        self.site.as_root(NODES[0], &save).map(drop)
    }

    /// Performs the steps of `rmachine cluster restore` directly, because that command needs ssh.
    fn restore(&self) -> Result<()> {
        let file = backup_file(self.site);
        if let Some(programs) = &self.etcd {
            self.on_all(&format!(
                "systemctl stop etcd && rm -r var/lib/etcd && . etc/etcd.env &&
                '{}/etcdutl' snapshot restore '{file}' --data-dir var/lib/etcd --bump-revision 1000000000 --mark-compacted \
                --name $ETCD_NAME --initial-cluster $ETCD_INITIAL_CLUSTER --initial-cluster-token restored \
                --initial-advertise-peer-urls $ETCD_INITIAL_ADVERTISE_PEER_URLS",
                programs.display()
            ))?;
            self.on_all("systemctl start etcd")?;
            return self.wait_for_store();
        }
        self.on_all(&format!(
            "systemctl stop kv && rm -r var/lib/kv && printf 'ETCD_%s\\n' INITIAL_CLUSTER_TOKEN=restored \
            'INITIAL_SNAPSHOT={file}' BUMP_REVISION=1000000000 >>etc/kv.env"
        ))?;
        self.on_all("systemctl start kv")?;
        self.wait_for_store()?;
        self.on_all("sed -i '/INITIAL_SNAPSHOT/d; /BUMP_REVISION/d' etc/kv.env && systemctl restart fleet")
    }
}
