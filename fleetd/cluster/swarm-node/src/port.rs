//! The one TCP port of a standalone node. The protocols that a client offers in its TLS hello (ALPN) decide who
//! serves it. Connections for the store are relayed still encrypted: kvd checks their certificates itself.
//!
//! | offered | served by |
//! | --- | --- |
//! | [`PEER_PROTOCOL`] | kvd, as another member |
//! | `h2` alone, as gRPC clients do | kvd, as a client |
//! | anything else | fleetd |

use std::io::{self, Cursor};
use std::net::SocketAddr;
use std::time::Duration;

use net_tls::PEER_PROTOCOL;
use net_transport::Stream;
use rustls::server::Acceptor;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::kvd::Ports;

const HELLO_TIMEOUT: Duration = Duration::from_secs(10);
const LONGEST_HELLO: usize = 64 * 1024;

/// Dispatches an incoming connection. A connection for the store is relayed until it ends, and the result is then
/// `None`. A connection for fleetd is returned as if nothing had been read from it.
///
/// # Errors
/// Fails if the client does not speak TLS, or the connection broke.
pub async fn dispatch(mut stream: TcpStream, store: Option<Ports>) -> io::Result<Option<Stream>> {
    stream.set_nodelay(true)?;
    let (hello, protocols) = tokio::time::timeout(HELLO_TIMEOUT, read_hello(&mut stream)).await??;
    let target: Option<SocketAddr> = if protocols.iter().any(|it| it == PEER_PROTOCOL) {
        store.map(|ports| ports.peers)
    } else if protocols == [b"h2"] {
        store.map(|ports| ports.clients)
    } else {
        let (reader, writer) = stream.into_split();
        return Ok(Some(Box::new(tokio::io::join(Cursor::new(hello).chain(reader), writer))));
    };
    // A peer that lost its power never closes its side.
    nix::sys::socket::setsockopt(&stream, nix::sys::socket::sockopt::KeepAlive, &true)?;
    let mut kvd = TcpStream::connect(target.ok_or(io::ErrorKind::ConnectionRefused)?).await?;
    kvd.set_nodelay(true)?;
    kvd.write_all(&hello).await?;
    let (mut from_client, mut to_client) = stream.split();
    let (mut from_kvd, mut to_kvd) = kvd.split();
    // Either end closes both directions: a client that kvd rejected must not hold the relay.
    tokio::select! {
        copied = tokio::io::copy(&mut from_client, &mut to_kvd) => copied?,
        copied = tokio::io::copy(&mut from_kvd, &mut to_client) => copied?,
    };
    Ok(None)
}

/// Reads the TLS hello, and returns the bytes consumed and the protocols that the client offers.
async fn read_hello(stream: &mut TcpStream) -> io::Result<(Vec<u8>, Vec<Vec<u8>>)> {
    let mut acceptor = Acceptor::default();
    let mut bytes = Vec::with_capacity(2048);
    let mut parsed = 0;
    while bytes.len() < LONGEST_HELLO {
        if parsed == bytes.len() && stream.read_buf(&mut bytes).await? == 0 {
            break;
        }
        match acceptor.read_tls(&mut &bytes[parsed..])? {
            0 => break,
            count => parsed += count,
        }
        if let Some(accepted) = acceptor.accept().map_err(|(error, _)| io::Error::other(error))? {
            let protocols =
                accepted.client_hello().alpn().into_iter().flatten().map(<[u8]>::to_vec).collect();
            return Ok((bytes, protocols));
        }
    }
    Err(io::ErrorKind::InvalidData.into())
}
