//! Authoritative answers with records of any type, for [`Names::zone_answer`](super::Names::zone_answer).

use std::hash::{BuildHasher, RandomState};

pub use super::message::{A, AAAA, PTR, encode_name, reverse_address};
use super::message::{
    Code, HEADER, INTERNET, LONGEST_DATAGRAM, LONGEST_STREAM, Question, RawRecord, TRUNCATED, take_record,
};

/// The TTL of containers' names in seconds, as in Docker.
const TTL: u32 = 600;
const AUTHORITATIVE: u8 = 4;
/// An EDNS record that has no options and advertises a maximum datagram size of 1,232 bytes.
const EDNS: [u8; 11] = [0, 0, 41, 0x04, 0xd0, 0, 0, 0, 0, 0, 0];
/// The largest EDNS datagram, which is small enough to cross every tunnel without fragmentation.
const LONGEST_EDNS_DATAGRAM: usize = 1232;

/// A resource record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// The record's name, in lower case and without the final dot.
    pub name: String,
    /// The record type, such as [`A`].
    pub kind: u16,
    /// The record's data in wire format, with names encoded by [`encode_name`].
    pub data: Vec<u8>,
}

/// The response to one question.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Answer {
    /// The name does not exist: NXDOMAIN.
    pub is_missing: bool,
    /// The zone is not loaded: SERVFAIL.
    pub has_failed: bool,
    /// The TTL of all records, in seconds.
    pub ttl: u32,
    pub answers: Vec<Record>,
    pub authority: Vec<Record>,
    /// The additional records, which are omitted if they do not fit.
    pub additional: Vec<Record>,
    /// The target of the last alias, if its addresses must still be requested from upstream servers.
    pub unresolved: Option<String>,
}

impl Answer {
    /// Adds the addresses from an upstream response as records of the queried name, ignoring any aliases that led to
    /// them.
    pub(super) fn add_addresses(&mut self, question: &Question, response: &[u8]) {
        let Some((header, mut rest)) = response.split_at_checked(question.end) else { return };
        for _ in 0..u16::from_be_bytes([header[6], header[7]]) {
            let Some(RawRecord { kind, data, .. }) = take_record(&mut rest) else { return };
            if kind == question.kind && matches!((kind, data.len()), (A, 4) | (AAAA, 16)) {
                self.answers.push(Record { name: question.name.clone(), kind, data: data.to_vec() });
            }
        }
    }
}

/// A recursive query with a random id.
pub(super) fn query(name: &str, kind: u16) -> Vec<u8> {
    let [high, low, ..] = RandomState::new().hash_one(name).to_be_bytes();
    let header = [high, low, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    [&header[..], &encode_name(name), &kind.to_be_bytes(), &INTERNET.to_be_bytes()].concat()
}

/// Builds a response in the style of Docker's resolver. It contains records of the question's name and type, is not
/// authoritative, and has no EDNS record.
pub(super) fn respond_plainly(
    query: &[u8],
    question: &Question,
    code: Code,
    records: &[Vec<u8>],
    tcp: bool,
) -> Vec<u8> {
    let record = |data| Record { name: question.name.clone(), kind: question.kind, data };
    let answers = records.iter().cloned().map(record).collect();
    let answer = Answer { ttl: TTL, answers, ..Answer::default() };
    let mut response = respond(&query[..question.end], question, &answer, tcp);
    response[2] &= !AUTHORITATIVE;
    response[3] |= code as u8;
    response
}

pub(super) fn respond(query: &[u8], question: &Question, answer: &Answer, tcp: bool) -> Vec<u8> {
    let edns = match query[question.end..] {
        [0, 0, 41, high, low, ..] => Some(usize::from(u16::from_be_bytes([high, low]))),
        _ => None,
    };
    let datagram = edns.unwrap_or(0).clamp(LONGEST_DATAGRAM, LONGEST_EDNS_DATAGRAM);
    let longest = if tcp { LONGEST_STREAM } else { datagram };
    let room = longest - edns.map_or(0, |_| EDNS.len());
    let code = match answer {
        Answer { has_failed: true, .. } => Code::ServerFailure,
        Answer { is_missing: true, .. } => Code::NoSuchName,
        _ => Code::Ok,
    };
    let mut out = query[..question.end].to_vec();
    out[2] = 0x80 | AUTHORITATIVE | (query[2] & 1);
    out[3] = 0x80 | code as u8;
    let mut section = |records: &[Record]| {
        records.iter().take_while(|record| append(&mut out, question, record, answer.ttl, room)).count()
    };
    let mut counts = [section(&answer.answers), section(&answer.authority), section(&answer.additional)];
    if counts[0] < answer.answers.len() && !tcp {
        out[2] |= TRUNCATED;
    }
    if edns.is_some() {
        out.extend(EDNS);
        counts[2] += 1;
    }
    for (at, count) in [6, 8, 10].into_iter().zip(counts) {
        out[at..at + 2].copy_from_slice(&(count as u16).to_be_bytes());
    }
    out
}

/// Appends a record. Returns false if the message would be longer than `room`.
fn append(out: &mut Vec<u8>, question: &Question, record: &Record, ttl: u32, room: usize) -> bool {
    let name =
        if record.name == question.name { vec![0xc0, HEADER as u8] } else { encode_name(&record.name) };
    let length = (record.data.len() as u16).to_be_bytes();
    let kind = record.kind.to_be_bytes();
    let class = INTERNET.to_be_bytes();
    let bytes = [&name[..], &kind, &class, &ttl.to_be_bytes(), &length, &record.data].concat();
    let fits = out.len() + bytes.len() <= room;
    if fits {
        out.extend(bytes);
    }
    fits
}

#[cfg(test)]
mod tests {
    use super::super::message::parse;
    use super::*;

    fn addresses(name: &str, count: u8) -> Answer {
        let record = |last| Record { name: name.into(), kind: A, data: vec![10, 0, 0, last] };
        Answer { answers: (0..count).map(record).collect(), ..Answer::default() }
    }

    #[test]
    fn a_long_answer_is_truncated_to_what_the_client_accepts() {
        let plain = query("a.b", A);
        let mut extended = [&plain[..], &EDNS].concat();
        extended[11] = 1;
        for (query, tcp, count) in [(&plain, false, 30), (&extended, false, 75), (&plain, true, 100)] {
            let response = respond(query, &parse(query).unwrap(), &addresses("a.b", 100), tcp);
            assert_eq!((response[7], response[2] & TRUNCATED != 0), (count, !tcp));
            assert_eq!(response.ends_with(&EDNS), query == &extended);
        }
    }

    #[test]
    fn addresses_are_read_from_whole_records_only() {
        let query = query("a.b", A);
        let question = parse(&query).unwrap();
        let mut upstream = addresses("a.b", 2);
        upstream.answers[1].name = "alias.of.it".into();
        let response = respond(&query, &question, &upstream, false);
        for length in 0..=response.len() {
            let mut answer = Answer::default();
            answer.add_addresses(&question, &response[..length]);
            let count = u8::from(length >= query.len() + 16) + u8::from(length == response.len());
            assert_eq!(answer, addresses("a.b", count), "{length}");
        }
    }
}
