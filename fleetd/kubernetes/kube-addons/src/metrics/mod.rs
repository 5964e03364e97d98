//! The API `metrics.k8s.io`, for `kubectl top` and the HorizontalPodAutoscaler.
//!
//! The API server authenticates and authorizes each request, and then passes it to this server on loopback. No other
//! client is accepted: the API server is recognised by its front-proxy certificate. Kubelets are queried only when
//! there is a request.

mod api;
mod table;
#[cfg(test)]
mod tests;
mod usage;

use std::convert::Infallible;
use std::error::Error;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use connection_limit::Limit;
use http::{Request, Response, header};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use kube_client::objects::Node;
use kube_client::{Cache, Client};
use net_transport::accept::{self, OnStop};
use net_transport::{Stream, body, tls};
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;

use self::api::Api;
use crate::Files;

pub(crate) const PORT: u16 = 6446;
const FRONT_PROXY: &str = "front-proxy-client";
const CONNECTIONS: usize = 128;
const HANDSHAKE: Duration = Duration::from_secs(10);
/// The idle timeout of a connection, which is longer than the API server's.
const IDLE: Duration = Duration::from_secs(120);
const BIND_DELAY: Duration = Duration::from_secs(5);

pub(crate) async fn serve(client: Client, nodes: Cache<Node>, files: Files) {
    let listener = loop {
        match TcpListener::bind((Ipv4Addr::LOCALHOST, PORT)).await {
            Ok(listener) => break listener,
            Err(error) => {
                tracing::warn!(%error, port = PORT, "could not serve the metrics API; trying again")
            }
        }
        sleep(BIND_DELAY).await;
    };
    let api = Arc::new(Api::new(client, nodes, files));
    let serve = |stream: TcpStream, _| {
        let api = api.clone();
        async move {
            match authenticate(stream, &api.files).await {
                Ok(stream) => respond(stream, api).await,
                Err(error) => tracing::info!(%error, "refused a client of the metrics API"),
            }
        }
    };
    accept::each(Limit::new("metrics API", CONNECTIONS), OnStop::Close, || listener.accept(), serve).await;
}

async fn authenticate(stream: TcpStream, files: &Files) -> Result<Stream, Box<dyn Error + Send + Sync>> {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_file_iter(&files.front_proxy_ca)? {
        roots.add(certificate?)?;
    }
    let clients = tls::clients_of(Arc::new(roots)).build()?;
    let config =
        tls::server(Some(clients)).with_cert_resolver(tls::identity(&files.serving, &files.serving)?);
    stream.set_nodelay(true)?;
    let stream: Stream = Box::new(stream);
    let stream = timeout(HANDSHAKE, TlsAcceptor::from(Arc::new(config)).accept(stream)).await??;
    let name = stream.get_ref().1.peer_certificates().and_then(<[_]>::first).and_then(tls::common_name);
    if name.as_deref() != Some(FRONT_PROXY) {
        return Err(format!("its certificate is not for {FRONT_PROXY}").into());
    }
    Ok(Box::new(stream))
}

async fn respond(stream: Stream, api: Arc<Api>) {
    let service = service_fn(move |request: Request<Incoming>| {
        let api = api.clone();
        async move {
            let (request, _) = request.into_parts();
            let query = request.uri.query().unwrap_or_default();
            let (code, mut answer) = api.answer(request.method.as_str(), request.uri.path(), query).await;
            let accept = request.headers.get(header::ACCEPT).and_then(|value| value.to_str().ok());
            if accept.is_some_and(table::is_requested) {
                answer = table::of(answer, query);
            }
            let mut response = Response::new(body::full(answer.to_string()));
            *response.status_mut() = code.try_into().unwrap_or(http::StatusCode::INTERNAL_SERVER_ERROR);
            response
                .headers_mut()
                .insert(header::CONTENT_TYPE, header::HeaderValue::from_static("application/json"));
            Ok::<_, Infallible>(response)
        }
    });
    let mut options = http1::Builder::new();
    options.timer(TokioTimer::new()).header_read_timeout(IDLE);
    // The API server reports a connection that broke.
    let _ = options.serve_connection(TokioIo::new(stream), service).await;
}
