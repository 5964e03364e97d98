//! Allocates IPv4 subnets and addresses. Pure.

use std::net::Ipv4Addr;

use super::known_v4;
use super::subnet::Subnet;
use crate::NetError;
use crate::dual_stack::ipam::{self, Source};
use crate::dual_stack::model;
use crate::model::Pool;

/// Docker's defaults: 172.17 to 172.31 as /16, then 192.168.0.0/16 in /20s.
#[must_use]
pub fn default_pools() -> Vec<Subnet> {
    ipam::default_sources().into_iter().flat_map(Source::subnets).map(|inner| Subnet { inner }).collect()
}

/// Splits `--default-address-pool base=…,size=…` into its subnets.
#[must_use]
pub fn split_pool(base: Subnet, size: u8) -> Vec<Subnet> {
    Source { base: base.inner, size }.subnets().map(|inner| Subnet { inner }).collect()
}

/// The first of `pools` that overlaps nothing in `used` (networks and the host's own routes).
pub fn pick_pool(pools: &[Subnet], used: &[Subnet]) -> Result<Subnet, NetError> {
    let is_free = |pool: &Subnet| !used.iter().any(|other| pool.overlaps(*other));
    pools.iter().copied().find(is_free).ok_or(NetError::NoFreePool)
}

impl Pool {
    /// Creates a pool. If `gateway` is `None`, the pool's first free address becomes the gateway.
    #[must_use]
    pub fn new(subnet: Subnet, gateway: Option<Ipv4Addr>, range: Option<Subnet>) -> Self {
        let wide = model::Pool::new(subnet.inner, gateway.map(Into::into), range.map(|range| range.inner));
        Self { subnet, gateway: wide.gateway.map(known_v4), range, ..Self::default() }
    }

    /// Gives `owner` an address: the wanted one, or the next that is free after [`Pool::last`].
    pub fn allocate(&mut self, owner: &str, wanted: Option<Ipv4Addr>) -> Result<Ipv4Addr, NetError> {
        let mut wide = self.widen();
        let range = self.range.unwrap_or(self.subnet).inner;
        wide.free_from = self.last.and_then(|last| range.offset_of(last.into())).map_or(0, |at| at + 1);
        let found = wide.allocate(owner, wanted.map(Into::into)).or_else(|_| {
            wide.free_from = 0;
            wide.allocate(owner, wanted.map(Into::into))
        });
        let address = known_v4(found.map_err(NetError::narrow)?);
        if wanted.is_none() {
            self.last = Some(address);
        }
        self.taken.insert(address, owner.to_owned());
        Ok(address)
    }

    /// Frees an address, whichever endpoint has it.
    pub fn release(&mut self, address: Ipv4Addr) {
        self.taken.remove(&address);
    }

    /// Releases all addresses of `owner`.
    pub fn release_owner(&mut self, owner: &str) {
        self.taken.retain(|_, taken_by| taken_by != owner);
    }
}
