//! rmachine's record of a cluster: its members, their addresses, and what each machine knows of the others.
//!
//! A machine **bootstraps** the cluster if no kv member has ever served. A later machine **joins**: it is announced to
//! the members, catches up as a learner, and then votes. If a member returns with an empty disk, its old id is removed
//! and it joins as a new member. The reason is that a member id must never be reused without that member's log.
//!
//! rmachine chooses the addresses and gives them to the switch as reserved leases, so that the initial members know
//! each other before they boot.

mod settings;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use machine_types::MachineName;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub use settings::{
    Authority, Bootstrap, JOIN_UNIT, Part, Proof, add_join_unit, config, remove_private_keys, request_config,
    slow_config,
};

/// Layout of `cluster.json` that this version writes.
pub const CLUSTER_VERSION: u32 = 1;
/// The range for the last byte of a machine's address.
const HOSTS: std::ops::RangeInclusive<u8> = 10..=250;

/// The contents of `cluster.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cluster {
    /// The [`CLUSTER_VERSION`] of the release that wrote the record.
    pub version: u32,
    /// The cluster's name.
    pub name: MachineName,
    /// The creation time, in RFC 3339 format.
    pub created: String,
    /// The token that distinguishes two clusters with the same addresses. It is not a secret.
    pub token: String,
    /// The network of the cluster's switch, a /24; `0.0.0.0` in a routed cluster, which has no switch.
    pub network: Ipv4Addr,
    /// The discovery URL of the initial members, or empty if rmachine listed them itself.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub discovery: String,
    /// The cluster's machines, by name.
    pub members: BTreeMap<MachineName, Member>,
}

/// One machine of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The address at which other members reach the machine.
    pub address: Ipv4Addr,
    /// The machine's id, once the machine is created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machine: Option<Uuid>,
    /// Whether the machine is an initial member. The field's name is part of the stored format.
    pub founder: bool,
    /// Whether the machine has finished joining: its kv has served, or the fleet has seen it as a worker.
    pub complete: bool,
    /// Whether the machine has no kv of its own: it booted from the network and only runs units.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub worker: bool,
    /// The machine's MAC address, if it is not derived from the machine's id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mac: Option<String>,
}

impl Member {
    /// Returns the URL at which the other members of the store reach this one.
    #[must_use]
    pub fn peer_url(&self) -> String {
        format!("https://{}:2380", self.address)
    }
}

/// Returns a locally administered MAC address, the same in every start and different for every machine.
#[must_use]
pub fn mac(id: Uuid, interface: u8) -> String {
    let b = id.as_bytes();
    format!("02:{:02x}:{:02x}:{:02x}:{:02x}:{:02x}", b[0], b[1], b[2], b[3], b[4] ^ interface)
}

/// Why a machine cannot be added.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AdmitError {
    /// The /24 is used up.
    #[error("cluster `{0}` has no address left for another machine")]
    Full(MachineName),
    /// The discovery list is used up.
    #[error("the discovery of cluster `{cluster}` names {count} machines; `{name}` would be one more")]
    Unlisted {
        /// The cluster's name.
        cluster: MachineName,
        /// The number of addresses in the discovery list.
        count: usize,
        /// The machine for which no address is left.
        name: MachineName,
    },
}

/// How a machine gets into its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Entry {
    /// The machine bootstraps the cluster together with the other initial members.
    Found,
    /// The machine joins after it is announced to the existing members.
    Join,
    /// The machine joins after its former member is removed.
    Replace,
}

impl Cluster {
    /// Creates a cluster without members.
    #[must_use]
    pub fn new(name: MachineName, created: String, token: String, network: Ipv4Addr) -> Self {
        let members = BTreeMap::new();
        Self { version: CLUSTER_VERSION, name, created, token, network, discovery: String::new(), members }
    }

    /// Returns whether a kv member of the cluster has ever served.
    #[must_use]
    pub fn is_bootstrapped(&self) -> bool {
        self.members.values().any(|member| member.complete)
    }

    /// Adds a machine; `listed` are the addresses that a discovery list gives to initial members, in order.
    ///
    /// # Errors
    /// No address is left for the machine.
    pub fn admit(&mut self, name: &MachineName, listed: &[Ipv4Addr]) -> Result<Entry, AdmitError> {
        let bootstrapped = self.is_bootstrapped();
        if let Some(member) = self.members.get_mut(name) {
            return Ok(match (member.complete, bootstrapped, member.founder) {
                (true, ..) => {
                    member.founder = false;
                    member.complete = false;
                    // If this was the cluster's last member, there is no other member to join, so it bootstraps the
                    // cluster again.
                    if self.is_bootstrapped() {
                        Entry::Replace
                    } else {
                        self.members.get_mut(name).expect("it was just there").founder = true;
                        Entry::Found
                    }
                }
                (false, true, false) => Entry::Replace,
                (false, true, true) => Entry::Found,
                (false, false, _) => {
                    member.founder = true;
                    Entry::Found
                }
            });
        }
        let taken: Vec<Ipv4Addr> = self.members.values().map(|member| member.address).collect();
        let free = |address: &Ipv4Addr| !taken.contains(address);
        let address = if listed.is_empty() || bootstrapped {
            self.free()?
        } else {
            let unlisted = || AdmitError::Unlisted {
                cluster: self.name.clone(),
                count: listed.len(),
                name: name.clone(),
            };
            *listed.iter().find(|address| free(address)).ok_or_else(unlisted)?
        };
        let member = Member {
            address,
            machine: None,
            founder: !bootstrapped,
            complete: false,
            worker: false,
            mac: None,
        };
        self.members.insert(name.clone(), member);
        Ok(if bootstrapped { Entry::Join } else { Entry::Found })
    }

    /// Adds a machine that is created as a worker. A worker is never an initial member of the store, even if it boots
    /// together with the initial members. The caller must admit the initial members first.
    ///
    /// If `address` is `None`, an address is chosen. A worker that replaces a member keeps that member's address. A new
    /// worker gets a free address on the switch, preferably from `listed`.
    ///
    /// [`Member::worker`] stays false, as for a demoted manager, because the store and not this record decides which
    /// role a member currently has.
    ///
    /// # Errors
    /// No address is left for the machine.
    pub fn admit_as_worker(
        &mut self,
        name: &MachineName,
        address: Option<Ipv4Addr>,
        listed: &[Ipv4Addr],
    ) -> Result<Entry, AdmitError> {
        let former = self.members.get(name);
        let unused = listed.iter().copied().find(|address| !self.has_address(*address));
        let address = match address.or(former.map(|member| member.address)).or(unused) {
            Some(address) => address,
            None => self.free()?,
        };
        let entry = if former.is_some() { Entry::Replace } else { Entry::Join };
        let machine = former.and_then(|member| member.machine);
        let member = Member { address, machine, founder: false, complete: false, worker: false, mac: None };
        self.members.insert(name.clone(), member);
        Ok(entry)
    }

    fn has_address(&self, address: Ipv4Addr) -> bool {
        self.members.values().any(|member| member.address == address)
    }

    /// Returns whether the cluster's members reach each other at their own addresses instead of through a local switch.
    #[must_use]
    pub fn is_routed(&self) -> bool {
        self.network.is_unspecified()
    }

    /// Adds a machine that already has an address, which makes the cluster routed. Such machines join one at a time, so
    /// the first machine bootstraps the store alone.
    ///
    /// # Errors
    /// The cluster is full.
    pub fn admit_at(&mut self, name: &MachineName, address: Ipv4Addr) -> Result<Entry, AdmitError> {
        if !self.is_bootstrapped() {
            self.members.clear();
        }
        self.network = Ipv4Addr::UNSPECIFIED;
        let entry = self.admit(name, &[])?;
        self.members.entry(name.clone()).and_modify(|member| member.address = address);
        Ok(entry)
    }

    /// Adds a machine that only runs units, under its hardware address, and returns its IP address.
    ///
    /// # Errors
    /// No address is left for the machine.
    pub fn admit_worker(&mut self, name: &MachineName, mac: &str) -> Result<Ipv4Addr, AdmitError> {
        let known = self.members.get_mut(name).filter(|member| member.worker);
        if let Some(member) = known {
            member.mac = Some(mac.to_owned());
            return Ok(member.address);
        }
        let address = self.free()?;
        let member = Member {
            address,
            machine: None,
            founder: false,
            complete: false,
            worker: true,
            mac: Some(mac.to_owned()),
        };
        self.members.insert(name.clone(), member);
        Ok(address)
    }

    /// Marks the members with these peer URLs, which are the store's voters, as having finished joining. This corrects
    /// a record that an interrupted command left behind.
    pub fn note_voters(&mut self, peer_urls: &[String]) {
        for member in self.members.values_mut().filter(|member| peer_urls.contains(&member.peer_url())) {
            member.complete = true;
        }
    }

    /// Restarts the cluster from one machine and its data. Removes and returns the other machines that run kv. The new
    /// token keeps members of the old store from talking to the new store.
    ///
    /// Machines without a kv stay: they only run units.
    pub fn restart_from(&mut self, survivor: &MachineName, token: String) -> Vec<MachineName> {
        let leaves = |(name, member): &(&MachineName, &Member)| *name != survivor && !member.worker;
        let left: Vec<MachineName> =
            self.members.iter().filter(leaves).map(|(name, _)| name.clone()).collect();
        self.members.retain(|name, _| !left.contains(name));
        if let Some(member) = self.members.get_mut(survivor) {
            member.founder = true;
            member.complete = true;
        }
        self.token = token;
        self.discovery.clear();
        left
    }

    fn free(&self) -> Result<Ipv4Addr, AdmitError> {
        let [a, b, c, _] = self.network.octets();
        let mut all = HOSTS.map(|last| Ipv4Addr::new(a, b, c, last));
        all.find(|address| !self.has_address(*address)).ok_or_else(|| AdmitError::Full(self.name.clone()))
    }

    /// Returns all members that have finished joining, other than `except`.
    pub fn others<'a>(
        &'a self,
        except: &'a MachineName,
    ) -> impl Iterator<Item = (&'a MachineName, &'a Member)> {
        self.members.iter().filter(move |(name, member)| *name != except && member.complete)
    }

    /// Returns the name and address of each initial member. Each address of `listed` that is still free is included
    /// with a placeholder name, for a machine that is not created yet. The name does not matter, because a member's id
    /// is derived from its address.
    #[must_use]
    pub fn initial_members(&self, listed: &[Ipv4Addr]) -> Vec<(String, Ipv4Addr)> {
        let mut initial_members: Vec<(String, Ipv4Addr)> = self
            .members
            .iter()
            .filter(|(_, member)| member.founder)
            .map(|(name, member)| (name.to_string(), member.address))
            .collect();
        for address in listed {
            if !self.has_address(*address) {
                initial_members.push((format!("machine-{}", address.octets()[3]), *address));
            }
        }
        initial_members
    }

    /// The former name of [`Self::initial_members`].
    #[must_use]
    #[deprecated(note = "use `initial_members`")]
    #[doc(hidden)]
    pub fn founders(&self, listed: &[Ipv4Addr]) -> Vec<(String, Ipv4Addr)> {
        self.initial_members(listed)
    }

    /// The former name of [`Self::is_bootstrapped`].
    #[must_use]
    #[deprecated(note = "use `is_bootstrapped`")]
    #[doc(hidden)]
    pub fn is_founded(&self) -> bool {
        self.is_bootstrapped()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &str) -> MachineName {
        text.parse().expect("a name")
    }

    fn empty() -> Cluster {
        Cluster::new(name("demo"), String::new(), "t".into(), Ipv4Addr::new(10, 66, 5, 0))
    }

    #[test]
    fn a_worker_is_no_initial_member_even_at_a_listed_address() {
        let listed = [20, 21].map(|last| Ipv4Addr::new(10, 66, 5, last));
        let mut cluster = empty();
        assert_eq!(cluster.admit(&name("a"), &listed), Ok(Entry::Found));
        for worker in ["v", "w"] {
            assert_eq!(cluster.admit_as_worker(&name(worker), None, &listed), Ok(Entry::Join));
        }
        assert_eq!(cluster.initial_members(&listed), [("a".to_owned(), listed[0])]);
        assert_eq!(cluster.members[&name("v")].address, listed[1]);
        assert_eq!(cluster.members[&name("w")].address, Ipv4Addr::new(10, 66, 5, 10));

        let before = cluster.clone();
        assert_eq!(cluster.admit_as_worker(&name("v"), None, &listed), Ok(Entry::Replace));
        assert_eq!(cluster, before);
    }

    #[test]
    fn the_first_ones_found_and_later_ones_join() {
        let mut cluster = empty();
        assert_eq!(cluster.admit(&name("a"), &[]), Ok(Entry::Found));
        assert_eq!(cluster.admit(&name("b"), &[]), Ok(Entry::Found));
        assert_eq!(cluster.initial_members(&[]).len(), 2);
        // An interrupted `create` is repeated.
        assert_eq!(cluster.admit(&name("a"), &[]), Ok(Entry::Found));
        cluster.members.get_mut(&name("a")).expect("a").complete = true;
        assert_eq!(
            cluster.admit(&name("b"), &[]),
            Ok(Entry::Found),
            "it never served: it is still an initial member"
        );
        cluster.members.get_mut(&name("b")).expect("b").complete = true;
        assert_eq!(cluster.admit(&name("c"), &[]), Ok(Entry::Join));
        assert_eq!(cluster.members[&name("c")].address, Ipv4Addr::new(10, 66, 5, 12));
        assert_eq!(cluster.admit(&name("b"), &[]), Ok(Entry::Replace), "its old self must go");
        assert_eq!(cluster.admit(&name("b"), &[]), Ok(Entry::Replace), "also when that was interrupted");
        assert_eq!(cluster.others(&name("b")).count(), 1);
    }

    #[test]
    fn a_cluster_of_one_that_lost_it_begins_again() {
        let mut cluster = empty();
        cluster.admit(&name("a"), &[]).expect("room");
        cluster.members.get_mut(&name("a")).expect("a").complete = true;
        assert_eq!(cluster.admit(&name("a"), &[]), Ok(Entry::Found));
    }

    #[test]
    fn the_store_corrects_a_record_that_takes_a_voter_for_unfinished() {
        let mut cluster = empty();
        for machine in ["a", "b"] {
            cluster.admit(&name(machine), &[]).expect("room");
        }
        cluster.note_voters(&["https://10.66.5.11:2380".into(), "https://10.66.5.99:2380".into()]);
        assert!(cluster.members[&name("b")].complete && !cluster.members[&name("a")].complete);
    }

    #[test]
    fn a_recovered_cluster_keeps_the_survivor_and_those_that_only_run_units() {
        let mut cluster = empty();
        for machine in ["a", "b", "c"] {
            cluster.admit(&name(machine), &[]).expect("room");
        }
        cluster.admit_worker(&name("metal"), "02:00:00:00:00:01").expect("room");
        assert_eq!(cluster.restart_from(&name("b"), "new".into()), [name("a"), name("c")]);
        assert_eq!(cluster.members.keys().map(MachineName::as_str).collect::<Vec<_>>(), ["b", "metal"]);
        assert_eq!(cluster.initial_members(&[]), [("b".to_owned(), Ipv4Addr::new(10, 66, 5, 11))]);
        assert!(cluster.is_bootstrapped() && cluster.token == "new");
        assert_eq!(cluster.admit(&name("a"), &[]), Ok(Entry::Join));
    }

    #[test]
    fn a_discovery_list_names_the_initial_members() {
        let listed: Vec<Ipv4Addr> = [20, 21].map(|last| Ipv4Addr::new(10, 66, 5, last)).to_vec();
        let mut cluster = empty();
        cluster.admit(&name("a"), &listed).expect("listed");
        assert_eq!(
            cluster.initial_members(&listed),
            [("a".to_owned(), listed[0]), ("machine-21".to_owned(), listed[1])]
        );
        cluster.admit(&name("b"), &listed).expect("listed");
        assert!(matches!(cluster.admit(&name("c"), &listed), Err(AdmitError::Unlisted { count: 2, .. })));
    }
}
