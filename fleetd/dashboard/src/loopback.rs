//! The server of `rmachine dashboard`. Other users and any web page can reach a loopback port, so the server checks
//! `Host` and `Origin`, and exchanges a one-time token for a session key.
//!
//! The key is a bearer token rather than a cookie, because browsers send a host's cookies to all its ports, including
//! the ports that containers publish.

use std::collections::HashSet;
use std::convert::Infallible;
use std::io;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use http::uri::Authority;
use http::{Method, Request, header};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use net_transport::accept::{self, OnStop};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use crate::error::{Error, Result};
use crate::routes::{Access, Dashboard, is_from_another_site};
use crate::{Reply, Topology, Workstation, assets, lock, reply};

/// A port of 127.0.0.1 that serves the page.
pub struct Loopback {
    listener: TcpListener,
    server: Arc<Server>,
}

struct Server {
    dashboard: Dashboard,
    access: Access,
    port: u16,
    /// The current login link, which contains the only unused token.
    link: watch::Sender<String>,
    sessions: Mutex<HashSet<String>>,
}

impl Loopback {
    /// Opens the port, or any free port if `port` is 0, and starts following the topology.
    ///
    /// # Errors
    /// Fails if the port cannot be opened.
    pub async fn bind(port: u16, topology: watch::Receiver<Topology>, write: bool) -> io::Result<Self> {
        Self::bind_on(None, port, topology, write).await
    }

    /// Opens the port like [`Self::bind`]. If `workstation` is given, the page also links to the ports of containers.
    /// If `write` is set too, the page has buttons that start machines.
    ///
    /// # Errors
    /// The port cannot be opened.
    pub async fn bind_on(
        workstation: Option<Arc<dyn Workstation>>,
        port: u16,
        topology: watch::Receiver<Topology>,
        write: bool,
    ) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await?;
        let port = listener.local_addr()?.port();
        let server = Server {
            dashboard: Dashboard::start(topology, workstation),
            access: if write { Access::Write } else { Access::Read },
            port,
            link: watch::Sender::new(link(port, &secret())),
            sessions: Mutex::default(),
        };
        Ok(Self { listener, server: Arc::new(server) })
    }

    /// Returns the login link, which admits one browser. The link is replaced as soon as it is used.
    #[must_use]
    pub fn link(&self) -> watch::Receiver<String> {
        self.server.link.subscribe()
    }

    /// Serves until no page has been open for `idle_limit`.
    pub async fn serve(self, idle_limit: Duration) {
        tokio::select! {
            () = self.accept() => {}
            () = self.server.dashboard.until_idle(idle_limit) => {}
        }
    }

    async fn accept(&self) {
        let limit = connection_limit::Limit::new("dashboard", 512);
        let connection = |stream: TcpStream, _| {
            let _ = stream.set_nodelay(true);
            let server = Arc::clone(&self.server);
            let service = service_fn(move |request| {
                let server = Arc::clone(&server);
                async move { Ok::<_, Infallible>(server.handle(request).await.unwrap_or_else(reply::error)) }
            });
            let serving = http1::Builder::new()
                .timer(TokioTimer::new())
                .serve_connection(TokioIo::new(stream), service);
            async { drop(serving.await) }
        };
        accept::each(limit, OnStop::Close, || self.listener.accept(), connection).await;
    }
}

impl Server {
    async fn handle(&self, request: Request<Incoming>) -> Result<Reply> {
        let header = |name| request.headers().get(name).and_then(|it| it.to_str().ok()).unwrap_or_default();
        if !is_loopback(header(header::HOST)) {
            return Err(Error::Forbidden("the dashboard is served under 127.0.0.1 and localhost only"));
        }
        if is_from_another_site(&request) {
            return Err(Error::Forbidden("requests from other web pages are refused"));
        }
        let path = request.uri().path().trim_start_matches('/').to_owned();
        if let Some(file) = assets::serve(&path, request.headers()) {
            return Ok(file);
        }
        let credential = header(header::AUTHORIZATION).trim_start_matches("Bearer ");
        if request.method() == Method::POST && path == "api/session" {
            return self.open_session(credential);
        }
        if !lock(&self.sessions).contains(credential) {
            return Err(Error::Unauthenticated);
        }
        match path.strip_prefix("fleet/v1/") {
            Some(rest) => self.dashboard.relay_to_fleet(self.access, rest, request).await,
            None => self.dashboard.handle(self.access, &path, request).await,
        }
    }

    fn open_session(&self, token: &str) -> Result<Reply> {
        let mut sessions = lock(&self.sessions);
        if !equal_in_constant_time(&self.link.borrow(), &link(self.port, token)) {
            return Err(Error::Unauthenticated);
        }
        self.link.send_replace(link(self.port, &secret()));
        let key = secret();
        sessions.insert(key.clone());
        Ok(reply::json(&key))
    }
}

/// Returns whether `host` is a loopback host. Any port is accepted, so that `ssh -L` may use a different port.
fn is_loopback(host: &str) -> bool {
    host.parse::<Authority>().is_ok_and(|it| ["127.0.0.1", "localhost", "[::1]"].contains(&it.host()))
}

fn link(port: u16, token: &str) -> String {
    format!("http://127.0.0.1:{port}/#{token}")
}

fn secret() -> String {
    hex::encode(rand::random::<[u8; 16]>())
}

fn equal_in_constant_time(a: &str, b: &str) -> bool {
    a.len() == b.len() && a.bytes().zip(b.bytes()).fold(0, |difference, (a, b)| difference | (a ^ b)) == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_server_ends_when_no_page_is_open() {
        let server = Loopback::bind(0, watch::channel(Topology::default()).1, false).await.unwrap();
        tokio::time::timeout(Duration::from_secs(60), server.serve(Duration::from_millis(20))).await.unwrap();
    }
}
