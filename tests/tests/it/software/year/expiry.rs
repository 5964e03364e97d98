//! Replaces certificates with equivalent ones that expired yesterday, because a test cannot advance the workstation's
//! clock.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Result;
use fleet_join::{Authority, MEMBER_LIFE, MemberRole, SigningRequest};
use machine_pki::{CERTIFICATE_LIFE, Certificate, Pair};
use time::{Duration, OffsetDateTime};

use super::CLUSTER;
use crate::software::{Machines, NODES, Site as _};

/// Expires the certificate of a machine's kvd and fleetd.
pub(super) fn of_member(site: &Machines, node: &str) -> Result<()> {
    let ca = authority(&cluster_dir(site))?;
    let id = site.as_root(node, "cat /etc/machine-id")?;
    let names = names(&site.cluster.here.machine_dir(node).join("member.pem"), &ca)?;
    let SigningRequest { request, key } = SigningRequest::create(&id)?;
    let cert = Authority::load(&ca.cert, &ca.key)?.sign(
        &request,
        &id,
        &names,
        MemberRole::Manager,
        issued(MEMBER_LIFE),
        MEMBER_LIFE,
    )?;
    // Write cert.pem last, because fleetd reacts to that file.
    let script = format!(
        "cd /var/lib/fleet/tls && printf %s '{cert}{key}' >identity.pem && printf %s '{key}' >key.pem && \
         printf %s '{cert}' >cert.pem"
    );
    site.as_root(node, &script).map(drop)
}

/// Expires an engine's certificate, which the engine reads at its next start.
pub(super) fn of_engine(site: &Machines, node: &str) -> Result<()> {
    let ca = authority(&site.cluster.here.store().join("certs"))?;
    let dir = site.cluster.here.machine_dir(node);
    let names = names(&dir.join("server.pem"), &ca)?;
    let Pair { cert, key } = machine_pki::server(&ca, "test", &names, issued(CERTIFICATE_LIFE))?;
    fs::write(dir.join("server.pem"), &cert)?;
    fs::write(dir.join("server-key.pem"), &key)?;
    let script = format!(
        "cd /etc/docker && printf %s '{cert}' >server.pem && printf %s '{key}' >server-key.pem && sync"
    );
    site.as_root(node, &script).map(drop)
}

/// Expires the operator's certificates for the cluster and for the engines.
pub(super) fn of_workstation(site: &Machines) -> Result<()> {
    let expire = |ca: &Path, dir: &Path| {
        let pair = machine_pki::client(&authority(ca)?, "test", issued(CERTIFICATE_LIFE))?;
        fs::write(dir.join("key.pem"), pair.key)?;
        anyhow::Ok(fs::write(dir.join("cert.pem"), pair.cert)?)
    };
    let cluster = cluster_dir(site);
    let certs = site.cluster.here.store().join("certs");
    expire(&cluster, &cluster)?;
    expire(&certs, &certs)?;
    NODES.iter().try_for_each(|node| expire(&certs, &site.cluster.here.machine_dir(node)))
}

fn issued(life: Duration) -> OffsetDateTime {
    OffsetDateTime::now_utc() - life - Duration::DAY
}

fn cluster_dir(site: &Machines) -> PathBuf {
    site.cluster.here.store().join("clusters").join(CLUSTER)
}

fn authority(dir: &Path) -> Result<Pair> {
    Ok(Pair {
        cert: fs::read_to_string(dir.join("ca.pem"))?,
        key: fs::read_to_string(dir.join("ca-key.pem"))?,
    })
}

fn names(certificate: &Path, ca: &Pair) -> Result<Vec<String>> {
    Ok(Certificate::read(&fs::read_to_string(certificate)?, &ca.cert)?.names)
}
