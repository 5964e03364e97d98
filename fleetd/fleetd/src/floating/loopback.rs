//! Adds and removes a floating address in the kernel.
//!
//! The address goes on the loopback interface with the scope `host`. Linux then answers ARP for it on every interface,
//! but never chooses it as a source address. It is ignored by network managers, and by programs that look for the
//! machine's address. The address expires if this daemon dies.

use std::net::Ipv4Addr;

use anyhow::{Context as _, Result, bail};
use floating_core::LABEL;
use floating_core::election::LIFETIME;
use nix::errno::Errno;
use rtnetlink::packet_route::address::{AddressAttribute, AddressCacheInfo, AddressMessage, AddressScope};
use rtnetlink::{AddressMessageBuilder, Error, Handle};

/// The interface index of `lo`, which is the same in every network namespace.
const INDEX: u32 = 1;

/// Adds the address, or starts its lifetime again.
pub(super) async fn renew(address: Ipv4Addr) -> Result<()> {
    let mut lifetime = AddressCacheInfo::default();
    lifetime.ifa_valid = LIFETIME.as_secs().try_into()?;
    lifetime.ifa_preferred = lifetime.ifa_valid;
    let renewed = call(|handle| {
        let mut request = handle.address().replace(message(address));
        request.message_mut().attributes.push(AddressAttribute::CacheInfo(lifetime));
        request.execute()
    });
    renewed.await.with_context(|| format!("could not add {address} to the loopback interface"))
}

/// Removes the address, if it is there under our label.
pub(super) async fn remove(address: Ipv4Addr) -> Result<()> {
    let removed = call(|handle| async move {
        match handle.address().del(message(address)).execute().await {
            Err(Error::NetlinkError(error)) if error.code == -(Errno::EADDRNOTAVAIL as i32) => Ok(()),
            other => other,
        }
    });
    removed.await.with_context(|| format!("could not remove {address} from the loopback interface"))
}

fn message(address: Ipv4Addr) -> AddressMessage {
    let mut message = AddressMessageBuilder::<Ipv4Addr>::new().ifindex(INDEX).address(address, 32).build();
    message.header.scope = AddressScope::Host;
    message.attributes.push(AddressAttribute::Label(LABEL.into()));
    message
}

async fn call<F: Future<Output = Result<(), Error>>>(request: impl FnOnce(Handle) -> F) -> Result<()> {
    let (connection, handle, _) = rtnetlink::new_connection()?;
    tokio::select! {
        outcome = tokio::time::timeout(LIFETIME, request(handle.clone())) => Ok(outcome??),
        _ = connection => bail!("the netlink socket was closed"),
    }
}
