//! The values of options: numbers, names, addresses and ranges. Host names are never resolved.

use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

pub(crate) const ICMP: u8 = 1;
pub(crate) const TCP: u8 = 6;
pub(crate) const UDP: u8 = 17;
pub(crate) const ICMP6: u8 = 58;
pub(crate) const SCTP: u8 = 132;

const PROTOCOLS: &str = "all=0 icmp=1 igmp=2 ipencap=4 tcp=6 udp=17 ipv6=41 gre=47 esp=50 ah=51 ipv6-icmp=58 icmpv6=58 \
                         ospf=89 vrrp=112 sctp=132";
const SERVICES: &str = "ssh=22 smtp=25 domain=53 bootps=67 bootpc=68 http=80 www=80 ntp=123 https=443";
const TCP_FLAGS: &str = "NONE=0 FIN=1 SYN=2 RST=4 PSH=8 ACK=16 URG=32 ALL=63";
const ICMP_TYPES: &str = "any=255 echo-reply=0 pong=0 destination-unreachable=3 port-unreachable=3/3 \
                          fragmentation-needed=3/4 source-quench=4 redirect=5 echo-request=8 ping=8 \
                          router-advertisement=9 router-solicitation=10 time-exceeded=11 ttl-exceeded=11 \
                          parameter-problem=12 timestamp-request=13 timestamp-reply=14";
const ICMP6_TYPES: &str = "destination-unreachable=1 packet-too-big=2 time-exceeded=3 ttl-exceeded=3 parameter-problem=4 \
                           echo-request=128 ping=128 echo-reply=129 pong=129 router-solicitation=133 \
                           router-advertisement=134 neighbour-solicitation=135 neighbor-solicitation=135 \
                           neighbour-advertisement=136 neighbor-advertisement=136 redirect=137";
const REJECTS: &str = "icmp-net-unreachable=0 icmp-host-unreachable=1 icmp-proto-unreachable=2 icmp-port-unreachable=3 \
                       icmp-net-prohibited=9 icmp-host-prohibited=10 icmp-admin-prohibited=13";
const REJECTS6: &str =
    "icmp6-no-route=0 icmp6-adm-prohibited=1 icmp6-addr-unreachable=3 icmp6-port-unreachable=4";

pub(crate) fn named<T: Copy>(text: &str, names: &[(&str, T)]) -> Option<T> {
    names.iter().find(|(name, _)| name.eq_ignore_ascii_case(text)).map(|(_, value)| *value)
}

fn look_up(text: &str, table: &'static str) -> Option<&'static str> {
    let mut entries = table.split(' ').filter_map(|entry| entry.split_once('='));
    entries.find(|(name, _)| name.eq_ignore_ascii_case(text)).map(|(_, value)| value)
}

pub(crate) fn number<T: FromStr>(text: &str) -> Option<T> {
    text.parse().ok()
}

pub(crate) fn protocol(text: &str) -> Option<u8> {
    number(look_up(text, PROTOCOLS).unwrap_or(text))
}

pub(crate) fn tcp_flags(list: &str) -> Option<u8> {
    list.split(',').try_fold(0, |all, name| Some(all | number::<u8>(look_up(name, TCP_FLAGS)?)?))
}

/// Parses an ICMP type with an optional code.
pub(crate) fn icmp_type(text: &str, ipv6: bool) -> Option<Vec<u8>> {
    let text = look_up(text, if ipv6 { ICMP6_TYPES } else { ICMP_TYPES }).unwrap_or(text);
    text.splitn(2, '/').map(number).collect()
}

/// Parses a kind of rejection into the value of [`crate::Step::Reject`].
pub(crate) fn reject_code(text: &str, ipv6: bool) -> Option<Option<u8>> {
    if text == "tcp-reset" {
        return Some(None);
    }
    look_up(text, if ipv6 { REJECTS6 } else { REJECTS }).map(number)
}

/// Parses a port or a range: `22`, `ssh`, `1000:2000` or `1024:`.
pub(crate) fn port_range(text: &str) -> Option<(u16, u16)> {
    let port = |text: &str, default: u16| match text {
        "" => Some(default),
        _ => number(look_up(text, SERVICES).unwrap_or(text)),
    };
    let (low, high) = text.split_once(':').unwrap_or((text, text));
    Some((port(low, 0)?, port(high, u16::MAX)?)).filter(|(low, high)| low <= high && !text.is_empty())
}

/// The ports that are in none of the ranges.
pub(crate) fn gaps(mut ranges: Vec<(u16, u16)>) -> Vec<(u16, u16)> {
    ranges.sort_unstable();
    let mut gaps = Vec::new();
    let mut next = 0u32;
    for (low, high) in ranges {
        if u32::from(low) > next {
            gaps.push((next as u16, low - 1));
        }
        next = next.max(u32::from(high) + 1);
    }
    gaps.extend(u16::try_from(next).ok().map(|low| (low, u16::MAX)));
    gaps
}

/// Parses a rate such as `5/min` into packets and seconds.
pub(crate) fn rate(text: &str) -> Option<(u32, u32)> {
    let (count, unit) = text.split_once('/').unwrap_or((text, "s"));
    let units = [("second", 1), ("minute", 60), ("hour", 3600), ("day", 86_400)];
    let (_, seconds) = units.into_iter().find(|(name, _)| !unit.is_empty() && name.starts_with(unit))?;
    Some((number::<u32>(count).filter(|count| *count > 0)?, seconds))
}

pub(crate) fn octets(text: &str, ipv6: bool) -> Option<Vec<u8>> {
    match text.parse().ok()? {
        IpAddr::V4(address) if !ipv6 => Some(address.octets().into()),
        IpAddr::V6(address) if ipv6 => Some(address.octets().into()),
        _ => None,
    }
}

/// The address and the mask of `10.0.0.1`, `10.0.0.0/8` or `10.0.0.0/255.0.0.0`.
pub(crate) fn subnet(text: &str, ipv6: bool) -> Option<(Vec<u8>, Vec<u8>)> {
    let length = if ipv6 { 16 } else { 4 };
    let Some((address, mask)) = text.split_once('/') else {
        return Some((octets(text, ipv6)?, vec![255; length]));
    };
    if (address, mask) == ("0", "0") {
        return Some((vec![0; length], vec![0; length]));
    }
    let by_length = number::<usize>(mask)
        .filter(|bits| *bits <= 8 * length)
        .map(|bits| u128::MAX.checked_shl(128 - bits as u32).unwrap_or(0).to_be_bytes()[..length].to_vec());
    Some((octets(address, ipv6)?, by_length.or_else(|| octets(mask, ipv6))?))
}

pub(crate) fn address_range(text: &str, ipv6: bool) -> Option<(Vec<u8>, Vec<u8>)> {
    let (low, high) = text.split_once('-').unwrap_or((text, text));
    Some((octets(low, ipv6)?, octets(high, ipv6)?)).filter(|(low, high)| low <= high)
}

/// Parses an address with an optional port.
pub(crate) fn endpoint(text: &str, ipv6: bool) -> Option<(IpAddr, Option<u16>)> {
    let with_port = text.parse::<SocketAddr>().ok().map(|it| (it.ip(), Some(it.port())));
    with_port.or_else(|| Some((text.parse().ok()?, None))).filter(|(address, _)| address.is_ipv6() == ipv6)
}
