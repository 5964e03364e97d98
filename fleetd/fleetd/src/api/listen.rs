//! Opens the API's listeners. Local clients use unix sockets, and remote clients use mutual TLS.

use std::future::Future;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use connection_limit::Limit;
use fleet_join::{CertificateRole, Issued};
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use net_tls::ServerCheck;
use net_transport::Wire;
use net_transport::accept::{self, OnStop};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;

use super::activation::{self, Socket};
use super::{Api, Role};
use crate::access::Caller;
use crate::config::Config;
use crate::floating::certificate::Certificates;
use crate::signer::Signer;

const HEADER_LIMIT: Duration = Duration::from_secs(30);
const HANDSHAKE_LIMIT: Duration = Duration::from_secs(10);
/// How long a machine's connection stays open after its certificate is revoked. A leaving machine revokes its own
/// certificate, and must still receive the response to that request.
const LAST_ANSWER_LIMIT: Duration = Duration::from_secs(10);
/// How long a removed user's connection stays open. It is short because all of a removed user's streams must end within
/// ten seconds.
const USERS_LAST_ANSWER_LIMIT: Duration = Duration::from_secs(4);
/// The maximum number of connections that one listener serves at once. Each machine of a cluster keeps a few
/// connections open to a manager.
pub(crate) const CONNECTIONS: usize = 16_384;

/// A listener that runs until it is cancelled.
pub(crate) type Listening = Pin<Box<dyn Future<Output = ()> + Send>>;

/// This machine's certificates, as a server and as a client of other machines.
#[derive(Clone)]
pub(crate) struct Identity {
    pub(crate) server: Arc<ServerConfig>,
    pub(crate) client: Arc<ClientConfig>,
    /// The digests of the trusted CAs.
    pub(crate) roots: Arc<[String]>,
    verifier: Arc<dyn ClientCertVerifier>,
    floating: Arc<Certificates>,
}

impl Identity {
    /// Loads the files that the configuration names. Returns `None` if it names none.
    pub(crate) fn load(config: &Config) -> Result<Option<Self>> {
        let [Some(ca), Some(cert), Some(key)] = &config.tls else { return Ok(None) };
        let mut roots = RootCertStore::empty();
        let trusted = certificates(ca)?;
        let digests = trusted.iter().map(|it| access_core::digest(it)).collect();
        for certificate in trusted {
            roots.add(certificate).with_context(|| format!("{} holds no CA certificate", ca.display()))?;
        }
        let roots = Arc::new(roots);
        let chain = certificates(cert)?;
        let key =
            PrivateKeyDer::from_pem_file(key).with_context(|| format!("{} holds no key", key.display()))?;
        // A client without a certificate may join with a token. The API refuses all its other requests.
        let verifier = net_tls::clients_of(Arc::clone(&roots)).allow_unauthenticated().build()?;
        let server =
            net_tls::server(Some(Arc::clone(&verifier))).with_single_cert(chain.clone(), key.clone_key())?;
        let client = net_tls::client(ServerCheck::Roots(roots)).with_client_auth_cert(chain, key)?;
        Ok(Some(Self {
            server: Arc::new(server),
            client: Arc::new(client),
            roots: digests,
            verifier,
            floating: Arc::default(),
        }))
    }

    /// Returns the TLS server config for a connection. If the client connected to a floating address, the config has a
    /// certificate for that address.
    fn server_for(self, api: &Api) -> Arc<ServerConfig> {
        let signer = api.signer();
        let Some((address, authority)) = api.called.zip(signer.authority()) else { return self.server };
        self.floating.server(&self.server, authority, address).unwrap_or_else(|error| {
            tracing::warn!(%address, %error, "could not sign a certificate for a floating address");
            self.server
        })
    }
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>> {
    let read =
        CertificateDer::pem_file_iter(path).with_context(|| format!("could not read {}", path.display()))?;
    let found: Vec<_> =
        read.collect::<Result<_, _>>().with_context(|| format!("{} is not in PEM form", path.display()))?;
    if found.is_empty() {
        bail!("{} holds no certificate", path.display());
    }
    Ok(found)
}

/// Takes the sockets passed by socket activation, and binds the remaining configured addresses.
pub(crate) async fn bind(config: &Config, api: &Api) -> Result<Vec<Listening>> {
    let mut listening: Vec<Listening> = Vec::new();
    let mut open = Vec::new();
    for socket in activation::sockets().context("sockets were handed over that cannot be used")? {
        match socket {
            Socket::Unix(path, listener) => {
                open.extend(path);
                listening.push(Box::pin(serve_unix(listener, api.clone())));
            }
            Socket::Tcp(listener) if config.tls.iter().all(Option::is_some) => {
                listening.push(Box::pin(serve_tls(listener, api.clone())));
            }
            Socket::Tcp(listener) => {
                let address = listener.local_addr()?;
                tracing::warn!(%address, "any client of this address controls the cluster: it has no TLS");
                listening.push(Box::pin(serve_plain(listener, api.clone())));
            }
        }
    }
    for address in &config.listen {
        let path = Path::new(address);
        if !path.is_absolute() {
            let listener = TcpListener::bind(address.as_str())
                .await
                .with_context(|| format!("could not listen on {address}"))?;
            listening.push(Box::pin(serve_tls(listener, api.clone())));
        } else if !open.iter().any(|it| is_same_file(it, path)) {
            listening.push(Box::pin(serve_unix(bind_unix(path).await?, api.clone())));
        }
    }
    Ok(listening)
}

/// Binds a Unix socket, replacing a stale socket file that a killed daemon left behind.
pub(crate) async fn bind_unix(path: &Path) -> Result<UnixListener> {
    if UnixStream::connect(path).await.is_ok() {
        bail!("another daemon listens on {}; stop it, or set listen", path.display());
    }
    let _ = std::fs::remove_file(path);
    let listener =
        UnixListener::bind(path).with_context(|| format!("could not listen on {}", path.display()))?;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o660))
        .with_context(|| format!("could not guard {}", path.display()))?;
    Ok(listener)
}

fn is_same_file(one: &Path, other: &Path) -> bool {
    one == other || std::fs::canonicalize(one).is_ok_and(|one| Some(one) == std::fs::canonicalize(other).ok())
}

async fn serve_unix(listener: UnixListener, api: Api) {
    let connection = move |stream: UnixStream, _| {
        serve_connection(TokioIo::new(stream), api.clone(), Role::Known(CertificateRole::Admin))
    };
    accept::each(
        Limit::new("unix", CONNECTIONS).privileged(),
        OnStop::Finish,
        || listener.accept(),
        connection,
    )
    .await;
}

async fn serve_plain(listener: TcpListener, api: Api) {
    let connection = move |stream: TcpStream, _| {
        serve_connection(TokioIo::new(stream), api.clone(), Role::Known(CertificateRole::Admin))
    };
    accept::each(Limit::new("tcp", CONNECTIONS), OnStop::Finish, || listener.accept(), connection).await;
}

pub(crate) async fn serve_tls(listener: TcpListener, api: Api) {
    let connection = move |stream: TcpStream, source: SocketAddr| {
        let _ = stream.set_nodelay(true);
        let called = match stream.local_addr().map(|local| local.ip().to_canonical()) {
            Ok(IpAddr::V4(address)) if api.floating.is_listed(address) => Some(address),
            _ => None,
        };
        let stream = swarm_endpoint::port::Probed::tcp(stream);
        serve_tls_connection(Box::new(stream), Some(source), Api { called, ..api.clone() })
    };
    accept::each(Limit::new("tls", CONNECTIONS), OnStop::Finish, || listener.accept(), connection).await;
}

pub(crate) async fn serve_tls_connection(stream: Box<dyn Wire>, source: Option<SocketAddr>, api: Api) {
    let reloads = api.signer.subscribe();
    let Some(identity) = api.identity() else { return };
    let stream = match tokio::time::timeout(
        HANDSHAKE_LIMIT,
        TlsAcceptor::from(identity.server_for(&api)).accept(stream),
    )
    .await
    {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) => return tracing::debug!(%error, "TLS handshake failed"),
        Err(_) => return tracing::debug!("TLS handshake took too long"),
    };
    let chain = stream.get_ref().1.peer_certificates().map(<[_]>::to_vec);
    let role = role(chain.as_deref());
    let certificate = chain.as_deref().and_then(<[_]>::first);
    let serial: Option<Arc<str>> = match role {
        Role::Known(CertificateRole::Machine { .. }) => {
            certificate.and_then(|it| Some(Issued::of(it)?.serial.into()))
        }
        _ => None,
    };
    let caller = certificate.and_then(Caller::of).map(Arc::new);
    let api = Api { source: source.map(|it| it.ip().to_canonical()), serial, caller, ..api };
    tokio::select! {
        () = serve_client(Box::new(stream), api.clone(), role, certificate) => {}
        () = until_revoked(&api) => tracing::debug!("closing a connection whose certificate is revoked"),
        () = until_distrusted(&api, chain.as_deref(), reloads) => tracing::debug!("closing a connection whose CA was replaced"),
    }
}

/// Returns once a rotation has removed the CA that signed the client's certificate.
async fn until_distrusted(
    api: &Api,
    chain: Option<&[CertificateDer<'static>]>,
    mut reloads: watch::Receiver<Signer>,
) {
    let Some([first, others @ ..]) = chain else { return std::future::pending().await };
    let opened = UnixTime::now();
    let refuses = |identity: Identity| identity.verifier.verify_client_cert(first, others, opened).is_err();
    // `api` holds the sender, so the channel cannot close.
    while reloads.changed().await.is_ok() {
        if api.identity().is_some_and(refuses) {
            break;
        }
    }
    tokio::time::sleep(USERS_LAST_ANSWER_LIMIT).await;
}

/// Waits until the client's certificate is revoked, so that its open streams can be ended. New requests are refused at
/// once.
async fn until_revoked(api: &Api) {
    let Some(serial) = &api.serial else {
        api.until_user_ends().await;
        return tokio::time::sleep(USERS_LAST_ANSWER_LIMIT).await;
    };
    api.revoked.until_listed(serial).await;
    tokio::time::sleep(LAST_ANSWER_LIMIT).await;
}

async fn serve_client(stream: Box<dyn Wire>, api: Api, role: Role, certificate: Option<&CertificateDer<'_>>) {
    let Some(stream) = crate::swarm::endpoint::intercept(&api, &role, stream).await else { return };
    if let Some(certificate) = certificate
        && api.signer().signs()
        && let Err(error) = crate::renewal::note(&api, certificate).await
    {
        tracing::warn!(error = %format!("{error:#}"), "a machine's certificate could not be noted");
    }
    serve_connection(TokioIo::new(stream), api, role).await;
}

/// Returns the role of the client that presented this verified chain.
fn role(chain: Option<&[CertificateDer<'_>]>) -> Role {
    let known = chain.and_then(<[_]>::first).and_then(|first| CertificateRole::of(first));
    known.map_or(Role::Anonymous, Role::Known)
}

async fn serve_connection<I>(io: TokioIo<I>, api: Api, role: Role)
where
    I: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin + Send + 'static,
{
    let service = service_fn(move |request| {
        let api = api.clone();
        let role = role.clone();
        async move { Ok::<_, std::convert::Infallible>(api.answer(role, request).await) }
    });
    let served = hyper::server::conn::http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_LIMIT)
        .serve_connection(io, service)
        .with_upgrades()
        .await;
    if let Err(error) = served {
        tracing::debug!(%error, "connection ended");
    }
}
