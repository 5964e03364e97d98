//! A small HTTPS server on loopback that stands in for machines.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ServerConfig, ServerConnection, StreamOwned};

/// One HTTP request.
pub(crate) struct Request {
    pub(crate) path: String,
    pub(crate) body: String,
}

/// Serves until the test ends. Each connection calls `identity` to get the certificate and key (PEM), so they need not
/// exist when the server starts. `answer` returns a response's status and body.
pub(crate) fn serve(
    identity: impl Fn() -> Option<(String, String)> + Send + Sync + 'static,
    answer: impl Fn(&Request) -> (u16, String) + Send + Sync + 'static,
) -> SocketAddr {
    accept(identity, move |stream| converse(stream, &answer))
}

/// A connection over TLS.
pub(crate) type Stream = BufReader<StreamOwned<ServerConnection, TcpStream>>;

/// Listens as [`serve`] does, but hands each connection to `talk`.
pub(crate) fn accept(
    identity: impl Fn() -> Option<(String, String)> + Send + Sync + 'static,
    talk: impl Fn(Stream) -> Option<()> + Send + Sync + 'static,
) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address");
    let shared = Arc::new((identity, talk));
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let shared = Arc::clone(&shared);
            // A client that rejects the certificate disconnects. The server ignores this, and leaves it to the test to
            // notice.
            std::thread::spawn(move || shared.1(secure(stream, shared.0())?));
        }
    });
    address
}

fn secure(stream: TcpStream, identity: Option<(String, String)>) -> Option<Stream> {
    let (cert, key) = identity?;
    let cert = CertificateDer::from_pem_slice(cert.as_bytes()).ok()?;
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).ok()?;
    let mut config = ServerConfig::builder_with_provider(Arc::new(net_tls::provider()))
        .with_safe_default_protocol_versions()
        .ok()?
        .with_no_client_auth()
        .with_single_cert(vec![cert], key)
        .ok()?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    let connection = ServerConnection::new(Arc::new(config)).ok()?;
    Some(BufReader::new(StreamOwned::new(connection, stream)))
}

fn converse(mut stream: Stream, answer: &impl Fn(&Request) -> (u16, String)) -> Option<()> {
    let request = read(&mut stream)?;
    let (status, body) = answer(&request);
    let stream = stream.get_mut();
    let length = body.len();
    write!(stream, "HTTP/1.1 {status} -\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}")
        .ok()?;
    stream.conn.send_close_notify();
    stream.flush().ok()
}

pub(crate) fn read(stream: &mut impl BufRead) -> Option<Request> {
    let mut line = String::new();
    stream.read_line(&mut line).ok()?;
    let path = line.split(' ').nth(1)?.to_owned();
    let mut length = 0;
    loop {
        line.clear();
        stream.read_line(&mut line).ok()?;
        match line.trim().split_once(':') {
            Some((name, value)) if name.eq_ignore_ascii_case("content-length") => {
                length = value.trim().parse().ok()?;
            }
            Some(_) => {}
            None => break,
        }
    }
    let mut body = vec![0; length];
    stream.read_exact(&mut body).ok()?;
    Some(Request { path, body: String::from_utf8_lossy(&body).into_owned() })
}
