//! Answers a Service's `healthCheckNodePort`: 200 if this node has a ready endpoint, else 503, whatever the request.

use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;

use connection_limit::Limit;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

const CONNECTIONS: usize = 64;
const REQUEST_LIMIT: usize = 8192;
const TIMEOUT: Duration = Duration::from_secs(5);

/// The health checks, by port.
pub(crate) type Checks = BTreeMap<u16, Check>;

#[derive(Debug, PartialEq)]
pub(crate) struct Check {
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(crate) local_endpoints: usize,
}

/// The listeners, which end when this is dropped.
#[derive(Default)]
pub(crate) struct Servers {
    by_port: BTreeMap<u16, (watch::Sender<String>, JoinSet<()>)>,
}

impl Servers {
    pub(crate) fn update(&mut self, checks: Checks) {
        self.by_port.retain(|port, _| checks.contains_key(port));
        for (port, check) in checks {
            let response = check.response();
            if let Some((sender, _)) = self.by_port.get(&port) {
                sender.send_replace(response);
                continue;
            }
            let (sender, receiver) = watch::channel(response);
            let mut task = JoinSet::new();
            task.spawn(serve(port, receiver));
            self.by_port.insert(port, (sender, task));
        }
    }
}

impl Check {
    /// Renders the HTTP response, with kube-proxy's fields and headers.
    fn response(&self) -> String {
        let count = self.local_endpoints;
        let service = json!({ "namespace": self.namespace, "name": self.name });
        let body =
            json!({ "service": service, "localEndpoints": count, "serviceProxyHealthy": true }).to_string();
        let status = if count > 0 { "200 OK" } else { "503 Service Unavailable" };
        format!(
            "HTTP/1.1 {status}\r\nContent-Type: application/json\r\nX-Load-Balancing-Endpoint-Weight: {count}\r\n\
             Content-Length: {}\r\nConnection: close\r\n\r\n{body}",
            body.len()
        )
    }
}

async fn serve(port: u16, response: watch::Receiver<String>) {
    let mut is_reported = false;
    let listener = loop {
        match TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).await {
            Ok(listener) => break listener,
            Err(error) if !is_reported => tracing::warn!(port, %error, "could not open a health check port"),
            Err(_) => {}
        }
        is_reported = true;
        sleep(crate::RECHECK).await;
    };
    let limit = Limit::new("health checks", CONNECTIONS);
    let mut clients = JoinSet::new();
    loop {
        let (stream, _, permit) = limit.accept(|| listener.accept()).await;
        let response = response.borrow().clone();
        while clients.try_join_next().is_some() {}
        clients.spawn(async move {
            let _ = timeout(TIMEOUT, answer(stream, &response)).await;
            drop(permit);
        });
    }
}

/// Reads the request and then sends `response`. Closing with unread data would reset the connection.
async fn answer(mut stream: TcpStream, response: &str) -> io::Result<()> {
    let mut request = Vec::with_capacity(1024);
    while !request.windows(4).any(|end| end == b"\r\n\r\n") {
        if stream.read_buf(&mut request).await? == 0 || request.len() > REQUEST_LIMIT {
            return Ok(());
        }
    }
    stream.write_all(response.as_bytes()).await
}
