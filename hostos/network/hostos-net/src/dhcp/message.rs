//! Encodes a DHCP client's requests, and extracts the lease from a reply. It uses no socket or clock.

use std::net::Ipv4Addr;
use std::time::Duration;

use dhcp_packet::{BROADCAST, MessageType, Packet, option};

use crate::{Lease, LeaseRoute, is_name};

/// The option with the search list (RFC 3397).
const DOMAIN_SEARCH: u8 = 119;

/// The DHCP message types (option 53) that a client sends or receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A client looks for servers.
    Discover,
    /// A server offers an address.
    Offer,
    /// A client requests an address.
    Request,
    /// The server grants the requested address.
    Ack,
    /// The server denies the requested address.
    Nak,
}

impl Kind {
    fn message_type(self) -> MessageType {
        match self {
            Self::Discover => MessageType::Discover,
            Self::Offer => MessageType::Offer,
            Self::Request => MessageType::Request,
            Self::Ack => MessageType::Ack,
            Self::Nak => MessageType::Nak,
        }
    }
}

/// A client's request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    kind: Kind,
    /// The transaction id, which replies repeat.
    pub transaction: u32,
    /// The client's Ethernet address, 6 bytes.
    pub mac: Vec<u8>,
    current: Ipv4Addr,
    wanted: Option<Ipv4Addr>,
    server: Option<Ipv4Addr>,
    name: Option<String>,
}

impl Request {
    /// Builds a broadcast request for any address.
    #[must_use]
    pub fn discover(mac: &[u8]) -> Self {
        Self::new(Kind::Discover, mac)
    }

    /// Builds the request that accepts the offer of `server`.
    #[must_use]
    pub fn select(mac: &[u8], transaction: u32, address: Ipv4Addr, server: Ipv4Addr) -> Self {
        let plain = Self::new(Kind::Request, mac);
        Self { transaction, wanted: Some(address), server: Some(server), ..plain }
    }

    /// Builds a broadcast request to reuse a previous address.
    #[must_use]
    pub fn reboot(mac: &[u8], address: Ipv4Addr) -> Self {
        Self { wanted: Some(address), ..Self::new(Kind::Request, mac) }
    }

    /// Builds the request that renews a lease with `server`.
    #[must_use]
    pub fn renew(mac: &[u8], address: Ipv4Addr, server: Ipv4Addr) -> Self {
        Self { current: address, server: Some(server), ..Self::new(Kind::Request, mac) }
    }

    fn new(kind: Kind, mac: &[u8]) -> Self {
        Self {
            kind,
            transaction: rand::random(),
            mac: mac.to_vec(),
            current: Ipv4Addr::UNSPECIFIED,
            wanted: None,
            server: None,
            name: None,
        }
    }

    /// Sets the host name that the request sends to the server.
    #[must_use]
    pub fn named(mut self, name: Option<&str>) -> Self {
        // A DHCP option holds at most 255 bytes.
        self.name = name.filter(|name| (1..=255).contains(&name.len())).map(ToOwned::to_owned);
        self
    }

    /// Sets the preferred address that the request suggests to the servers.
    pub(super) fn preferring(self, wanted: Option<Ipv4Addr>) -> Self {
        Self { wanted, ..self }
    }

    pub(super) fn source(&self) -> Ipv4Addr {
        self.current
    }

    /// Returns the destination: the lease's server while renewing, otherwise the broadcast address.
    #[must_use]
    pub fn to(&self) -> Ipv4Addr {
        match self.server {
            Some(server) if self.renewing() => server,
            _ => Ipv4Addr::BROADCAST,
        }
    }

    /// Returns the message type of a positive reply.
    #[must_use]
    pub fn wants(&self) -> Kind {
        if self.kind == Kind::Discover { Kind::Offer } else { Kind::Ack }
    }

    fn renewing(&self) -> bool {
        !self.current.is_unspecified()
    }

    /// Encodes the request. `since` is the time since the first attempt.
    #[must_use]
    pub fn encode(&self, since: Duration) -> Vec<u8> {
        self.encode_as(None, since)
    }

    /// Encodes the request with this client identifier, which defaults to the hardware address.
    pub(super) fn encode_as(&self, identifier: Option<&[u8]>, since: Duration) -> Vec<u8> {
        let mac = self.mac.first_chunk().copied().unwrap_or_default();
        let mut packet = Packet::new(self.kind.message_type(), self.transaction, mac);
        packet.seconds = u16::try_from(since.as_secs()).unwrap_or(u16::MAX);
        // Request broadcast replies unless renewing. A unicast reply to a client without an IP address may be lost,
        // because a bond may have changed its hardware address.
        packet.flags = if self.renewing() { 0 } else { BROADCAST };
        packet.client_address = self.current;
        let mut client = vec![1];
        client.extend(&self.mac);
        packet.add(option::CLIENT_ID, identifier.unwrap_or(&client));
        packet.add(option::MAX_SIZE, &1472u16.to_be_bytes());
        if let Some(address) = self.wanted {
            packet.add(option::REQUESTED_ADDRESS, &address.octets());
        }
        // RFC 2131 4.3.2: a renewal is sent directly to the server, and must not have a server identifier.
        if let Some(server) = self.server
            && !self.renewing()
        {
            packet.add(option::SERVER, &server.octets());
        }
        if let Some(name) = &self.name {
            packet.add(option::HOSTNAME, name.as_bytes());
        }
        let wanted = [
            option::SUBNET_MASK,
            // RFC 3442 requires this option to be listed before the router option.
            option::CLASSLESS_ROUTES,
            option::ROUTER,
            option::STATIC_ROUTES,
            option::DNS,
            option::HOSTNAME,
            option::DOMAIN,
            DOMAIN_SEARCH,
            option::MTU,
            option::NTP,
            option::LEASE_TIME,
            option::RENEW_TIME,
            option::REBIND_TIME,
        ];
        packet.add(option::PARAMETER_LIST, &wanted);
        packet.encode()
    }
}

/// A server's answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// The message type.
    pub kind: Kind,
    /// The transaction id of the request that is answered.
    pub transaction: u32,
    /// The hardware address of the client that is answered.
    pub mac: Vec<u8>,
    /// The address offered or granted.
    pub address: Ipv4Addr,
    /// The address of the server that answers.
    pub server: Option<Ipv4Addr>,
    packet: Packet,
}

impl Message {
    /// Decodes a server's reply, or returns `None` if `packet` is not a reply.
    #[must_use]
    pub fn decode(packet: &[u8]) -> Option<Self> {
        let packet = Packet::decode(packet)?;
        Some(Self {
            kind: [Kind::Offer, Kind::Ack, Kind::Nak]
                .into_iter()
                .find(|kind| kind.message_type() == packet.kind)?,
            transaction: packet.transaction,
            mac: packet.mac.to_vec(),
            address: packet.your_address,
            server: packet.address(option::SERVER),
            packet,
        })
    }

    /// The lease that an acknowledgement grants.
    #[must_use]
    pub fn lease(&self) -> Option<Lease> {
        if self.address.is_unspecified() {
            return None;
        }
        let duration = self.seconds(option::LEASE_TIME).unwrap_or(Duration::from_secs(3600));
        let (router, routes) = self.routes();
        Some(Lease {
            address: self.address,
            prefix: self.prefix(),
            router,
            routes,
            dns: self.addresses(option::DNS),
            domain: self.domains().into_iter().next(),
            hostname: self.text(option::HOSTNAME).filter(|name| is_name(name)).map(str::to_owned),
            ntp: self.addresses(option::NTP),
            mtu: self
                .packet
                .option(option::MTU)
                .and_then(|bytes| Some(u16::from_be_bytes(bytes.try_into().ok()?))),
            server: self.server?,
            granted: 0,
            duration,
            renew_after: self.seconds(option::RENEW_TIME).unwrap_or(duration / 2).min(duration),
            rebind_after: self.seconds(option::REBIND_TIME).unwrap_or(duration / 8 * 7).min(duration),
        })
    }

    /// Returns the default gateway and all other routes. If the server sends classless routes, only those routes are
    /// used.
    fn routes(&self) -> (Option<Ipv4Addr>, Vec<LeaseRoute>) {
        let classless =
            self.packet.option(option::CLASSLESS_ROUTES).and_then(classless_routes).unwrap_or_default();
        if classless.is_empty() {
            let pairs = self.addresses(option::STATIC_ROUTES);
            let fixed =
                pairs.as_chunks::<2>().0.iter().filter(|pair| !pair[0].is_unspecified()).map(|pair| {
                    LeaseRoute { destination: pair[0], prefix: class_prefix(pair[0]), gateway: pair[1] }
                });
            return (self.addresses(option::ROUTER).first().copied(), fixed.collect());
        }
        let is_default = |route: &LeaseRoute| route.prefix == 0 && !route.gateway.is_unspecified();
        let router = classless.iter().find(|route| is_default(route)).map(|route| route.gateway);
        (router, classless.into_iter().filter(|route| !is_default(route)).collect())
    }

    fn prefix(&self) -> u8 {
        let mask = self.addresses(option::SUBNET_MASK).first().map(|mask| u32::from(*mask));
        mask.map_or(class_prefix(self.address), |mask| u8::try_from(mask.leading_ones()).expect("at most 32"))
    }

    fn addresses(&self, code: u8) -> Vec<Ipv4Addr> {
        self.packet
            .option(code)
            .unwrap_or_default()
            .as_chunks::<4>()
            .0
            .iter()
            .copied()
            .map(Ipv4Addr::from)
            .collect()
    }

    fn seconds(&self, code: u8) -> Option<Duration> {
        let bytes = self.packet.option(code)?.try_into().ok()?;
        Some(Duration::from_secs(u64::from(u32::from_be_bytes(bytes))))
    }

    fn text(&self, code: u8) -> Option<&str> {
        Some(std::str::from_utf8(self.packet.option(code)?).ok()?.trim_end_matches('\0'))
    }

    /// Returns the domains in the domain name option. The option is meant for a single domain, but some servers list
    /// several. The result is empty unless all of them are safe to write into our files.
    fn domains(&self) -> Vec<String> {
        let words = self.text(option::DOMAIN).unwrap_or_default().split(' ').filter(|word| !word.is_empty());
        words.map(|word| is_name(word).then(|| word.to_owned())).collect::<Option<_>>().unwrap_or_default()
    }

    /// Returns the domains in the search list option, followed by the domains in the domain name option.
    pub(super) fn search_list(&self) -> Vec<String> {
        let mut list = crate::domains::decode(self.packet.option(DOMAIN_SEARCH).unwrap_or_default());
        list.extend(self.domains());
        list
    }
}

/// Returns the prefix length of the address's network class, as before CIDR.
pub(crate) fn class_prefix(address: Ipv4Addr) -> u8 {
    match address.octets()[0] {
        0..128 => 8,
        128..192 => 16,
        _ => 24,
    }
}

/// Parses the routes of RFC 3442: each is a prefix length, the significant bytes of the prefix, and a gateway. Returns
/// `None` if they are malformed.
fn classless_routes(mut bytes: &[u8]) -> Option<Vec<LeaseRoute>> {
    let mut routes = Vec::new();
    while let [prefix @ 0..=32, rest @ ..] = bytes {
        let (network, rest) = rest.split_at_checked(usize::from(prefix.div_ceil(8)))?;
        let (gateway, rest) = rest.split_at_checked(4)?;
        let mut destination = [0; 4];
        destination[..network.len()].copy_from_slice(network);
        routes.push(LeaseRoute {
            destination: destination.into(),
            prefix: *prefix,
            gateway: address(gateway)?,
        });
        bytes = rest;
    }
    bytes.is_empty().then_some(routes)
}

fn address(bytes: &[u8]) -> Option<Ipv4Addr> {
    Some(Ipv4Addr::from(<[u8; 4]>::try_from(bytes.get(..4)?).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAC: [u8; 6] = [0x52, 0x54, 0, 0x12, 0x34, 0x56];

    fn reply(request: &Request, kind: Kind, extra: &[(u8, &[u8])]) -> Vec<u8> {
        let request = Packet::decode(&request.encode(Duration::ZERO)).unwrap();
        let mut packet = request.reply(kind.message_type(), [10, 0, 2, 2].into());
        packet.your_address = [10, 0, 2, 15].into();
        for (code, value) in extra {
            packet.add(*code, value);
        }
        packet.encode()
    }

    #[test]
    fn a_grant_becomes_a_lease() {
        let request = Request::discover(&MAC);
        let packet = reply(
            &request,
            Kind::Ack,
            &[
                (option::SUBNET_MASK, &[255, 255, 255, 0]),
                (option::ROUTER, &[10, 0, 2, 2]),
                (option::DNS, &[10, 0, 2, 3, 1, 1, 1, 1]),
                (option::LEASE_TIME, &[0, 1, 81, 128]),
            ],
        );
        let lease = Message::decode(&packet).unwrap().lease().unwrap();
        assert_eq!(lease.address, Ipv4Addr::new(10, 0, 2, 15));
        assert_eq!(lease.prefix, 24);
        assert_eq!(lease.dns.len(), 2);
        assert_eq!(lease.duration, Duration::from_secs(86400));
        assert_eq!(lease.renew_after, Duration::from_secs(43200));
    }

    #[test]
    fn classless_routes_replace_the_router() {
        let route = |destination: [u8; 4], prefix, gateway: [u8; 4]| LeaseRoute {
            destination: destination.into(),
            prefix,
            gateway: gateway.into(),
        };
        let lease = |extra: &[(u8, &[u8])]| {
            let packet = reply(&Request::discover(&MAC), Kind::Ack, extra);
            Message::decode(&packet).unwrap().lease().unwrap()
        };
        let router: (u8, &[u8]) = (option::ROUTER, &[10, 0, 2, 2]);
        // The routes are split across two options, as a server does with a long list.
        let both = lease(&[
            router,
            (option::CLASSLESS_ROUTES, &[0, 10, 0, 2, 1, 32, 169, 254, 169, 254, 10, 0]),
            (option::CLASSLESS_ROUTES, &[2, 3, 12, 172, 16, 0, 0, 0, 0]),
        ]);
        assert_eq!(both.router, Some(Ipv4Addr::new(10, 0, 2, 1)));
        let metadata = route([169, 254, 169, 254], 32, [10, 0, 2, 3]);
        assert_eq!(both.routes, [metadata, route([172, 16, 0, 0], 12, [0, 0, 0, 0])]);
        // Classless routes override the router option, even if they include no default route.
        assert_eq!(lease(&[router, (option::CLASSLESS_ROUTES, &[8, 10, 10, 0, 2, 1])]).router, None);
        // A malformed list of routes (here with a prefix length of 33) is ignored, so the router option applies.
        let broken = lease(&[router, (option::CLASSLESS_ROUTES, &[33, 10, 10, 0, 2, 1])]);
        assert_eq!((broken.router, broken.routes), (Some(Ipv4Addr::new(10, 0, 2, 2)), vec![]));
        let old = lease(&[router, (option::STATIC_ROUTES, &[192, 0, 2, 0, 10, 0, 2, 9])]);
        assert_eq!(old.routes, [route([192, 0, 2, 0], 24, [10, 0, 2, 9])]);
        assert!(old.router.is_some());
    }

    #[test]
    fn options_may_lie_in_the_fields_for_names() {
        let mut packet = reply(&Request::discover(&MAC), Kind::Ack, &[(option::OVERLOAD, &[3])]);
        packet[108..115].copy_from_slice(&[option::ROUTER, 4, 10, 0, 2, 2, 255]);
        packet[44..51].copy_from_slice(&[option::DNS, 4, 10, 0, 2, 3, 255]);
        let lease = Message::decode(&packet).unwrap().lease().unwrap();
        assert_eq!((lease.router, lease.dns), (Some([10, 0, 2, 2].into()), vec![[10, 0, 2, 3].into()]));
    }

    #[test]
    fn a_name_that_would_break_a_file_is_dropped() {
        let request = Request::discover(&MAC);
        let packet = reply(&request, Kind::Ack, &[(option::DOMAIN, b"lan\nnameserver 6.6.6.6")]);
        assert_eq!(Message::decode(&packet).unwrap().lease().unwrap().domain, None);
    }

    #[test]
    fn every_cut_of_a_packet_is_survived() {
        let request = Request::discover(&MAC);
        let packet = reply(&request, Kind::Ack, &[(option::DNS, &[1, 2, 3, 4])]);
        for end in 0..packet.len() {
            let _ = Message::decode(&packet[..end]).and_then(|message| message.lease());
        }
    }

    #[test]
    fn a_request_without_an_address_wants_broadcasts() {
        let packet = Request::discover(&MAC).encode(Duration::ZERO);
        assert_eq!(packet[10], 0x80);
        assert!(packet.len() >= 300);
        let renew = Request::renew(&MAC, Ipv4Addr::new(10, 0, 2, 15), Ipv4Addr::new(10, 0, 2, 2));
        assert_eq!(renew.encode(Duration::ZERO)[10], 0);
        assert_eq!(renew.to(), Ipv4Addr::new(10, 0, 2, 2));
    }
}
