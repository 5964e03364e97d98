//! Lets the endpoint share a port with another HTTP API. The first request on a connection decides which API serves the
//! whole connection.
//!
//! A manager reaches another node's engine through that node's port. It sends `CONNECT engine:0`, and after a 200
//! response the connection is a tunnel to the engine's socket.
//!
//! Because fleet's port is shared, existing clusters need no new firewall rule or certificate.

use std::io::{self, Cursor};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
pub use engine_http::Probed;
use engine_http::{Exchange, Handler, hung_up};
use net_transport::client::{exchange, upgrade};
use swarm_api::ApiError;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;

use crate::{Stream, api, client};

const TUNNEL_LINE: &str = "CONNECT engine:0 HTTP/1.1\r\n";
const LONGEST_LINE: u64 = 8192;
const LINE_TIMEOUT: Duration = Duration::from_secs(30);
const LINGER: Duration = Duration::from_secs(2);

/// What a client has connected for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// The Docker API of the cluster.
    Docker,
    /// The engine of this machine.
    Tunnel,
    /// The port's other API.
    Other,
}

/// Determines a connection's purpose from its first line. The returned stream still starts with that line, as if
/// nothing had been read.
///
/// # Errors
/// Fails if the connection broke or stayed silent.
pub async fn classify(stream: Stream) -> io::Result<(Purpose, Stream)> {
    let (reader, writer) = tokio::io::split(stream);
    let mut reader = BufReader::new(reader);
    let mut line = Vec::new();
    tokio::time::timeout(LINE_TIMEOUT, (&mut reader).take(LONGEST_LINE).read_until(b'\n', &mut line))
        .await??;
    let purpose = purpose(&String::from_utf8_lossy(&line));
    Ok((purpose, Box::new(tokio::io::join(Cursor::new(line).chain(reader), writer))))
}

fn purpose(line: &str) -> Purpose {
    match line.split([' ', '?']).nth(1) {
        _ if line == TUNNEL_LINE => Purpose::Tunnel,
        Some(path) if api::is_docker_path(path) => Purpose::Docker,
        _ => Purpose::Other,
    }
}

/// Answers one request with an error in Docker's format.
pub async fn reject(client: Stream, error: ApiError) {
    crate::serve_with(Arc::new(Rejection { error }), client).await;
}

struct Rejection {
    error: ApiError,
}

impl Handler for Rejection {
    async fn handle(&self, exchange: &mut Exchange) -> io::Result<()> {
        exchange.last = true;
        api::reply_error(exchange, &self.error).await
    }
}

/// Turns a connection to a node's port into a tunnel to its engine.
///
/// # Errors
/// The node refuses, or the connection broke.
pub async fn open_tunnel(node: Stream) -> Result<Stream, ApiError> {
    let request = http::Request::connect("engine:0").body(Bytes::new()).map_err(client::broken)?;
    let response = exchange(node, request).await.map_err(client::broken)?;
    if response.status() == http::StatusCode::NOT_FOUND {
        return Err(client::broken("its fleetd is of an earlier release: upgrade the machine"));
    }
    upgrade(client::successful(response).await?).await.map_err(client::broken)
}

/// Connects a manager, whose rights the caller has checked, to the engine.
pub async fn serve_tunnel(manager: Stream, engine: &Path) {
    crate::serve_with(Arc::new(Tunnel { engine_socket: engine.into() }), manager).await;
}

struct Tunnel {
    engine_socket: Box<Path>,
}

impl Handler for Tunnel {
    async fn handle(&self, exchange: &mut Exchange) -> io::Result<()> {
        let engine = match UnixStream::connect(&self.engine_socket).await {
            Ok(engine) => engine,
            Err(error) => {
                let error = client::broken(format!("its engine is down: {error}"));
                return Rejection { error }.handle(exchange).await;
            }
        };
        let (reader, writer, _) = exchange.hijack("application/octet-stream", "").await?.into_parts();
        splice(reader, writer, Box::new(engine)).await
    }
}

/// Copies in both directions until the engine's side ends or the client is gone. The end of the client's input is
/// forwarded without closing the connection, because more output may follow.
pub(crate) async fn splice(
    mut from_client: engine_http::BoxRead,
    mut to_client: engine_http::BoxWrite,
    engine: Stream,
) -> io::Result<()> {
    let (mut from_engine, mut to_engine) = tokio::io::split(engine);
    let (end_input, mut has_input_ended) = tokio::sync::watch::channel(false);
    let input = async {
        let _ = tokio::io::copy(&mut from_client, &mut to_engine).await;
        let _ = to_engine.shutdown().await;
        end_input.send_replace(true);
        std::future::pending().await
    };
    let output = async {
        let mut buffer = vec![0; 8192];
        loop {
            let gone = async {
                drop(has_input_ended.wait_for(|has_ended| *has_ended).await);
                hung_up(&mut to_client).await;
            };
            let length = tokio::select! {
                biased;
                length = from_engine.read(&mut buffer) => length?,
                () = gone => 0,
            };
            if length == 0 {
                return io::Result::Ok(());
            }
            to_client.write_all(&buffer[..length]).await?;
            to_client.flush().await?;
        }
    };
    let copied = tokio::select! {
        copied = output => copied,
        never = input => never,
    };
    to_client.shutdown().await?;
    // Closing with unread input resets the connection, and the client would lose the end of the output.
    let _ = tokio::time::timeout(LINGER, tokio::io::copy(&mut from_client, &mut tokio::io::sink())).await;
    copied
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_client_that_left_does_not_hold_a_quiet_engine() {
        let (client, ours) = UnixStream::pair().unwrap();
        let (_engine, to_engine) = UnixStream::pair().unwrap();
        let (reader, writer) = tokio::io::split(Probed::new(ours));
        drop(client);
        let spliced = splice(Box::new(reader), Box::new(writer), Box::new(to_engine));
        assert!(tokio::time::timeout(Duration::from_secs(10), spliced).await.is_ok());
    }

    #[test]
    fn the_paths_of_fleet_are_left_alone() {
        for path in
            ["/", "/fleet/v1/units", "/v1-alpha/units", "/metrics", "/swarm-node/ready", "/v1/pre-reboot"]
        {
            assert_eq!(purpose(&format!("GET {path} HTTP/1.1\r\n")), Purpose::Other, "{path}");
        }
        for path in ["/_ping", "/v1.41/anything", "/events?since=1", "/swarm", "/containers/json"] {
            assert_eq!(purpose(&format!("GET {path} HTTP/1.1\r\n")), Purpose::Docker, "{path}");
        }
    }
}
