//! Finds an address at which a file server accepts connections. The kernel resolves no names, and would wait minutes
//! for an unreachable server.

use std::net::{IpAddr, SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use crate::MountError;
use crate::options::Options;

/// The timeout for resolving the server's name. The connection attempts then share a second timeout of the same length.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the first address of `host` that accepts a connection on one of `ports`. If `ports` is empty, returns the
/// host's first address.
pub(crate) fn reach(host: &str, ports: &[u16]) -> Result<IpAddr, MountError> {
    let unreachable = |reason| MountError::Unreachable { server: host.to_owned(), reason };
    let addresses = hostos_names::lookup(host, Instant::now() + TIMEOUT)
        .map_err(|error| unreachable(error.to_string()))?;
    let attempts = u32::try_from(addresses.len() * ports.len()).unwrap_or(u32::MAX);
    let mut reason = None;
    for address in addresses {
        if ports.is_empty() {
            return Ok(address);
        }
        for port in ports {
            match TcpStream::connect_timeout(&SocketAddr::new(address, *port), TIMEOUT / attempts) {
                Ok(_) => return Ok(address),
                Err(error) => reason = reason.or(Some(format!("port {port}: {}", error.kind()))),
            }
        }
    }
    Err(unreachable(reason.unwrap_or_else(|| "it has no address".to_owned())))
}

/// Parses the option `port`, where 0 means the default port.
pub(crate) fn port(options: &Options) -> Result<Option<u16>, MountError> {
    let Some(text) = options.value(&["port"]) else { return Ok(None) };
    let port = text.parse().map_err(|_| MountError::Invalid(format!("`{text}` is not a valid port")))?;
    Ok(Some(port).filter(|port| *port != 0))
}
