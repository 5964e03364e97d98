//! Imports the keys that `kvctl migrate` left in the data directory, before the member serves clients.
//!
//! The keys go through the log, so members cannot diverge, regardless of how many members the command was run on. A key
//! that was written after the command ran keeps its newer value. A hidden v2 key records the migration, so that a
//! member that starts late does not repeat it.

use std::{fs, io, time::Duration};

use futures_util::future::try_join_all;
use kv_api::{
    etcdserverpb::{Compare, RangeResponse, TxnRequest, compare::CompareResult},
    internal::{V2Request, op::Op},
    mvccpb::KeyValue,
};
use kv_member::{Core, callers::Credentials};
use prost::Message as _;
use tokio::time::{sleep, timeout};

const MARKERS: &str = "/_migrated";
const QUORUM_TIMEOUT: Duration = Duration::from_secs(600);
const CONCURRENT_WRITES: usize = 256;

pub(crate) async fn apply(core: &Core) -> io::Result<()> {
    let file = kv_offline::migration_file(&core.config.data_dir);
    let keys = match fs::read(&file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        bytes => RangeResponse::decode(bytes::Bytes::from(bytes?))?,
    };
    let revision = keys.header.unwrap_or_default().revision;
    tracing::info!(keys = keys.kvs.len(), "waiting for a quorum to store migrated keys");
    let quorum = async {
        while core.view(false).await.is_err() {
            sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(QUORUM_TIMEOUT, quorum).await?;
    if !kv_core::v2::descendants(&core.node.view(), MARKERS)?.iter().any(|marker| marker.modified > revision)
    {
        let root = Credentials::user("root");
        for pairs in keys.kvs.chunks(CONCURRENT_WRITES) {
            let writes = pairs.iter().map(|pair| core.propose_as(&root, put_unless_changed(pair, revision)));
            try_join_all(writes).await.map_err(io::Error::other)?;
        }
        let marker = V2Request { path: format!("{MARKERS}/done"), ..V2Request::default() };
        core.propose_as(&root, Op::V2(marker)).await.map_err(io::Error::other)?;
    }
    fs::remove_file(file)
}

fn put_unless_changed(pair: &KeyValue, revision: i64) -> Op {
    let unchanged = Compare {
        result: CompareResult::Less.into(),
        ..kv_client::compare::modified_at(pair.key.clone(), revision + 1)
    };
    let put = kv_client::op::put(pair.key.clone(), pair.value.clone());
    Op::Txn(TxnRequest { compare: vec![unchanged], success: vec![put], failure: Vec::new() })
}

/// Returns whether the native v2 tree holds any keys other than the migration markers.
pub(crate) fn has_v2_keys(view: &kv_core::View) -> io::Result<bool> {
    Ok(kv_core::v2::descendants(view, "/")?.iter().any(|node| !node.path.starts_with(MARKERS)))
}
