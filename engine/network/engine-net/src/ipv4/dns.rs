//! A resolver for names that have IPv4 addresses only.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use super::v4;
use crate::{Netns, Reverse, dual_stack};

/// What the engine knows of names, as one container may see them. Asked again
/// for each question, so that it may change at any time.
pub trait Names: Send + Sync + 'static {
    /// The addresses of a name, `None` if it is no container's. An empty list
    /// is a name without IPv4 address.
    fn addresses(&self, name: &str) -> Option<Vec<Ipv4Addr>>;
    /// The name of an address.
    fn name_of(&self, address: Ipv4Addr) -> Reverse;
    /// Servers to pass other questions on to; none on internal networks.
    fn upstreams(&self) -> Vec<IpAddr>;
}

/// A running resolver; dropping it ends it.
#[derive(Debug)]
pub struct DnsServer {
    inner: dual_stack::DnsServer,
}

impl DnsServer {
    /// Serves 127.0.0.11:53 of the namespace from here. Needs a tokio runtime.
    pub fn start(namespace: &Netns, names: Arc<dyn Names>) -> io::Result<Self> {
        dual_stack::DnsServer::start(&namespace.inner, Arc::new(Widened { names }))
            .map(|inner| Self { inner })
    }

    /// Are both sockets still served?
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
