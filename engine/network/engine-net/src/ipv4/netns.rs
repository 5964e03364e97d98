//! A container's network namespace with IPv4 interfaces.

use std::io;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::path::Path;

use crate::dual_stack::model::DefaultRoutes;
use crate::model::{Endpoint, Network};
use crate::{NetError, dual_stack};

/// An open namespace.
#[derive(Debug)]
pub struct Netns {
    pub(super) inner: dual_stack::Netns,
}

impl Netns {
    /// Creates a namespace pinned at `path`, with its loopback up.
    pub fn create(path: &Path) -> Result<Self, NetError> {
        dual_stack::Netns::create(path).map(|inner| Self { inner }).map_err(NetError::narrow)
    }

    /// Opens an existing namespace: a pinned one, or `/proc/PID/ns/net`.
    pub fn open(path: &Path) -> Result<Self, NetError> {
        dual_stack::Netns::open(path).map(|inner| Self { inner }).map_err(NetError::narrow)
    }

    /// Unpins the namespace. The kernel deletes its interfaces after its last user exits.
    pub fn remove(path: &Path) -> io::Result<()> {
        dual_stack::Netns::remove(path)
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        self.inner.path()
    }

    /// Gives the container its interface in a network.
    pub fn connect(
        &self,
        endpoint: &Endpoint,
        network: &Network,
        default_route: bool,
    ) -> Result<(), NetError> {
        let routes = DefaultRoutes { ipv4: default_route, ipv6: false };
        self.inner.connect(&endpoint.widen(), &network.widen(), routes).map_err(NetError::narrow)
    }

    /// Deletes an endpoint's interface.
    pub fn disconnect(&self, endpoint: &Endpoint) -> Result<(), NetError> {
        self.inner.disconnect(&endpoint.widen()).map_err(NetError::narrow)
    }

    /// Makes `gateway` the default route, replacing another; `None` removes it.
    pub fn set_default_route(&self, gateway: Option<Ipv4Addr>) -> Result<(), NetError> {
        self.inner.set_default_route(false, gateway.map(Into::into)).map_err(NetError::narrow)
    }

    /// The first free `ethN`.
    pub fn free_interface(&self) -> Result<String, NetError> {
        self.inner.free_interface().map_err(NetError::narrow)
    }

    /// Binds a UDP and a TCP socket to `address` inside the namespace.
    pub fn bind_dns(&self, address: (Ipv4Addr, u16)) -> io::Result<(UdpSocket, TcpListener)> {
        self.inner.bind_dns(address)
    }

    /// Runs `work` on a thread inside the namespace and waits for it.
    pub fn run<T: Send>(&self, work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
        self.inner.run(work)
    }
}
