//! Runs thousands of watchers of one key on three members. Watchers either have a stream each, like separate programs,
//! or share one stream, as in a Go client. They resume from an old revision, then receive one put and a burst. Every
//! watcher must get every version once and in order.

use std::path::Path;

use kv_client::{
    Client,
    pb::{WatchCreateRequest, WatchRequest, watch_client::WatchClient, watch_request::RequestUnion},
};
use serde_json::{Value, json};
use tokio::{sync::watch, task::JoinSet};
use tokio_stream::StreamExt as _;

use crate::{
    AnyError,
    compare::{client, ready},
    load::put_each,
    scale::{Steps, TIMEOUT},
    servers::Servers,
};

const CONNECTIONS: usize = 48;
/// How many times the watched key is written before the watchers start, so that they must read these versions from
/// history. Writes to other keys are interleaved with these writes.
const MISSED: usize = 10;
const BETWEEN: usize = 200;
const BURST: usize = 200;

pub(crate) async fn run(program: &str, count: usize, dir: &Path) -> Result<Value, AnyError> {
    let servers = Servers::start(program, 3, dir)?;
    ready(&servers).await?;
    let endpoints = servers.endpoints();
    let writer = client(&endpoints, TIMEOUT)?;
    let mut steps = Steps::default();
    let term = writer.status().await?.raft_term;
    let connection = |at: usize| client(std::slice::from_ref(&endpoints[at % endpoints.len()]), TIMEOUT);
    let connections = (0..CONNECTIONS).map(connection).collect::<Result<Vec<_>, _>>()?;
    for (key, streams) in [("own streams", count), ("one stream", 1)] {
        let first = writer.put(key, "").await?;
        for _ in 1..MISSED {
            put_each(&writer, 0..BETWEEN).await?;
            writer.put(key, "").await?;
        }
        let mut watchers = Watchers { count, streams: JoinSet::new(), events: watch::Sender::new(0) };
        for connection in connections.iter().cycle().take(streams) {
            let request = WatchCreateRequest { key: key.into(), start_revision: first, ..Default::default() };
            watchers.streams.spawn(follow(
                connection.clone(),
                request,
                count / streams,
                watchers.events.clone(),
            ));
        }
        steps.run(&format!("{key}, resume"), &servers, &writer, watchers.have(MISSED)).await?;
        let mut versions = MISSED;
        for (name, puts) in [("one put", 1), ("burst", BURST)] {
            versions += puts;
            let delivered = async {
                put_at_once(&writer, key, puts).await?;
                watchers.have(versions).await
            };
            steps.run(&format!("{key}, {name}"), &servers, &writer, delivered).await?;
        }
    }
    steps.add("cluster", json!({"watchers": count, "elections": writer.status().await?.raft_term - term}));
    Ok(steps.into_json())
}

async fn put_at_once(client: &Client, key: &'static str, puts: usize) -> Result<(), kv_client::Error> {
    let put = |_| {
        let client = client.clone();
        async move { client.put(key, vec![b'v'; 256]).await.map(drop) }
    };
    (0..puts).map(put).collect::<JoinSet<_>>().join_all().await.into_iter().collect()
}

struct Watchers {
    count: usize,
    streams: JoinSet<Result<(), AnyError>>,
    /// The total number of events that the watchers have received.
    events: watch::Sender<usize>,
}

impl Watchers {
    async fn have(&mut self, versions: usize) -> Result<(), AnyError> {
        let mut events = self.events.subscribe();
        let all = self.count * versions;
        tokio::select! {
            _ = events.wait_for(|events| *events >= all) => Ok(()),
            Some(ended) = self.streams.join_next() => Err(ended?.err().unwrap_or_else(|| "a stream ended".into())),
        }
    }
}

/// Creates the given number of watches on one stream, and checks and counts their events.
async fn follow(
    client: Client,
    request: WatchCreateRequest,
    watches: usize,
    events: watch::Sender<usize>,
) -> Result<(), AnyError> {
    let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(request)) };
    let requests = tokio_stream::iter(vec![create; watches]).chain(tokio_stream::pending());
    let mut responses = WatchClient::new(client.channel()).watch(requests).await?.into_inner();
    let mut versions = vec![0; watches];
    while let Some(response) = responses.message().await? {
        let seen = if response.canceled { None } else { versions.get_mut(response.watch_id as usize) };
        let seen = seen.ok_or_else(|| format!("a watch was canceled: {}", response.cancel_reason))?;
        for pair in response.events.iter().filter_map(|event| event.kv.as_ref()) {
            *seen += 1;
            if pair.version != *seen {
                return Err(format!("a watcher got version {} instead of {seen}", pair.version).into());
            }
        }
        events.send_modify(|events| *events += response.events.len());
    }
    Ok(())
}
