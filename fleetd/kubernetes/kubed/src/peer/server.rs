//! The manager's side of the peer protocol. Every request is checked against kv, so a removal or a demotion takes
//! effect at once, and nothing is granted without a quorum.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use connection_limit::Limit;
use fleet_join::{CertificateRole, Issued, MemberRole};
use kube_client::BoxFuture;
use kube_core::layout::PEER_PORT;
use kube_core::node::Node;
use kube_pki::Ca;
use net_transport::accept::{self, OnStop};
use swarm_node::hosted::keys::Keys;
use time::OffsetDateTime;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::timeout;

use super::{Connection, Reply, Request, TIMEOUT, read_line, roots, write_line};
use crate::files;
use crate::store::Store;
use crate::{certificates, images, programs};

const CONNECTIONS: usize = 64;

/// A member of the cluster.
struct Caller {
    id: String,
    is_manager: bool,
    certified: Vec<String>,
}

/// Opens the port, and returns the task that serves it.
pub(crate) async fn listen(store: watch::Receiver<Store>) -> Result<BoxFuture<'static, ()>> {
    let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, PEER_PORT)).await;
    let listener = listener.with_context(|| format!("could not listen on port {PEER_PORT}"))?;
    Ok(Box::pin(async move {
        let connection = move |stream: TcpStream, source: SocketAddr| {
            let store = store.borrow().clone();
            async move {
                if let Err(error) = serve(stream, &store).await {
                    tracing::debug!(%source, error = %format!("{error:#}"), "connection ended");
                }
            }
        };
        accept::each(Limit::new("peers", CONNECTIONS), OnStop::Close, || listener.accept(), connection).await;
    }))
}

async fn serve(stream: TcpStream, store: &Store) -> Result<()> {
    let (certificate, mut connection) = timeout(TIMEOUT / 4, handshake(stream)).await??;
    let request = serde_json::from_slice(&timeout(TIMEOUT, read_line(&mut connection)).await??);
    let reply = match &request {
        Ok(request) => answer(store, &certificate, request).await,
        Err(_) => Err(anyhow!("it does not know this request; upgrade it")),
    };
    let reply = reply.unwrap_or_else(|error| {
        tracing::warn!(error = %format!("{error:#}"), "request refused");
        Reply::Error(format!("{error:#}"))
    });
    timeout(TIMEOUT, write_line(&mut connection, serde_json::to_vec(&reply)?)).await??;
    match (request, reply) {
        (Ok(Request::Programs { version, .. }), Reply::Files(list)) => {
            programs::send(version, &list, &mut connection).await
        }
        (Ok(Request::ImageArchive { id, .. }), Reply::Image(_)) => images::send(&id, &mut connection).await,
        _ => Ok(()),
    }
}

async fn handshake(stream: TcpStream) -> Result<(Vec<u8>, Connection)> {
    let (chain, key) = Keys::default().identity().load()?;
    let config =
        net_tls::server(Some(net_tls::clients_of(roots()?).build()?)).with_single_cert(chain, key)?;
    let stream: net_transport::Stream = Box::new(stream);
    let stream = tokio_rustls::TlsAcceptor::from(Arc::new(config)).accept(stream).await?;
    let certificate =
        stream.get_ref().1.peer_certificates().and_then(<[_]>::first).context("no certificate")?.to_vec();
    Ok((certificate, Connection::new(Box::new(stream))))
}

async fn answer(store: &Store, certificate: &[u8], request: &Request) -> Result<Reply> {
    let caller = authenticate(store, certificate).await?;
    match request {
        Request::Certificates { node, requests } => {
            sign(store, &caller, node, requests).await.map(Reply::Certificates)
        }
        Request::Image { name } => images::find(name).await.map(Reply::Image),
        Request::ImageArchive { name, id } => images::check_offered(name, id).await,
        Request::Secrets => {
            ensure!(caller.is_manager, "machine {} is not a manager, and gets no secrets", caller.id);
            tracing::info!(machine = %caller.id, "secrets sent");
            files::load_secrets()?.map(Reply::Secrets).context("it has no secrets")
        }
        Request::Programs { version, arch, names } => {
            let own = std::env::consts::ARCH;
            let directory = kube_core::layout::programs(*version);
            ensure!(
                arch == own,
                "its programs are for {own}; put those for {arch} into {directory} of this node"
            );
            programs::list(*version, names).map(Reply::Files)
        }
    }
}

async fn authenticate(store: &Store, certificate: &[u8]) -> Result<Caller> {
    let Some(CertificateRole::Machine { id, role }) = CertificateRole::of(certificate) else {
        bail!("only the certificate of a machine is accepted");
    };
    let serial = Issued::of(certificate).context("the certificate is unreadable")?.serial;
    let is_revoked = store.registry.revoked().await?.0.iter().any(|revoked| revoked.serial == serial);
    ensure!(
        !is_revoked && !store.registry.is_removed(&id).await?,
        "machine {id} was removed from the cluster"
    );
    // A demoted manager's former certificate is still valid.
    let assigned = swarm_node::cluster::Cluster(store.client().clone()).role(&id).await?;
    let is_manager = role == MemberRole::Manager && assigned != Some(MemberRole::Worker);
    Ok(Caller { id, is_manager, certified: fleet_join::names_of(certificate) })
}

async fn sign(store: &Store, caller: &Caller, node: &Node, requests: &[String]) -> Result<Vec<String>> {
    let (cluster, secrets) =
        files::load_cluster()?.zip(files::load_secrets()?).context("it has no secrets")?;
    let settings = &cluster.settings;
    let address = node.address;
    node.check(&caller.id, &caller.certified, settings).map_err(|reason| anyhow!(reason))?;
    ensure!(
        caller.is_manager || !store.view().await?.managers.contains(&address),
        "{address} is a manager's address"
    );
    let ca = Ca::load(&secrets.ca, &secrets.ca_key)?;
    let subjects = certificates::of_node(node, settings);
    ensure!(requests.len() == subjects.len(), "a node has {} certificates", subjects.len());
    store.bind(&node.name, &caller.id, caller.is_manager).await?;
    let until = OffsetDateTime::now_utc() + certificates::life(settings);
    let mut signed = Vec::new();
    for (request, (_, subject)) in requests.iter().zip(&subjects) {
        signed.push(ca.sign(request, subject, until)?);
    }
    tracing::info!(machine = %caller.id, node = %node.name, "certificates signed");
    Ok(signed)
}
