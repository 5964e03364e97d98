//! Converts the state to and from etcd's tables, which is the snapshot format. etcd's tools can read such a snapshot,
//! and either kvd or etcd can bootstrap from it. The v2 tree has no table in etcd, and is included in our own encoding.

use std::io;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use kv_api::{ETCD_CLUSTER_VERSION, internal::StoredLease, mvccpb::KeyValue};
use prost::Message;

use crate::{
    Auth, LeaseRecord, Pairs, State, View,
    layout::{
        self, At, CURRENT, Generation, META, OBSOLETE, OLD, RECORD, ROLE, Record, Space, USER, damaged,
    },
    view::pair,
};

/// The tables in the order of their names.
pub const TABLES: [&str; 11] = [
    "alarm",
    "auth",
    "authRoles",
    "authUsers",
    "cluster",
    "key",
    "lease",
    "members",
    "members_removed",
    "meta",
    V2,
];
const V2: &str = "v2";
/// The byte that follows the revision in the key of a deletion.
const TOMBSTONE: u8 = b't';

impl View {
    /// Returns the pairs of one of [`TABLES`] in key order. Members and alarms are omitted, because a snapshot holds
    /// only data.
    ///
    /// # Errors
    /// Fails if the storage fails.
    pub fn table(&self, name: &str) -> io::Result<Pairs<'_>> {
        let number = |value: u64| Bytes::copy_from_slice(&value.to_be_bytes());
        let few = |pairs: Vec<(&'static str, Bytes)>| -> Pairs<'_> {
            Box::new(pairs.into_iter().map(|(key, value)| Ok((Bytes::from_static(key.as_bytes()), value))))
        };
        let compacted = revision(At { main: self.compacted, sub: 0 }, false);
        Ok(match name {
            "auth" => few(vec![
                ("authEnabled", vec![u8::from(self.auth.enabled)].into()),
                ("authRevision", number(self.auth.revision)),
            ]),
            "authRoles" => self.renamed(ROLE)?,
            "authUsers" => self.renamed(USER)?,
            "cluster" => few(vec![("clusterVersion", ETCD_CLUSTER_VERSION.into())]),
            "key" => self.history()?,
            "lease" => Box::new(self.leases()?.into_iter().map(|lease| {
                let LeaseRecord { id, ttl, remaining } = lease;
                let stored = StoredLease { id, ttl, remaining_ttl: remaining };
                Ok((Bytes::copy_from_slice(&id.to_be_bytes()), stored.encode_to_vec().into()))
            })),
            "meta" => few(vec![
                ("consistent_index", number(1)),
                ("finishedCompactRev", compacted.clone()),
                ("scheduledCompactRev", compacted),
                ("term", number(1)),
            ]),
            V2 => Box::new(self.pairs()?.filter(|entry| {
                let v2 = |(key, value): &(Bytes, Bytes)| is_v2(key, value);
                entry.as_ref().map_or(true, v2)
            })),
            _ => Box::new(std::iter::empty()),
        })
    }

    /// Returns the pairs of our table of users or roles with the table's prefix byte removed from each key, so that the
    /// key is just the name, as in etcd.
    fn renamed(&self, table: u8) -> io::Result<Pairs<'_>> {
        let entries = self.scan(&[table], &[table + 1])?;
        Ok(Box::new(entries.map(|entry| entry.map(|(key, value)| (key.slice(1..), value)))))
    }

    /// Returns all retained versions of v3 keys, ordered by revision.
    fn history(&self) -> io::Result<Pairs<'_>> {
        let entries = self.scan(&[RECORD], &[RECORD + 1])?;
        Ok(Box::new(entries.filter_map(|entry| {
            let kept = || {
                let (key, bytes) = entry?;
                let record = Record::decode(layout::parse_stamp(&key)?, &bytes)?;
                if record.space != Space::V3 || !self.is_kept(&record)? {
                    return Ok(None);
                }
                let Generation { at, .. } = record.generation;
                let gone = record.generation.is_deletion();
                let value =
                    if gone { KeyValue { key: record.key, ..Default::default() } } else { pair(record) };
                Ok(Some((revision(at, gone), value.encode_to_vec().into())))
            };
            kept().transpose()
        })))
    }
}

impl State {
    /// Imports a pair from one of etcd's tables into a new state. The pairs of each table must arrive in key order.
    ///
    /// # Errors
    /// Fails if the pair is malformed or the storage fails.
    pub fn take(&mut self, table: &str, key: Bytes, value: Bytes) -> io::Result<()> {
        match (table, &key[..]) {
            ("key", _) => self.take_write(key, &value)?,
            ("lease", _) => {
                let StoredLease { id, ttl, remaining_ttl } =
                    StoredLease::decode(value).map_err(|_| damaged("lease"))?;
                self.set_lease(LeaseRecord { id, ttl, remaining: remaining_ttl });
            }
            ("meta", b"finishedCompactRev" | b"scheduledCompactRev") => {
                // The newest writes may have been deletions, which compaction leaves out.
                self.view.compacted = self.view.compacted.max(number(&value)? as i64);
                self.view.revision = self.view.revision.max(self.view.compacted);
            }
            ("auth", b"authEnabled") => {
                self.set_auth(Auth { enabled: value.first() == Some(&1), ..self.view.auth });
            }
            ("auth", b"authRevision") => self.set_auth(Auth { revision: number(&value)?, ..self.view.auth }),
            ("authUsers", name) => self.set(layout::table(USER, &[name]), value),
            ("authRoles", name) => self.set(layout::table(ROLE, &[name]), value),
            (V2, _) => {
                if key.first() == Some(&RECORD) {
                    let record = Record::decode(layout::parse_stamp(&key)?, &value)?;
                    self.view.live += record.weight();
                    self.view.revision = self.view.revision.max(record.generation.at.main);
                }
                self.set(key, value);
            }
            _ => {}
        }
        Ok(())
    }

    fn take_write(&mut self, mut key: Bytes, value: &Bytes) -> io::Result<()> {
        let gone = key.get(17) == Some(&TOMBSTONE);
        if key.len() != 17 + usize::from(gone) {
            return Err(damaged("revision"));
        }
        let main = key.get_i64();
        key.advance(1);
        let sub = u32::try_from(key.get_i64()).map_err(|_| damaged("revision"))?;
        let written = KeyValue::decode(value.clone()).map_err(|_| damaged("pair"))?;
        let before = self.view.current(Space::V3, &written.key)?;
        self.next = At { main, sub };
        if written.key.is_empty() {
            // How `etcdutl snapshot restore --bump-revision` raises the revision.
        } else if !gone {
            let KeyValue { key, value, create_revision: created, version, lease, .. } = written;
            let generation = Generation { at: self.next, created, version, lease };
            self.write_generation(Space::V3, key, value, generation, before);
        } else if let Some(before) = before {
            self.delete(Space::V3, written.key, before);
        }
        self.view.revision = self.view.revision.max(main);
        // No client watches yet.
        self.take_changes();
        Ok(())
    }
}

/// Encodes a revision in the format of etcd's database keys.
fn revision(at: At, gone: bool) -> Bytes {
    let mut out = BytesMut::with_capacity(18);
    out.put_i64(at.main);
    out.put_u8(b'_');
    out.put_i64(at.sub.into());
    if gone {
        out.put_u8(TOMBSTONE);
    }
    out.freeze()
}

fn number(value: &Bytes) -> io::Result<u64> {
    value.clone().try_get_u64().map_err(|_| damaged("number"))
}

/// Returns whether a stored pair belongs to the tree of v2.
fn is_v2(key: &Bytes, value: &Bytes) -> bool {
    let space = Some(&(Space::V2 as u8));
    match key.first() {
        Some(&META) => key[1..].starts_with(crate::v2::EXPIRY.as_bytes()),
        Some(&(CURRENT | OLD)) => key.get(1) == space,
        Some(&(RECORD | OBSOLETE)) => value.first() == space,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use kv_api::{
        etcdserverpb::{CompactionRequest, DeleteRangeRequest, LeaseGrantRequest, PutRequest, RangeRequest},
        internal::{Op, V2Request, op::Op as Kind},
    };

    use super::*;
    use crate::Memory;

    #[test]
    fn a_state_comes_back_from_etcds_tables() {
        let open = || State::open(Arc::new(Memory::default())).expect("empty");
        let mut state = open();
        let put = |key: &'static str, value: &'static str, lease| {
            Kind::Put(PutRequest { key: key.into(), value: value.into(), lease, ..Default::default() })
        };
        let ops = [
            Kind::LeaseGrant(LeaseGrantRequest { id: 5, ttl: 60 }),
            put("a", "1", 0),
            put("a", "2", 5),
            put("b", "1", 0),
            Kind::V2(V2Request { path: "/x/y".into(), value: "v".into(), ..Default::default() }),
            Kind::DeleteRange(DeleteRangeRequest { key: "b".into(), ..Default::default() }),
            Kind::Compact(CompactionRequest { revision: 4, physical: true }),
            put("b", "2", 0),
            put("a", "3", 5),
        ];
        for op in ops {
            state.apply(Op { op: Some(op) }, 0).expect("memory");
        }
        let mut again = open();
        for table in TABLES {
            for entry in state.view().table(table).expect("memory") {
                let (key, value) = entry.expect("memory");
                again.take(table, key, value).expect("own tables");
            }
        }
        let old = state.view();
        let new = again.view();
        assert_eq!((new.revision(), new.compacted()), (old.revision(), old.compacted()));
        for revision in 4..=old.revision() {
            let all = RangeRequest { key: "a".into(), range_end: "z".into(), revision, ..Default::default() };
            assert_eq!(new.range(&all).expect("kept"), old.range(&all).expect("kept"), "{revision}");
        }
        assert_eq!(new.lease_keys(5).expect("memory"), ["a"]);
        let tree = |view: &View| crate::v2::get(view, "/", true, 0).map_err(|_| "a tree");
        assert_eq!(tree(new), tree(old));
        assert!(tree(new).is_ok_and(|tree| tree.contains("/x/y")));
        let changes = |view: &View| view.changes(5, 99).expect("kept").0.len();
        assert_eq!(changes(new), changes(old));
    }

    #[test]
    fn revisions_never_go_back_behind_a_compaction() {
        let open = || State::open(Arc::new(Memory::default())).expect("empty");
        let mut state = open();
        let put = || Kind::Put(PutRequest { key: "a".into(), ..Default::default() });
        let delete = || Kind::DeleteRange(DeleteRangeRequest { key: "a".into(), ..Default::default() });
        let compact = Kind::Compact(CompactionRequest { revision: 5, physical: true });
        for op in [put(), delete(), put(), delete(), compact] {
            state.apply(Op { op: Some(op) }, 0).expect("memory");
        }
        assert_eq!((state.view().revision(), state.view().compacted()), (5, 5));
        let mut again = open();
        for table in TABLES {
            for entry in state.view().table(table).expect("memory") {
                let (key, value) = entry.expect("memory");
                again.take(table, key, value).expect("own tables");
            }
        }
        assert_eq!((again.view().revision(), again.view().compacted()), (5, 5));
        again.apply(Op { op: Some(put()) }, 0).expect("memory");
        assert_eq!(again.view().revision(), 6, "and go on after it");
    }

    #[test]
    fn a_compaction_that_etcd_had_only_scheduled_counts() {
        let mut state = State::open(Arc::new(Memory::default())).expect("empty");
        for (name, main) in [("finishedCompactRev", 3), ("scheduledCompactRev", 7)] {
            state.take("meta", name.into(), revision(At { main, sub: 0 }, false)).expect("a revision");
        }
        assert_eq!((state.view().revision(), state.view().compacted()), (7, 7));
    }
}
