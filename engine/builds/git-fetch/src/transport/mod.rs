//! Connections to git servers, as blocking streams.

mod http;
mod ssh;
mod tcp;

use std::io::{self, Read};

use bytes::Bytes;
pub(crate) use http::Http;

use crate::dumb::Dumb;
use crate::references::Reference;
use crate::remote::Remote;
use crate::session::Session;
use crate::smart::Smart;

/// The maximum size of a ref listing, enough for about a million refs.
pub(crate) const LARGEST_LISTING: u64 = 128 << 20;

/// A git server that the fetch has connected to, using either the smart or the dumb protocol.
pub(crate) enum Server<'a> {
    Smart(Smart<'a>),
    Dumb(Box<Dumb<'a>>),
}

impl<'a> Server<'a> {
    pub(crate) fn connect(session: &'a Session<'a>, remote: &Remote) -> io::Result<Self> {
        let stream = match remote.url.scheme() {
            "ssh" => Stream::new(session, ssh::connect(session, remote)?),
            "git" => Stream::new(session, tcp::connect(session, remote)?),
            _ => return http::connect(session, remote),
        };
        Smart::begin(stream).map(Self::Smart)
    }

    /// Lists the server's refs that match `names`. The result may include other refs.
    pub(crate) fn references(self, names: &[String]) -> io::Result<Vec<Reference>> {
        match self {
            Self::Smart(server) => server.references(names),
            Self::Dumb(server) => server.references(),
        }
    }
}

trait Transport {
    fn send(&mut self, session: &Session<'_>, request: String) -> io::Result<()>;

    /// Receives the next chunk of the response, or `None` at its end.
    fn receive(&mut self, session: &Session<'_>) -> io::Result<Option<Bytes>>;
}

pub(crate) struct Stream<'a> {
    session: &'a Session<'a>,
    transport: Box<dyn Transport + 'a>,
    unread: Bytes,
}

impl<'a> Stream<'a> {
    fn new(session: &'a Session<'a>, transport: impl Transport + 'a) -> Self {
        Self { session, transport: Box::new(transport), unread: Bytes::new() }
    }

    /// Sends a request. Subsequent reads return its response.
    pub(crate) fn send(&mut self, request: String) -> io::Result<()> {
        self.unread.clear();
        self.transport.send(self.session, request)
    }
}

impl Read for Stream<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.unread.is_empty() {
            let Some(piece) = self.transport.receive(self.session)? else { return Ok(0) };
            self.session.count_received(piece.len())?;
            self.unread = piece;
        }
        let piece = self.unread.split_to(buffer.len().min(self.unread.len()));
        buffer[..piece.len()].copy_from_slice(&piece);
        Ok(piece.len())
    }
}
