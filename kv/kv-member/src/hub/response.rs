//! Builds watch events from changes, and splits large responses for clients that enabled fragmentation.

use std::{collections::HashMap, sync::Arc};

use bytes::Bytes;
use kv_api::{
    etcdserverpb::WatchResponse,
    mvccpb::{Event, KeyValue},
};
use kv_core::{Change, View};
use prost::Message as _;

/// A cache of key-value pairs as they were before a change, shared between the watches that requested `prev_kv`.
pub(super) type Before = HashMap<(Bytes, i64), Arc<Option<KeyValue>>>;

pub(super) fn events(changes: &[&Change], prev_kv: bool, view: &View, before: &mut Before) -> Vec<Event> {
    let with_previous = |change: &&Change| {
        let mut event = change.event.clone();
        if prev_kv {
            let at = (change.key().clone(), change.revision());
            let previous =
                before.entry(at).or_insert_with(|| Arc::new(view.before(change).unwrap_or_default()));
            event.prev_kv.clone_from(previous);
        }
        event
    };
    changes.iter().map(with_previous).collect()
}

/// Splits a response into fragments that are smaller than `max_bytes`. An event is never split, so a fragment with one
/// large event may exceed the limit. Every fragment but the last is marked as incomplete.
pub(super) fn fragments(response: WatchResponse, max_bytes: usize) -> Vec<WatchResponse> {
    if response.encoded_len() < max_bytes || response.events.len() < 2 {
        return vec![response];
    }
    let WatchResponse { events, .. } = response;
    let head = WatchResponse { events: Vec::new(), fragment: true, ..response };
    let overhead = head.encoded_len();
    let mut pieces = Vec::new();
    let mut piece = head.clone();
    let mut size = overhead;
    for event in events {
        let length = event.encoded_len();
        // In protobuf, each event is preceded by its tag and its length.
        let length = length + prost::length_delimiter_len(length) + 1;
        if !piece.events.is_empty() && size + length >= max_bytes {
            pieces.push(std::mem::replace(&mut piece, head.clone()));
            size = overhead;
        }
        size += length;
        piece.events.push(event);
    }
    pieces.push(WatchResponse { fragment: false, ..piece });
    pieces
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fragments_are_below_the_limit_and_lose_nothing() {
        let event = |number: usize| Event {
            kv: Some(KeyValue { value: vec![b'x'; number * 7 % 400].into(), ..Default::default() }),
            ..Default::default()
        };
        let all: Vec<Event> = (0..100).map(event).collect();
        let response = WatchResponse { watch_id: 7, events: all.clone(), ..Default::default() };
        let pieces = fragments(response.clone(), 1000);
        assert!(pieces.len() > 10, "{}", pieces.len());
        assert!(pieces.iter().all(|piece| piece.encoded_len() < 1000 && piece.watch_id == 7));
        let (last, others) = pieces.split_last().expect("some");
        assert!(!last.fragment && others.iter().all(|piece| piece.fragment));
        let events: Vec<Event> = pieces.iter().flat_map(|piece| piece.events.clone()).collect();
        assert_eq!(events, all);
        assert_eq!(fragments(response, 1 << 20).len(), 1);
        let large = WatchResponse { events: vec![event(57); 3], ..Default::default() };
        assert_eq!(fragments(large, 100).len(), 3, "an event is never cut");
    }
}
