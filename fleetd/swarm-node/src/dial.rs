//! A standalone node's client of the store, whose members come and go. The client's endpoints are fixed, so they
//! are numbered slots that get an address whenever they connect: this node's own kvd first, then the others.

use std::io;
use std::net::SocketAddr;

use kv_client::connect::Wire;
use kv_client::{Client, Config, ConfigError, Dialer, Tls, Trust};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_rustls::TlsConnector;

use crate::kvd::Ports;
use crate::state::Directories;

/// Any majority of up to eleven managers has one among the first six.
const SLOTS: u16 = 6;

/// A client that follows `own` and `others`, and the credentials in the run directory.
///
/// # Errors
/// The credentials are unreadable.
pub fn client(
    directories: &Directories,
    own: watch::Receiver<Option<Ports>>,
    others: watch::Receiver<Vec<SocketAddr>>,
) -> Result<Client, ConfigError> {
    let identity = directories.tls("identity.pem");
    let tls = Tls::reloading(Trust::Ca(&directories.tls("ca.pem")), Some((&identity, &identity)))?;
    let mut config = Config::new((0..SLOTS).map(|slot| format!("manager:{slot}")));
    config.dialer = Some(Dialer::new(move |_, slot| {
        let own = own.borrow().map(|ports| ports.clients);
        let address = own.iter().chain(others.borrow().iter()).cycle().nth(slot.into()).copied();
        Box::pin(connect(address, tls.clone()))
    }));
    Client::new(config)
}

async fn connect(address: Option<SocketAddr>, tls: Tls) -> io::Result<Box<dyn Wire>> {
    let address = address.ok_or_else(|| io::Error::other("no manager is known"))?;
    let named = |error: io::Error| io::Error::new(error.kind(), format!("{address}: {error}"));
    let stream = TcpStream::connect(address).await.map_err(named)?;
    stream.set_nodelay(true)?;
    let connector = TlsConnector::from(tls.for_protocol(b"h2"));
    Ok(Box::new(connector.connect(address.ip().into(), stream).await.map_err(named)?))
}
