//! Manages links, addresses and routes through rtnetlink.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use futures_util::TryStreamExt;
use rtnetlink::packet_route::AddressFamily;
use rtnetlink::packet_route::address::{AddressAttribute, AddressHeaderFlags};
use rtnetlink::{Handle, LinkUnspec};
use tokio::sync::Mutex;
use tokio::task::AbortHandle;

use crate::devices::Device;
use crate::file::{Prefix, StaticAddress};

/// An error while configuring the network.
#[derive(Debug, thiserror::Error)]
pub enum NetworkError {
    /// The netlink socket could not be opened.
    #[error("cannot talk to the kernel's network")]
    Netlink(#[source] io::Error),
    /// One request failed.
    #[error("cannot {what}")]
    Request {
        /// The operation that failed, such as `bring up eth0`.
        what: String,
        /// The error from rtnetlink.
        source: rtnetlink::Error,
    },
}

impl NetworkError {
    /// Whether the kernel refused a request with this error number.
    pub(crate) fn is(&self, errno: i32) -> bool {
        matches!(self, Self::Request { source: rtnetlink::Error::NetlinkError(error), .. } if error.code == -errno)
    }
}

/// A network interface.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Link {
    /// The interface's index.
    pub index: u32,
    /// The interface's name, such as `eth0`.
    pub name: String,
    /// Hardware address; empty if it has none.
    pub mac: Vec<u8>,
    /// Whether this is an Ethernet card, real or emulated, rather than a virtual link.
    pub physical: bool,
    /// Whether the interface is up and has a carrier, so that packets can be sent. This can become true as much as a
    /// second before the kernel sets the interface's running flag, because the kernel batches such events.
    pub carrier: bool,
}

/// An rtnetlink connection to the kernel.
#[derive(Debug)]
pub struct Links {
    pub(crate) handle: Handle,
    connection: AbortHandle,
    /// The lock that is held during a netlink dump, because the kernel answers a concurrent dump on the same socket
    /// with EBUSY.
    pub(crate) dumps: Mutex<()>,
}

impl Drop for Links {
    fn drop(&mut self) {
        self.connection.abort();
    }
}

impl Links {
    /// Opens the connection. Must be called inside a tokio runtime.
    pub fn connect() -> Result<Self, NetworkError> {
        let (connection, handle, _) = rtnetlink::new_connection().map_err(NetworkError::Netlink)?;
        Ok(Self { handle, connection: tokio::spawn(connection).abort_handle(), dumps: Mutex::default() })
    }

    /// Every interface, in the kernel's order.
    pub async fn list(&self) -> Result<Vec<Link>, NetworkError> {
        Ok(self.devices().await?.into_iter().map(|device| device.link).collect())
    }

    pub(crate) async fn devices(&self) -> Result<Vec<Device>, NetworkError> {
        let failed = |source| NetworkError::Request { what: "list the links".to_owned(), source };
        let one = self.dumps.lock().await;
        let messages: Vec<_> = self.handle.link().dump().execute().try_collect().await.map_err(failed)?;
        drop(one);
        Ok(messages.into_iter().map(Device::from_message).collect())
    }

    /// The present state of one link.
    pub(crate) async fn device(&self, link: &Link) -> Result<Device, NetworkError> {
        let failed = |source| NetworkError::Request { what: format!("query {}", link.name), source };
        let request = self.handle.link().dump().match_ifindex(link.index).execute();
        let mut messages: Vec<_> = request.try_collect().await.map_err(failed)?;
        messages.pop().map(Device::from_message).ok_or_else(|| failed(rtnetlink::Error::RequestFailed))
    }

    /// Brings an interface up.
    pub async fn set_up(&self, link: &Link) -> Result<(), NetworkError> {
        let message = LinkUnspec::new_with_ifindex(link.index).up().build();
        let failed = |source| NetworkError::Request { what: format!("bring up {}", link.name), source };
        self.handle.link().set(message).execute().await.map_err(failed)
    }

    /// Changes an interface's hardware address or MTU. The interface is down while its address changes.
    pub async fn reshape(
        &self,
        link: &Link,
        mac: Option<&[u8]>,
        mtu: Option<u32>,
    ) -> Result<(), NetworkError> {
        let failed = |source| NetworkError::Request { what: format!("change {}", link.name), source };
        if let Some(mac) = mac.filter(|mac| *mac != link.mac) {
            let message = LinkUnspec::new_with_ifindex(link.index).down().address(mac.to_vec()).build();
            self.handle.link().set(message).execute().await.map_err(failed)?;
        }
        if let Some(mtu) = mtu {
            let message = LinkUnspec::new_with_ifindex(link.index).mtu(mtu).build();
            self.handle.link().set(message).execute().await.map_err(failed)?;
        }
        Ok(())
    }

    /// Returns a global IPv6 address of `link` that is no longer tentative, with its prefix length.
    pub async fn global_ipv6(&self, link: &Link) -> Result<Option<(Ipv6Addr, u8)>, NetworkError> {
        let failed =
            |source| NetworkError::Request { what: format!("list the addresses of {}", link.name), source };
        let one = self.dumps.lock().await;
        let request = self.handle.address().dump().match_ifindex(link.index).execute();
        let messages: Vec<_> = request.try_collect().await.map_err(failed)?;
        drop(one);
        Ok(messages.iter().find_map(|message| {
            if message.header.flags.contains(AddressHeaderFlags::Tentative) {
                return None;
            }
            message.attributes.iter().find_map(|attribute| match attribute {
                AddressAttribute::Address(IpAddr::V6(address)) if global(IpAddr::V6(*address)) => {
                    Some((*address, message.header.prefix_len))
                }
                _ => None,
            })
        }))
    }

    /// Gives `link` an address.
    pub async fn add_address(&self, link: &Link, address: IpAddr, prefix: u8) -> Result<(), NetworkError> {
        let failed = |source| NetworkError::Request {
            what: format!("give {} the address {address}/{prefix}", link.name),
            source,
        };
        self.handle.address().replace_ip(link.index, address, prefix).execute().await.map_err(failed)
    }

    /// Changes the metric of the route that the kernel keeps for an address's network.
    pub(crate) async fn set_network_metric(
        &self,
        link: &Link,
        prefix: Prefix,
        metric: u32,
    ) -> Result<(), NetworkError> {
        let mut request = self.handle.address().replace_ip(link.index, prefix.address, prefix.bits);
        request.message_mut().attributes.push(AddressAttribute::RoutePriority(metric));
        let what = format!("change the metric of {} on {}", prefix.address, link.name);
        request.execute().await.map_err(|source| NetworkError::Request { what, source })
    }

    /// Undoes [`Links::add_address`].
    pub async fn remove_address(&self, link: &Link, address: IpAddr) -> Result<(), NetworkError> {
        let failed =
            |source| NetworkError::Request { what: format!("take {address} from {}", link.name), source };
        let one = self.dumps.lock().await;
        let request = self.handle.address().dump().match_ifindex(link.index).execute();
        let messages: Vec<_> = request.try_collect().await.map_err(failed)?;
        drop(one);
        let wanted = [AddressAttribute::Address(address), AddressAttribute::Local(address)];
        for message in messages.into_iter().filter(|it| wanted.iter().any(|one| it.attributes.contains(one)))
        {
            self.handle.address().del(message).execute().await.map_err(failed)?;
        }
        Ok(())
    }

    /// Removes the addresses that the kernel autoconfigured from an advertised /64 prefix.
    pub(crate) async fn remove_formed(&self, link: &Link, prefix: Ipv6Addr) -> Result<(), NetworkError> {
        let failed =
            |source| NetworkError::Request { what: format!("take {prefix}/64 from {}", link.name), source };
        let one = self.dumps.lock().await;
        let request = self.handle.address().dump().match_ifindex(link.index).execute();
        let messages: Vec<_> = request.try_collect().await.map_err(failed)?;
        drop(one);
        let is_inside = |attribute: &AddressAttribute| match attribute {
            AddressAttribute::Address(IpAddr::V6(address)) => address.octets()[..8] == prefix.octets()[..8],
            _ => false,
        };
        for message in messages {
            let is_formed = !message.header.flags.contains(AddressHeaderFlags::Permanent);
            if is_formed && message.attributes.iter().any(is_inside) {
                self.handle.address().del(message).execute().await.map_err(failed)?;
            }
        }
        Ok(())
    }

    /// Gives `link` an address that a file declares.
    pub async fn add_static_address(&self, link: &Link, wanted: &StaticAddress) -> Result<(), NetworkError> {
        let prefix = wanted.prefix;
        let mut request = self.handle.address().replace_ip(link.index, prefix.address, prefix.bits);
        if let Some(peer) = wanted.peer {
            let attributes = &mut request.message_mut().attributes;
            attributes.retain(|attribute| !matches!(attribute, AddressAttribute::Address(_)));
            attributes.push(AddressAttribute::Address(peer));
            attributes.retain(|attribute| !matches!(attribute, AddressAttribute::Broadcast(_)));
        }
        if let Some(broadcast) = wanted.broadcast {
            let attributes = &mut request.message_mut().attributes;
            attributes.retain(|attribute| !matches!(attribute, AddressAttribute::Broadcast(_)));
            attributes.push(AddressAttribute::Broadcast(broadcast));
        }
        let failed = |source| NetworkError::Request {
            what: format!("give {} the address {}/{}", link.name, prefix.address, prefix.bits),
            source,
        };
        request.execute().await.map_err(failed)
    }

    /// Removes all IPv4 addresses of `link` except those in `keep`.
    pub async fn remove_other_ipv4(&self, link: &Link, keep: &[Ipv4Addr]) -> Result<(), NetworkError> {
        let failed =
            |source| NetworkError::Request { what: format!("list the addresses of {}", link.name), source };
        let one = self.dumps.lock().await;
        let request = self.handle.address().dump().match_ifindex(link.index).execute();
        let messages: Vec<_> = request.try_collect().await.map_err(failed)?;
        drop(one);
        for message in messages.into_iter().filter(|message| message.header.family == AddressFamily::Inet) {
            let kept = message.attributes.iter().any(|attribute| match attribute {
                AddressAttribute::Local(IpAddr::V4(address)) => keep.contains(address),
                _ => false,
            });
            if kept {
                continue;
            }
            let what = format!("take an old address from {}", link.name);
            match self.handle.address().del(message).execute().await {
                // Deleting a subnet's primary address has already deleted its secondary addresses.
                Err(rtnetlink::Error::NetlinkError(error))
                    if error.code == -(nix::errno::Errno::EADDRNOTAVAIL as i32) => {}
                other => other.map_err(|source| NetworkError::Request { what, source })?,
            }
        }
        Ok(())
    }

    /// Returns the machine's addresses in the kernel's order, except loopback and link-local addresses.
    pub async fn addresses(&self) -> Result<Vec<IpAddr>, NetworkError> {
        let failed = |source| NetworkError::Request { what: "list the addresses".to_owned(), source };
        let one = self.dumps.lock().await;
        let messages: Vec<_> = self.handle.address().dump().execute().try_collect().await.map_err(failed)?;
        drop(one);
        let all =
            messages.into_iter().flat_map(|message| message.attributes).filter_map(
                |attribute| match attribute {
                    AddressAttribute::Address(address) => Some(address),
                    _ => None,
                },
            );
        Ok(all.filter(|address| global(*address)).collect())
    }

    /// Waits up to `limit` for `link` to have a carrier, and returns whether it has one.
    pub async fn wait_for_carrier(&self, link: &Link, limit: Duration) -> Result<bool, NetworkError> {
        let end = tokio::time::Instant::now() + limit;
        let pause = (limit / 1000).max(Duration::from_millis(10));
        loop {
            if self.list().await?.iter().any(|other| other.index == link.index && other.carrier) {
                return Ok(true);
            }
            if tokio::time::Instant::now() >= end {
                return Ok(false);
            }
            tokio::time::sleep(pause).await;
        }
    }
}

fn global(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(v4) => !v4.is_loopback() && !v4.is_link_local(),
        IpAddr::V6(v6) => !v6.is_loopback() && !v6.is_unicast_link_local(),
    }
}
