//! Loads a snapshot into memory, changes its keys, and encodes it again. Leases, users and the v2 tree stay as they are.

use std::{fs::File, io, sync::Arc};

use bytes::Bytes;
use kv_api::{
    etcdserverpb::{DeleteRangeRequest, PutRequest, RangeRequest},
    internal::{Op, op, reply::Reply},
    mvccpb::KeyValue,
    prefix_end,
};
use kv_core::{Memory, State, TABLES};

const AUTH_TABLE: &str = "auth";
const AUTH_ENABLED: &[u8] = b"authEnabled";

/// The contents of a snapshot file.
pub struct Snapshot {
    state: State,
    /// The stored value that says whether clients must authenticate. It is withheld from `state` until the snapshot is
    /// encoded, because edits are made by no user.
    auth_enabled: Option<Bytes>,
}

impl Snapshot {
    /// Creates the snapshot of a store that was never written to.
    ///
    /// # Errors
    /// Fails only if the in-memory state cannot be opened.
    pub fn empty() -> io::Result<Self> {
        Ok(Self { state: State::open(Arc::new(Memory::default()))?, auth_enabled: None })
    }

    /// Loads a snapshot. The caller has verified its checksum.
    ///
    /// # Errors
    /// Fails if the file cannot be read or is not a snapshot.
    pub fn open(file: File) -> io::Result<Self> {
        let reader = kv_bolt::Reader::open(file)?;
        let mut snapshot = Self::empty()?;
        for table in TABLES {
            reader.each(table, &mut |key, value| {
                if table == AUTH_TABLE && key == AUTH_ENABLED {
                    snapshot.auth_enabled = Some(value);
                    return Ok(());
                }
                snapshot.state.take(table, key, value)
            })?;
        }
        Ok(snapshot)
    }

    /// Returns the revision at which a store begins when it is restored from this snapshot.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.state.view().revision()
    }

    /// Returns the pairs whose keys begin with `prefix`, in key order.
    ///
    /// # Errors
    /// Fails if the snapshot's records are damaged.
    pub fn get_prefix(&self, prefix: &str) -> io::Result<Vec<KeyValue>> {
        let key = Bytes::from(prefix.to_owned());
        let request = RangeRequest { range_end: prefix_end(&key), key, ..Default::default() };
        Ok(self.state.view().range(&request).map_err(io::Error::other)?.kvs)
    }

    /// Sets a key, without a lease.
    ///
    /// # Errors
    /// Fails if the snapshot's records are damaged.
    pub fn put(&mut self, key: String, value: String) -> io::Result<()> {
        self.put_bytes(key.into(), value.into())
    }

    /// Sets a key to a value that need not be text, without a lease.
    ///
    /// # Errors
    /// Fails if the snapshot's records are damaged.
    pub fn put_bytes(&mut self, key: Bytes, value: Bytes) -> io::Result<()> {
        self.apply(op::Op::Put(PutRequest { key, value, ..Default::default() }))
    }

    /// Deletes a key, if it exists.
    ///
    /// # Errors
    /// Fails if the snapshot's records are damaged.
    pub fn delete(&mut self, key: String) -> io::Result<()> {
        self.apply(op::Op::DeleteRange(DeleteRangeRequest { key: key.into(), ..Default::default() }))
    }

    /// Replaces the keys below `prefix` with those of `other`. Keys that have a lease are left out, as if it had
    /// expired, because this snapshot does not know the leases of `other`.
    ///
    /// # Errors
    /// Fails if the records of either snapshot are damaged.
    pub fn copy_prefix(&mut self, other: &Self, prefix: &str) -> io::Result<()> {
        let key = Bytes::from(prefix.to_owned());
        let range = DeleteRangeRequest { range_end: prefix_end(&key), key, ..Default::default() };
        self.apply(op::Op::DeleteRange(range))?;
        for KeyValue { key, value, .. } in
            other.get_prefix(prefix)?.into_iter().filter(|pair| pair.lease == 0)
        {
            self.apply(op::Op::Put(PutRequest { key, value, ..Default::default() }))?;
        }
        Ok(())
    }

    /// Raises the revision to `revision` and drops all history, so that every watcher reads its keys again. Does
    /// nothing if the revision is that high already.
    pub fn raise_revision(&mut self, revision: i64) {
        self.state.bump_revision(revision - self.revision());
    }

    /// Returns the snapshot as a file's contents.
    ///
    /// # Errors
    /// Fails if the snapshot's records are damaged.
    pub fn encode(mut self) -> io::Result<Vec<u8>> {
        if let Some(value) = self.auth_enabled {
            self.state.take(AUTH_TABLE, AUTH_ENABLED.into(), value)?;
        }
        let mut file = Vec::new();
        crate::write(self.state.view(), &[], |piece, _| {
            file.extend_from_slice(&piece);
            Ok(())
        })?;
        Ok(file)
    }

    fn apply(&mut self, op: op::Op) -> io::Result<()> {
        let reply = self.state.apply(Op { op: Some(op) }, 0)?;
        // No client watches.
        self.state.take_changes();
        match reply.reply {
            Some(Reply::Error(kind)) => Err(io::Error::other(format!("the change was refused: {kind}"))),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    fn reopen(snapshot: Snapshot) -> Snapshot {
        let bytes = snapshot.encode().unwrap();
        assert!(crate::is_intact(&bytes) && !crate::is_intact(&bytes[1..]));
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(&bytes).unwrap();
        Snapshot::open(file).unwrap()
    }

    #[test]
    fn edits_and_the_raised_revision_survive_encoding() {
        let mut snapshot = Snapshot::empty().unwrap();
        for key in ["a/gone", "a/kept", "b"] {
            snapshot.put(key.into(), "old".into()).unwrap();
        }
        let mut snapshot = reopen(snapshot);
        snapshot.delete("a/gone".into()).unwrap();
        snapshot.put("a/new".into(), "new".into()).unwrap();
        snapshot.raise_revision(1_000);
        let snapshot = reopen(snapshot);
        let pairs = snapshot.get_prefix("a/").unwrap();
        let pairs: Vec<_> = pairs.iter().map(|pair| (&pair.key[..], &pair.value[..])).collect();
        assert_eq!(pairs, [(&b"a/kept"[..], &b"old"[..]), (b"a/new", b"new")]);
        assert_eq!((snapshot.revision(), snapshot.state.view().compacted()), (1_000, 1_000));
    }

    #[test]
    fn a_store_that_requires_authentication_is_edited_and_still_requires_it() {
        let enabled = Some(Bytes::from_static(&[1]));
        let mut snapshot = reopen(Snapshot { auth_enabled: enabled.clone(), ..Snapshot::empty().unwrap() });
        snapshot.put("key".into(), "value".into()).unwrap();
        assert_eq!(reopen(snapshot).auth_enabled, enabled);
    }
}
