//! Benchmarks a store that holds gigabytes. One member is filled, killed, backed up and defragmented, and then a second
//! member catches up with it. The disk needs room for three times the data.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use kv_client::{
    Client,
    pb::{self, cluster_client::ClusterClient, maintenance_client::MaintenanceClient},
};
use serde_json::{Value, json};

use crate::{
    AnyError,
    compare::{client, ready},
    load::fill,
    scale::{Steps, TIMEOUT},
    servers::Servers,
};

/// The size of a value that, with its key, fills one page in either store.
const VALUE: usize = 3900;
const WRITERS: usize = 8;

pub(crate) async fn run(program: &str, gigabytes: f64, dir: &Path) -> Result<Value, AnyError> {
    let mut servers = Servers::start(program, 1, dir)?;
    ready(&servers).await?;
    let first = client(&servers.endpoints(), Duration::from_secs(60))?;
    let mut steps = Steps::default();
    let keys = (gigabytes * 1e9) as usize / VALUE;
    let filled = async { Ok(fill(std::slice::from_ref(&first), WRITERS, keys, VALUE).await.map(drop)?) };
    steps.run("fill", &servers, &first, filled).await?;

    servers.kill(0);
    let started = Instant::now();
    let patient = client(&servers.endpoints(), TIMEOUT)?;
    servers.boot(0)?;
    patient.get("ready?").await?;
    steps.add("restart after a kill", json!({"ms": started.elapsed().as_millis() as u64}));
    check_keys(&patient, keys).await?;

    steps.run("backup", &servers, &patient, back_up(&patient, keys * VALUE)).await?;
    let mut maintenance = MaintenanceClient::new(patient.channel());
    let defragmented = async { Ok(maintenance.defragment(pb::DefragmentRequest {}).await.map(drop)?) };
    steps.run("defragment", &servers, &patient, defragmented).await?;

    let request = pb::MemberAddRequest { peer_ur_ls: vec![servers.add()], is_learner: true };
    ClusterClient::new(patient.channel()).member_add(request).await?;
    servers.boot(1)?;
    let second = client(&servers.endpoints()[1..], Duration::from_secs(1))?;
    steps.run("a new member catches up", &servers, &patient, catch_up(&patient, &second)).await?;
    check_keys(&client(&servers.endpoints()[1..], TIMEOUT)?, keys).await?;
    steps.add("store", json!({"keys": keys, "bytes_in_use": patient.status().await?.db_size_in_use}));
    Ok(steps.into_json())
}

/// Reads a snapshot to its end, and discards it.
async fn back_up(client: &Client, least_bytes: usize) -> Result<(), AnyError> {
    let snapshot = MaintenanceClient::new(client.channel()).snapshot(pb::SnapshotRequest {}).await?;
    let mut blobs = snapshot.into_inner();
    let mut bytes = 0;
    while let Some(response) = blobs.message().await? {
        bytes += response.blob.len();
    }
    if bytes < least_bytes { Err(format!("the snapshot has only {bytes} bytes").into()) } else { Ok(()) }
}

/// Waits until the follower has caught up with the leader's state at the time of the call.
async fn catch_up(leader: &Client, follower: &Client) -> Result<(), AnyError> {
    let revision = |status: pb::StatusResponse| status.header.unwrap_or_default().revision;
    loop {
        let target = revision(leader.status().await?);
        tokio::time::sleep(Duration::from_millis(100)).await;
        if follower.status().await.is_ok_and(|status| revision(status) >= target) {
            return Ok(());
        }
    }
}

async fn check_keys(member: &Client, expected: usize) -> Result<(), AnyError> {
    let key = "fill/".into();
    let range_end = "fill0".into();
    let all = pb::RangeRequest { key, range_end, count_only: true, serializable: true, ..Default::default() };
    match member.range(all).await?.count as usize {
        count if count == expected => Ok(()),
        count => Err(format!("a member has {count} of {expected} keys").into()),
    }
}
