//! Manages a cluster's record in the storage path, and loads the cluster's machines. `machine_core::cluster` decides
//! what the record contains.

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_core::cluster::{CLUSTER_VERSION, Cluster};
use machine_store::Lock;
use machine_types::MachineName;
use scaled_timeout::scaled;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use uuid::Uuid;

const FILE: &str = "cluster.json";
/// The file that lists the addresses which the switch reserves for members.
pub(crate) const RESERVED: &str = "reserved";
/// The name of the file that marks a cluster as having a PXE server. While the file exists, the switch does not answer
/// boot requests from firmware, and leaves them to that server.
pub const PXE: &str = "pxe.address";
/// The timeout for the cluster's lock, for which joining machines queue.
const LOCK_LIMIT: Duration = Duration::from_secs(30);

pub fn lock(context: &Context, name: &MachineName) -> Result<Lock, Failure> {
    Ok(context.store.lock_cluster(name, scaled(LOCK_LIMIT))?)
}

/// Returns the cluster of this name, if there is one.
pub fn find(context: &Context, name: &MachineName) -> Result<Option<Cluster>, Failure> {
    let path = file(context, name);
    if !machine_store::is_there(&path)? {
        return Ok(None);
    }
    let bytes = machine_store::read(&path)?;
    reject_newer(context, name)?;
    serde_json::from_slice(&bytes).map(Some).map_err(|error| {
        Failure::because(format!("{} is damaged", path.display()), &error)
            .hint(format!("remove the cluster with `rmachine cluster rm -f --cluster {name}`"))
    })
}

/// Fails if this workstation has a cluster's former CAs but no record of the cluster, which is the state after a
/// logout. The check keeps a second `cluster rm` from deleting those CAs, whose keys older backups need.
pub fn reject_logged_out(context: &Context, name: &MachineName) -> Result<(), Failure> {
    let former_cas = context.store.cluster(name).join(crate::keyring::FORMER);
    if machine_store::is_there(&file(context, name))? || !machine_store::is_there(&former_cas)? {
        return Ok(());
    }
    Err(Failure::new(format!("only the former CAs of cluster `{name}` are left on this workstation"))
        .hint(format!("if you no longer need its older backups, delete {}", former_cas.display())))
}

/// Fails if a newer release of rmachine wrote the cluster's record. Only the version is read, because the other fields
/// may have changed in that release.
pub fn reject_newer(context: &Context, name: &MachineName) -> Result<(), Failure> {
    let bytes = std::fs::read(file(context, name)).unwrap_or_default();
    let record: serde_json::Value = serde_json::from_slice(&bytes).unwrap_or_default();
    if record["version"].as_u64() > Some(CLUSTER_VERSION.into()) {
        return Err(Failure::new(format!("cluster `{name}` was created by a newer rmachine"))
            .hint("use that version, or a newer one"));
    }
    Ok(())
}

/// Loads the cluster of this name, and fails if there is none.
pub fn load(context: &Context, name: &MachineName) -> Result<Cluster, Failure> {
    find(context, name)?.ok_or_else(|| {
        Failure::new(format!("there is no cluster `{name}`"))
            .hint("see `rmachine cluster ls`, or create one with `rmachine create --cluster NAME …`")
    })
}

/// Creates the record of a new cluster without saving it.
pub fn new(name: &MachineName) -> Cluster {
    let now = OffsetDateTime::now_utc().format(&Rfc3339).expect("the present has a date");
    Cluster::new(name.clone(), now, Uuid::new_v4().simple().to_string(), default_network(name))
}

/// Writes a cluster's record. The caller holds the lock.
pub fn save(context: &Context, cluster: &Cluster) -> Result<(), Failure> {
    let dir = context.store.cluster(&cluster.name);
    context.store.make_dir(&dir)?;
    let mut text = serde_json::to_vec_pretty(cluster).expect("a cluster is plain JSON");
    text.push(b'\n');
    machine_store::write_atomic(&dir.join(RESERVED), reserved(cluster).as_bytes(), 0o600)?;
    machine_store::write_atomic(&file(context, &cluster.name), &text, 0o600)?;
    tracing::debug!(target: "step", cluster = %cluster.name, "record saved");
    Ok(())
}

/// Records that `founders` have started a new store with this token.
pub(crate) fn note_new_store(
    context: &Context,
    name: &MachineName,
    founders: &[MachineName],
    token: &str,
) -> Result<(), Failure> {
    let _lock = lock(context, name)?;
    let mut record = load(context, name)?;
    token.clone_into(&mut record.token);
    record.discovery.clear();
    for (name, member) in &mut record.members {
        member.founder = founders.contains(name);
        member.complete |= member.founder;
    }
    save(context, &record)
}

/// Returns all clusters, sorted by name.
pub fn all(context: &Context) -> Result<Vec<Cluster>, Failure> {
    names(context)?.iter().filter_map(|name| find(context, name).transpose()).collect()
}

/// Returns the readable clusters sorted by name, and calls `report` with each failure. One damaged record therefore
/// does not hide the other clusters.
pub fn readable(context: &Context, report: impl Fn(&Failure)) -> Vec<Cluster> {
    let names = names(context).inspect_err(&report).unwrap_or_default();
    names.iter().filter_map(|name| find(context, name).inspect_err(&report).ok().flatten()).collect()
}

pub(crate) fn names(context: &Context) -> Result<Vec<MachineName>, Failure> {
    let dir = context.store.root().join("clusters");
    if !machine_store::is_there(&dir)? {
        return Ok(Vec::new());
    }
    let entries = std::fs::read_dir(&dir)
        .map_err(|error| Failure::because(format!("could not read {}", dir.display()), &error))?;
    let mut names: Vec<MachineName> =
        entries.flatten().filter_map(|entry| entry.file_name().to_string_lossy().parse().ok()).collect();
    names.sort();
    Ok(names)
}

/// Returns the names of the clusters that list these machines. A cluster whose record is damaged is left out,
/// and reporting the damage is left to the command.
pub fn names_around(context: &Context, machines: &[MachineName]) -> Vec<MachineName> {
    let listing: Vec<_> = machines.iter().filter_map(|name| crate::roster::listing(context, name)).collect();
    let has_one = |cluster: &Cluster| {
        machines.iter().any(|name| cluster.members.contains_key(name))
            || listing.iter().any(|(name, _)| *name == cluster.name)
    };
    readable(context, |_| {}).into_iter().filter(has_one).map(|cluster| cluster.name).collect()
}

/// Returns the cluster's stored machines, except the workers that joined by themselves. Any holder of a token can add
/// such workers, so they are not trusted to report on the cluster and do not count towards a majority.
pub fn machines(context: &Context, name: &MachineName) -> Result<Vec<Machine>, Failure> {
    let mut machines = all_machines(context, name)?;
    machines.retain(|machine| machine.capabilities().may_serve_store);
    Ok(machines)
}

/// Syncs the cluster, and returns its [`machines`] plus the workers that other workstations have created. The caller
/// holds no lock.
pub fn managed_machines(context: &Context, name: &MachineName) -> Result<Vec<Machine>, Failure> {
    crate::roster::sync(context, name);
    let mut machines = all_machines(context, name)?;
    machines.retain(is_managed);
    Ok(machines)
}

/// Returns whether rmachine manages a machine, which is false for a worker that joined by itself.
pub(crate) fn is_managed(machine: &Machine) -> bool {
    let capabilities = machine.capabilities();
    capabilities.may_serve_store || capabilities.can_be_provisioned
}

/// Returns all the cluster's machines that are in the store.
pub fn all_machines(context: &Context, name: &MachineName) -> Result<Vec<Machine>, Failure> {
    let mut machines = Vec::new();
    for machine in context.store.names()? {
        // Skip a machine that cannot be loaded; `ls` reports it.
        let Ok(machine) = Machine::load(context, &machine) else { continue };
        if machine.record.host_options.cluster.as_ref() == Some(name) {
            machines.push(machine);
        }
    }
    Ok(machines)
}

/// Returns the address at which this workstation reaches a port of a machine.
pub fn endpoint(machine: &Machine, port: u16) -> Option<String> {
    let forwards = machine.driver.forwards();
    if forwards.is_empty() {
        let address = machine.driver.address()?;
        let is_ipv6 = address.parse::<std::net::Ipv6Addr>().is_ok();
        return Some(if is_ipv6 { format!("[{address}]:{port}") } else { format!("{address}:{port}") });
    }
    let found = forwards.iter().find(|forward| forward.guest_port == port && forward.host_port != 0)?;
    Some(format!("{}:{}", found.host_address, found.host_port))
}

/// Chooses a cluster's subnet. Each cluster has its own Ethernet, so equal subnets do no harm, but distinct subnets are
/// easier to tell apart.
pub(crate) fn default_network(name: &MachineName) -> Ipv4Addr {
    let hash = name.as_str().bytes().fold(7_u8, |hash, byte| hash.wrapping_mul(31).wrapping_add(byte));
    Ipv4Addr::new(10, 66, hash, 0)
}

/// Formats the members' reserved addresses for the switch.
fn reserved(cluster: &Cluster) -> String {
    let line = |member: &machine_core::cluster::Member| {
        let mac = match &member.mac {
            Some(mac) => mac.clone(),
            None => machine_core::cluster::mac(member.machine?, 1),
        };
        Some(format!("{mac} {}\n", member.address.octets()[3]))
    };
    cluster.members.values().filter_map(line).collect()
}

fn file(context: &Context, name: &MachineName) -> PathBuf {
    context.store.cluster(name).join(FILE)
}
