//! Edits the daemons' settings in `/etc`. Every change goes through `write`, which preserves all other lines.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;

use anyhow::{Context as _, Result};
use cluster_core::settings::{self, ENVIRONMENT_FILE as ENVIRONMENT, FLEET_FILE as FLEET, STORE_FILE as KV};

use crate::joining::Request;
use crate::rules::{self, OF_A_CLUSTER};
use crate::voters::url;

/// Returns whether rmachine owns the settings. This is the case if rmachine configured this machine, and the machine
/// does not run a member of some other store.
#[must_use]
pub fn are_rmachines() -> bool {
    let has =
        |path, line| text_input::read(Path::new(path)).is_ok_and(|text| text.lines().any(|it| it == line));
    if Path::new(KV).exists() || super::services::has_store() {
        return has(KV, OF_A_CLUSTER);
    }
    has(ENVIRONMENT, "ETCDCTL_CACERT=/var/lib/fleet/tls/ca.pem")
}

/// The file and the variable that make a new cluster encrypt its overlay networks. Earlier releases ignore the variable,
/// but would warn of a key in fleet's own file.
pub(crate) const ENCRYPT_OVERLAYS: (&str, &str) = ("/etc/fleet.env", "FLEET_ENCRYPT_OVERLAYS");

/// Returns whether a cluster that this machine founds is to encrypt its overlay networks, whatever its addresses are.
#[must_use]
pub fn encrypts_overlays() -> bool {
    let (file, variable) = ENCRYPT_OVERLAYS;
    value(file, variable).is_some_and(|value| value == "true")
}

/// Writes the store's addresses to the settings, for `etcdctl` and for the next start of fleetd.
pub fn set_endpoints(stores: &[SocketAddr]) -> Result<()> {
    let urls: Vec<String> = stores.iter().copied().map(url).collect();
    edit(FLEET, &[], &[settings::fleet_stores(&urls)])?;
    edit(ENVIRONMENT, &[], &[settings::environment_stores(&urls)])
}

/// What happens to a key that a file assigns already.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Existing {
    Keep,
    Replace,
}

/// Writes the settings of a machine that joins a cluster.
pub(crate) fn configure(request: &Request, existing: Existing) -> Result<()> {
    for (file, lines) in request.settings() {
        write(file, &[], &lines, existing)?;
    }
    rules::upgrade(Path::new("/etc"))
}

/// The address at which other members reach this machine.
#[must_use]
pub fn address() -> Option<Ipv4Addr> {
    value(FLEET, "public_ip")?.parse().ok()
}

pub(super) fn set_address(address: Ipv4Addr) -> Result<()> {
    edit(FLEET, &[], &[format!("public_ip = {address}")])
}

/// Replaces the address `old` with `new` in kvd's advertised URLs, and in the variables `COREOS_PRIVATE_IPV4` and
/// `COREOS_PUBLIC_IPV4` that units read.
pub(super) fn replace_address(old: Ipv4Addr, new: Ipv4Addr) -> Result<()> {
    if Path::new(KV).exists() {
        edit(KV, &[], &settings::advertised(new.into()))?;
    }
    let keys = ["COREOS_PRIVATE_IPV4", "COREOS_PUBLIC_IPV4"].into_iter();
    let stale = keys.filter(|key| value(ENVIRONMENT, key) == Some(old.to_string()));
    edit(ENVIRONMENT, &[], &stale.map(|key| format!("{key}={new}")).collect::<Vec<_>>())
}

fn value(file: &str, key: &str) -> Option<String> {
    let text = text_input::read(Path::new(file)).ok()?;
    let (_, value) =
        text.lines().filter_map(|line| line.split_once('=')).rfind(|(name, _)| name.trim() == key)?;
    Some(value.trim().trim_matches('"').to_owned())
}

/// Lets kvd start as a new member of an existing store.
pub fn configure_store(name: &str, address: IpAddr, initial_cluster: &str) -> Result<()> {
    let entry = [
        format!("ETCD_NAME={name}"),
        format!("ETCD_INITIAL_CLUSTER={initial_cluster}"),
        "ETCD_INITIAL_CLUSTER_STATE=existing".to_owned(),
    ];
    if !Path::new(KV).exists() {
        edit(KV, &[], &settings::store(address, settings::HEARTBEAT_MS, true))?;
    }
    edit(KV, &["ETCD_DISCOVERY", "ETCD_INITIAL_SNAPSHOT"], &entry)?;
    rules::upgrade(Path::new("/etc"))
}

/// Removes kvd's assignments to the variables in `dropped`, and writes `lines`.
pub(crate) fn edit_store(dropped: &[&str], lines: &[String]) -> Result<()> {
    edit(KV, dropped, lines)
}

/// Returns the snapshot from which kvd creates its state, while a restore is unfinished.
#[must_use]
pub fn initial_snapshot() -> Option<String> {
    value(KV, crate::restore::SNAPSHOT_VARIABLE)
}

/// Removes the assignments to the keys in `dropped`, and writes `lines`, replacing assignments to the same keys.
fn edit(file: &str, dropped: &[&str], lines: &[String]) -> Result<()> {
    write(file, dropped, lines, Existing::Replace)
}

fn write(file: &str, dropped: &[&str], lines: &[String], existing: Existing) -> Result<()> {
    let path = Path::new(file);
    let old = path.exists().then(|| text_input::read(path)).transpose();
    let old = old.with_context(|| format!("could not read {file}"))?.unwrap_or_default();
    let new = merge(&old, dropped, lines, existing);
    if new == old {
        return Ok(());
    }
    let directory = path.parent().map_or(Ok(()), std::fs::create_dir_all);
    directory.with_context(|| format!("could not create the directory of {file}"))?;
    rules::write(path, &new)
}

fn merge(old: &str, dropped: &[&str], lines: &[String], existing: Existing) -> String {
    fn key(line: &str) -> &str {
        line.split('=').next().unwrap_or_default().trim()
    }
    let is_written =
        |new: &&str| existing == Existing::Replace || old.lines().all(|old| key(old) != key(new));
    let lines: Vec<&str> = lines.iter().map(String::as_str).filter(is_written).collect();
    let stays = |old: &&str| !dropped.contains(&key(old)) && !lines.iter().any(|new| key(new) == key(old));
    old.lines().filter(stays).chain(lines.iter().copied()).flat_map(|line| [line, "\n"]).collect()
}

#[test]
fn the_users_own_lines_stay() {
    let lines = ["A=2".to_owned(), "B=3".to_owned()];
    assert_eq!(merge("PATH=/bin\nA = 1", &[], &lines, Existing::Replace), "PATH=/bin\nA=2\nB=3\n");
    assert_eq!(merge("PATH=/bin\nA = 1", &["PATH"], &lines, Existing::Keep), "A = 1\nB=3\n");
}
