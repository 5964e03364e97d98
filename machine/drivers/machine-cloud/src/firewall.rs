//! Keeps a cluster's firewall open to its members and its workstation, and leaves the user's rules alone.
//!
//! Not every provider supports comments on rules. The rules added for the cluster are therefore recorded in a file in
//! the cluster's directory before they are requested, and only recorded rules are ever removed automatically.

use std::net::IpAddr;
use std::path::PathBuf;

use kube_core::layout::API_PORT;
use machine_core::driver::{DriverError, MachineDir};
use machine_core::firewall::{Rules, of_cluster};
use machine_core::ports::{FLEET_PORT, KV_PORT};
use machine_store::Store;

use crate::{ApiResult, Call, ClusterNetwork};

/// The calls of a provider that gives a cluster one firewall.
pub trait Firewall {
    /// The inbound rules for TCP and UDP whose sources are addresses.
    fn rules(&self, call: &Call<'_>, machine: &MachineDir, network: &ClusterNetwork) -> ApiResult<Rules>;

    /// Adds and removes rules, keeps all others, and waits until the change has taken effect.
    fn change(
        &self,
        call: &Call<'_>,
        machine: &MachineDir,
        network: &ClusterNetwork,
        add: &Rules,
        remove: &Rules,
    ) -> ApiResult<()>;
}

/// One operation on the firewall of a machine's cluster.
pub(crate) struct ClusterFirewall<'a> {
    pub(crate) call: Call<'a>,
    pub(crate) machine: &'a MachineDir,
    pub(crate) network: &'a ClusterNetwork,
    pub(crate) provider: &'a dyn Firewall,
}

impl ClusterFirewall<'_> {
    pub(crate) fn rules(&self) -> ApiResult<Rules> {
        self.provider.rules(&self.call, self.machine, self.network)
    }

    /// Applies the user's change. A rule that the user adds is no longer removed automatically.
    pub(crate) fn change(&self, add: &Rules, remove: &Rules) -> ApiResult<()> {
        self.provider.change(&self.call, self.machine, self.network, add, remove)?;
        Ok(self.save(&(&self.admitted()? - &(add | remove)))?)
    }

    pub(crate) fn set_peers(&self, members: &[IpAddr], workstation: Option<IpAddr>) -> ApiResult<()> {
        if members.is_empty() {
            // An empty list means that this machine is leaving. The other members still need the rules.
            return Ok(());
        }
        self.admit(members, workstation, &self.rules()?)
    }

    /// Admits the members and the workstation to a firewall that has at least the rules in `present`.
    pub(crate) fn admit(
        &self,
        members: &[IpAddr],
        workstation: Option<IpAddr>,
        present: &Rules,
    ) -> ApiResult<()> {
        let earlier = self.admitted()?;
        let wanted = of_cluster(members, workstation, &[KV_PORT, API_PORT, FLEET_PORT], &earlier);
        let add = &wanted - present;
        let admitted = &earlier | &add;
        self.save(&admitted)?;
        self.provider.change(&self.call, self.machine, self.network, &add, &(&earlier - &wanted))?;
        Ok(self.save(&(&admitted & &wanted))?)
    }

    fn admitted(&self) -> Result<Rules, DriverError> {
        let path = self.file()?;
        if !path.exists() {
            return Ok(Rules::new());
        }
        let text = std::fs::read_to_string(&path).map_err(|error| {
            DriverError::failed(format!("could not read {}", path.display())).source(error)
        })?;
        let pairs = text.lines().filter_map(|line| line.split_once(' '));
        Ok(pairs.filter_map(|(ports, source)| ports.parse().ok().zip(source.parse().ok())).collect())
    }

    fn save(&self, admitted: &Rules) -> Result<(), DriverError> {
        if *admitted == self.admitted()? {
            return Ok(());
        }
        let lines: Vec<String> =
            admitted.iter().map(|(ports, source)| format!("{ports} {source}\n")).collect();
        machine_store::write_atomic(&self.file()?, lines.concat().as_bytes(), 0o600)
            .map_err(|error| DriverError::failed("could not record the firewall's rules").source(error))
    }

    fn file(&self) -> Result<PathBuf, DriverError> {
        let store = Store::at(&self.machine.store)
            .map_err(|error| DriverError::failed("could not open the storage path").source(error))?;
        Ok(store.cluster(&self.network.cluster).join(format!("admitted-{}", self.network.id)))
    }
}
