//! Encodes and decodes DHCPv6 packets (RFC 8415). It uses no socket or clock.

use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

use crate::domains;

const OPTION_CLIENT: u16 = 1;
const OPTION_SERVER: u16 = 2;
const OPTION_ADDRESSES: u16 = 3;
const OPTION_ADDRESS: u16 = 5;
const OPTION_WANTED: u16 = 6;
const OPTION_ELAPSED: u16 = 8;
const OPTION_STATUS: u16 = 13;
const OPTION_DNS: u16 = 23;
const OPTION_DOMAINS: u16 = 24;
const OPTION_SNTP: u16 = 31;
const OPTION_NTP: u16 = 56;

/// Suboption of [`OPTION_NTP`]: the address of a server.
const NTP_ADDRESS: u16 = 1;

/// Message types.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Solicit = 1,
    Advertise = 2,
    Request = 3,
    Renew = 5,
    Rebind = 6,
    Reply = 7,
    InformationRequest = 11,
}

/// A client's request.
#[derive(Clone, Debug)]
pub(crate) struct Question<'a> {
    pub(crate) kind: Kind,
    /// The 24-bit transaction id, which replies repeat.
    pub(crate) transaction: u32,
    pub(crate) mac: &'a [u8],
    pub(crate) server: Option<&'a [u8]>,
    /// The addresses that the client wants to keep.
    pub(crate) addresses: &'a [Ipv6Addr],
}

impl Question<'_> {
    /// Encodes the request. `since` is the time since the first attempt.
    pub(crate) fn encode(&self, since: Duration) -> Vec<u8> {
        let mut packet = vec![self.kind as u8];
        packet.extend(&self.transaction.to_be_bytes()[1..]);
        put(&mut packet, OPTION_CLIENT, &identifier(self.mac));
        if let Some(server) = self.server {
            put(&mut packet, OPTION_SERVER, server);
        }
        let hundredths = u16::try_from(since.as_millis() / 10).unwrap_or(u16::MAX);
        put(&mut packet, OPTION_ELAPSED, &hundredths.to_be_bytes());
        let wanted = [OPTION_DNS, OPTION_DOMAINS, OPTION_SNTP, OPTION_NTP].map(u16::to_be_bytes);
        put(&mut packet, OPTION_WANTED, &wanted.concat());
        if self.kind != Kind::InformationRequest {
            // One identity association (IA_NA), with ID 1. Its timers are zero, which leaves them to the server.
            let mut group = vec![0; 12];
            group[3] = 1;
            for address in self.addresses {
                put(&mut group, OPTION_ADDRESS, &[&address.octets()[..], &[0; 8]].concat());
            }
            put(&mut packet, OPTION_ADDRESSES, &group);
        }
        packet
    }
}

/// Derives the client's DUID from the hardware address alone (DUID-LL), so that it is the same after each boot.
fn identifier(mac: &[u8]) -> Vec<u8> {
    [&[0, 3, 0, 1], mac].concat()
}

fn put(packet: &mut Vec<u8>, option: u16, value: &[u8]) {
    packet.extend(option.to_be_bytes());
    packet.extend(u16::try_from(value.len()).expect("an option of ours is short").to_be_bytes());
    packet.extend(value);
}

/// An address and how long it is good for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Granted {
    pub(crate) address: Ipv6Addr,
    pub(crate) valid: Duration,
}

/// A server's answer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Answer {
    pub(crate) server: Vec<u8>,
    pub(crate) addresses: Vec<Granted>,
    /// The time after which to renew the lease. Zero lets the client choose the time. The same rule applies to the
    /// rebinding time.
    pub(crate) renew_after: Duration,
    pub(crate) rebind_after: Duration,
    pub(crate) dns: Vec<IpAddr>,
    pub(crate) domains: Vec<String>,
    pub(crate) ntp: Vec<IpAddr>,
}

impl Answer {
    /// Decodes a reply of type `kind` to `question`. Returns `None` if the packet is for another client or is a
    /// rejection.
    pub(crate) fn decode(packet: &[u8], kind: Kind, question: &Question<'_>) -> Option<Self> {
        let (head, options) = packet.split_at_checked(4)?;
        if head[0] != kind as u8 || head[1..] != question.transaction.to_be_bytes()[1..] {
            return None;
        }
        let mut answer = Self::default();
        let mut ours = false;
        for (code, value) in each(options) {
            match code {
                OPTION_CLIENT => ours = value == identifier(question.mac),
                OPTION_SERVER => value.clone_into(&mut answer.server),
                OPTION_STATUS if !value.starts_with(&[0, 0]) => return None,
                OPTION_ADDRESSES => answer.take_group(value)?,
                OPTION_DNS => answer.dns.extend(addresses(value)),
                OPTION_DOMAINS => answer.domains.extend(domains::decode(value)),
                OPTION_SNTP => answer.ntp.extend(addresses(value)),
                OPTION_NTP => {
                    let servers = each(value).filter(|(code, _)| *code == NTP_ADDRESS);
                    answer.ntp.extend(servers.flat_map(|(_, value)| addresses(value)));
                }
                _ => {}
            }
        }
        (ours && !answer.server.is_empty()).then_some(answer)
    }

    fn take_group(&mut self, group: &[u8]) -> Option<()> {
        let (head, options) = group.split_at_checked(12)?;
        self.renew_after = seconds(&head[4..8])?;
        self.rebind_after = seconds(&head[8..12])?;
        for (code, value) in each(options) {
            if code == OPTION_ADDRESS {
                let address = addresses(value.get(..16)?).next()?;
                let valid = seconds(value.get(20..24)?)?;
                if let (IpAddr::V6(address), false) = (address, valid.is_zero()) {
                    self.addresses.push(Granted { address, valid });
                }
            }
        }
        Some(())
    }
}

/// Iterates over the options, omitting a truncated one.
fn each(mut bytes: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    std::iter::from_fn(move || {
        let (head, rest) = bytes.split_at_checked(4)?;
        let length = usize::from(u16::from_be_bytes([head[2], head[3]]));
        let (value, rest) = rest.split_at_checked(length)?;
        bytes = rest;
        Some((u16::from_be_bytes([head[0], head[1]]), value))
    })
}

fn addresses(bytes: &[u8]) -> impl Iterator<Item = IpAddr> {
    bytes.as_chunks::<16>().0.iter().map(|bytes| IpAddr::V6(Ipv6Addr::from(*bytes)))
}

fn seconds(bytes: &[u8]) -> Option<Duration> {
    Some(Duration::from_secs(u32::from_be_bytes(bytes.try_into().ok()?).into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAC: [u8; 6] = [0x52, 0x54, 0, 0x12, 0x34, 0x56];

    fn question() -> Question<'static> {
        Question { kind: Kind::Solicit, transaction: 0x12_3456, mac: &MAC, server: None, addresses: &[] }
    }

    fn reply(valid: u32) -> Vec<u8> {
        let mut packet = vec![Kind::Reply as u8, 0x12, 0x34, 0x56];
        put(&mut packet, OPTION_CLIENT, &identifier(&MAC));
        put(&mut packet, OPTION_SERVER, b"server");
        let mut group = [[0, 0, 0, 1], 600u32.to_be_bytes(), 900u32.to_be_bytes()].concat();
        let address: Ipv6Addr = "fd00::7".parse().unwrap();
        let times = [1200u32.to_be_bytes(), valid.to_be_bytes()].concat();
        put(&mut group, OPTION_ADDRESS, &[&address.octets()[..], &times].concat());
        put(&mut packet, OPTION_ADDRESSES, &group);
        put(&mut packet, OPTION_DNS, &"fd00::53".parse::<Ipv6Addr>().unwrap().octets());
        put(&mut packet, OPTION_DOMAINS, b"\x03lan\x04test\x00");
        packet
    }

    #[test]
    fn an_answer_grants_addresses_and_names_servers() {
        let answer = Answer::decode(&reply(1800), Kind::Reply, &question()).expect("it is ours");
        let granted = Granted { address: "fd00::7".parse().unwrap(), valid: Duration::from_secs(1800) };
        assert_eq!((answer.addresses, answer.server), (vec![granted], b"server".to_vec()));
        assert_eq!(
            (answer.renew_after, answer.rebind_after),
            (Duration::from_secs(600), Duration::from_secs(900))
        );
        assert_eq!(
            (answer.dns, answer.domains),
            (vec!["fd00::53".parse().unwrap()], vec!["lan.test".to_owned()])
        );
        // An address with a lifetime of zero is revoked.
        assert!(
            Answer::decode(&reply(0), Kind::Reply, &question()).expect("it is ours").addresses.is_empty()
        );
    }

    #[test]
    fn answers_for_others_and_damaged_ones_are_nothing() {
        let whole = reply(1800);
        assert_eq!(Answer::decode(&whole, Kind::Advertise, &question()), None);
        assert_eq!(Answer::decode(&whole, Kind::Reply, &Question { transaction: 1, ..question() }), None);
        assert_eq!(Answer::decode(&whole, Kind::Reply, &Question { mac: &[1; 6], ..question() }), None);
        let mut refused = whole.clone();
        put(&mut refused, OPTION_STATUS, &[0, 2]);
        assert_eq!(Answer::decode(&refused, Kind::Reply, &question()), None);
        for end in 0..whole.len() {
            let _ = Answer::decode(&whole[..end], Kind::Reply, &question());
        }
    }
}
