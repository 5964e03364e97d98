//! The network on which we are the only DHCP server: the addresses to lease, and the settings that go with them.

use std::fs;
use std::net::Ipv4Addr;
use std::ops::RangeInclusive;

use dhcp_packet::{MessageType, Packet, option};

use crate::interface::Interface;

/// The files that list name servers. The second lists the servers behind systemd's local resolver.
const RESOLVER_FILES: [&str; 2] = ["/etc/resolv.conf", "/run/systemd/resolve/resolv.conf"];

/// What a full DHCP server on a real network hands out.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Subnet {
    /// The addresses for machines.
    pub range: RangeInclusive<Ipv4Addr>,
    /// The machines' default route.
    pub gateway: Ipv4Addr,
    /// The name servers for the machines. If the list is empty, the gateway is used as the name server.
    pub name_servers: Vec<Ipv4Addr>,
    server: Ipv4Addr,
    mask: Ipv4Addr,
}

impl Subnet {
    /// The network in which the workstation has this address, with the workstation's own gateway and name servers.
    ///
    /// # Errors
    /// Returns a message that lists the workstation's addresses if `address` is not among them.
    pub fn of_workstation(address: Ipv4Addr) -> Result<Self, String> {
        let interface = Interface::with_address(address)
            .map_err(|error| format!("cannot listen at {address}: {error}"))?;
        let read = |path| fs::read_to_string(path).unwrap_or_default();
        let mut subnet = Self::new(address, interface.mask);
        subnet.gateway = subnet.default_route(&read("/proc/net/route")).unwrap_or(address);
        let mut lists = RESOLVER_FILES.into_iter().map(|path| name_servers(&read(path)));
        subnet.name_servers = lists.find(|list| !list.is_empty()).unwrap_or_default();
        Ok(subnet)
    }

    /// Creates a subnet whose address range is `.10` to `.250` in the server's /24. If the network is smaller than a
    /// /24, the range covers all its host addresses.
    pub(crate) fn new(server: Ipv4Addr, mask: Ipv4Addr) -> Self {
        let [a, b, c, _] = server.octets();
        let range = if mask.octets()[3] == 0 {
            Ipv4Addr::new(a, b, c, 10)..=Ipv4Addr::new(a, b, c, 250)
        } else {
            let first = (server & mask).to_bits().saturating_add(1);
            let last = (server | !mask).to_bits().saturating_sub(1);
            first.into()..=last.into()
        };
        Self { range, gateway: server, name_servers: Vec::new(), server, mask }
    }

    /// Checks that the range and the gateway are in the network.
    ///
    /// # Errors
    /// Returns a message that names the address outside the network.
    pub fn check(&self) -> Result<(), String> {
        let network = format!("{}/{}", self.server & self.mask, self.mask.to_bits().count_ones());
        match [*self.range.start(), *self.range.end(), self.gateway]
            .into_iter()
            .find(|it| !self.contains(*it))
        {
            Some(outside) => {
                Err(format!("{outside} is not a host's address in the served network, {network}"))
            }
            None => Ok(()),
        }
    }

    /// Whether a host of this network can have this address.
    pub(crate) fn contains(&self, address: Ipv4Addr) -> bool {
        self.server & self.mask < address && address < self.server | !self.mask
    }

    /// The first address of the range that is not in use.
    pub(crate) fn free(&self, taken: &[Ipv4Addr]) -> Result<Ipv4Addr, String> {
        let taken = [taken, &self.name_servers, &[self.server, self.gateway]].concat();
        self.range.clone().find(|address| !taken.contains(address)).ok_or_else(|| {
            format!(
                "all addresses from {} to {} are taken; widen --range",
                self.range.start(),
                self.range.end()
            )
        })
    }

    /// Returns the DHCP options of a lease. The lease never expires, because the address stays reserved for the machine
    /// anyway, and this server may not be running when a renewal is due.
    pub(crate) fn settings(&self) -> Vec<(u8, Vec<u8>)> {
        let gateway = [self.gateway];
        let name_servers = if self.name_servers.is_empty() { &gateway[..] } else { &self.name_servers };
        vec![
            (option::SUBNET_MASK, self.mask.octets().to_vec()),
            (option::ROUTER, self.gateway.octets().to_vec()),
            (option::DNS, name_servers.iter().flat_map(Ipv4Addr::octets).collect()),
            (option::LEASE_TIME, u32::MAX.to_be_bytes().to_vec()),
        ]
    }

    /// Builds the DHCP reply, without boot data, for the machine that `address` is assigned to.
    pub(crate) fn lease(&self, request: &Packet, address: Ipv4Addr) -> Option<Vec<u8>> {
        if request.address(option::SERVER).is_some_and(|chosen| chosen != self.server) {
            return None;
        }
        let wanted = request.address(option::REQUESTED_ADDRESS).unwrap_or(request.client_address);
        let kind = match request.kind {
            MessageType::Discover => MessageType::Offer,
            MessageType::Request if wanted == address => MessageType::Ack,
            MessageType::Request => return Some(request.reply(MessageType::Nak, self.server).encode()),
            _ => return None,
        };
        let mut answer = request.reply(kind, self.server);
        answer.your_address = address;
        for (code, value) in self.settings() {
            answer.add(code, &value);
        }
        Some(answer.encode())
    }

    /// Finds a default route in the kernel's table whose gateway is in this network, and returns the gateway.
    fn default_route(&self, table: &str) -> Option<Ipv4Addr> {
        let gateway = |line: &str| match line.split_whitespace().collect::<Vec<_>>()[..] {
            [_, "00000000", gateway, ..] => Some(u32::from_str_radix(gateway, 16).ok()?.to_ne_bytes().into()),
            _ => None,
        };
        table.lines().filter_map(gateway).find(|address| self.contains(*address))
    }
}

/// Returns the name servers in a `resolv.conf`, except for loopback addresses, which other computers cannot reach.
fn name_servers(text: &str) -> Vec<Ipv4Addr> {
    let server =
        |line: &str| line.strip_prefix("nameserver")?.split_whitespace().next()?.parse::<Ipv4Addr>().ok();
    text.lines().filter_map(server).filter(|address| !address.is_loopback()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(last: u8) -> Ipv4Addr {
        Ipv4Addr::new(10, 0, 0, last)
    }

    #[test]
    fn addresses_stay_in_the_network_and_avoid_those_in_use() {
        let mut subnet = Subnet::new(host(66), Ipv4Addr::new(255, 255, 255, 248));
        subnet.gateway = host(65);
        subnet.name_servers = vec![host(67)];
        assert_eq!(subnet.check(), Ok(()));
        assert_eq!(subnet.free(&[host(68)]), Ok(host(69)));
        assert!(subnet.free(&[68, 69, 70].map(host)).is_err());
        subnet.range = host(68)..=host(71);
        assert!(subnet.check().unwrap_err().ends_with("10.0.0.64/29"));
    }

    #[test]
    fn only_settings_that_work_for_other_computers_are_passed_on() {
        let subnet = Subnet::new(host(2), Ipv4Addr::new(255, 255, 255, 0));
        let table = "Iface Destination Gateway\nwlan0 00000000 0101A8C0 3\neth0 00000000 0100000A 3\n";
        assert_eq!(subnet.default_route(table), Some(host(1)));
        assert_eq!(
            name_servers("nameserver 127.0.0.53\nnameserver ::1\nnameserver\t10.0.0.9 # ours\n"),
            [host(9)]
        );
    }
}
