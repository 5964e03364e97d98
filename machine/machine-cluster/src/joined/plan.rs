//! Decides which members get a record, and under which name.
//!
//! A member reports its own host name and address, so neither is trusted. A member may take neither another machine's
//! name nor a manager's address, which identifies that manager's voter in the store.

use std::net::Ipv4Addr;

use crate::routing::Network;
use machine_control::joined::Membership;
use machine_core::cluster::{Cluster, Member};
use machine_types::MachineName;
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

/// The names that no member may take. `default` is the machine that commands use if no name is given. `localhost` is
/// the host name that an unnamed machine reports.
pub(super) const RESERVED: [&str; 2] = ["default", "localhost"];
/// The maximum length of a name before its suffix. It leaves room for a dash and a whole UUID.
const LONGEST_STEM: usize = 30;

/// A member as its cluster lists it.
#[derive(Clone, Debug)]
pub(super) struct Listed {
    pub(super) id: String,
    pub(super) host_name: String,
    pub(super) address: Ipv4Addr,
    pub(super) is_manager: bool,
}

/// A name that is in use in the storage path, and its owner.
#[derive(Debug)]
pub(super) struct Taken {
    pub(super) name: MachineName,
    pub(super) holder: Holder,
}

#[derive(Debug)]
pub(super) enum Holder {
    Joined(Box<Membership>),
    Created {
        id: Uuid,
        address: Option<Ipv4Addr>,
    },
    /// The name belongs to a cluster, to a member of another cluster, or to a machine whose record is unreadable.
    Other,
}

/// Adds a member to the cluster's record. Returns the name and contents for the member's own record, or `None` if the
/// member must be skipped.
pub(super) fn place(
    cluster: &mut Cluster,
    taken: &[Taken],
    listed: &Listed,
) -> Option<(MachineName, Membership)> {
    let id = record_id(&listed.id);
    let is_created_here =
        taken.iter().any(|it| matches!(it.holder, Holder::Created { id: other, .. } if other == id));
    if is_created_here || !is_valid(listed) {
        return None;
    }
    let is_own = |member: &Membership| member.cluster == cluster.name && member.id == listed.id;
    let recorded = taken.iter().find(|it| matches!(&it.holder, Holder::Joined(member) if is_own(member)));
    if recorded.is_some_and(|it| matches!(&it.holder, Holder::Joined(member) if member.origin.is_some())) {
        return None;
    }
    let entry = cluster.members.iter().find(|(_, member)| member.machine == Some(id));
    let entry = entry.map(|(name, member)| (name.clone(), member.clone()));
    // Skip a machine that rmachine created but whose directory is lost. `create` and `rm` handle that case.
    if recorded.is_none() && entry.as_ref().is_some_and(|(_, member)| member.mac.is_none()) {
        return None;
    }
    let others = || cluster.members.iter().filter(|(_, member)| member.machine != Some(id));
    let has_managers_address = others().any(|(_, member)| !member.worker && member.address == listed.address);
    // Match by address too, because `docker swarm join` gives a machine a second id.
    let is_at_address =
        |it: &Taken| matches!(it.holder, Holder::Created { address, .. } if address == Some(listed.address));
    if has_managers_address || (entry.is_none() && taken.iter().any(is_at_address)) {
        return None;
    }
    let name = match recorded {
        Some(recorded) => recorded.name.clone(),
        None => {
            let mut used: Vec<&str> = taken.iter().map(|it| it.name.as_str()).collect();
            used.extend(others().map(|(name, _)| name.as_str()));
            used.extend(RESERVED);
            let desired = entry.as_ref().map_or(listed.host_name.as_str(), |(name, _)| name.as_str());
            free_name(desired, id, &used)?
        }
    };
    if others().any(|(other, _)| *other == name) {
        return None;
    }
    let is_reachable = Network::of(cluster).is_reachable();
    let mut membership = Membership::new(cluster.name.clone(), listed.id.clone(), listed.address);
    membership.on_switch = !is_reachable;
    let mac = entry.as_ref().and_then(|(_, member)| member.mac.clone());
    // Two kinds of manager do not count as serving the store. A node added by `docker swarm join` uses one port for
    // everything, and a PXE machine becomes a worker again when it reboots.
    let has_usual_ports = id.simple().to_string() == listed.id;
    membership.serves_store = listed.is_manager && is_reachable && has_usual_ports && mac.is_none();
    let member = Member {
        address: listed.address,
        machine: Some(id),
        founder: entry.as_ref().is_some_and(|(_, member)| member.founder),
        complete: membership.serves_store,
        worker: !membership.serves_store,
        mac,
    };
    cluster.members.retain(|_, member| member.machine != Some(id));
    cluster.members.insert(name.clone(), member);
    Some((name, membership))
}

/// Returns the member's id if it is a UUID in the machines' format, or else a UUID derived from that id.
pub(crate) fn record_id(id: &str) -> Uuid {
    let parsed = Uuid::try_parse(id).ok().filter(|uuid| uuid.simple().to_string() == id);
    parsed.unwrap_or_else(|| Uuid::from_slice(&Sha256::digest(id)[..16]).expect("a UUID has 16 bytes"))
}

fn is_valid(Listed { id, address, .. }: &Listed) -> bool {
    let is_plain = id.starts_with(|c: char| c.is_ascii_alphanumeric())
        && id.len() <= 64
        && id.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c));
    let is_special = address.is_loopback()
        || address.is_unspecified()
        || address.is_link_local()
        || address.is_multicast()
        || address.is_broadcast();
    is_plain && !is_special
}

/// Returns the desired name. If that name is taken, appends a part of the id. Names are compared without regard to
/// case, as on some file systems.
pub(super) fn free_name(desired: &str, id: Uuid, used: &[&str]) -> Option<MachineName> {
    let is_usable = desired.parse::<MachineName>().is_ok() && desired != "localhost";
    let stem = if is_usable { &desired[..desired.len().min(LONGEST_STEM)] } else { "member" };
    let id = id.simple().to_string();
    let candidates = [desired.to_owned(), format!("{stem}-{}", &id[..6]), format!("{stem}-{id}")];
    let is_free = |name: &&String| !used.iter().any(|other| other.eq_ignore_ascii_case(name));
    candidates.iter().filter(is_free).find_map(|name| name.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "abcdef00000000000000000000000001";
    const HEAD: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);

    fn name(text: &str) -> MachineName {
        text.parse().unwrap()
    }

    /// Returns a cluster with the manager `head`, and a machine `dev` outside it.
    fn store() -> (Cluster, Vec<Taken>) {
        let mut cluster = Cluster::new(name("lab"), String::new(), String::new(), Ipv4Addr::UNSPECIFIED);
        cluster.admit_at(&name("head"), HEAD).unwrap();
        cluster.members.get_mut(&name("head")).unwrap().machine = Some(Uuid::from_u128(1));
        let dev = Holder::Created { id: Uuid::from_u128(2), address: Some(Ipv4Addr::new(192, 0, 2, 2)) };
        (cluster, vec![Taken { name: name("dev"), holder: dev }])
    }

    fn worker(host_name: &str) -> Listed {
        Listed {
            id: ID.into(),
            host_name: host_name.into(),
            address: Ipv4Addr::new(192, 0, 2, 9),
            is_manager: false,
        }
    }

    #[test]
    fn a_host_name_neither_shadows_a_machine_nor_leaves_the_directory() {
        for (host_name, expected) in [
            ("web", "web"),
            ("head", "head-abcdef"),
            ("DEV", "DEV-abcdef"),
            ("default", "default-abcdef"),
            ("localhost", "member-abcdef"),
            ("../certs", "member-abcdef"),
            ("", "member-abcdef"),
            (&"é".repeat(40), "member-abcdef"),
        ] {
            let (mut cluster, taken) = store();
            assert_eq!(place(&mut cluster, &taken, &worker(host_name)).unwrap().0, name(expected));
            assert_eq!(cluster.members[&name("head")].address, HEAD);
        }
    }

    #[test]
    fn the_ids_and_addresses_of_other_machines_get_no_record() {
        let addresses = [HEAD, Ipv4Addr::new(192, 0, 2, 2), Ipv4Addr::LOCALHOST];
        let ids = [format!("{:032x}", 1), format!("{:032x}", 2), "../x".into()];
        let by_address = addresses.map(|address| Listed { address, ..worker("web") });
        for listed in by_address.into_iter().chain(ids.map(|id| Listed { id, ..worker("web") })) {
            let (mut cluster, taken) = store();
            assert_eq!(place(&mut cluster, &taken, &listed), None, "{listed:?}");
            assert_eq!(cluster, store().0);
        }
    }

    #[test]
    fn a_member_keeps_its_name_when_its_address_and_role_change() {
        let (mut cluster, mut taken) = store();
        let (first, membership) = place(&mut cluster, &taken, &worker("web")).unwrap();
        taken.push(Taken { name: first.clone(), holder: Holder::Joined(membership.into()) });
        let address = Ipv4Addr::new(192, 0, 2, 77);
        let moved = Listed { address, is_manager: true, ..worker("other") };
        let (second, membership) = place(&mut cluster, &taken, &moved).unwrap();
        assert_eq!((&second, membership.address, membership.serves_store), (&first, address, true));
        assert_eq!((cluster.members.len(), cluster.members[&first].worker), (2, false));
    }

    #[test]
    fn a_pxe_worker_with_the_name_of_a_machine_is_renamed_in_its_cluster() {
        let (mut cluster, taken) = store();
        cluster.admit_worker(&name("dev"), "52:54:00:00:00:01").unwrap();
        cluster.members.get_mut(&name("dev")).unwrap().machine = Some(record_id(ID));
        place(&mut cluster, &taken, &worker("dev")).unwrap();
        assert!(cluster.members[&name("dev-abcdef")].mac.is_some() && cluster.members.len() == 2);
    }
}
