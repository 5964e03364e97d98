//! Opens the TCP connections for the `git://` and ssh transports.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::Transport;
use crate::packets;
use crate::remote::{Remote, host_and_port};
use crate::session::Session;

const GIT_PORT: u16 = 9418;
/// The timeout for connecting to each address of the host.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) fn connect(session: &Session<'_>, remote: &Remote) -> io::Result<TcpStream> {
    let mut stream = dial(session, remote.host(), remote.url.port().unwrap_or(GIT_PORT))?;
    let path = remote.path();
    let host = host_and_port(&remote.url);
    stream.send(session, packets::encode(&format!("git-upload-pack {path}\0host={host}\0\0version=2\0")))?;
    Ok(stream)
}

pub(super) fn dial(session: &Session<'_>, host: &str, port: u16) -> io::Result<TcpStream> {
    let mut failure = io::Error::other("it has no address");
    for address in session.wait(hostos_names::lookup_async(host))?? {
        match session.wait(tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect((address, port))))? {
            Ok(Ok(stream)) => return stream.set_nodelay(true).map(|()| stream),
            Ok(Err(error)) => failure = error,
            Err(elapsed) => failure = elapsed.into(),
        }
    }
    Err(io::Error::other(format!("could not connect to port {port} of {host}: {failure}")))
}

impl Transport for TcpStream {
    fn send(&mut self, session: &Session<'_>, request: String) -> io::Result<()> {
        session.wait(self.write_all(request.as_bytes()))?
    }

    fn receive(&mut self, session: &Session<'_>) -> io::Result<Option<Bytes>> {
        let mut piece = Vec::with_capacity(64 << 10);
        let length = session.wait(self.read_buf(&mut piece))??;
        Ok((length > 0).then(|| piece.into()))
    }
}
