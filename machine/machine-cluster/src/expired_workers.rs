//! Brings back a worker whose certificate has expired while it was off.
//!
//! No manager accepts such a worker, so the workstation signs a new certificate over ssh. It does so unasked, and therefore
//! only if the cluster still lists the worker with that very certificate.

use std::time::Duration;

use fleet_join::{CertificateRole, Issued, Member, MemberPage, MemberRole};
use machine_control::context::Context;
use machine_control::failure::{self, Failure};
use machine_control::machine::Machine;
use machine_control::ssh;
use machine_provision::Shell;
use machine_types::MachineName;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use time::OffsetDateTime;

use crate::connection::{self, Connection};
use crate::kv::{Kv, eventually};
use crate::{cluster, keys};

/// How long to wait for managers, which may be starting together with the worker.
const MANAGERS_TIMEOUT: Duration = Duration::from_secs(90);

/// Gives a running machine a new certificate if it is such a worker. The caller holds the machine's lock. Failures are
/// printed as warnings.
pub fn renew(context: &Context, machine: &Machine) {
    let name = &machine.record.name;
    if let Some(cluster) = &machine.record.host_options.cluster
        && machine.record.is_complete()
        && machine.can_be_provisioned()
        && let Ok(Some(record)) = cluster::find(context, cluster)
        && let Some(member) = record.members.get(name).filter(|member| member.complete)
        && let Some((shell, expired)) = expired_certificate(machine)
    {
        let renewed = check_membership(context, cluster, machine, &expired).and_then(|()| {
            let ca = keys::authority_pair(context, cluster)?;
            keys::certify(machine, &shell, &ca, MemberRole::Worker, member.address)?;
            eprintln!(
                "note: the expired certificate of `{name}` is renewed, so it returns to cluster `{cluster}`"
            );
            Ok(())
        });
        failure::warn(renewed.map_err(|it| it.within(&format!("the certificate of `{name}` has expired"))));
    }
}

/// Returns a worker's certificate if it has expired by both clocks. One wrong clock must not cause a renewal.
fn expired_certificate(machine: &Machine) -> Option<(Shell, Issued)> {
    let shell = ssh::shell(machine).ok()?;
    let output = shell.root("cat /var/lib/fleet/tls/cert.pem && echo && date +%s").ok()?;
    let certificate = CertificateDer::from_pem_slice(output.as_bytes()).ok()?;
    let CertificateRole::Machine { role: MemberRole::Worker, .. } = CertificateRole::of(&certificate)? else {
        return None;
    };
    let issued = Issued::of(&certificate)?;
    let now = OffsetDateTime::now_utc().unix_timestamp().min(output.lines().last()?.parse().ok()?);
    (issued.valid_until < now).then_some((shell, issued))
}

fn check_membership(
    context: &Context,
    cluster: &MachineName,
    machine: &Machine,
    expired: &Issued,
) -> Result<(), Failure> {
    let page = eventually(context, MANAGERS_TIMEOUT, || Kv::of(context, cluster)?.fleet("/join/members"))?;
    let page: MemberPage = serde_json::from_value(page)
        .map_err(|error| Failure::because("a manager's answer is not valid", &error))?;
    let store = Connection::open(context, cluster, connection::TIMEOUT)?;
    let revoked = store.membership(async |store| store.revoked_serials().await)?;
    if revoked.contains(&expired.serial)
        || !is_listed(&page.members, &machine.capabilities().fleet_id, expired)
    {
        return Err(Failure::new("the cluster has removed the machine, or does not know that certificate"));
    }
    Ok(())
}

fn is_listed(members: &[Member], id: &str, expired: &Issued) -> bool {
    members.iter().any(|member| {
        member.machine_id == id && member.role == MemberRole::Worker && member.certificates.contains(expired)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_listed_worker_with_its_own_certificate_returns() {
        let issued = |serial: &str| Issued { serial: serial.into(), valid_until: 1 };
        let member = |id: &str, role, serial| Member {
            machine_id: id.into(),
            role,
            names: Vec::new(),
            valid_until: 1,
            certificates: vec![issued(serial)],
        };
        let members = [member("w", MemberRole::Worker, "01"), member("m", MemberRole::Manager, "02")];
        let cases = [("w", "01"), ("w", "03"), ("removed", "01"), ("m", "02")];
        assert_eq!(
            cases.map(|(id, serial)| is_listed(&members, id, &issued(serial))),
            [true, false, false, false]
        );
    }
}
