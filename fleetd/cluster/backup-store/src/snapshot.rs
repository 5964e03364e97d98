//! Saves a snapshot of the data of one store member. This works without a quorum.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use kv_api::etcdserverpb::SnapshotRequest;
use kv_api::etcdserverpb::maintenance_client::MaintenanceClient;
use kv_client::Client;
use tokio::fs::File;
use tokio::io::AsyncWriteExt as _;
use tokio::time::timeout;

/// The extension that is added to a file's name until it is complete.
pub(crate) const PART: &str = "part";
/// The timeout for each chunk of a snapshot. The member copies its whole store before it sends the first chunk.
const PIECE_TIMEOUT: Duration = Duration::from_secs(600);
const MAX_PIECE: usize = 64 << 20;

/// Atomically replaces `path` with a snapshot. `reserve` is called with the size before anything is written, and may
/// fail.
pub async fn save(client: &Client, path: &Path, reserve: impl FnOnce(u64) -> Result<()>) -> Result<()> {
    let part = path.with_added_extension(PART);
    let failed = || format!("could not write {}", part.display());
    let mut file = File::options()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(&part)
        .await
        .with_context(failed)?;
    let saved = async {
        write(client, &mut file, reserve).await?;
        file.sync_all().await.with_context(failed)?;
        std::fs::rename(&part, path).with_context(|| format!("could not write {}", path.display()))
    };
    // The first error is the one to report.
    saved.await.inspect_err(|_| drop(std::fs::remove_file(&part)))
}

pub(crate) async fn write(
    client: &Client,
    file: &mut File,
    reserve: impl FnOnce(u64) -> Result<()>,
) -> Result<()> {
    let stalled = || format!("the store sent no data for {} s", PIECE_TIMEOUT.as_secs());
    let refused = "the store does not give its data";
    let unwritten = "could not write the snapshot";
    // Use the gRPC client directly, because the methods of `Client` require a member that has a leader.
    let mut member = MaintenanceClient::new(client.channel()).max_decoding_message_size(MAX_PIECE);
    let response = timeout(PIECE_TIMEOUT, member.snapshot(SnapshotRequest {})).await.with_context(stalled)?;
    let mut pieces = response.context(refused)?.into_inner();
    let mut reserve = Some(reserve);
    let mut left = None;
    while let Some(piece) =
        timeout(PIECE_TIMEOUT, pieces.message()).await.with_context(stalled)?.context(refused)?
    {
        if let Some(reserve) = reserve.take() {
            reserve(piece.remaining_bytes.saturating_add(piece.blob.len() as u64))?;
        }
        file.write_all(&piece.blob).await.context(unwritten)?;
        left = Some(piece.remaining_bytes);
    }
    ensure!(left == Some(0), "the store broke off in the middle of its data");
    file.flush().await.context(unwritten)
}
