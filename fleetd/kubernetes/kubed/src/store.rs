//! kubed's keys in kv. Only managers write them.
//!
//! | key | value | a worker may |
//! | --- | --- | --- |
//! | `/_rmachine/cluster/public/kubernetes/settings` | [`Cluster`] | read |
//! | `/_rmachine/cluster/public/kubernetes/api/ADDRESS` | the version with which that API server was last ready | read |
//! | `/_rmachine/cluster/public/kubernetes/data/ADDRESS` | when that manager's kv got its data directory | read |
//! | `/_rmachine/kubernetes/node/NAME` | the id of the machine that is this node | |
//! | `/_rmachine/kubernetes/drained/ID` | empty; the machine's pods have left, and it takes no new pods yet | |
//! | `/_rmachine/kubernetes/successor/NAME` | the PersistentVolume that is about to replace the one of this name | |
//! | `/_rmachine/kubernetes/restart` | the address of the manager whose turn it is to start its API server | |
//!
//! The key `restart` is attached to a lease. Its value is empty if release 0.3.0 wrote it.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use fleet_lock::kubernetes::NODES;
use fleet_registry::{Registry, StoredUnit};
use fleet_unit::{TargetState, UnitOptions};
use kube_core::Version;
use kube_core::pass::TURN_TTL;
use kube_core::rollout::Position;
use kube_core::state::{Cluster, View};
use kv_client::{Client, Config, Tls, Trust, Txn, WatchOptions, compare, op};
use swarm_node::hosted::keys::Keys;

use crate::files;
use crate::member::Member;

const PUBLIC: &str = "/_rmachine/cluster/public/kubernetes/";
const RESTART: &str = "/_rmachine/kubernetes/restart";
const TIMEOUT: Duration = Duration::from_secs(10);

/// The unit that turns every present and future machine of the cluster into a node.
const JOIN_UNIT: [&str; 2] = [
    "kubernetes-join.service",
    "[Unit]\nDescription=Joining Kubernetes\n\n[Service]\nType=oneshot\nRemainAfterExit=yes\n\
     ExecStart=/usr/bin/env kubed join\n\n[X-Fleet]\nGlobal=true\n",
];

#[derive(Clone)]
pub(crate) struct Store {
    pub(crate) registry: Registry,
}

impl Store {
    pub(crate) fn of(member: &Member) -> Result<Self> {
        let [ca, identity] = ["ca.pem", "identity.pem"].map(|name| Keys::default().path(name));
        let tls = Tls::reloading(Trust::Ca(&ca), Some((&identity, &identity)))?;
        let config =
            Config { request_timeout: TIMEOUT, ..Config::new(member.endpoints.clone()).with_tls(tls) };
        let client = Client::new(config).context("cannot use `etcd_servers` of fleet.conf")?;
        Ok(Self { registry: Registry::new(client, fleet_registry::DEFAULT_PREFIX) })
    }

    pub(crate) fn client(&self) -> &Client {
        self.registry.client()
    }

    pub(crate) async fn view(&self) -> Result<View> {
        let range = self.client().get_prefix(PUBLIC).await.context("kv does not answer")?;
        let members = self.client().members().await.context("kv does not answer")?;
        let urls = members.iter().filter(|it| !it.is_learner).filter_map(|it| it.peer_ur_ls.first());
        let address = |url: &String| Some(*url.strip_prefix("https://")?.parse::<SocketAddrV4>().ok()?.ip());
        let managers: Vec<Ipv4Addr> = urls.filter_map(address).collect();
        let pair = |key: String| range.kvs.iter().find(|pair| pair.key == key.as_bytes());
        let version = |address: &Ipv4Addr| {
            Some((*address, str::from_utf8(&pair(api_key(*address))?.value).ok()?.parse().ok()?))
        };
        let data = |address: &Ipv4Addr| {
            Some((*address, str::from_utf8(&pair(data_key(*address))?.value).ok()?.parse().ok()?))
        };
        let settings = pair(settings_key());
        let header = range.header.unwrap_or_default();
        let cluster = settings.map(|pair| files::parse_cluster(&pair.value)).transpose();
        let mut view = View::default();
        view.position = Position { cluster: header.cluster_id, revision: header.revision };
        view.cluster = cluster.context("cannot use the settings in kv")?;
        view.written = settings.map_or(0, |pair| pair.mod_revision);
        view.api_servers = managers.iter().filter_map(version).collect();
        view.data = managers.iter().filter_map(data).collect();
        view.managers = managers;
        Ok(view)
    }

    /// The cluster's floating addresses, which only a manager may read.
    pub(crate) async fn floating_addresses(&self) -> Result<Vec<String>> {
        let range = self.client().get_prefix(floating_core::PREFIX).await.context("kv does not answer")?;
        Ok(range
            .kvs
            .iter()
            .filter_map(|pair| Some(floating_core::address_in(&pair.key)?.to_string()))
            .collect())
    }

    /// Waits until one of the keys of a [`View`] has changed since `revision`.
    pub(crate) async fn view_changed(&self, revision: i64) {
        self.changed(PUBLIC, revision).await;
    }

    /// Waits until a key below `prefix` has changed since `revision`. Never returns if the watch fails.
    pub(crate) async fn changed(&self, prefix: &str, revision: i64) {
        let options = WatchOptions::prefix(prefix.to_owned()).from_revision(revision + 1);
        if let Ok(mut watcher) = self.client().watch(options).await
            && watcher.next().await.is_ok()
        {
            return;
        }
        std::future::pending().await
    }

    /// Writes the settings to kv, unless the stored settings have changed since `view` was read. Also submits the fleet
    /// unit that makes other machines join.
    pub(crate) async fn publish(&self, cluster: &Cluster, view: &View) -> Result<()> {
        let unit = StoredUnit { options: UnitOptions::parse(JOIN_UNIT[1])?, target: TargetState::Launched };
        self.registry
            .put_unit(&JOIN_UNIT[0].parse()?, &unit)
            .await
            .context("could not submit the unit that joins")?;
        let txn = Txn::new().when([compare::modified_at(settings_key(), view.written)]);
        let written =
            self.client().txn(txn.then([op::put(settings_key(), serde_json::to_string(cluster)?)])).await?;
        ensure!(
            written.succeeded || self.view().await?.cluster.as_ref() == Some(cluster),
            "another manager has changed the settings just now; try again"
        );
        Ok(())
    }

    /// Records the version with which an API server is ready. `None` records that the server is gone.
    pub(crate) async fn report(&self, address: Ipv4Addr, version: Option<Version>) -> Result<()> {
        match version {
            Some(version) => self.client().put(api_key(address), version.to_string()).await?,
            None => self.client().delete(api_key(address)).await?,
        };
        Ok(())
    }

    /// Records when a manager's kv data directory was created, so that workers can notice a restore.
    pub(crate) async fn report_data(&self, address: Ipv4Addr, time: i64) -> Result<()> {
        self.client().put(data_key(address), time.to_string()).await?;
        Ok(())
    }

    /// If `manager` holds the lock for starting an API server, returns the lock's lease. Otherwise returns `None`.
    pub(crate) async fn turn_of(&self, manager: Ipv4Addr) -> Result<Option<i64>> {
        let turn = self.client().get(RESTART).await.context("kv does not answer")?;
        Ok(turn.filter(|pair| pair.value == manager.to_string().as_bytes()).map(|pair| pair.lease))
    }

    /// Renews the lease of the lock for starting an API server, and returns whether the manager still holds the lock.
    pub(crate) async fn keep_turn(&self, manager: Ipv4Addr) -> Result<bool> {
        let Some(lease) = self.turn_of(manager).await? else { return Ok(false) };
        Ok(self.client().lease_keep_alive_once(lease).await? > 0)
    }

    pub(crate) async fn end_turn(&self, manager: Ipv4Addr) -> Result<()> {
        let Some(lease) = self.turn_of(manager).await? else { return Ok(()) };
        Ok(self.client().lease_revoke(lease).await?)
    }

    /// Tries to acquire the lock for starting an API server, and returns whether the lock was free.
    pub(crate) async fn take_turn(&self, manager: Ipv4Addr) -> Result<bool> {
        if self.client().get(RESTART).await?.is_some() {
            return Ok(false);
        }
        let lease = self.client().lease_grant(TURN_TTL, 0).await?.id;
        let txn = Txn::new().when([compare::absent(RESTART)]).then([op::put_leased(
            RESTART,
            manager.to_string(),
            lease,
        )]);
        Ok(self.client().txn(txn).await?.succeeded)
    }

    /// Registers `name` as the only node name of the machine `id`. A worker cannot take the name of another member,
    /// even if that member is down, because it would then get the Secrets of that node's pods.
    pub(crate) async fn bind(&self, name: &str, id: &str, is_manager: bool) -> Result<()> {
        let key = format!("{NODES}{name}");
        let all = self.client().get_prefix(NODES).await?.kvs;
        let held = all.iter().find(|pair| pair.key == key.as_bytes());
        if let Some(holder) = held.map(|pair| String::from_utf8_lossy(&pair.value)) {
            if holder == id {
                return Ok(());
            }
            let is_member = self.registry.members().await?.iter().any(|member| member.machine_id == holder);
            ensure!(
                !self.registry.is_alive(&holder).await? && (is_manager || !is_member),
                "machine {holder} is the node `{name}`; if it is gone, run `fleetctl remove --force {holder}`"
            );
        }
        let unchanged = compare::modified_at(key.clone(), held.map_or(0, |pair| pair.mod_revision));
        let former =
            all.iter().filter(|pair| pair.value == id.as_bytes()).map(|pair| op::delete(pair.key.clone()));
        let txn = Txn::new().when([unchanged]).then(former).then([op::put(key, id.to_owned())]);
        ensure!(self.client().txn(txn).await?.succeeded, "another machine has just become the node `{name}`");
        Ok(())
    }
}

fn settings_key() -> String {
    format!("{PUBLIC}settings")
}

fn api_key(address: Ipv4Addr) -> String {
    format!("{PUBLIC}api/{address}")
}

fn data_key(address: Ipv4Addr) -> String {
    format!("{PUBLIC}data/{address}")
}
