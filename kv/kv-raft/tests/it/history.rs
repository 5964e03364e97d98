//! Records what clients observed and checks that the history is linearizable.
//!
//! Every reply carries a revision, which makes the check exact and cheap. The final history defines the order of
//! writes. Every acknowledged write must appear in it, and every read must match it at the read's revision. An
//! operation that began after another ended must not have an earlier revision. The same check serves simulations and
//! real processes.

use std::{collections::BTreeMap, time::Duration};

#[derive(Debug, Clone)]
pub(crate) enum Observation {
    Wrote { key: String, value: String },
    Read { key: String, value: Option<String> },
}

#[derive(Debug, Clone)]
pub(crate) struct Record {
    /// The operation's start time, on a clock that all clients share.
    pub(crate) began: Duration,
    pub(crate) ended: Duration,
    pub(crate) revision: i64,
    pub(crate) saw: Observation,
}

/// Values by key and revision.
pub(crate) type Writes = BTreeMap<String, BTreeMap<i64, String>>;

/// Checks that the records are linearizable. `writes` is the store's final history.
pub(crate) fn check(records: &[Record], writes: &Writes) -> Result<(), String> {
    let nothing = BTreeMap::new();
    for record in records {
        match &record.saw {
            Observation::Wrote { key, value } => {
                let found = writes.get(key).unwrap_or(&nothing).get(&record.revision);
                if found != Some(value) {
                    return Err(format!("an acknowledged write is lost: {record:?}, there is {found:?}"));
                }
            }
            Observation::Read { key, value } => {
                let then = writes.get(key).unwrap_or(&nothing).range(..=record.revision).next_back();
                if then.map(|(_, value)| value) != value.as_ref() {
                    return Err(format!("a read saw what never was: {record:?}, there was {then:?}"));
                }
            }
        }
    }
    in_real_time(records)
}

/// Checks real-time order: if one operation ended before another began, the later operation must not have seen a lower
/// revision.
fn in_real_time(records: &[Record]) -> Result<(), String> {
    let mut by_end: Vec<&Record> = records.iter().collect();
    by_end.sort_by_key(|record| record.ended);
    let mut by_begin: Vec<&Record> = records.iter().collect();
    by_begin.sort_by_key(|record| record.began);
    let mut ended = by_end.into_iter().peekable();
    let mut newest: Option<&Record> = None;
    for record in by_begin {
        while let Some(before) = ended.next_if(|before| before.ended < record.began) {
            if newest.is_none_or(|newest| newest.revision < before.revision) {
                newest = Some(before);
            }
        }
        if let Some(newest) = newest
            && record.revision < newest.revision
        {
            return Err(format!("a stale answer: {record:?} began after {newest:?} had ended"));
        }
    }
    Ok(())
}
