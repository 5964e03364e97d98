//! Caches upstream DNS responses for all clients of a resolver. Callers pass in the current time.
//!
//! A query is normalised to a [`Key`], and only the key is sent upstream. A response therefore depends only on its key,
//! and no client can choose the ID of a query whose response is shared. Errors and truncated responses are not cached.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, Instant};

use super::message::{self, Code, HEADER, Question, TRUNCATED};

const SOA: u16 = 6;
/// The type of the EDNS pseudo-record, whose TTL field holds flags instead.
const OPT: u16 = 41;
/// EDNS options that do not affect an answer: cookie, keepalive and padding.
const HOP_BY_HOP: [u16; 3] = [10, 11, 12];
/// The size of each of the cache's two generations, in bytes.
const GENERATION: usize = 2 << 20;
/// The bytes that an entry occupies in addition to its messages.
const OVERHEAD: usize = 192;

/// A query in lower case, without id and EDNS options.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Key {
    query: Vec<u8>,
    question_end: usize,
    tcp: bool,
}

impl Key {
    /// Returns the cache key of a query, or `None` if the response may be specific to this client, as with a signature
    /// or a client subnet.
    pub(super) fn of(query: &[u8], question: &Question, tcp: bool) -> Option<Self> {
        let (head, mut rest) = query.split_at(question.end);
        let mut reduced = head.to_vec();
        reduced[..2].fill(0);
        reduced[HEADER..question.end - 4].make_ascii_lowercase();
        if !rest.is_empty() {
            let fixed = rest.get(..9).filter(|fixed| fixed.starts_with(&[0, 0, OPT as u8]))?;
            let mut options = message::take_record(&mut rest)?.data;
            while let Some(&[high, low, length_high, length_low]) = options.split_off(..4) {
                if !HOP_BY_HOP.contains(&u16::from_be_bytes([high, low])) {
                    return None;
                }
                options.split_off(..usize::from(u16::from_be_bytes([length_high, length_low])))?;
            }
            reduced.extend(fixed);
            reduced.extend([0, 0]);
        }
        rest.is_empty().then_some(Self { query: reduced, question_end: question.end, tcp })
    }

    /// Builds the query to send upstream, with a random id.
    pub(super) fn query(&self) -> Vec<u8> {
        [&RandomState::new().hash_one(self).to_be_bytes()[..2], &self.query[2..]].concat()
    }

    /// Copies the ID and the name's letter case from a client's query into a response.
    pub(super) fn address_to(&self, query: &[u8], mut response: Vec<u8>) -> Vec<u8> {
        if let Some(id) = response.get_mut(..2) {
            id.copy_from_slice(&query[..2]);
        }
        if self.is_answered_by(&response) {
            response[HEADER..self.question_end].copy_from_slice(&query[HEADER..self.question_end]);
        }
        response
    }

    fn is_answered_by(&self, response: &[u8]) -> bool {
        let question = HEADER..self.question_end;
        response.get(question.clone()).is_some_and(|echo| echo.eq_ignore_ascii_case(&self.query[question]))
    }
}

/// A cache with two generations. When the newer generation is full, it replaces the older one.
#[derive(Default)]
pub(super) struct Cache {
    newer: HashMap<Key, Entry>,
    older: HashMap<Key, Entry>,
    newer_bytes: usize,
}

impl Cache {
    /// Returns the cached response, with its age subtracted from its TTLs.
    pub(super) fn get(&self, key: &Key, now: Instant) -> Option<Vec<u8>> {
        let entry = self.newer.get(key).or_else(|| self.older.get(key))?;
        let age = now.saturating_duration_since(entry.stored);
        if age >= entry.lifetime {
            return None;
        }
        let mut response = entry.response.clone();
        for &(offset, ttl) in &entry.ttls {
            response[offset..offset + 4].copy_from_slice(&(ttl - age.as_secs() as u32).to_be_bytes());
        }
        Some(response)
    }

    /// Stores a response for its shortest TTL, but no longer than `limit`.
    pub(super) fn insert(&mut self, key: &Key, response: &[u8], limit: Duration, now: Instant) {
        let Some(ttls) = cacheable_ttls(key, response) else { return };
        let Some(shortest @ 1..) = ttls.iter().map(|(_, ttl)| *ttl).min() else { return };
        let size = OVERHEAD + key.query.len() + response.len() + size_of_val(ttls.as_slice());
        if self.newer_bytes + size > GENERATION {
            self.older = std::mem::take(&mut self.newer);
            self.newer_bytes = 0;
        }
        self.newer_bytes += size;
        let lifetime = limit.min(Duration::from_secs(shortest.into()));
        self.newer.insert(key.clone(), Entry { response: response.to_vec(), ttls, stored: now, lifetime });
    }
}

struct Entry {
    response: Vec<u8>,
    ttls: Vec<(usize, u32)>,
    stored: Instant,
    lifetime: Duration,
}

/// Returns the offset and value of each TTL in a response, or `None` if the response must not be cached. A negative
/// response is cached only if it has an SOA record, whose last field limits the TTL (RFC 2308).
fn cacheable_ttls(key: &Key, response: &[u8]) -> Option<Vec<(usize, u32)>> {
    if !key.is_answered_by(response) || response[2] & TRUNCATED != 0 {
        return None;
    }
    let code = response[3] & 0xf;
    let [answers, authority, additional] =
        [6, 8, 10].map(|at| usize::from(u16::from_be_bytes([response[at], response[at + 1]])));
    let mut is_conclusive = code == Code::Ok as u8 && answers > 0;
    let mut rest = &response[key.question_end..];
    let mut ttls = Vec::new();
    for index in 0..answers + authority + additional {
        let record = message::take_record(&mut rest)?;
        let offset = response.len() - rest.len() - record.data.len() - 6;
        match record.kind {
            OPT => {}
            SOA if index >= answers => {
                is_conclusive = [Code::Ok as u8, Code::NoSuchName as u8].contains(&code);
                ttls.push((offset, record.ttl.min(u32::from_be_bytes(*record.data.last_chunk()?))));
            }
            _ => ttls.push((offset, record.ttl)),
        }
    }
    is_conclusive.then_some(ttls)
}

#[cfg(test)]
mod tests {
    use super::super::message::{A, AAAA, parse, query};
    use super::super::zone::{self, Answer, Record};
    use super::*;

    const LIMIT: Duration = Duration::from_secs(30);

    fn key(query: &[u8]) -> Option<Key> {
        Key::of(query, &parse(query).unwrap(), false)
    }

    fn with_edns(name: &str, flags: u8, options: &[u8]) -> Vec<u8> {
        let mut query = query(name, A);
        query[11] = 1;
        [&query[..], &[0, 0, 41, 4, 0, 0, 0, flags, 0, 0, options.len() as u8], options].concat()
    }

    fn addresses(ttl: u32, count: usize) -> Answer {
        let record = Record { name: "a.test".into(), kind: A, data: vec![192, 0, 2, 1] };
        Answer { ttl, answers: vec![record; count], ..Answer::default() }
    }

    fn respond(query: &[u8], answer: &Answer) -> Vec<u8> {
        zone::respond(query, &parse(query).unwrap(), answer, false)
    }

    /// Returns the number of seconds for which a response is served from the cache.
    fn lifetime(response: &[u8]) -> usize {
        let mut cache = Cache::default();
        let now = Instant::now();
        let key = key(&query("a.test", A)).unwrap();
        cache.insert(&key, response, LIMIT, now);
        (0..100).filter_map(|age| cache.get(&key, now + Duration::from_secs(age))).count()
    }

    #[test]
    fn only_whole_and_conclusive_responses_are_stored_and_no_longer_than_they_allow() {
        let soa = Record { name: "test".into(), kind: SOA, data: [&[0; 21][..], &[7]].concat() };
        let no_data = Answer { ttl: 300, authority: vec![soa], ..Answer::default() };
        for (answer, seconds) in [
            (addresses(300, 1), 30),
            (addresses(5, 2), 5),
            (addresses(0, 1), 0),
            (addresses(300, 100), 0),
            (Answer { is_missing: true, ..addresses(300, 1) }, 0),
            (Answer { is_missing: true, ..no_data.clone() }, 7),
            (Answer { has_failed: true, ..no_data.clone() }, 0),
            (no_data, 7),
        ] {
            let response = respond(&query("a.test", A), &answer);
            assert_eq!(lifetime(&response), seconds, "{answer:?}");
            assert!((0..response.len()).all(|length| lifetime(&response[..length]) == 0));
        }
        assert_eq!(lifetime(&respond(&query("b.test", A), &addresses(300, 1))), 0, "another question");
    }

    #[test]
    fn another_client_gets_its_own_id_and_spelling_and_the_remaining_ttl() {
        let mut cache = Cache::default();
        let now = Instant::now();
        let first = key(&with_edns("a.test", 0, &[])).unwrap();
        cache.insert(&first, &respond(&first.query(), &addresses(300, 2)), LIMIT, now);
        let with_cookie = with_edns("A.teST", 0, &[0, 10, 0, 8, 1, 2, 3, 4, 5, 6, 7, 8]);
        let second = key(&with_cookie).unwrap();
        let cached = cache.get(&second, now + Duration::from_secs(10)).unwrap();
        assert_eq!(second.address_to(&with_cookie, cached), respond(&with_cookie, &addresses(290, 2)));

        for other in [query("a.test", A), query("a.test", AAAA), with_edns("a.test", 0x80, &[])] {
            assert_eq!(cache.get(&key(&other).unwrap(), now), None);
        }
        assert_eq!(key(&with_edns("a.test", 0, &[0, 8, 0, 4, 0, 1, 0, 0])), None, "a client subnet");
        assert_eq!(key(&with_cookie[..with_cookie.len() - 1]), None);
    }

    #[test]
    fn the_oldest_responses_make_room() {
        let mut cache = Cache::default();
        let now = Instant::now();
        let nth = |number: usize| key(&query(&format!("{number}.test"), A)).unwrap();
        for key in (0..20_000).map(nth) {
            cache.insert(&key, &respond(&key.query, &addresses(300, 1)), LIMIT, now);
        }
        assert!(cache.get(&nth(0), now).is_none());
        assert!((15_000..20_000).all(|number| cache.get(&nth(number), now).is_some()));
    }
}
