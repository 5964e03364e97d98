//! Lets GRUB find our DHCP proxy, by offering the router's lease to the firmware as our own. This module does no
//! network I/O.
//!
//! Debian's signed GRUB loads its script from the server that the lease names, and ignores proxies. So for a computer
//! that is to start GRUB, we repeat the router's broadcast offer with our boot data added. Firmware prefers such a
//! complete offer. When the firmware accepts it, we request the offered address from the router on the computer's
//! behalf, so that no other client gets that address.
//!
//! If we do not hear the router's offer, the firmware uses our ordinary proxy offer and starts iPXE.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use dhcp_packet::{MessageType, Packet, option};

use crate::dhcp::{Kind, Question};
use crate::{Mac, shim};

/// The maximum number of tracked DHCP exchanges. When it is reached, all exchanges are forgotten. That is harmless,
/// because firmware repeats an unfinished exchange.
const MAX_EXCHANGES: usize = 4096;
const COPIED: [u8; 4] = [option::SUBNET_MASK, option::ROUTER, option::DNS, option::LEASE_TIME];

/// The last DHCP exchange of each computer that is to start GRUB.
pub(crate) struct Subleases {
    server: Ipv4Addr,
    exchanges: BTreeMap<Mac, Exchange>,
}

struct Exchange {
    discover: Question,
    /// The router's offer.
    offer: Option<Packet>,
}

/// The two broadcasts that complete a DHCP exchange: our acknowledgement to the client, and our request for the same
/// address from the router.
pub(crate) struct Grant {
    pub(crate) to_client: Vec<u8>,
    pub(crate) to_router: Vec<u8>,
}

impl Subleases {
    pub(crate) fn new(server: Ipv4Addr) -> Self {
        Self { server, exchanges: BTreeMap::new() }
    }

    /// Records a DHCPDISCOVER, so that the router's offer can be matched to it later.
    pub(crate) fn begin(&mut self, discover: Question) {
        if self.exchanges.len() >= MAX_EXCHANGES {
            self.exchanges.clear();
        }
        self.exchanges.insert(discover.mac, Exchange { discover, offer: None });
    }

    /// If `message` is the router's first offer of an address in a tracked DHCP exchange, returns our own offer of that
    /// address. Otherwise returns `None`.
    pub(crate) fn offer(&mut self, message: &[u8]) -> Option<Vec<u8>> {
        let offer = Packet::decode(message)?;
        let exchange = self.exchanges.get_mut(&Mac(offer.mac))?;
        let has_address = offer.kind == MessageType::Offer && !offer.your_address.is_unspecified();
        let is_awaited =
            exchange.offer.is_none() && offer.transaction == exchange.discover.packet.transaction;
        if !has_address || !is_awaited || offer.address(option::SERVER)? == self.server {
            return None;
        }
        Some(lease(&exchange.discover, self.server, exchange.offer.insert(offer)))
    }

    /// Returns the messages to send if this request accepts our offer.
    pub(crate) fn grant(&self, request: &Question) -> Option<Grant> {
        let offer = self.exchanges.get(&request.mac)?.offer.as_ref()?;
        let is_for_us = request.kind == Kind::Request && request.server == Some(self.server);
        if !is_for_us || request.wanted != Some(offer.your_address) {
            return None;
        }
        let mut upstream = Packet::new(MessageType::Request, offer.transaction, offer.mac);
        upstream.flags = dhcp_packet::BROADCAST;
        upstream.add(option::SERVER, offer.option(option::SERVER)?);
        upstream.add(option::REQUESTED_ADDRESS, &offer.your_address.octets());
        if let Some(id) = request.packet.option(option::CLIENT_ID) {
            upstream.add(option::CLIENT_ID, id);
        }
        Some(Grant { to_client: lease(request, self.server, offer), to_router: upstream.encode() })
    }
}

fn lease(question: &Question, server: Ipv4Addr, offer: &Packet) -> Vec<u8> {
    let settings: Vec<_> =
        COPIED.into_iter().filter_map(|code| Some((code, offer.option(code)?.to_vec()))).collect();
    question.lease_with(server, offer.your_address, &settings, &shim::LOADER)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dhcp::tests::ask;

    const MAC: Mac = Mac([2, 0, 0, 0, 0, 1]);
    const ROUTER: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 1);
    const SERVER: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 2);
    const CLIENT: Ipv4Addr = Ipv4Addr::new(10, 0, 3, 7);

    fn request(server: Ipv4Addr, address: Ipv4Addr) -> Question {
        let message = ask(MAC, 3, &[(60, b"PXEClient"), (54, &server.octets()), (50, &address.octets())]);
        Question::parse(&message).unwrap()
    }

    #[test]
    fn the_routers_lease_is_passed_on_and_taken_from_the_router() {
        let discover = Question::parse(&ask(MAC, 1, &[(60, b"PXEClient"), (93, &[0, 7])])).unwrap();
        let mut theirs = discover.packet.reply(MessageType::Offer, ROUTER);
        theirs.your_address = CLIENT;
        theirs.add(option::SUBNET_MASK, &[255, 255, 0, 0]);
        let mut subleases = Subleases::new(SERVER);
        assert!(subleases.offer(&theirs.encode()).is_none(), "other computers are left alone");

        subleases.begin(discover.clone());
        let mut unrelated = theirs.clone();
        unrelated.transaction += 1;
        assert!(subleases.offer(&unrelated.encode()).is_none(), "so is the computer's operating system");
        assert!(subleases.offer(&discover.proxy(ROUTER, &shim::LOADER)).is_none());
        let ours = Packet::decode(&subleases.offer(&theirs.encode()).unwrap()).unwrap();
        assert_eq!((ours.your_address, ours.next_server), (CLIENT, SERVER));
        assert_eq!(ours.option(option::SUBNET_MASK), theirs.option(option::SUBNET_MASK));
        assert!(subleases.offer(&ours.encode()).is_none(), "we hear our own broadcasts");

        assert!(subleases.grant(&request(ROUTER, CLIENT)).is_none());
        assert!(subleases.grant(&request(SERVER, ROUTER)).is_none());
        let grant = subleases.grant(&request(SERVER, CLIENT)).unwrap();
        assert_eq!(Packet::decode(&grant.to_client).unwrap().kind, MessageType::Ack);
        let upstream = Packet::decode(&grant.to_router).unwrap();
        assert_eq!(upstream.address(option::SERVER), Some(ROUTER));
        assert_eq!(upstream.address(option::REQUESTED_ADDRESS), Some(CLIENT));
    }
}
