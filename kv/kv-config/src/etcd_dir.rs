//! Recognises data directories that `etcdctl snapshot restore` or `etcdutl` created and that etcd has not yet used.
//!
//! In such a directory, the database is the snapshot without its checksum, and the log only adds the initial members. A
//! directory in which etcd has run is deliberately not recognised, because its log may hold acknowledged writes that
//! its database lacks.

use std::{
    fs::{self, File},
    io::{self, Read as _},
    path::{Path, PathBuf},
};

use kv_api::restored::Restored;
use kv_offline::seed::{self, OF_ETCDCTL as RENAMED};
use prost::Message;

const FIRST_SEGMENT: &str = "0000000000000000-0000000000000000.wal";
/// An upper bound on the size of a log that only adds the initial members.
const MAX_LOG_BYTES: u64 = 1 << 20;

// Kinds of records.
const METADATA: i64 = 1;
const ENTRY: i64 = 2;
/// The kind of entry that changes the membership.
const CONF_CHANGE: i32 = 1;

/// Returns the cluster that the directory was restored for.
pub(crate) fn cluster(data_dir: &Path) -> Option<Restored> {
    ["member", RENAMED]
        .iter()
        .filter(|name| seed::counts(data_dir, name))
        .find_map(|name| read(&data_dir.join(name)))
}

/// Returns the path of the restored database after [`make_room`] has renamed its directory.
pub fn database(data_dir: &Path) -> PathBuf {
    data_dir.join(RENAMED).join("snap/db")
}

/// Moves etcd's `member` directory out of the way by renaming it, if a restore created that directory.
pub fn make_room(data_dir: &Path) -> io::Result<()> {
    let member = data_dir.join("member");
    if read(&member).is_none() {
        return Ok(());
    }
    let renamed = data_dir.join(RENAMED);
    // Remove the directory that an earlier restore left, if the member from that restore is gone.
    if renamed.exists() && !seed::counts(data_dir, RENAMED) {
        fs::remove_dir_all(&renamed)?;
    }
    fs::rename(member, renamed)?;
    tracing::info!("importing a restored snapshot; etcd's files are kept in `{RENAMED}`");
    File::open(data_dir)?.sync_all()
}

fn read(member_dir: &Path) -> Option<Restored> {
    // A running etcd holds this lock.
    File::open(member_dir.join("snap/db")).ok()?.try_lock_shared().ok()?;
    let mut log = Vec::new();
    let segment = File::open(member_dir.join("wal").join(FIRST_SEGMENT)).ok()?;
    segment.take(MAX_LOG_BYTES).read_to_end(&mut log).ok()?;
    let mut metadata = None;
    let mut members = Vec::new();
    for record in records(&log)? {
        match record.kind {
            METADATA => metadata = Metadata::decode(&record.data[..]).ok(),
            ENTRY => members.push(initial_member(&record.data)?),
            _ => {}
        }
    }
    // A restore ends with a Raft snapshot of these entries; a new etcd that never had a leader has none.
    fs::metadata(member_dir.join(format!("snap/{:016x}-{:016x}.snap", 1, members.len()))).ok()?;
    let Metadata { member_id, cluster_id } = metadata?;
    let peer_urls = members.iter().find(|member| member.id == member_id)?.peer_urls.join(",");
    let pairs = members.iter().flat_map(|it| it.peer_urls.iter().map(|url| format!("{}={url}", it.name)));
    // The token is not stored, but the cluster's id is derived from it.
    Some(Restored {
        cluster: pairs.collect::<Vec<_>>().join(","),
        token: format!("{cluster_id:x}"),
        peer_urls,
    })
}

/// Splits etcd's log into records. Each record has a 56-bit length prefix and is padded to eight bytes. A length of
/// zero ends the log.
fn records(mut log: &[u8]) -> Option<Vec<Record>> {
    let mut records = Vec::new();
    loop {
        let (header, rest) = log.split_first_chunk()?;
        let length = usize::try_from(u64::from_le_bytes(*header) & (u64::MAX >> 8)).ok()?;
        if length == 0 {
            return Some(records);
        }
        records.push(Record::decode(rest.get(..length)?).ok()?);
        log = rest.get(length.next_multiple_of(8)..)?;
    }
}

/// Decodes the initial member that a log entry adds. Only bootstrap entries, which have term 1, add initial members.
/// Returns `None` for any other entry, including all entries that a leader wrote.
fn initial_member(entry: &[u8]) -> Option<Member> {
    let entry = Entry::decode(entry).ok().filter(|entry| entry.kind == CONF_CHANGE && entry.term == 1)?;
    serde_json::from_slice(&ConfChange::decode(&entry.data[..]).ok()?.member).ok()
}

#[derive(Message)]
struct Record {
    #[prost(int64, tag = "1")]
    kind: i64,
    #[prost(bytes = "vec", tag = "3")]
    data: Vec<u8>,
}

#[derive(Message)]
struct Metadata {
    #[prost(uint64, tag = "1")]
    member_id: u64,
    #[prost(uint64, tag = "2")]
    cluster_id: u64,
}

#[derive(Message)]
struct Entry {
    #[prost(int32, tag = "1")]
    kind: i32,
    #[prost(uint64, tag = "2")]
    term: u64,
    #[prost(bytes = "vec", tag = "4")]
    data: Vec<u8>,
}

#[derive(Message)]
struct ConfChange {
    #[prost(bytes = "vec", tag = "4")]
    member: Vec<u8>,
}

#[derive(serde::Deserialize)]
struct Member {
    id: u64,
    name: String,
    #[serde(rename = "peerURLs")]
    peer_urls: Vec<String>,
}
