//! The boot server's features for physical networks: leasing addresses from a subnet or leaving that to another DHCP
//! server, and serving signed boot loaders for Secure Boot.

use std::net::Ipv4Addr;
use std::sync::Arc;

use dhcp_packet::Packet;
use hostos_api::Arch;

use super::{BootServer, UNREADABLE, labels};
use crate::dhcp::{IPXE_LOADERS, Question};
use crate::shim::SignedLoaders;
use crate::sockets::Service;
use crate::{Answer, Known, Mac, Subnet};

impl BootServer {
    /// Makes UEFI on x86-64 start the release's shim and GRUB, which Secure Boot accepts.
    ///
    /// # Errors
    /// Returns a message that names the release file that could not be read.
    pub fn with_signed_loaders(mut self) -> Result<Self, String> {
        if let Some(dir) = self.releases.dirs.get(&Arch::Amd64) {
            self.signed = SignedLoaders::of_release(dir, &self.config.base)?;
        }
        Ok(self)
    }

    /// Makes this server act as the network's only DHCP server. It leases addresses from `subnet` to approved machines,
    /// and answers both their firmware and their operating systems.
    #[must_use]
    pub fn leasing(mut self, subnet: Subnet) -> Self {
        self.subnet = Some(subnet);
        self
    }

    /// Gives a machine its name and, unless another server does that, its address.
    pub(super) fn place(&self, known: Known) -> Result<Known, String> {
        let is_usable =
            |address: &Ipv4Addr| self.subnet.as_ref().is_none_or(|subnet| subnet.contains(*address));
        if known.name.is_some() && (self.config.proxy || known.address.as_ref().is_some_and(is_usable)) {
            return Ok(known);
        }
        let (name, address) = if self.config.proxy || self.subnet.is_some() {
            (self.host.name(&known)?, None)
        } else {
            self.host.place(&known).map(|(name, address)| (name, Some(address)))?
        };
        let mut taken = self.host.addresses()?;
        let placed = self.update(|inventory| {
            taken.extend(inventory.machines.values().filter_map(|other| other.address));
            let leased =
                self.subnet.as_ref().map(|subnet| self.unused(subnet, taken, known.mac)).transpose()?;
            let known = inventory.machines.get_mut(&known.mac).ok_or("the machine was forgotten")?;
            known.name = Some(name);
            known.address = address.or(leased);
            Ok(known.clone())
        });
        placed.ok_or(UNREADABLE)?
    }

    /// Returns the first address that is not `taken`, and for which no other card than `mac` answers.
    fn unused(&self, subnet: &Subnet, mut taken: Vec<Ipv4Addr>, mac: Mac) -> Result<Ipv4Addr, String> {
        loop {
            let address = subnet.free(&taken)?;
            if (self.neighbours.probe)(self.config.server, address).is_none_or(|card| card == mac) {
                return Ok(address);
            }
            taken.push(address);
        }
    }

    /// Returns the reply to a DHCP request from a machine's operating system, if this server has leased an address to
    /// that machine.
    pub(super) fn system_lease(&self, message: &[u8]) -> Option<Vec<u8>> {
        let subnet = self.subnet.as_ref()?;
        let request = Packet::decode(message)?;
        let address = self.update(|inventory| inventory.machines.get(&Mac(request.mac))?.address)?;
        subnet.lease(&request, address.filter(|address| subnet.contains(*address))?)
    }

    fn machine_at(&self, address: Ipv4Addr) -> Option<Mac> {
        self.update(|inventory| {
            inventory.machines.values().find(|known| known.address == Some(address)).map(|known| known.mac)
        })?
    }
}

impl Service for BootServer {
    fn dhcp(&self, port: u16, message: &[u8]) -> Option<Vec<u8>> {
        self.dhcp_on(port, message)
    }

    fn starts_shim(&self, question: &Question) -> bool {
        self.signed.is_some()
            && question.can_start_shim()
            && !self.groups.needs_ipxe(&labels(question.mac, question.uuid))
    }

    fn loader(&self, file: &str, peer: Ipv4Addr) -> Result<Arc<[u8]>, String> {
        let http = |target: &str| self.http(target, peer.into());
        if let Some(bytes) = self.signed.as_ref().and_then(|signed| signed.file(file, http)) {
            return Ok(bytes);
        }
        self.loader(file).inspect_err(|reason| {
            // shim and GRUB also request optional files.
            if IPXE_LOADERS.contains(&file)
                && let Some(mac) = self.machine_at(peer)
            {
                self.note_failure(mac, format!("cannot boot: {reason}"));
            }
        })
    }

    fn http(&self, target: &str, peer: Ipv4Addr) -> Answer {
        self.http(target, peer.into())
    }
}
