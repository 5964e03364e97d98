//! The protocol by which a manager's kubed serves the other members. It uses mutual TLS with their cluster
//! certificates.
//!
//! A connection carries one [`Request`] and one [`Reply`], each a line of JSON. If the reply lists files, their
//! contents follow it as raw bytes.

pub(crate) mod server;

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use fleet_join::{CertificateRole, MemberRole};
use kube_core::layout::PEER_PORT;
use kube_core::node::Node;
use kube_core::{Secrets, Version};
use net_tls::ServerCheck;
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use serde::{Deserialize, Serialize};
use swarm_node::hosted::keys::Keys;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// The timeout for a reply, and for each megabyte of a file.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const LONGEST_LINE: u64 = 64 * 1024;

pub(crate) type Connection = BufReader<net_transport::Stream>;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Request {
    /// Requests certificates. Holds the signing requests, in the order of [`crate::certificates::of_node`].
    Certificates {
        node: Node,
        requests: Vec<String>,
    },
    /// Requests the cluster's keys. Only managers receive them.
    Secrets,
    Programs {
        version: Version,
        arch: String,
        names: Vec<String>,
    },
    /// Queries which container image has this name.
    Image {
        name: String,
    },
    /// Requests an image's archive, which follows the reply until the connection ends.
    ImageArchive {
        name: String,
        id: String,
    },
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Reply {
    Certificates(Vec<String>),
    Secrets(Secrets),
    /// The names and sizes of the files that follow.
    Files(Vec<(String, u64)>),
    Image(Option<crate::images::Tagged>),
    Error(String),
}

/// Sends a request to the managers, and returns the reply of the first manager that grants it.
pub(crate) async fn call(managers: &[Ipv4Addr], request: &Request) -> Result<(Reply, Connection)> {
    let mut failures = Vec::new();
    for manager in managers {
        let reply = timeout(TIMEOUT, call_one(*manager, request)).await.context("it does not answer");
        match reply.and_then(|reply| reply) {
            Ok(reply) => return Ok(reply),
            Err(error) => failures.push(format!("manager {manager}: {error:#}")),
        }
    }
    ensure!(!failures.is_empty(), "no other manager is known");
    bail!("{}", failures.join("; "))
}

async fn call_one(manager: Ipv4Addr, request: &Request) -> Result<(Reply, Connection)> {
    let (chain, key) = Keys::default().identity().load()?;
    let config = net_tls::client(ServerCheck::Roots(roots()?)).with_client_auth_cert(chain, key)?;
    let stream = timeout(CONNECT_TIMEOUT, TcpStream::connect((manager, PEER_PORT))).await;
    let stream = stream.context("it does not answer")?.with_context(|| format!("port {PEER_PORT}"))?;
    let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
    let stream = connector.connect(ServerName::IpAddress(manager.into()), stream).await?;
    let role =
        stream.get_ref().1.peer_certificates().and_then(<[_]>::first).and_then(|it| CertificateRole::of(it));
    ensure!(
        matches!(role, Some(CertificateRole::Machine { role: MemberRole::Manager, .. })),
        "its certificate is not a manager's"
    );
    let mut connection = Connection::new(Box::new(stream));
    write_line(&mut connection, serde_json::to_vec(request)?).await?;
    match serde_json::from_slice(&read_line(&mut connection).await?).ok().context("its reply is not valid")? {
        Reply::Error(reason) => bail!(reason),
        reply => Ok((reply, connection)),
    }
}

/// The cluster's CAs as they are now; two during a rotation.
fn roots() -> Result<Arc<RootCertStore>> {
    let path = Keys::default().path("ca.pem");
    let mut roots = RootCertStore::empty();
    let certificates =
        CertificateDer::pem_file_iter(&path).with_context(|| format!("could not read {}", path.display()))?;
    roots.add_parsable_certificates(certificates.flatten());
    Ok(Arc::new(roots))
}

async fn write_line(connection: &mut Connection, mut line: Vec<u8>) -> Result<()> {
    line.push(b'\n');
    connection.write_all(&line).await?;
    Ok(connection.flush().await?)
}

async fn read_line(connection: &mut Connection) -> Result<Vec<u8>> {
    let mut line = Vec::new();
    connection.take(LONGEST_LINE).read_until(b'\n', &mut line).await?;
    ensure!(line.ends_with(b"\n"), "the message is cut off or too long");
    Ok(line)
}
