//! Reserves host ports, each on a single address, so that no other program can bind them.

use std::net::IpAddr;
use std::ops::RangeInclusive;

use crate::model::Protocol;
use crate::{NetError, dual_stack};

/// The ports that are reserved.
#[derive(Debug, Default)]
pub struct Ports {
    inner: dual_stack::Ports,
}

impl Ports {
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Reserves the first free port in `range`. If `range` is `None`, uses the kernel's ephemeral port range.
    pub fn reserve(
        &self,
        protocol: Protocol,
        ip: IpAddr,
        range: Option<RangeInclusive<u16>>,
    ) -> Result<u16, NetError> {
        let overlaps = |other: &IpAddr| ip.is_unspecified() || other.is_unspecified();
        self.inner.reserve(protocol, &[ip], range).map_err(|error| match NetError::narrow(error) {
            NetError::PortInUse { port, .. } if self.inner.addresses(protocol, port).iter().any(overlaps) => {
                NetError::PortAllocated { ip, port }
            }
            other => other,
        })
    }

    /// Releases a port. Does nothing if the port is not reserved.
    pub fn release(&self, protocol: Protocol, ip: IpAddr, port: u16) {
        self.inner.release(protocol, ip, port);
    }
}
