//! Saves what one member of a store holds. It needs no majority for that, and neither does its machine need a client.

use std::path::{Path, PathBuf};
use std::time::Duration;

use kv_api::etcdserverpb::SnapshotRequest;
use kv_api::etcdserverpb::maintenance_client::MaintenanceClient;
use kv_client::{Client, Config};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_control::tasks;
use machine_core::ports::KV_PORT;
use machine_types::MachineName;
use tokio::io::AsyncWriteExt;
use tokio::time::timeout;

use crate::cluster::endpoint;
use crate::kv;

/// For each piece. Before the first, the member copies its whole store.
const LIMIT: Duration = Duration::from_secs(600);
const CALL_TIMEOUT: Duration = Duration::from_secs(20);
/// As large as any piece is.
const PIECE: usize = 64 << 20;

/// Writes a snapshot of the member on `machine` to `file`, which is the old one or the new one, never half of it.
pub fn save(context: &Context, cluster: &MachineName, machine: &Machine, file: &Path) -> Result<(), Failure> {
    let name = &machine.record.name;
    let failed = |error: &dyn std::error::Error| {
        Failure::because(format!("the kv of `{name}` does not give its data"), error)
    };
    let part = PathBuf::from(format!("{}.part", file.display()));
    let write =
        |error: std::io::Error| Failure::because(format!("could not write {}", part.display()), &error);
    let stalled = |_| Failure::new(format!("the kv of `{name}` sent no data for {} s", LIMIT.as_secs()));
    let copy = async {
        let client = client(context, cluster, machine)?;
        // Not by a call of the client's own: those want a member that has a leader.
        let mut member = MaintenanceClient::new(client.channel()).max_decoding_message_size(PIECE);
        let answer = timeout(LIMIT, member.snapshot(SnapshotRequest {})).await.map_err(stalled)?;
        let answer = answer.map_err(|status| failed(&status))?;
        let mut pieces = answer.into_inner();
        let mut left = None;
        let mut out = tokio::fs::OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&part)
            .await
            .map_err(write)?;
        while let Some(piece) =
            timeout(LIMIT, pieces.message()).await.map_err(stalled)?.map_err(|status| failed(&status))?
        {
            out.write_all(&piece.blob).await.map_err(write)?;
            left = Some(piece.remaining_bytes);
        }
        if left != Some(0) {
            return Err(Failure::new(format!("the kv of `{name}` broke off in the middle of its data")));
        }
        out.sync_all().await.map_err(write)
    };
    let runtime = tasks::runtime()?;
    runtime
        .block_on(copy)
        .and_then(|()| std::fs::rename(&part, file).map_err(write))
        .inspect_err(|_| drop(std::fs::remove_file(&part)))
}

/// A client of the member on `machine`. Call it inside a runtime.
pub(crate) fn client(context: &Context, cluster: &MachineName, machine: &Machine) -> Result<Client, Failure> {
    let unreached = format!("machine `{}` has no kv that is reached", machine.record.name);
    let at = endpoint(machine, KV_PORT).ok_or_else(|| Failure::new(unreached.clone()))?;
    let config = Config::new([format!("https://{at}")]).with_tls(kv::tls(&context.store.cluster(cluster))?);
    let config = Config { connect_timeout: CALL_TIMEOUT, request_timeout: CALL_TIMEOUT, ..config };
    Client::new(config).map_err(|error| Failure::because(unreached, &error))
}
