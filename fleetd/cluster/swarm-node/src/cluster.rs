//! Stores the cluster's membership under `/_rmachine/cluster/`. In the keys below, `M` stands for a machine id.
//!
//! | key | value | written by | a worker may |
//! | --- | --- | --- | --- |
//! | `record` | [`Record`] | managers | |
//! | `public/roots` | the record's root certificates | with the record | read |
//! | `public/heartbeat` | the record's heartbeat period in nanoseconds, once it has been changed | the leader | read |
//! | `public/manager/M` | the manager's address | that manager | read |
//! | `public/member/M` | the id of a hosted manager's member of the store | that manager | read |
//! | `public/role/M` | the role that a node is to have | the leader | read |
//! | `report/M` | [`TrustReport`] and [`MachineReport`], in one object | M | write its own |

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, Result};
use fleet_join::MemberRole;
use kv_client::pb::RangeRequest;
use kv_client::{Client, KeyValue, Txn, WatchOptions, compare, op};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use crate::record::{Record, TrustReport};
use crate::report::MachineReport;
use crate::voters;

pub(crate) const RECORD: &str = "/_rmachine/cluster/record";
const PUBLIC: &str = "/_rmachine/cluster/public/";
pub(crate) const ROOTS: &str = "/_rmachine/cluster/public/roots";
const HEARTBEAT: &str = "/_rmachine/cluster/public/heartbeat";
pub(crate) const MANAGERS: &str = "/_rmachine/cluster/public/manager/";
pub(crate) const MEMBERS: &str = "/_rmachine/cluster/public/member/";
pub(crate) const ROLES: &str = "/_rmachine/cluster/public/role/";
pub(crate) const REPORTS: &str = "/_rmachine/cluster/report/";
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Access to the membership keys. Every call fails if the store does not answer.
#[derive(Clone)]
pub struct Cluster(pub Client);

impl Cluster {
    /// Returns the client of the store.
    #[must_use]
    pub fn client(&self) -> &Client {
        &self.0
    }

    /// The record, with its revision as the swarm's version.
    pub async fn record(&self) -> Result<Option<Record>> {
        let Some(pair) = self.client().get(RECORD).await? else { return Ok(None) };
        let mut record: Record = parse(&pair)?;
        record.swarm.version.index = pair.mod_revision.try_into()?;
        Ok(Some(record))
    }

    /// Returns the record as the connected member has it, which needs no quorum.
    pub async fn local_record(&self) -> Result<Option<Record>> {
        self.get_local(RECORD).await
    }

    pub(crate) async fn get_local<T: DeserializeOwned>(&self, key: &'static str) -> Result<Option<T>> {
        let request = RangeRequest { key: key.into(), serializable: true, ..Default::default() };
        self.client().range(request).await?.kvs.first().map(parse).transpose()
    }

    /// Deletes the unused invitations of machines.
    pub async fn delete_invitations(&self) -> Result<()> {
        Ok(self.client().delete_prefix(crate::restore::keys::INVITATIONS).await.map(drop)?)
    }

    /// Writes `record` if the stored record still has the same version as `record`. Returns whether the record was
    /// written.
    pub async fn save(&self, record: &Record) -> Result<bool> {
        let unchanged = compare::modified_at(RECORD, record.swarm.version.index.try_into()?);
        let writes = [
            op::put(RECORD, serde_json::to_vec(record)?),
            op::put(ROOTS, serde_json::to_vec(&record.roots())?),
        ];
        Ok(self.client().txn(Txn::new().when([unchanged]).then(writes)).await?.succeeded)
    }

    /// The trusted root certificates; the first one signs.
    pub async fn roots(&self) -> Result<Vec<String>> {
        parse(&self.client().get(ROOTS).await?.context("the swarm has no root certificate yet")?)
    }

    /// Returns the swarm's heartbeat period in nanoseconds as the leader has published it, or 0 for the default.
    pub async fn heartbeat_period(&self) -> Result<i64> {
        Ok(self.client().get(HEARTBEAT).await?.and_then(|pair| parse(&pair).ok()).unwrap_or(0))
    }

    /// Publishes the swarm's heartbeat period for all nodes, since a worker cannot read the record.
    pub async fn set_heartbeat_period(&self, period: i64) -> Result<()> {
        self.put(HEARTBEAT, "", &period).await
    }

    /// The managers by machine id.
    pub async fn managers(&self) -> Result<BTreeMap<String, SocketAddr>> {
        self.table(MANAGERS).await
    }

    /// Adds a manager to the list of managers, or updates its address there.
    pub async fn add_manager(&self, machine: &str, address: SocketAddr) -> Result<()> {
        // A full store refuses even a write that changes nothing.
        if self.managers().await?.get(machine) == Some(&address) {
            return Ok(());
        }
        self.put(MANAGERS, machine, &address).await
    }

    /// Returns, for each machine, the id of the store member that the machine has recorded as its own. Releases up to
    /// 0.4.0 do not record this.
    pub(crate) async fn claims(&self) -> Result<BTreeMap<String, u64>> {
        self.table(MEMBERS).await
    }

    pub(crate) async fn claim(&self, machine: &str, member: u64) -> Result<()> {
        if self.claims().await?.get(machine) == Some(&member) {
            return Ok(());
        }
        self.put(MEMBERS, machine, &member).await
    }

    /// Takes a manager off the list.
    pub async fn remove_manager(&self, machine: &str) -> Result<()> {
        Ok(self.client().delete(format!("{MANAGERS}{machine}")).await.map(drop)?)
    }

    /// Returns a machine's assigned role, or `None` for a hosted machine whose role was never changed.
    pub async fn role(&self, machine: &str) -> Result<Option<MemberRole>> {
        self.client().get(format!("{ROLES}{machine}")).await?.as_ref().map(parse).transpose()
    }

    /// Returns the assigned roles of all nodes.
    pub async fn roles(&self) -> Result<BTreeMap<String, MemberRole>> {
        self.table(ROLES).await
    }

    /// Assigns the role that a machine's next certificate will have.
    pub async fn set_role(&self, machine: &str, role: MemberRole) -> Result<()> {
        self.put(ROLES, machine, &role).await
    }

    /// Clears a machine's assigned role, so that its certificate decides.
    pub async fn clear_role(&self, machine: &str) -> Result<()> {
        Ok(self.client().delete(format!("{ROLES}{machine}")).await.map(drop)?)
    }

    /// Returns the store's client addresses. They include managers that do not vote yet, since such a manager may soon
    /// be the only voter.
    pub async fn stores(&self) -> Result<Vec<SocketAddr>> {
        let mut stores = voters::addresses(self.client()).await?;
        stores.extend(self.managers().await?.iter().map(|(machine, at)| voters::ports(machine, *at).clients));
        stores.sort();
        stores.dedup();
        Ok(stores)
    }

    /// Returns each node's report of the root CAs that it trusts. Only nodes that support role changes, root rotation
    /// and autolock write such a report.
    pub async fn reports(&self) -> Result<BTreeMap<String, TrustReport>> {
        self.table(REPORTS).await
    }

    /// Returns what each machine has reported of itself.
    pub async fn machine_reports(&self) -> Result<BTreeMap<String, MachineReport>> {
        let mut reports = self.table(REPORTS).await?;
        reports.values_mut().for_each(MachineReport::limit);
        Ok(reports)
    }

    /// Records which root certificates this machine trusts, together with its [`MachineReport`]. They share one key,
    /// because the stores of all releases let a worker write that key.
    pub async fn report(&self, machine: &str, report: &TrustReport) -> Result<()> {
        #[derive(Serialize)]
        struct Both<'a> {
            #[serde(flatten)]
            trust: &'a TrustReport,
            #[serde(flatten)]
            machine: MachineReport,
        }
        self.put(REPORTS, machine, &Both { trust: report, machine: MachineReport::of_this_machine() }).await
    }

    /// Deletes all keys of a machine.
    pub async fn forget(&self, machine: &str) -> Result<()> {
        let deletes =
            [MANAGERS, MEMBERS, ROLES, REPORTS].map(|prefix| op::delete(format!("{prefix}{machine}")));
        Ok(self.client().txn(Txn::new().then(deletes)).await.map(drop)?)
    }

    /// Notifies `changed` whenever the swarm's record or another store key under the public prefix may have changed.
    /// Runs until it is cancelled.
    pub async fn watch(&self, changed: &watch::Sender<()>) {
        loop {
            if let Ok((_, mut watcher)) = self.client().read_and_watch(WatchOptions::prefix(PUBLIC)).await {
                changed.send_replace(());
                while watcher.next().await.is_ok() {
                    changed.send_replace(());
                }
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    async fn put(&self, prefix: &str, machine: &str, value: &impl Serialize) -> Result<()> {
        Ok(self.client().put(format!("{prefix}{machine}"), serde_json::to_vec(value)?).await.map(drop)?)
    }

    /// Reads all values below a prefix. Skips unreadable values, so that one worker's report cannot stop the managers.
    async fn table<T: DeserializeOwned>(&self, prefix: &'static str) -> Result<BTreeMap<String, T>> {
        let row = |pair: &KeyValue| {
            Some((str::from_utf8(&pair.key[prefix.len()..]).ok()?.to_owned(), parse(pair).ok()?))
        };
        Ok(self.client().get_prefix(prefix).await?.kvs.iter().filter_map(row).collect())
    }
}

fn parse<T: DeserializeOwned>(pair: &KeyValue) -> Result<T> {
    serde_json::from_slice(&pair.value)
        .with_context(|| format!("the key {} is damaged", pair.key.escape_ascii()))
}
