//! Runs the same loads alternately on kvd and etcd, with one member and with three. Results are medians of the rounds,
//! and ratios are kvd's result divided by etcd's.

use std::{
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use kv_client::{Client, Config};

use crate::{
    Load, LoadError, drive, floor,
    load::put_each,
    servers::{Servers, ServersError},
    table::Table,
};

const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(600);

/// What to compare, and for how long.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The path of the etcd program. The field keeps the name that it had in earlier releases.
    pub elder: String,
    pub ours: String,
    pub rounds: usize,
    pub secs: f64,
    /// The number of keys in the memory and restart test. 0 skips the test.
    pub keys: usize,
    pub dir: PathBuf,
}

/// An error that aborted the comparison.
#[derive(Debug, thiserror::Error)]
pub enum CompareError {
    #[error(transparent)]
    Servers(#[from] ServersError),
    #[error(transparent)]
    Load(#[from] LoadError),
    #[error(transparent)]
    Config(#[from] kv_client::ConfigError),
}

/// One measurement of both programs, and its target.
#[derive(Debug, Clone, PartialEq)]
pub struct Row {
    pub name: String,
    /// etcd's result. The field keeps the name that it had in earlier releases.
    pub elder: f64,
    pub ours: f64,
    pub aim: &'static str,
}

impl Row {
    /// Returns kvd's result divided by etcd's.
    #[must_use]
    pub fn ratio(&self) -> f64 {
        if self.elder == 0.0 { 0.0 } else { self.ours / self.elder }
    }
}

/// Runs the whole plan.
///
/// # Errors
/// Fails if a server does not start or serve.
pub async fn compare(plan: &Plan) -> Result<Vec<Row>, CompareError> {
    let mut table = Table::default();
    for nodes in [1, 3] {
        for round in 0..plan.rounds {
            for is_ours in [false, true] {
                let program = if is_ours { &plan.ours } else { &plan.elder };
                let dir = plan.dir.join(format!("{nodes}-{round}-{is_ours}"));
                loads(plan, program, nodes, is_ours, &dir, &mut table).await?;
                let _ = std::fs::remove_dir_all(&dir);
            }
        }
    }
    if plan.keys > 0 {
        for is_ours in [false, true] {
            let program = if is_ours { &plan.ours } else { &plan.elder };
            let dir = plan.dir.join(format!("keys-{is_ours}"));
            many_keys(plan, program, is_ours, &dir, &mut table).await?;
            catch_up(plan, program, is_ours, &dir.join("three"), &mut table).await?;
            let _ = std::fs::remove_dir_all(&dir);
        }
    }
    Ok(table.rows())
}

/// Runs only the write benchmarks, on clusters of three members. They measure puts by one client and by many, memory
/// use, and catch-up time.
pub(crate) async fn compare_writes(plan: &Plan) -> Result<Vec<Row>, CompareError> {
    let mut table = Table::default();
    let both = [(&plan.elder, false), (&plan.ours, true)];
    for (program, is_ours) in both.repeat(plan.rounds) {
        let servers = Servers::start(program, 3, &plan.dir)?;
        ready(&servers).await?;
        one_client(plan, &servers, &plan.dir, is_ours, &mut table).await?;
        many_clients(plan, &servers, is_ours, &mut table).await?;
        drop(servers);
        let _ = std::fs::remove_dir_all(&plan.dir);
    }
    if plan.keys == 0 {
        return Ok(table.rows());
    }
    for (program, is_ours) in both {
        catch_up(plan, program, is_ours, &plan.dir, &mut table).await?;
        let _ = std::fs::remove_dir_all(&plan.dir);
    }
    Ok(table.rows())
}

async fn one_client(
    plan: &Plan,
    servers: &Servers,
    dir: &Path,
    is_ours: bool,
    table: &mut Table,
) -> Result<(), CompareError> {
    let floor = floor::fdatasync(dir).map_err(|source| ServersError::Prepare { path: dir.into(), source })?;
    table.add("fdatasync, p50 ms", "", is_ours, floor.p50_ms);
    let endpoints = servers.endpoints();
    let before = servers.syncs().await;
    let figures = drive(&endpoints[..1], 1, Load::Put, 1, Duration::from_secs_f64(plan.secs)).await?;
    let syncs = servers.syncs().await - before;
    let mut add = |name: &str, aim, value| {
        table.add(&format!("{}n put, 1 client, {name}", endpoints.len()), aim, is_ours, value);
    };
    add("p50 ms", "<= 1.0 x", figures.p50_ms);
    add("times fdatasync", "", figures.p50_ms / floor.p50_ms);
    add("syncs per put", "", syncs as f64 / figures.done.max(1) as f64);
    Ok(())
}

async fn many_clients(
    plan: &Plan,
    servers: &Servers,
    is_ours: bool,
    table: &mut Table,
) -> Result<(), LoadError> {
    let endpoints = servers.endpoints();
    let secs = Duration::from_secs_f64(plan.secs);
    let nodes = endpoints.len();
    for clients in [256, 1000] {
        let started = Instant::now();
        let before = servers.cpu_time();
        let figures = drive(&endpoints, 16, Load::Put, clients, secs).await?;
        let cores = servers.cpu_time().saturating_sub(before).as_secs_f64() / started.elapsed().as_secs_f64();
        let mut add = |name: &str, aim, value| {
            table.add(&format!("{nodes}n put, {clients} clients, {name}"), aim, is_ours, value);
        };
        add("/s", if nodes == 3 { ">= 2 x" } else { "" }, figures.per_second);
        add("p99 ms", "", figures.p99_ms);
        add("CPU µs per put", "", cores * 1e6 / figures.per_second.max(1.0));
    }
    Ok(())
}

async fn loads(
    plan: &Plan,
    program: &str,
    nodes: usize,
    is_ours: bool,
    dir: &Path,
    table: &mut Table,
) -> Result<(), CompareError> {
    let mut servers = Servers::start(program, nodes, dir)?;
    ready(&servers).await?;
    tokio::time::sleep(Duration::from_secs(2)).await;
    let mut add = |name: &str, aim: &'static str, value: f64| {
        table.add(&format!("{nodes}n {name}"), aim, is_ours, value);
    };
    let (resident, own) = servers.memory();
    add("idle memory, resident, MiB", "<= 20 MiB", resident);
    add("idle memory, own share, MiB", "", own);
    let endpoints = servers.endpoints();
    let secs = Duration::from_secs_f64(plan.secs);
    one_client(plan, &servers, dir, is_ours, table).await?;
    many_clients(plan, &servers, is_ours, table).await?;
    let mut add = |name: &str, aim, value| table.add(&format!("{nodes}n {name}"), aim, is_ours, value);
    let figures = drive(&endpoints, 16, Load::Get { serializable: false }, 64, secs).await?;
    add("get, 64 clients, /s", if nodes == 3 { ">= 1.5 x" } else { "" }, figures.per_second);
    let figures = drive(&endpoints, 64, Load::KeepAlive, 64, secs).await?;
    add("keep-alive, 64 leases, /s", ">= 1.5 x", figures.per_second);
    let figures = drive(&endpoints, 16, Load::Watch, 1000, secs).await?;
    add("1000 watchers, last one p99 ms", "<= 0.7 x", figures.p99_ms);
    let quiet = drive(&endpoints, 16, Load::Put, 64, secs).await?;
    let busy = while_compacting(&endpoints, secs).await?;
    add("put p99 during compaction to idle", "<= 2", busy / quiet.p99_ms.max(0.001));
    if nodes == 3 {
        add("leader killed, gap ms", "<= 1.0 x", leader_gap(&mut servers).await?);
    }
    Ok(())
}

pub(crate) async fn ready(servers: &Servers) -> Result<Duration, CompareError> {
    let started = Instant::now();
    for endpoint in servers.endpoints() {
        let client = client(&[endpoint], Duration::from_secs(30))?;
        while client.get("ready?").await.is_err() {
            if started.elapsed() > Duration::from_secs(60) {
                break;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
    Ok(started.elapsed())
}

pub(crate) fn client(endpoints: &[String], limit: Duration) -> Result<Client, CompareError> {
    let mut config = Config::new(endpoints.iter().cloned());
    config.request_timeout = limit;
    Ok(Client::new(config)?)
}

/// Measures the p99 latency of puts while all earlier history is being compacted.
async fn while_compacting(endpoints: &[String], secs: Duration) -> Result<f64, CompareError> {
    let compacting = client(endpoints, Duration::from_secs(60))?;
    let revision = compacting.put("compact", "now").await.map_err(LoadError::from)?;
    let task = tokio::spawn(async move {
        tokio::time::sleep(Duration::from_millis(700)).await;
        compacting.compact(revision, false).await
    });
    let figures = drive(endpoints, 16, Load::Put, 64, secs).await?;
    let _ = task.await;
    Ok(figures.p99_ms)
}

/// Measures how long writes fail after the leader is killed.
async fn leader_gap(servers: &mut Servers) -> Result<f64, CompareError> {
    let endpoints = servers.endpoints();
    let mut leader = 0;
    for (at, endpoint) in endpoints.iter().enumerate() {
        let one = client(std::slice::from_ref(endpoint), Duration::from_secs(5))?;
        let mut maintenance = kv_client::pb::maintenance_client::MaintenanceClient::new(one.channel());
        if let Ok(status) = maintenance.status(kv_client::pb::StatusRequest {}).await {
            let status = status.into_inner();
            if status.leader == status.header.unwrap_or_default().member_id {
                leader = at;
            }
        }
    }
    let others: Vec<String> =
        endpoints.iter().enumerate().filter(|(at, _)| *at != leader).map(|(_, url)| url.clone()).collect();
    // Several writers make short attempts in parallel, so that the result does not measure the client's own timeout.
    let mut writers = Vec::new();
    for at in 0..6 {
        let url = others[at % others.len()].clone();
        writers.push(client(&[url], Duration::from_millis(200))?);
    }
    for (at, writer) in writers.iter().enumerate() {
        let _ = writer.put(format!("gap{at}"), "before").await;
    }
    servers.kill(leader);
    let killed = Instant::now();
    let mut running = tokio::task::JoinSet::new();
    for (at, writer) in writers.into_iter().enumerate() {
        running.spawn(async move {
            while killed.elapsed() < Duration::from_secs(20) {
                if writer.put(format!("gap{at}"), "after").await.is_ok() {
                    break;
                }
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        });
    }
    let _ = running.join_next().await;
    let gap = killed.elapsed().as_secs_f64() * 1000.0;
    running.shutdown().await;
    Ok(gap)
}

/// Measures memory use with many keys, and the time until a killed member serves again.
async fn many_keys(
    plan: &Plan,
    program: &str,
    is_ours: bool,
    dir: &Path,
    table: &mut Table,
) -> Result<(), CompareError> {
    let mut servers = Servers::start(program, 1, dir)?;
    ready(&servers).await?;
    let endpoints = servers.endpoints();
    let figures =
        drive(&endpoints, 16, Load::Fill { keys: plan.keys }, 32, Duration::from_secs(3600)).await?;
    let thousands = plan.keys / 1000;
    let mut add = |name: &str, aim, value| {
        table.add(&format!("{thousands} k keys, {name}"), aim, is_ours, value);
    };
    add("keys/s", "", figures.per_second * 100.0);
    tokio::time::sleep(Duration::from_secs(3)).await;
    add("memory, resident, MiB", "<= 0.5 x", servers.memory().0);
    servers.kill(0);
    let started = Instant::now();
    servers.boot(0)?;
    ready(&servers).await?;
    add("restart ms", "<= 1000", started.elapsed().as_secs_f64() * 1000.0);
    Ok(())
}

/// Sends single puts while one of three members is down. Then measures the memory use, and how long the stopped member
/// takes to catch up once it is restarted.
async fn catch_up(
    plan: &Plan,
    program: &str,
    is_ours: bool,
    dir: &Path,
    table: &mut Table,
) -> Result<(), CompareError> {
    let mut servers = Servers::start(program, 3, dir)?;
    ready(&servers).await?;
    servers.kill(2);
    let endpoints = servers.endpoints();
    let writer = client(&endpoints[..2], Duration::from_secs(60))?;
    // The killed member may have been the leader, so wait until the cluster answers.
    writer.get("ready?").await.map_err(LoadError::from)?;
    let tenth = plan.keys / 10;
    for keys in [0..tenth, tenth..3 * tenth, 3 * tenth..plan.keys] {
        let name = format!("{} k puts", keys.end / 1000);
        let started = Instant::now();
        put_each(&writer, keys.clone()).await?;
        table.add(&format!("{name}, /s"), "", is_ours, keys.len() as f64 / started.elapsed().as_secs_f64());
        table.add(&format!("{name}, memory at once, MiB"), "<= 0.4 x", is_ours, servers.memory().0);
        let single = drive(&endpoints[..1], 1, Load::Put, 1, Duration::from_secs(1)).await?;
        table.add(&format!("{name}, one more, p50 ms"), "", is_ours, single.p50_ms);
    }
    writer.put("last", "").await.map_err(LoadError::from)?;
    let late = client(&endpoints[2..], Duration::from_secs(1))?;
    let started = Instant::now();
    servers.boot(2)?;
    let last = kv_client::pb::RangeRequest { key: "last".into(), serializable: true, ..Default::default() };
    while !late.range(last.clone()).await.is_ok_and(|range| range.count == 1) {
        if started.elapsed() > CATCH_UP_TIMEOUT {
            return Err(LoadError::from(kv_client::Error::Timeout(CATCH_UP_TIMEOUT)).into());
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    table.add(
        &format!("{} k puts missed, catch-up ms", plan.keys / 1000),
        "<= 0.5 x",
        is_ours,
        started.elapsed().as_secs_f64() * 1000.0,
    );
    Ok(())
}
