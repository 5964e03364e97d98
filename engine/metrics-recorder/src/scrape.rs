//! Fetches the metrics that workloads export.
//!
//! Each request goes to the loopback interface inside the workload's own network namespace. No port needs to be
//! published, and a task on an overlay network is reached like any other. Because the address is always the loopback,
//! an autoscaling policy cannot name a host to scrape.

use std::fs::File;
use std::time::{Duration, Instant};
use std::{io, thread};

use blocking_http::{Request, TcpConnection};
use metrics_api::{Endpoint, Exported, Selector};
use nix::sched::{CloneFlags, setns};

use crate::procfs;

/// The total timeout for all scrapes of one call.
const TIMEOUT: Duration = Duration::from_millis(2500);
const CONCURRENCY: usize = 16;
const MAX_PAGE: u64 = 2 << 20;

pub(crate) struct Scrape {
    /// A process in the workload's network.
    pub(crate) pid: u32,
    /// The instance name, which replaces the `%i` specifier.
    pub(crate) instance: String,
    pub(crate) selector: Selector,
    pub(crate) endpoint: Endpoint,
}

/// Runs the scrapes and returns their results in order. Each scrape gets its own thread, because it enters a network
/// namespace and never leaves it.
pub(crate) fn all(scrapes: &[Scrape]) -> Vec<io::Result<Exported>> {
    let mut results = Vec::new();
    let batches = scrapes.chunks(CONCURRENCY);
    let start = Instant::now();
    let share = TIMEOUT / batches.len().max(1) as u32;
    for (number, batch) in (1..).zip(batches) {
        // Each batch has its own deadline, so that a workload that hangs cannot use up the time of later batches.
        let deadline = start + share * number;
        thread::scope(|scope| {
            let spawn = |scrape| thread::Builder::new().spawn_scoped(scope, move || fetch(scrape, deadline));
            for thread in batch.iter().map(spawn).collect::<Vec<_>>() {
                results.push(
                    thread.and_then(|it| it.join().map_err(|_| io::Error::other("the scrape panicked"))?),
                );
            }
        });
    }
    results
}

fn fetch(scrape: &Scrape, deadline: Instant) -> io::Result<Exported> {
    let (port, path) = scrape
        .endpoint
        .of_instance(&scrape.instance)
        .ok_or_else(|| io::Error::other("%i gives no valid port"))?;
    if procfs::has_own_network(scrape.pid) {
        setns(File::open(format!("/proc/{}/ns/net", scrape.pid))?, CloneFlags::CLONE_NEWNET)?;
    }
    let request = Request::new("GET", &format!("localhost:{port}"), &path).header("Accept", "text/plain");
    let response = request.send(TcpConnection::connect("127.0.0.1", port, deadline)?, &[])?;
    if response.status != 200 {
        return Err(io::Error::other(format!("status {}", response.status)));
    }
    let found = scrape.selector.find_in(&String::from_utf8_lossy(&response.into_bytes(MAX_PAGE)?));
    found.ok_or_else(|| io::Error::other("the page has no such metric"))
}
