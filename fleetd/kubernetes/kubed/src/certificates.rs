//! Manages the keys and certificates of a node's programs. A manager signs its own certificates, even without kv. A
//! worker requests its certificates from a manager.

use std::net::Ipv4Addr;

use anyhow::{Context as _, Result, bail};
use fleet_join::SigningRequest;
use kube_client::Client;
use kube_core::layout::{KUBED_GROUP, Program, private};
use kube_core::node::{Node, api_server_names};
use kube_core::rotation::Trusted;
use kube_core::state::Cluster;
use kube_core::{Secrets, Settings, service};
use kube_pki::{Ca, Subject};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use time::{Duration, OffsetDateTime};

use crate::files;
use crate::member::Member;
use crate::peer::{self, Reply, Request};

/// The only files that a worker may keep in the private directory.
const OF_WORKERS: [&str; 7] = [
    "ca.crt",
    "kubed.pem",
    "kubelet-server.pem",
    "kubelet.json",
    "kubelet.kubeconfig",
    "kubelet.pem",
    "running.json",
];

/// The file with the certificate of the CA that currently signs. During a rotation `ca.crt` holds several certificates,
/// and the controller manager cannot sign with such a file.
pub(crate) const SIGNER: &str = "signer.crt";

pub(crate) fn public_halves(secrets: &Secrets) -> Result<Trusted> {
    let service_account = kube_pki::public_key(&secrets.service_account_key)?;
    Ok(Trusted::new(secrets.ca.clone(), secrets.front_proxy_ca.clone(), service_account))
}

/// Returns a text that changes with each stage of a key rotation, so that programs which read keys only at startup are
/// restarted. The text is empty until the first rotation, so that an upgrade of kubed restarts nothing.
pub(crate) fn generation() -> Result<String> {
    if !files::load_cluster()?.is_some_and(|cluster| cluster.has_rotated()) {
        return Ok(String::new());
    }
    ["ca.crt", SIGNER].into_iter().map(|name| Ok(files::read(&private(name))?.unwrap_or_default())).collect()
}

pub(crate) fn life(settings: &Settings) -> Duration {
    settings.certificate_seconds.map_or(kube_pki::LIFE, |seconds| Duration::seconds(seconds.into()))
}

/// Returns the file name and the subject of each certificate that all nodes have.
pub(crate) fn of_node(node: &Node, settings: &Settings) -> [(&'static str, Subject); 3] {
    let user = format!("system:node:{}", node.name);
    [
        ("kubelet", Subject::client(&user, Some("system:nodes"))),
        ("kubelet-server", Subject::server(&user, node.kubelet_names(settings))),
        ("kubed", Subject::client(&format!("{KUBED_GROUP}:{}", node.name), Some(KUBED_GROUP))),
    ]
}

/// Creates a client that presents the certificate `name`.
pub(crate) fn client(url: &str, name: &str) -> Result<Client> {
    let ca = private("ca.crt");
    let pair = path(name);
    Ok(Client::from_files(url, ca.as_ref(), pair.as_ref(), pair.as_ref())?)
}

pub(crate) fn path(name: &str) -> String {
    private(&format!("{name}.pem"))
}

/// The names in the API server's present certificate.
pub(crate) fn server_names() -> Vec<String> {
    CertificateDer::from_pem_file(path("server")).map(|it| fleet_join::names_of(&it)).unwrap_or_default()
}

fn is_current(name: &str, subject: &Subject, settings: &Settings, ca: &str) -> bool {
    let pem = std::fs::read_to_string(path(name)).unwrap_or_default();
    kube_pki::is_current(&pem, subject, life(settings), OffsetDateTime::now_utc())
        && kube_pki::is_issued_by(&pem, ca)
}

fn write_kubeconfig(name: &str) -> Result<()> {
    files::write(&private(&format!("{name}.kubeconfig")), &service::local_kubeconfig(name))
}

/// Brings a manager's files up to date. Returns whether it replaced a certificate.
pub(crate) fn sign(
    member: &Member,
    floating: &[String],
    cluster: &Cluster,
    secrets: &Secrets,
) -> Result<bool> {
    let settings = &cluster.settings;
    let trusted = cluster.trusted.clone().map_or_else(|| public_halves(secrets), Ok)?;
    for (name, text) in [
        ("ca.crt", &trusted.ca),
        (SIGNER, &secrets.ca),
        ("ca.key", &secrets.ca_key),
        ("front-proxy-ca.crt", &trusted.front_proxy_ca),
        ("service-account.key", &secrets.service_account_key),
        ("service-account.pub", &trusted.service_account),
        (
            "encryption.json",
            &service::encryption_config_of(&crate::rotate::encryption_keys(cluster, secrets)),
        ),
    ] {
        files::write(&private(name), text)?;
    }
    let controllers = Program::ControllerManager.name();
    let scheduler = Program::Scheduler.name();
    ["admin", controllers, scheduler, "kubelet"].into_iter().try_for_each(write_kubeconfig)?;
    let names = [&member.certified, floating].concat();
    let of_manager = [
        ("server", Subject::server("kube-apiserver", api_server_names(&names, settings))),
        ("kubelet-client", Subject::client("kube-apiserver-kubelet-client", None)),
        ("front-proxy", Subject::client("front-proxy-client", None)),
        (controllers, Subject::client("system:kube-controller-manager", None)),
        (scheduler, Subject::client("system:kube-scheduler", None)),
        ("admin", Subject::client(&format!("rmachine:admin:{}", member.node.name), Some("system:masters"))),
    ];
    let mut replaced = false;
    for (name, subject) in of_manager.into_iter().chain(of_node(&member.node, settings)) {
        let (ca, key) = match name {
            "front-proxy" => (&secrets.front_proxy_ca, &secrets.front_proxy_ca_key),
            _ => (&secrets.ca, &secrets.ca_key),
        };
        if is_current(name, &subject, settings, ca) {
            continue;
        }
        let pair = Ca::load(ca, key)?.issue(&subject, OffsetDateTime::now_utc() + life(settings))?;
        files::write(&path(name), &(pair.cert + &pair.key))?;
        replaced = true;
    }
    Ok(replaced)
}

/// Whether a worker's certificates can be kept.
pub(crate) fn are_current(node: &Node, cluster: &Cluster) -> bool {
    let settings = &cluster.settings;
    std::fs::read_to_string(private("ca.crt")).is_ok_and(|roots| roots == cluster.roots())
        && of_node(node, settings)
            .iter()
            .all(|(name, subject)| is_current(name, subject, settings, &cluster.ca))
}

/// Requests new certificates for a worker from a manager. The private keys never leave the worker.
pub(crate) async fn request(node: &Node, cluster: &Cluster, managers: &[Ipv4Addr]) -> Result<()> {
    let create = || SigningRequest::create(&node.name);
    let keys = [create()?, create()?, create()?];
    let requests = keys.iter().map(|it| it.request.clone()).collect();
    let answer = peer::call(managers, &Request::Certificates { node: node.clone(), requests }).await;
    let (Reply::Certificates(signed), _) = answer.context("could not get this node's certificates")? else {
        bail!("a manager sent something else than certificates");
    };
    files::write(&private("ca.crt"), cluster.roots())?;
    write_kubeconfig("kubelet")?;
    for (((name, _), key), certificate) in of_node(node, &cluster.settings).iter().zip(keys).zip(signed) {
        files::write(&path(name), &(certificate + &key.key))?;
    }
    Ok(())
}

/// Deletes the files that only a manager has. The secrets are deleted last: this function is called again for as long
/// as they exist, so an interrupted deletion is completed.
pub(crate) fn forget_control_plane() -> Result<()> {
    for entry in std::fs::read_dir(private(""))? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if name != files::SECRETS && !OF_WORKERS.contains(&name.as_str()) {
            files::remove(&private(&name))?;
        }
    }
    files::remove(&private(files::SECRETS))
}
