//! Manages the resources that a cluster's machines share at one provider: a firewall, a private network and optionally
//! a placement group.
//!
//! The first machine creates the shared resources, and the last machine removes them, both under the same lock. The
//! claims of [`crate::claims`] decide which machine is the last, because a provider may not list a new server yet.

use machine_core::driver::{DriverError, MachineDir, Protocol};
use machine_core::firewall::{Ports, Rules, Source, admitting, is_open};
use machine_core::ports::ENGINE_PORT;
use machine_driver::CreateRequest;
use machine_driver::flags::invalid;
use machine_store::{Lock, Store};
use machine_types::MachineName;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{ApiResult, Call, Owner, claims};

/// The maximum number of characters of a cluster's name that go into a resource name. It keeps resource names below 64
/// characters.
const MAX_NAME: usize = 40;

/// A machine's reference to its cluster's shared resources, stored with the machine's settings.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ClusterNetwork {
    pub(crate) cluster: MachineName,
    pub(crate) id: Uuid,
}

impl ClusterNetwork {
    /// Chooses the cluster network of a new machine. A machine in a cluster gets a network if the cluster already has
    /// one, or if the user passes `--DRIVER-cluster-network` or `--hostos`. Without a cluster,
    /// `--DRIVER-cluster-network` is an error.
    pub fn choose(
        request: &CreateRequest<'_>,
        driver: &str,
        has_flag: bool,
    ) -> Result<Option<Self>, DriverError> {
        let cluster: MachineName = match request.workstation.cluster().and_then(|name| name.parse().ok()) {
            Some(cluster) => cluster,
            None if has_flag => {
                return Err(invalid(&format!("--{driver}-cluster-network requires --cluster")));
            }
            None => return Ok(None),
        };
        let network = Self::of(driver, &cluster);
        let exists = claims::all(&request.machine.store)?.contains(&network.id);
        Ok((has_flag || exists || request.workstation.wants_hostos()).then_some(network))
    }

    /// Returns the reference to a cluster's resources at the provider of `driver`.
    #[must_use]
    pub fn of(driver: &str, cluster: &MachineName) -> Self {
        Self { id: Self::id_of(driver, cluster), cluster: cluster.clone() }
    }

    /// Returns the id with which a driver tags the shared resources of every cluster that has this name.
    #[must_use]
    pub fn id_of(driver: &str, cluster: &MachineName) -> Uuid {
        claims::id(&format!("{driver} cluster {cluster}"))
    }

    /// The cluster's name.
    #[must_use]
    pub fn cluster(&self) -> &MachineName {
        &self.cluster
    }

    /// The tags of the resources.
    pub fn owner(&self, machine: &MachineDir) -> Result<Owner, DriverError> {
        claims::owner(machine, self.id)
    }

    /// Returns the name that is given to each of the cluster's shared resources.
    #[must_use]
    pub fn name(&self, owner: Owner) -> String {
        let cluster = self.cluster.as_str().replace(|c: char| !c.is_ascii_alphanumeric(), "-");
        format!("rmachine-{cluster:.MAX_NAME$}{}", Self::name_suffix(owner))
    }

    /// Returns the suffix of the shared resources' name. The suffix distinguishes clusters that have the same name but
    /// belong to different stores.
    #[must_use]
    pub fn name_suffix(owner: Owner) -> String {
        format!("-{:08x}", owner.machine.as_fields().0 ^ owner.store.unwrap_or_default().as_fields().0)
    }

    /// The rules of a new firewall.
    #[must_use]
    pub fn first_rules(ssh_port: u16) -> Rules {
        admitting(&needed_ports(ssh_port), &Source::ANYWHERE)
    }

    /// Fails if these firewall rules would make a new machine unreachable.
    pub fn check_rules(&self, rules: &Rules, ssh_port: u16) -> Result<(), DriverError> {
        let Some(port) = needed_ports(ssh_port).into_iter().find(|port| !is_open(rules, *port)) else {
            return Ok(());
        };
        let cluster = &self.cluster;
        Err(DriverError::check(format!("the firewall of cluster `{cluster}` has no rule for {port}")).hint(format!(
            "use the flags of the cluster's other machines, or `rmachine cluster port add --cluster {cluster} {port} --from NETWORK`"
        )))
    }

    /// Claims the shared resources for this machine, and returns their owner tags and their lock. While it holds the
    /// lock, the caller may create the resources that are missing.
    pub fn enter(&self, call: &Call<'_>, machine: &MachineDir) -> Result<(Owner, Lock), DriverError> {
        let lock = self.lock(call, machine)?;
        Ok((claims::add(machine, self.id)?, lock))
    }

    /// Releases a machine's claim on the shared resources, after its server is gone. If this is the last claim, first
    /// calls `remove` to delete the resources.
    pub fn leave(
        &self,
        call: &Call<'_>,
        machine: &MachineDir,
        remove: impl FnOnce(Owner) -> ApiResult<()>,
    ) -> ApiResult<()> {
        let claim = claims::file(&machine.dir, self.id);
        if !claim.exists() {
            return Ok(());
        }
        let _lock = self.lock(call, machine)?;
        if self.other_users(machine)?.is_empty() && !self.is_one_of_several_leftovers(machine)? {
            remove(self.owner(machine)?)?;
        }
        Ok(std::fs::remove_file(&claim).map_err(|error| {
            DriverError::failed(format!("could not delete {}", claim.display())).source(error)
        })?)
    }

    /// Checks that a network which the provider does not list may be created. Fails if a fully created machine already
    /// belongs to the network. In that case the network is not new: it is in another account, or was deleted.
    pub fn check_is_new(&self, machine: &MachineDir) -> Result<(), DriverError> {
        let Some(user) = self.other_members(machine)?.into_iter().next() else { return Ok(()) };
        Err(DriverError::check(format!(
            "the provider lists no network of cluster `{}`, which `{user}` is in",
            self.cluster
        ))
        .hint(format!(
            "use the credentials of its account or project; if it was deleted there, `rmachine rm -f {user}`"
        )))
    }

    /// Returns the other machines in the network whose `create` has finished.
    pub fn other_members(&self, machine: &MachineDir) -> Result<Vec<MachineName>, DriverError> {
        let store = main_store(machine)?;
        let mut names = self.other_users(machine)?;
        names.retain(|name| store.load(name).is_ok_and(|record| record.is_complete()));
        Ok(names)
    }

    /// Warns that the user's firewall rules were lost. Call this when creating a firewall for a cluster that already
    /// has machines.
    pub fn warn_of_lost_rules(&self, call: &Call<'_>) {
        call.warn(format!(
            "the firewall was deleted, and its replacement has none of your rules and restrictions: see \
             `rmachine cluster port ls --cluster {}`",
            self.cluster
        ));
    }

    /// Returns whether the machine is one of several machines in this network that are waiting for `gc`. The firewall
    /// is then still needed by the others, because `gc` removes the machines one by one.
    fn is_one_of_several_leftovers(&self, machine: &MachineDir) -> Result<bool, DriverError> {
        let leftovers = main_store(machine)?
            .leftovers()
            .map_err(|error| DriverError::failed("could not list the leftover machines").source(error))?;
        let dirs = leftovers.iter().map(|(store, record)| store.machine(&record.name));
        let users: Vec<_> = dirs.filter(|dir| claims::file(dir, self.id).exists()).collect();
        Ok(users.len() > 1 && users.contains(&machine.dir))
    }

    fn other_users(&self, machine: &MachineDir) -> Result<Vec<MachineName>, DriverError> {
        let store = main_store(machine)?;
        let mut names = store
            .names()
            .map_err(|error| DriverError::failed("could not list the machines").source(error))?;
        names.retain(|name| {
            store.machine(name) != machine.dir && claims::file(&store.machine(name), self.id).exists()
        });
        Ok(names)
    }

    fn lock(&self, call: &Call<'_>, machine: &MachineDir) -> Result<Lock, DriverError> {
        let is_cancelled = || call.cancel.is_cancelled();
        let lock = main_store(machine)?.lock_firewalls(&self.cluster, call.timing.import(), &is_cancelled);
        call.cancel.check()?;
        lock.map_err(|error| DriverError::failed("could not change the cluster's network").source(error))
    }

    /// The error for a firewall that the provider does not list.
    #[must_use]
    pub fn missing_firewall(&self) -> DriverError {
        DriverError::failed(format!("the provider lists no firewall of cluster `{}`", self.cluster))
            .hint("check that the credentials are those of its account; if it was deleted, its machines are unprotected until you add another machine")
    }
}

/// Opens the main store, even if `machine` is not in it. A leftover machine, which waits for `gc`, is kept in a
/// separate store, while the rest of its cluster may still be in the main store.
fn main_store(machine: &MachineDir) -> Result<Store, DriverError> {
    Store::at(&machine.store)
        .and_then(|store| Store::at(store.main_root()))
        .map_err(|error| DriverError::failed("could not open the storage path").source(error))
}

fn needed_ports(ssh_port: u16) -> [Ports; 2] {
    [ssh_port, ENGINE_PORT].map(|port| Ports::one(Protocol::Tcp, port))
}
