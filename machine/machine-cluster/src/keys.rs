//! The CA of a cluster, the workstation's certificate of it, and each member's. They are issued by
//! `fleet-join`, as when a manager admits a machine.

use std::net::Ipv4Addr;
use std::path::Path;

use fleet_join::{Authority, Holder, MemberRole, PkiError, SigningRequest};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::keys::{read_pair, write_pair};
use machine_control::machine::Machine;
use machine_control::{certificate, engine, ssh};
use machine_pki::{CERTIFICATE_LIFE, Certificate, Pair, key_matches};
use machine_store::write_unsynced;
use machine_types::MachineName;
use time::OffsetDateTime;
use uuid::Uuid;

use crate::{authority, cluster, daemons, quorum, roles};

/// A machine's certificate as a member, and its key.
pub const MEMBER: [&str; 2] = ["member.pem", "member-key.pem"];

/// The CA and the workstation's certificate; created when missing. The caller holds the lock.
pub fn cluster_keys(context: &Context, name: &MachineName) -> Result<(Pair, Pair), Failure> {
    let dir = context.store.cluster(name);
    context.store.make_dir(&dir)?;
    let now = OffsetDateTime::now_utc();
    let organization = format!("cluster {name}");
    let ca = match read_pair(&dir.join("ca.pem"), &dir.join("ca-key.pem"))? {
        Some(ca) => ca,
        None => {
            let ca = plain(Authority::create(&organization, now).map_err(|error| pki(&error))?.pair());
            write_pair(&dir.join("ca.pem"), &dir.join("ca-key.pem"), &ca)?;
            ca
        }
    };
    let cert = dir.join("cert.pem");
    let key = dir.join("key.pem");
    let user = match read_pair(&cert, &key)? {
        Some(pair) if is_valid(&pair, &ca, &[], now) => pair,
        _ => {
            let issued = load(&ca)?.issue("rmachine client", Holder::Admin, now);
            let pair = plain(&issued.map_err(|error| pki(&error))?);
            write_pair(&cert, &key, &pair)?;
            pair
        }
    };
    Ok((ca, user))
}

/// Renews the workstation's certificate in a cluster's directory when less than a third of its life is left.
pub(crate) fn renew_client(dir: &Path) -> Result<(), Failure> {
    let _lock = authority::lock_keys(dir)?;
    let cert = dir.join("cert.pem");
    let key = dir.join("key.pem");
    let now = OffsetDateTime::now_utc();
    let ca = read_pair(&dir.join("ca.pem"), &dir.join("ca-key.pem"))?;
    let Some((ca, user)) = ca.zip(read_pair(&cert, &key)?) else { return Ok(()) };
    if !is_valid(&user, &ca, &[], now) {
        let user = load(&ca)?.issue("rmachine client", Holder::Admin, now).map_err(|error| pki(&error))?;
        write_pair(&cert, &key, &plain(&user))?;
    }
    Ok(())
}

/// What a machine is called in its cluster. Unlike its engine's certificate, this one does not name the
/// address that QEMU's own network gives to every machine, nor patterns: no two members may have a name in
/// common.
pub(crate) fn member_names(machine: &Machine, address: Ipv4Addr) -> Vec<String> {
    let host_name = machine.record.name.host_name();
    let own = [host_name.as_str(), "localhost", "127.0.0.1", "::1", &address.to_string()];
    let more = machine.record.host_options.auth_options.server_cert_sans.iter();
    let more = more.filter(|name| !name.contains('*')).cloned();
    let mut names: Vec<String> = own.iter().map(|&name| name.to_owned()).chain(more).collect();
    // The workstation may use another address than the members do.
    for address in machine.driver.address().into_iter().chain(machine.driver.private_address()) {
        if !names.contains(&address) {
            names.push(address);
        }
    }
    names
}

/// Gives a member a new certificate, whatever the old one is worth. Its daemons read the files again by themselves.
fn renew_member(context: &Context, machine: &Machine) -> Result<(), Failure> {
    let Some(cluster) = &machine.record.host_options.cluster else { return Ok(()) };
    let name = &machine.record.name;
    // One on a bridge of the user's has no kv that rmachine manages.
    let Some(record) = cluster::find(context, cluster)? else { return Ok(()) };
    let Some(member) = record.members.get(name) else { return Ok(()) };
    // With expired certificates, kv does not answer.
    let listed = quorum::observe(context, &record).map(|seen| seen.members).unwrap_or_default();
    let is_manager = roles::is_manager(name, member, &listed) && !roles::reports_demotion(machine);
    let role = if is_manager { MemberRole::Manager } else { MemberRole::Worker };
    let shell = ssh::shell(machine)?;
    if authority::is_unknown_to(context, cluster, &shell) {
        authority::copy(context, cluster, &cluster::machines(context, cluster)?)?;
    }
    let lock = cluster::lock(context, cluster)?;
    let (ca, _) = cluster_keys(context, cluster)?;
    let names = member_names(machine, member.address);
    let pair = new_member_pair(&machine.place.dir, &ca, (machine.record.id, role), &names)?;
    drop(lock);
    let identity = format!("{}{}", pair.cert, pair.key);
    for (file, text, mode) in
        [("identity.pem", identity, 0o600), ("cert.pem", pair.cert, 0o644), ("key.pem", pair.key, 0o600)]
    {
        shell.write(&format!("/var/lib/fleet/tls/{file}"), mode, text.as_bytes())?;
    }
    shell.root(&format!("{} && sync", daemons::SHARE_KEY))?;
    Ok(())
}

/// A member's certificate under these names: the one in `dir` if it is good, else a new one.
pub(crate) fn member_pair(
    dir: &Path,
    ca: &Pair,
    (id, role): (Uuid, MemberRole),
    names: &[String],
) -> Result<Pair, Failure> {
    let [cert, key] = MEMBER.map(|file| dir.join(file));
    let now = OffsetDateTime::now_utc();
    match read_pair(&cert, &key)?.filter(|pair| is_valid(pair, ca, names, now)) {
        Some(pair) => Ok(pair),
        None => new_member_pair(dir, ca, (id, role), names),
    }
}

fn new_member_pair(
    dir: &Path,
    ca: &Pair,
    (id, role): (Uuid, MemberRole),
    names: &[String],
) -> Result<Pair, Failure> {
    let [cert, key] = MEMBER.map(|file| dir.join(file));
    let id = id.simple().to_string();
    let now = OffsetDateTime::now_utc();
    let signed = || -> Result<Pair, PkiError> {
        let SigningRequest { request, key } = SigningRequest::create(&id)?;
        let authority = Authority::load(&ca.cert, &ca.key)?;
        let cert = authority.sign(&request, &id, names, role, now, CERTIFICATE_LIFE)?;
        Ok(Pair { cert, key })
    };
    let pair = signed().map_err(|error| pki(&error))?;
    write_unsynced(&key, pair.key.as_bytes(), 0o600)?;
    write_unsynced(&cert, pair.cert.as_bytes(), 0o644)?;
    Ok(pair)
}

/// The list of revoked certificates that a machine begins with.
pub(crate) fn no_revocations(ca: &Pair) -> Result<String, Failure> {
    load(ca)?.revocation_list(&[], 0, OffsetDateTime::now_utc()).map_err(|error| pki(&error))
}

fn load(ca: &Pair) -> Result<Authority, Failure> {
    Authority::load(&ca.cert, &ca.key).map_err(|error| pki(&error))
}

fn plain(pair: &fleet_join::Pair) -> Pair {
    Pair { cert: pair.cert.clone(), key: pair.key.clone() }
}

fn pki(error: &PkiError) -> Failure {
    Failure::because("could not create a certificate of the cluster", error)
}

fn is_valid(pair: &Pair, ca: &Pair, names: &[String], now: OffsetDateTime) -> bool {
    Certificate::read(&pair.cert, &ca.cert)
        .is_ok_and(|cert| cert.signed_by_authority && !cert.is_old(now) && cert.covers(names))
        && key_matches(&pair.cert, &pair.key)
}

/// Copies keys and settings to a running machine, and waits for its engine. With `force` it gets new certificates, for its
/// engine and, if it is in a cluster, as a member.
pub fn renew(context: &Context, machine: &mut Machine, force: bool) -> Result<(), Failure> {
    certificate::install(context, machine, force)?;
    if force {
        renew_member(context, machine)?;
    }
    engine::wait_until_reachable(context, machine)
}
