//! A cluster's CA, and the certificates that the workstation signs with it: its own, and a member's as a repair. The
//! `fleet-join` crate issues the certificates, as it does when a manager admits a machine.

use std::net::Ipv4Addr;
use std::path::Path;

use fleet_join::{Authority, CertificateRole, Holder, MemberRole, PkiError, SigningRequest};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::keys::{read_pair, write_pair};
use machine_control::machine::Machine;
use machine_control::{certificate, engine, ssh};
use machine_pki::{CERTIFICATE_LIFE, Certificate, Pair, key_matches};
use machine_provision::Shell;
use machine_store::write_unsynced;
use machine_types::MachineName;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use time::OffsetDateTime;
use uuid::Uuid;

use crate::users::{self, Role};
use crate::{authority, cluster, daemons, quorum, roles, roster};

/// The path at which a running machine stores its new key until the key has a certificate.
const NEXT_KEY: &str = "/var/lib/fleet/next-key.pem";
/// The file names of the copy of a machine's member certificate, and of its private key. The copy is empty from the
/// machine's request to join until the workstation has seen the certificate. The key file exists only if the key was
/// created for the boot config of an image up to 0.5.0.
pub const MEMBER: [&str; 2] = ["member.pem", "member-key.pem"];

/// Returns the cluster's CA and the workstation's certificate, and creates them if they are missing. The caller holds
/// the cluster's lock.
///
/// If the storage path has only a user login, the CA's key is read from a manager and is not stored.
pub fn cluster_keys(context: &Context, name: &MachineName) -> Result<(Pair, Pair), Failure> {
    let dir = context.store.cluster(name);
    if is_login(&dir) {
        let user = read_pair(&dir.join("cert.pem"), &dir.join("key.pem"))?;
        let user = user.ok_or_else(|| Failure::new(format!("{} has no certificate", dir.display())))?;
        return Ok((plain(authority::borrow(context, name)?.pair()), user));
    }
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

/// Returns whether a cluster's directory has a personal credential instead of the CA's key.
pub fn is_login(directory: &Path) -> bool {
    machine_control::credential::user(directory).is_some()
}

/// Fails if the user's login to this cluster does not allow adding machines: the user is not an administrator, or the
/// cluster has no machines left. Otherwise `create` would create machines that cannot join.
pub fn check_can_admit(context: &Context, name: &MachineName) -> Result<(), Failure> {
    match users::role(&context.store.cluster(name)) {
        Some(Role::Admin) if !cluster::load(context, name)?.is_bootstrapped() => Err(Failure::new(format!(
            "this storage path is logged in to cluster `{name}`, which has no machines left"
        ))
        .hint(format!(
            "log out with `rmachine cluster logout --cluster {name}`; then this command creates a new cluster"
        ))),
        None | Some(Role::Admin) => Ok(()),
        Some(role) => Err(Failure::new(role.refusal("`create`", Role::Admin))),
    }
}

/// Returns whether the certificate in a cluster's directory may change the cluster.
pub(crate) fn is_administrator(directory: &Path) -> bool {
    let certificate = CertificateDer::from_pem_file(directory.join("cert.pem"));
    certificate.is_ok_and(|it| CertificateRole::of(&it) == Some(CertificateRole::Admin))
}

/// Takes the cluster's lock and returns the CA's certificate and key. The caller must not already hold that lock.
pub fn authority_pair(context: &Context, name: &MachineName) -> Result<Pair, Failure> {
    let _lock = cluster::lock(context, name)?;
    Ok(cluster_keys(context, name)?.0)
}

/// Returns the fingerprint of the CA in a cluster's directory.
pub(crate) fn ca_fingerprint(dir: &Path) -> Option<String> {
    let pem = fleet_join::canonical_pem(&std::fs::read_to_string(dir.join("ca.pem")).ok()?).ok()?;
    Some(swarm_node::fingerprint(&pem))
}

/// Renews the workstation's certificate in a cluster's directory when less than a third of its life is left.
pub(crate) fn renew_client(dir: &Path) -> Result<(), Failure> {
    if is_login(dir) {
        return Ok(());
    }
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

/// Returns the names for a machine's cluster certificate. Apart from the loopback names, no two members may share a
/// name. The list therefore omits wildcards, and also the address that QEMU's user network gives to every machine. The
/// engine's certificate does not omit them.
pub(crate) fn member_names(machine: &Machine, address: Ipv4Addr) -> Vec<String> {
    // A machine that another workstation created may have another name here.
    let listed = roster::records::stored_entry(&machine.place.dir);
    let host_name = listed.map_or_else(|| machine.record.name.host_name(), |entry| entry.name.host_name());
    let origin = machine.origin().unwrap_or_default();
    let own = [host_name.as_str(), "localhost", "127.0.0.1", "::1", &address.to_string()];
    let more = machine.record.host_options.auth_options.server_cert_sans.iter().chain(&origin.names);
    let more = more.filter(|name| !name.contains('*')).cloned();
    let mut names = Vec::from(own.map(str::to_owned));
    // The workstation may use another address than the members do.
    for name in more.chain(machine.driver.address()).chain(machine.driver.private_address()) {
        if !names.contains(&name) {
            names.push(name);
        }
    }
    names
}

/// Gives a member a new certificate, even if the old one is still valid. Its daemons read the files again by
/// themselves.
fn renew_member(context: &Context, machine: &Machine) -> Result<(), Failure> {
    let Some(cluster) = &machine.record.host_options.cluster else { return Ok(()) };
    let name = &machine.record.name;
    // A machine on a user-provided bridge has no kv that rmachine manages.
    let Some(record) = cluster::find(context, cluster)? else { return Ok(()) };
    let Some(member) = record.members.get(name) else { return Ok(()) };
    // With expired certificates, kv does not answer.
    let listed = quorum::observe(context, &record).map(|seen| seen.members).unwrap_or_default();
    let is_manager = roles::is_manager_in(&record, name, &listed) && !roles::reports_demotion(machine);
    let role = if is_manager { MemberRole::Manager } else { MemberRole::Worker };
    let shell = ssh::shell(machine)?;
    if authority::is_unknown_to(context, cluster, &shell) {
        authority::copy(context, cluster, &cluster::machines(context, cluster)?)?;
    }
    certify(machine, &shell, &authority_pair(context, cluster)?, role, member.address).map(drop)
}

/// Makes a running machine generate a key, signs a certificate for that key, and installs the certificate on the
/// machine. Returns the certificate.
pub(crate) fn certify(
    machine: &Machine,
    shell: &Shell,
    ca: &Pair,
    role: MemberRole,
    address: Ipv4Addr,
) -> Result<String, Failure> {
    let id = machine.record.id;
    let cert = sign(ca, &request_from(shell, id)?, (id, role), &member_names(machine, address))?;
    let [cert_copy, former_key] = MEMBER.map(|file| machine.place.dir.join(file));
    write_unsynced(&cert_copy, cert.as_bytes(), 0o644)?;
    crate::leave::remove_file(former_key)?;
    // The key is copied, not moved, so that it gets the group of its directory.
    let install = format!(
        "mkdir -p /var/lib/fleet/tls && cd /var/lib/fleet/tls && umask 077 && \
         cat > cert.new && chmod 644 cert.new && cat {NEXT_KEY} > key.new && cat cert.new key.new > identity.new && sync && \
         mv -f identity.new identity.pem && mv -f cert.new cert.pem && mv -f key.new key.pem && rm {NEXT_KEY} && {} && sync",
        daemons::SHARE_KEY
    );
    shell.root_with(&install, cert.as_bytes())?;
    Ok(cert)
}

/// Returns a signing request for a new key at [`NEXT_KEY`].
fn request_from(shell: &Shell, id: Uuid) -> Result<String, Failure> {
    let output = shell.root(&format!(
        "PATH=/opt/rmachine/bin:$PATH; fleetctl create-key --help >/dev/null 2>&1 || exit 0; \
         mkdir -p /var/lib/fleet && fleetctl create-key {NEXT_KEY}"
    ))?;
    // Login scripts may print output before the request.
    if let Some(start) = output.find("-----BEGIN") {
        return Ok(output[start..].to_owned());
    }
    // Releases up to 0.4.0 lack `fleetctl create-key`. For them, this process generates the key and sends it to the
    // machine without storing a copy.
    let SigningRequest { request, key } =
        SigningRequest::create(&id.simple().to_string()).map_err(|error| pki(&error))?;
    shell.write(NEXT_KEY, 0o600, key.as_bytes())?;
    Ok(request)
}

pub(crate) fn sign(
    ca: &Pair,
    request: &str,
    (id, role): (Uuid, MemberRole),
    names: &[String],
) -> Result<String, Failure> {
    load(ca)?
        .sign(request, &id.simple().to_string(), names, role, OffsetDateTime::now_utc(), CERTIFICATE_LIFE)
        .map_err(|error| pki(&error))
}

pub(crate) fn load(ca: &Pair) -> Result<Authority, Failure> {
    Authority::load(&ca.cert, &ca.key).map_err(|error| pki(&error))
}

fn plain(pair: &fleet_join::Pair) -> Pair {
    Pair { cert: pair.cert.clone(), key: pair.key.clone() }
}

pub(crate) fn pki(error: &PkiError) -> Failure {
    Failure::because("could not create a certificate of the cluster", error)
}

pub(crate) fn is_valid(pair: &Pair, ca: &Pair, names: &[String], now: OffsetDateTime) -> bool {
    Certificate::read(&pair.cert, &ca.cert)
        .is_ok_and(|cert| cert.signed_by_authority && !cert.is_old(now) && cert.covers(names))
        && key_matches(&pair.cert, &pair.key)
}

/// Copies keys and settings to a running machine, and waits for its engine. With `force`, the machine gets a new engine
/// certificate and, if it is in a cluster, a new member certificate.
///
/// A machine that another workstation created gets only a new member certificate, because this workstation reaches its
/// engine with that certificate, and lacks the engine's settings.
pub fn renew(context: &Context, machine: &mut Machine, force: bool) -> Result<(), Failure> {
    if machine.origin().is_some() {
        return renew_member(context, machine);
    }
    certificate::install(context, machine, force)?;
    if force {
        renew_member(context, machine)?;
    }
    engine::wait_until_reachable(context, machine)
}
