//! Makes one machine's copies of replicated volumes follow the cluster's records, and reports on them.
//!
//! `replication_core::agent` decides, and `drbd-device` acts. Each volume has a task of its own, which wakes when the
//! record or the kernel's state changes. A machine without copies only keeps one watch open, and loads no module. All
//! state is in files and in the kernel, so a restart of this process interrupts no volume.
//!
//! DRBD exists only in machines, so the tests are in `tests/tests/it/swarm`.

mod creation;
mod files;
mod orphans;
mod pacing;
mod reporter;
mod tunnel;
mod volume;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use drbd_device::{Error, failed_to};
use kv_client::Client;
use replication_core::Record;
use swarm_store::{Feed, keys};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

pub use volume::release_all;

const ENGINE_TIMEOUT: Duration = Duration::from_secs(10);

/// The replicated volumes of the cluster, by id.
type Records = BTreeMap<String, Record>;

/// What the volumes' tasks share.
struct Agent {
    client: Client,
    machine: String,
    /// Where other machines send the tunnel's packets.
    address: IpAddr,
    engine_socket: PathBuf,
    records: watch::Sender<Records>,
    stalled: watch::Sender<BTreeSet<String>>,
}

impl Agent {
    fn engine(&self) -> engine_client::Client {
        engine_client::Client::local(&self.engine_socket, ENGINE_TIMEOUT)
    }
}

/// Why a volume's task has ended.
enum End {
    /// The volume with this id no longer has a record.
    Gone(String),
    Reset,
}

/// Follows the records, and returns only when the machine must be reset. Dropping the future changes no device.
/// `stalled` gets the names of the volumes whose writes stand still, and which the other copy may have taken over.
pub async fn run_until_reset(
    client: Client,
    machine: &str,
    address: IpAddr,
    engine_socket: PathBuf,
    stalled: watch::Sender<BTreeSet<String>>,
) {
    if !drbd_device::is_available() {
        return std::future::pending().await;
    }
    let mut feed = Feed::new(client.clone(), keys::REPLICATED);
    let records = watch::Sender::default();
    let agent =
        Arc::new(Agent { client, machine: machine.to_owned(), address, engine_socket, records, stalled });
    let mut followed = BTreeSet::<String>::new();
    let mut tasks = JoinSet::new();
    let mut next_sweep = None;
    loop {
        tokio::select! {
            batch = feed.next() => agent.records.send_modify(|records| {
                if batch.is_snapshot {
                    records.clear();
                    next_sweep = Some(Instant::now());
                }
                batch.entries.iter().for_each(|entry| entry.apply_to(records, &entry.key));
            }),
            Some(end) = tasks.join_next() => match end {
                Ok(End::Gone(id)) => {
                    followed.remove(&id);
                    next_sweep = Some(Instant::now());
                }
                Ok(End::Reset) => return,
                Err(error) => std::panic::resume_unwind(error.into_panic()),
            },
            () = sleep_until(next_sweep.unwrap_or_else(Instant::now)), if next_sweep.is_some() => {
                let is_known = |id: &str| followed.contains(id) || agent.records.borrow().contains_key(id);
                next_sweep = orphans::sweep(is_known).await.map(|wait| Instant::now() + wait);
            }
        }
        for record in agent.records.borrow().values().filter(|record| files::is_valid(record)) {
            let is_involved = record.member(machine).is_some() || files::has_directory(&record.id);
            if is_involved && followed.insert(record.id.clone()) {
                tasks.spawn(volume::follow(agent.clone(), record.clone()));
            }
        }
    }
}

async fn blocking(work: impl FnOnce() -> Result<(), Error> + Send + 'static) -> Result<(), Error> {
    tokio::task::spawn_blocking(work).await.map_err(failed_to("finish the work on the copy's files"))?
}
