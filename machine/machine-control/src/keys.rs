//! Manages the keys and certificates of the store's CA, its client and each machine. Valid files are kept, and missing
//! or invalid files are generated.

use std::path::Path;
use std::time::Duration;

use machine_pki::{Certificate, Pair, authority, check_key, client, key_matches, server, swarm_master};
use machine_provision::is_from_docker_machine;
use machine_ssh::{HostKey, KeyPair};
use machine_store::{read, write_unsynced};
use machine_types::MachineName;
use scaled_timeout::scaled;
use time::OffsetDateTime;

use crate::certificate::certificate_names;
use crate::context::{Certs, Context};
use crate::failure::Failure;
use crate::machine::Machine;

/// The size above which a file in a machine's directory cannot be a key.
const LARGEST_KEY: u64 = 64 * 1024;
const LOCK_LIMIT: Duration = Duration::from_secs(30);

/// The keys and certificates that a new machine gets.
pub struct MachineKeys {
    pub ca: String,
    pub server: Pair,
    pub(crate) ssh_host_key: String,
    pub ssh_authorized_key: String,
}

/// Returns the store's CA and client certificate. Exactly one rmachine process creates them, on first use. If they must
/// survive a crash of this computer, call [`sync_store_keys`] afterwards.
pub(crate) fn store_keys(context: &Context) -> Result<(Pair, Pair), Failure> {
    let _lock = context.store.lock_certs(scaled(LOCK_LIMIT))?;
    context.store.make_dir(&context.store.certs())?;
    let certs = &context.certs;
    let now = OffsetDateTime::now_utc();
    let ca = match read_pair(&certs.ca, &certs.ca_key)? {
        Some(ca) => {
            check_key(&ca.key).map_err(|error| {
                Failure::because(format!("{} is unusable", certs.ca_key.display()), &error)
            })?;
            ca
        }
        None => {
            // `write_pair` writes the certificate last, so a CA without its certificate was never used and can be
            // replaced.
            let ca = authority(&organization(), now).map_err(|error| pki(&error))?;
            write_pair(&certs.ca, &certs.ca_key, &ca)?;
            ca
        }
    };
    let good = |pair: &Pair| {
        Certificate::read(&pair.cert, &ca.cert)
            .is_ok_and(|cert| cert.signed_by_authority && !cert.is_old(now))
            && key_matches(&pair.cert, &pair.key)
    };
    let user = match read_pair(&certs.client, &certs.client_key)? {
        Some(pair) if good(&pair) || !is_ours(context, certs) => pair,
        _ => {
            let pair = client(&ca, &organization(), now).map_err(|error| pki(&error))?;
            write_pair(&certs.client, &certs.client_key, &pair)?;
            pair
        }
    };
    Ok((ca, user))
}

/// Issues a new client certificate. Machines trust the CA, so they accept the certificate at once.
pub fn renew_client(context: &Context) -> Result<(), Failure> {
    let (ca, _) = store_keys(context)?;
    let _lock = context.store.lock_certs(scaled(LOCK_LIMIT))?;
    let pair = client(&ca, &organization(), OffsetDateTime::now_utc()).map_err(|error| pki(&error))?;
    write_pair(&context.certs.client, &context.certs.client_key, &pair)?;
    sync_store_keys(context)
}

/// Replaces the store's CA and client, and keeps the old CA in `certs/former-TIME`. Each machine's directory has copies of the old
/// client's files, which work until that machine gets new certificates.
pub fn replace_authority(context: &Context) -> Result<(), Failure> {
    let (old, _) = store_keys(context)?;
    let former = context.store.certs().join(format!("former-{}", OffsetDateTime::now_utc().unix_timestamp()));
    context.store.make_dir(&former)?;
    write_pair(&former.join("ca.pem"), &former.join("ca-key.pem"), &old)?;
    let path = &context.certs.ca;
    std::fs::remove_file(path)
        .map_err(|error| Failure::because(format!("could not remove {}", path.display()), &error))?;
    store_keys(context)?;
    sync_keys(context, &former)
}

/// Flushes the CA and the client certificate to disk. Machines trust them, so they must survive a crash.
pub(crate) fn sync_store_keys(context: &Context) -> Result<(), Failure> {
    let Certs { ca, ca_key, client, client_key } = context.certs.clone();
    Ok(machine_store::sync_paths(&[ca, ca_key, client, client_key])?)
}

/// Copies the current client certificate into a machine's directory if the existing copy has less than a third of its
/// lifetime left. Errors are ignored, because the old copy may still work.
pub fn renew_client_copy(context: &Context, dir: &Path) {
    let copy = (text(&dir.join("cert.pem")), text(&dir.join("ca.pem")));
    let (Ok(cert), Ok(ca)) = copy else { return };
    let is_old = Certificate::read(&cert, &ca).is_ok_and(|cert| cert.is_old(OffsetDateTime::now_utc()));
    if !is_old {
        return;
    }
    let renewed = store_keys(context).and_then(|(authority, user)| {
        if authority.cert == ca {
            write_if_changed(&dir.join("key.pem"), &user.key, 0o600)?;
            write_if_changed(&dir.join("cert.pem"), &user.cert, 0o644)?;
        }
        Ok(())
    });
    if let Err(failure) = renewed {
        tracing::debug!(why = failure.message, "client not renewed");
    }
}

/// Returns a machine's own keys from its directory, and copies the CA certificate and the client's certificate and key
/// into that directory. Missing keys are created. The caller ensures that the files reach the disk before the machine
/// counts as created.
///
/// A machine that came with its own ssh server gets no host key, and its login key is already in the directory.
pub fn own_keys(context: &Context, machine: &Machine) -> Result<MachineKeys, Failure> {
    let place = &machine.place;
    let (ca, user) = store_keys(context)?;
    let dir = &place.dir;
    context.store.make_dir(dir)?;
    write_if_changed(&dir.join("ca.pem"), &ca.cert, 0o644)?;
    write_if_changed(&dir.join("cert.pem"), &user.cert, 0o644)?;
    write_if_changed(&dir.join("key.pem"), &user.key, 0o600)?;
    let server = server_pair(machine, &ca, false)?;
    if machine.driver.has_own_ssh() {
        let ssh_host_key = String::new();
        let ssh_authorized_key = String::new();
        return Ok(MachineKeys { ca: ca.cert, server, ssh_host_key, ssh_authorized_key });
    }
    let login = ssh_pair(dir, "id_ed25519", &format!("rmachine {}", place.name))?;
    let host = ssh_pair(dir, "ssh_host_ed25519_key", place.name.as_str())?;
    let pinned = HostKey::from_public(&host.public)
        .and_then(|key| key.to_known_hosts(&[place.name.to_string(), "*".into()]))
        .map_err(|error| Failure::because("could not pin the ssh host key", &error))?;
    write_if_changed(&dir.join("known_hosts"), &pinned, 0o600)?;
    Ok(MachineKeys { ca: ca.cert, server, ssh_host_key: host.private, ssh_authorized_key: login.public })
}

/// The CA certificate and the public ssh key with which a machine admits this workstation. They are for a machine that
/// generates its other keys itself.
#[non_exhaustive]
pub struct LoginKeys {
    pub ca: String,
    pub ssh_authorized_key: String,
}

/// Creates the login keys in the machine's directory.
pub fn login_keys(context: &Context, dir: &Path, name: &MachineName) -> Result<LoginKeys, Failure> {
    let (ca, _) = store_keys(context)?;
    context.store.make_dir(dir)?;
    let login = ssh_pair(dir, "id_ed25519", &format!("rmachine {name}"))?;
    Ok(LoginKeys { ca: ca.cert, ssh_authorized_key: login.public })
}

/// Returns the machine's certificate. The existing certificate is reused if it is valid and `renew` is not set.
pub(crate) fn server_pair(machine: &Machine, ca: &Pair, renew: bool) -> Result<Pair, Failure> {
    let dir = &machine.place.dir;
    let names = &certificate_names(machine);
    let cert = dir.join("server.pem");
    let key = dir.join("server-key.pem");
    let now = OffsetDateTime::now_utc();
    if let (false, Some(pair)) = (renew, read_pair(&cert, &key)?) {
        let good = Certificate::read(&pair.cert, &ca.cert)
            .is_ok_and(|cert| cert.signed_by_authority && !cert.is_old(now) && cert.covers(names));
        if good && key_matches(&pair.cert, &pair.key) {
            return Ok(pair);
        }
    }
    let runs_classic_manager =
        machine.record.host_options.swarm_options.master && is_from_docker_machine(&machine.place);
    let issue = if runs_classic_manager { swarm_master } else { server };
    let pair = issue(ca, &organization(), names, now).map_err(|error| pki(&error))?;
    write_unsynced(&key, pair.key.as_bytes(), 0o600)?;
    write_unsynced(&cert, pair.cert.as_bytes(), 0o644)?;
    Ok(pair)
}

/// Returns whether the client's files are the store's own, so that we may replace them.
fn is_ours(context: &Context, certs: &Certs) -> bool {
    certs.client.starts_with(context.store.root())
}

pub(crate) fn ssh_pair(dir: &Path, name: &str, comment: &str) -> Result<KeyPair, Failure> {
    let private = dir.join(name);
    let public = dir.join(format!("{name}.pub"));
    if is_there(&private) && is_there(&public) {
        return Ok(KeyPair { private: text(&private)?, public: text(&public)? });
    }
    let pair = KeyPair::generate(comment)
        .map_err(|error| Failure::because("could not create an ssh key", &error))?;
    write_unsynced(&private, pair.private.as_bytes(), 0o600)?;
    write_unsynced(&public, format!("{}\n", pair.public.trim()).as_bytes(), 0o644)?;
    Ok(pair)
}

/// Returns whether a file exists and is not empty. A crash may leave an empty file behind. A file that this user cannot
/// access counts as existing, so that reading it reports the error.
fn is_there(path: &Path) -> bool {
    match std::fs::metadata(path) {
        Ok(metadata) => metadata.len() > 0,
        Err(error) => error.kind() != std::io::ErrorKind::NotFound,
    }
}

/// Reads a certificate and its key, or returns `None` if the certificate is missing.
pub fn read_pair(cert: &Path, key: &Path) -> Result<Option<Pair>, Failure> {
    if !is_there(cert) {
        return Ok(None);
    }
    if !is_there(key) {
        return Err(Failure::new(format!(
            "{} is there, but its key {} is not",
            cert.display(),
            key.display()
        ))
        .hint("put the key back, or remove the certificate so that both are created again"));
    }
    Ok(Some(Pair { cert: text(cert)?, key: text(key)? }))
}

pub fn write_pair(cert: &Path, key: &Path, pair: &Pair) -> Result<(), Failure> {
    write_unsynced(key, pair.key.as_bytes(), 0o600)?;
    Ok(write_unsynced(cert, pair.cert.as_bytes(), 0o644)?)
}

/// Writes a file unless it already has these contents.
fn write_if_changed(path: &Path, contents: &str, mode: u32) -> Result<(), Failure> {
    if std::fs::read(path).is_ok_and(|found| found == contents.as_bytes()) {
        return Ok(());
    }
    Ok(write_unsynced(path, contents.as_bytes(), mode)?)
}

fn text(path: &Path) -> Result<String, Failure> {
    // A key that a user supplied may have been saved with a byte order mark, with CRLF or as UTF-16.
    text_input::decode(&read(path)?)
        .map(std::borrow::Cow::into_owned)
        .map_err(|error| Failure::because(format!("{} is not text", path.display()), &error))
}

pub(crate) fn organization() -> String {
    std::env::var("USER").ok().filter(|user| !user.is_empty()).unwrap_or_else(|| "rmachine".into())
}

pub(crate) fn pki(error: &machine_pki::PkiError) -> Failure {
    Failure::because("could not create a certificate", error)
}

/// Flushes a machine's keys, and the keys that it trusts, to disk. Only then does the machine count as created.
pub fn sync_keys(context: &Context, dir: &Path) -> Result<(), Failure> {
    machine_store::sync_files(dir, LARGEST_KEY)?;
    sync_store_keys(context)
}
