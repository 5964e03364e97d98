//! A resolver for names that have IPv4 addresses only.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use super::v4;
use crate::{Netns, Reverse, dual_stack};

/// The names that one container can resolve. The server consults this trait for each query, so the names may change at
/// any time.
pub trait Names: Send + Sync + 'static {
    /// Returns the addresses of a name, or `None` if no container has that name. The list is empty if the name has no
    /// IPv4 address.
    fn addresses(&self, name: &str) -> Option<Vec<Ipv4Addr>>;
    /// Looks up the name of an address for a reverse query.
    fn name_of(&self, address: Ipv4Addr) -> Reverse;
    /// Returns the servers to which all other queries are forwarded. Internal networks have none.
    fn upstreams(&self) -> Vec<IpAddr>;
}

/// A running resolver, which stops when it is dropped.
#[derive(Debug)]
pub struct DnsServer {
    inner: dual_stack::DnsServer,
}

impl DnsServer {
    /// Serves 127.0.0.11:53 in `namespace` from this process. Needs a tokio runtime.
    pub fn start(namespace: &Netns, names: Arc<dyn Names>) -> io::Result<Self> {
        dual_stack::DnsServer::start(&namespace.inner, Arc::new(Widened { names }))
            .map(|inner| Self { inner })
    }

    /// Whether the UDP and TCP sockets are both still served.
    #[must_use]
    pub fn is_serving(&self) -> bool {
        self.inner.is_serving()
    }
}

struct Widened {
    names: Arc<dyn Names>,
}

impl dual_stack::Names for Widened {
    fn addresses(&self, name: &str) -> Option<Vec<IpAddr>> {
        Some(self.names.addresses(name)?.into_iter().map(IpAddr::V4).collect())
    }

    fn name_of(&self, address: IpAddr) -> Reverse {
        v4(address).map_or(Reverse::Foreign, |address| self.names.name_of(address))
    }

    fn upstreams(&self) -> Vec<IpAddr> {
        self.names.upstreams()
    }
}
