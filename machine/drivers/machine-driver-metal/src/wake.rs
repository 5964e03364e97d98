//! Sends Wake-on-LAN packets. A powered-off computer does not answer ARP requests, so the packet is broadcast on the
//! network of its last known address.

use std::net::{Ipv4Addr, UdpSocket};

use machine_core::driver::DriverError;
use machine_pxe::Mac;

/// The destination port, which by convention is that of the discard service. The network card looks only at the
/// payload.
const PORT: u16 = 9;

/// Sends one magic packet.
pub(crate) fn send(mac: Mac, address: Ipv4Addr) -> Result<(), DriverError> {
    let failed = || DriverError::failed(format!("could not send Wake-on-LAN to {mac}"));
    let interfaces = nix::ifaddrs::getifaddrs().map_err(|error| failed().source(error))?;
    let networks = interfaces.filter_map(|interface| {
        Some((interface.address?.as_sockaddr_in()?.ip(), interface.netmask?.as_sockaddr_in()?.ip()))
    });
    let target = broadcast_address(networks, address).ok_or_else(|| {
        failed()
            .source(format!("this workstation is not on the network of {address}"))
            .hint("connect it to that network, or press the computer's power button")
    })?;
    let sent = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).and_then(|socket| {
        socket.set_broadcast(true)?;
        socket.send_to(&[vec![0xff; 6], mac.0.repeat(16)].concat(), (target, PORT))
    });
    sent.map(drop).map_err(|error| failed().source(error))
}

/// Returns the broadcast address of the smallest network that contains `address`. `networks` holds this workstation's
/// addresses with their masks.
fn broadcast_address(
    networks: impl Iterator<Item = (Ipv4Addr, Ipv4Addr)>,
    address: Ipv4Addr,
) -> Option<Ipv4Addr> {
    let masks = networks.filter(|(own, mask)| own & mask == address & mask).map(|(_, mask)| mask);
    Some(address | !masks.max()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_packet_goes_to_the_computers_network_only() {
        let networks = [([10, 9, 0, 1], [255, 0, 0, 0]), ([10, 1, 4, 2], [255, 255, 254, 0])];
        let target = |address: [u8; 4]| {
            broadcast_address(
                networks.into_iter().map(|(own, mask)| (own.into(), mask.into())),
                address.into(),
            )
        };
        assert_eq!(target([10, 1, 4, 80]), Some([10, 1, 5, 255].into()));
        assert_eq!(target([192, 0, 2, 1]), None);
    }
}
