//! A minimal DNS parser, sufficient to answer a query with one question. The `simple-dns` crate is unsuitable because
//! it rejects questions of unknown types, which a forwarder must pass on.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

pub const A: u16 = 1;
pub const PTR: u16 = 12;
pub const AAAA: u16 = 28;
pub(super) const INTERNET: u16 = 1;
pub(super) const HEADER: usize = 12;
/// The longest answer over UDP that every client accepts.
pub(super) const LONGEST_DATAGRAM: usize = 512;
pub(super) const LONGEST_STREAM: usize = 65_535;
/// The flag that makes a client repeat its query over TCP.
pub(super) const TRUNCATED: u8 = 2;

/// A query's only question.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Question {
    /// The queried name, in lower case and without the final dot.
    pub(super) name: String,
    pub(super) kind: u16,
    /// Where the question ends in the message.
    pub(super) end: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Code {
    Ok = 0,
    ServerFailure = 2,
    NoSuchName = 3,
    Refused = 5,
}

/// Parses the question of a standard query. Returns `None` for any other message.
pub(super) fn parse(message: &[u8]) -> Option<Question> {
    let head = message.get(..HEADER)?;
    let is_query = head[2] & 0xf8 == 0;
    if !is_query || u16::from_be_bytes([head[4], head[5]]) != 1 {
        return None;
    }
    let mut labels: Vec<String> = Vec::new();
    let mut at = HEADER;
    loop {
        let length = usize::from(*message.get(at)?);
        at += 1;
        match length {
            0 => break,
            1..=63 => {
                let label = message.get(at..at + length)?;
                labels.push(String::from_utf8_lossy(label).to_ascii_lowercase());
                at += length;
            }
            // Compression pointers are invalid here, because no name precedes the question.
            _ => return None,
        }
        if at > HEADER + 255 {
            return None;
        }
    }
    let rest = message.get(at..at + 4)?;
    let kind = u16::from_be_bytes([rest[0], rest[1]]);
    let class = u16::from_be_bytes([rest[2], rest[3]]);
    (class == INTERNET).then_some(Question { name: labels.join("."), kind, end: at + 4 })
}

/// A record in a message, without its name.
pub(super) struct RawRecord<'m> {
    pub(super) kind: u16,
    pub(super) ttl: u32,
    pub(super) data: &'m [u8],
}

/// Splits off the first record.
pub(super) fn take_record<'m>(rest: &mut &'m [u8]) -> Option<RawRecord<'m>> {
    loop {
        let length = *rest.split_off_first()?;
        let is_pointer = length >= 0xc0;
        rest.split_off(..if is_pointer { 1 } else { usize::from(length) })?;
        if is_pointer || length == 0 {
            break;
        }
    }
    let head = rest.split_off(..10)?;
    Some(RawRecord {
        kind: u16::from_be_bytes([head[0], head[1]]),
        ttl: u32::from_be_bytes([head[4], head[5], head[6], head[7]]),
        data: rest.split_off(..usize::from(u16::from_be_bytes([head[8], head[9]])))?,
    })
}

/// Parses the name in a reverse query into an address. For example, `4.3.2.1.in-addr.arpa` gives 1.2.3.4.
pub fn reverse_address(name: &str) -> Option<IpAddr> {
    if let Some(digits) = name.strip_suffix(".ip6.arpa") {
        let mut number = 0;
        let mut count = 0;
        for digit in digits.split('.').rev() {
            if digit.len() != 1 {
                return None;
            }
            let value = u128::from_str_radix(digit, 16).ok()?;
            number = number << 4 | value;
            count += 1;
        }
        return (count == 32).then(|| Ipv6Addr::from(number).into());
    }
    let mut octets = [0; 4];
    let mut parts = name.strip_suffix(".in-addr.arpa")?.split('.');
    for octet in octets.iter_mut().rev() {
        *octet = parts.next()?.parse().ok()?;
    }
    parts.next().is_none().then(|| Ipv4Addr::from(octets).into())
}

/// Builds an error response without a question, for a query that could not be parsed.
pub(super) fn refuse(query: &[u8]) -> Option<Vec<u8>> {
    let mut out = query.get(..HEADER)?.to_vec();
    if out[2] & 0x80 != 0 {
        return None;
    }
    out[2] |= 0x80;
    out[3] = Code::Refused as u8;
    out[4..12].fill(0);
    Some(out)
}

/// Encodes a name as a sequence of DNS labels.
pub fn encode_name(name: &str) -> Vec<u8> {
    let mut out = Vec::new();
    for label in name.split('.').filter(|label| !label.is_empty() && label.len() < 64) {
        out.push(label.len() as u8);
        out.extend_from_slice(label.as_bytes());
    }
    out.push(0);
    out
}

#[cfg(test)]
pub(super) fn query(name: &str, kind: u16) -> Vec<u8> {
    let mut out = vec![0x12, 0x34, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    out.extend(encode_name(name));
    out.extend(kind.to_be_bytes());
    out.extend(INTERNET.to_be_bytes());
    out
}

#[cfg(test)]
mod tests {
    use super::super::zone::respond_plainly;
    use super::*;

    #[test]
    fn a_question_is_read_whatever_its_case() {
        let question = parse(&query("Web.Example", A)).unwrap();
        assert_eq!((question.name.as_str(), question.kind), ("web.example", A));
        assert_eq!(reverse_address("2.0.17.172.in-addr.arpa"), Some(Ipv4Addr::new(172, 17, 0, 2).into()));
        let v6 = format!("2.{}d.f.ip6.arpa", "0.".repeat(29));
        assert_eq!(reverse_address(&v6), Some("fd00::2".parse().unwrap()));
        assert_eq!(reverse_address(&v6[2..]), None);
        assert_eq!(reverse_address("0.17.172.in-addr.arpa"), None);
    }

    #[test]
    fn damaged_queries_are_no_questions() {
        let good = query("a.b", A);
        for length in 0..good.len() {
            assert_eq!(parse(&good[..length]), None, "{length}");
        }
        let mut pointing = good.clone();
        pointing[12] = 0xc0;
        assert_eq!(parse(&pointing), None);
        let mut endless = good[..12].to_vec();
        for _ in 0..200 {
            endless.extend(b"\x01a");
        }
        assert_eq!(parse(&endless), None);
    }

    #[test]
    fn a_long_answer_is_truncated_over_udp_and_whole_over_tcp() {
        let query = query("tasks.web", A);
        let records: Vec<_> = (0..100).map(|last| vec![10, 0, 0, last]).collect();
        let answer = |tcp| respond_plainly(&query, &parse(&query).unwrap(), Code::Ok, &records, tcp);
        assert_eq!((answer(false)[2] & TRUNCATED, answer(false)[7]), (TRUNCATED, 30));
        assert_eq!((answer(true)[2] & TRUNCATED, answer(true)[7]), (0, 100));
    }

    #[test]
    fn an_answer_keeps_id_and_question() {
        let query = query("db", A);
        let question = parse(&query).unwrap();
        let answer = respond_plainly(&query, &question, Code::Ok, &[vec![10, 0, 0, 2]], false);
        assert_eq!(answer[..4], [0x12, 0x34, 0x81, 0x80]);
        assert_eq!(answer[12..question.end], query[12..question.end]);
        assert!(answer.ends_with(&[0, 4, 10, 0, 0, 2]));
    }
}
