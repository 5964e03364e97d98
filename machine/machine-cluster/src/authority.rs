//! Updates the workstation after `docker node demote` or `docker swarm ca --rotate` has changed a cluster outside
//! rmachine.
//!
//! A new CA is copied over ssh, with pinned host keys. It is accepted only if more than half of the cluster's machines
//! have it, so that a former manager cannot substitute a CA of its own. Checking that the old CA signed the new CA
//! would prove nothing, because a former manager has the old CA's key. A recovery needs no majority: it trusts the one
//! machine that the user names.
//!
//! A host counts towards the majority only while its certificate names the machine that rmachine created there.
//! Otherwise the host has since joined another cluster. The replaced CA stays in the `keyring`.

use std::fs::File;
use std::path::Path;
use std::time::Duration;

use cluster_core::quorum::is_majority;
use fleet_join::{Authority, Holder, canonical_pem};
use machine_control::context::Context;
use machine_control::failure::{Failure, FailureKind};
use machine_control::machine::Machine;
use machine_control::ssh::shell;
use machine_provision::Shell;
use machine_store::write_atomic;
use machine_types::{MachineName, State};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use time::OffsetDateTime;

use crate::kv::Kv;
use crate::{cluster, keyring, keys};

const STATE_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the first machine whose store member responds. If that machine has a new CA, the CA is copied to the
/// workstation first.
pub fn reach_manager(context: &Context, cluster: &MachineName) -> Option<MachineName> {
    let kv = Kv::of(context, cluster).ok()?;
    let machines = cluster::machines(context, cluster).ok()?;
    let answers = |name: &MachineName| match kv.status(name) {
        Err(failure) if failure.kind() == FailureKind::UnknownIssuer => {
            copy(context, cluster, &machines).inspect_err(|it| eprintln!("warning: {}", it.message)).is_ok()
        }
        status => status.is_ok(),
    };
    machines.iter().filter(runs).map(|machine| machine.record.name.clone()).find(answers)
}

/// Returns whether a machine's store member answers with a certificate of a CA that this workstation does not trust.
pub(crate) fn is_new_at(context: &Context, cluster: &MachineName, machine: &MachineName) -> bool {
    let status = Kv::of(context, cluster).and_then(|kv| kv.status(machine));
    status.is_err_and(|failure| failure.kind() == FailureKind::UnknownIssuer)
}

fn runs(machine: &&Machine) -> bool {
    machine.state(STATE_TIMEOUT).is_ok_and(|state| state == State::Running)
}

/// Returns whether a machine has root certificates but the workstation's CA is not among them. This works even if kv
/// does not respond.
pub(crate) fn is_unknown_to(context: &Context, cluster: &MachineName, machine: &Shell) -> bool {
    let own = std::fs::read_to_string(context.store.cluster(cluster).join("ca.pem")).unwrap_or_default();
    let roots = machine.root("cat /var/lib/fleet/tls/ca.pem").unwrap_or_default();
    canonical_pem(&roots).is_ok() && canonical_pem(&own).is_ok_and(|own| !roots.contains(own.trim()))
}

/// Locks the keys in a cluster's directory. This lock is separate from the cluster's lock, which some callers already
/// hold.
pub(crate) fn lock_keys(directory: &Path) -> Result<File, Failure> {
    let lock = File::open(directory).and_then(|file| file.lock().map(|()| file));
    lock.map_err(|error| Failure::because(format!("could not lock {}", directory.display()), &error))
}

/// Copies the cluster's new CA to this workstation. More than half of `machines` must have that CA.
pub(crate) fn copy(context: &Context, cluster: &MachineName, machines: &[Machine]) -> Result<(), Failure> {
    let directory = context.store.cluster(cluster);
    if keys::is_login(&directory) {
        return Err(Failure::new(format!(
            "cluster `{cluster}` has a new certificate authority, which ends every login: ask an administrator for a new token"
        )));
    }
    let failed = format!("could not copy the new certificate authority of cluster `{cluster}`");
    let authority = of_majority(machines).ok_or_else(|| {
        Failure::new(format!(
            "{failed}: more than half of its machines must run, have it, and not be taken over"
        ))
    })?;
    store(&directory, &authority).map_err(|failure| failure.within(&failed))?;
    eprintln!("note: cluster `{cluster}` has a new certificate authority; it was copied to the store");
    Ok(())
}

/// Replaces the CA in a cluster's directory, and the workstation's certificate.
pub(crate) fn store(directory: &Path, authority: &Authority) -> Result<(), Failure> {
    let user = authority.issue("rmachine client", Holder::Admin, OffsetDateTime::now_utc());
    let ca = authority.pair();
    let user = user.map_err(|error| Failure::because("could not create a certificate", &error))?;
    let _lock = lock_keys(directory)?;
    keyring::retire(directory)?;
    // `ca.pem` is written last, so that after an interruption the next command repeats the replacement.
    for (name, text, mode) in [
        ("ca-key.pem", &ca.key, 0o600),
        ("key.pem", &user.key, 0o600),
        ("cert.pem", &user.cert, 0o644),
        ("ca.pem", &ca.cert, 0o644),
    ] {
        write_atomic(&directory.join(name), text.as_bytes(), mode)?;
    }
    Ok(())
}

/// Returns the CA that this workstation trusts, including its private key. The key is read over ssh from the first
/// running manager that has it.
pub(crate) fn borrow(context: &Context, cluster: &MachineName) -> Result<Authority, Failure> {
    let root = machine_store::read(&context.store.cluster(cluster).join("ca.pem"))?;
    let read = |machine: &Machine| {
        let output = shell(machine).ok()?.root("cat /var/lib/fleet/tls/ca-key.pem").ok()?;
        // Login scripts may print output before the key.
        Authority::load(&String::from_utf8_lossy(&root), &output[output.find("-----BEGIN")?..]).ok()
    };
    cluster::machines(context, cluster)?.iter().filter(runs).find_map(read).ok_or_else(|| {
        Failure::new(format!("this needs the CA's key of cluster `{cluster}`, and no manager provides it"))
            .hint("it takes the role `admin`, and a manager that runs and is unlocked")
    })
}

fn of_majority(machines: &[Machine]) -> Option<Authority> {
    let read = |machine| {
        let shell = shell(machine).ok()?;
        let root = canonical_pem(&shell.root("cat /var/lib/fleet/tls/ca.pem").ok()?).ok()?;
        is_still_itself(machine, &shell).then_some((root, shell))
    };
    let roots: Vec<_> = machines.iter().filter(runs).filter_map(read).collect();
    let has_majority =
        |root| is_majority(roots.iter().filter(|(other, _)| other == root).count(), machines.len());
    let mut holders = roots.iter().filter(|(root, _)| has_majority(root));
    holders.find_map(|(root, shell)| {
        Authority::load(root, &shell.root("cat /var/lib/fleet/tls/ca-key.pem").ok()?).ok()
    })
}

fn is_still_itself(machine: &Machine, shell: &Shell) -> bool {
    let Ok(pem) = shell.root("cat /var/lib/fleet/tls/cert.pem") else { return false };
    let Ok(certificate) = CertificateDer::from_pem_slice(pem.as_bytes()) else { return false };
    net_tls::common_name(&certificate) == Some(machine.record.id.simple().to_string())
}
