//! Runs the simulated machines, and observes their units through the store.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use fleet_agent::Ledger;
use fleet_registry::{Change, ChangeWatch, DEFAULT_PREFIX, MachineRecord, Registry};
use fleet_unit::UnitName;
use fleetd::parts::{Agent, Metrics, keep_registered, schedule};
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;

use crate::manager::{Account, SimManager};

/// The number of machines that share one connection to the store.
const PER_CONNECTION: usize = 32;
/// The lease TTL, which equals the daemon's default.
pub(crate) const TTL: Duration = Duration::from_secs(5);

/// The live machines of the simulation.
pub(crate) struct Fleet {
    endpoints: Vec<String>,
    /// fleet's `agent_ttl`.
    pub(crate) ttl: Duration,
    connections: Vec<Registry>,
    /// The registries of machines and schedulers, whose requests are counted.
    counted: Vec<Registry>,
    machines: Vec<Option<JoinSet<()>>>,
    /// Each machine's record, which never changes.
    records: Vec<watch::Sender<MachineRecord>>,
    pub(crate) account: Arc<Account>,
    /// The directory of the ledgers. It is in memory, like `/run`.
    ledgers: tempfile::TempDir,
}

impl Fleet {
    pub(crate) fn new(endpoints: &[String]) -> Result<Self> {
        Ok(Self {
            endpoints: endpoints.to_vec(),
            ttl: TTL,
            connections: Vec::new(),
            counted: Vec::new(),
            machines: Vec::new(),
            records: Vec::new(),
            account: Arc::default(),
            ledgers: tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir())?,
        })
    }

    /// Another connection to the store.
    pub(crate) fn connect(&self) -> Result<Registry> {
        Self::connect_to(&self.endpoints, Duration::from_secs(10))
    }

    pub(crate) fn connect_to(endpoints: &[String], limit: Duration) -> Result<Registry> {
        let mut config = kv_client::Config::new(endpoints.to_vec());
        config.request_timeout = limit;
        let client = kv_client::Client::new(config).context("could not use the endpoints")?;
        Ok(Registry::new(client, DEFAULT_PREFIX))
    }

    pub(crate) fn add_machine(&mut self) -> Result<()> {
        let number = self.machines.len();
        if number.is_multiple_of(PER_CONNECTION) {
            let connection = self.connect()?;
            self.counted.push(connection.clone());
            self.connections.push(connection);
        }
        self.add_machine_on(self.connections[number / PER_CONNECTION].clone())
    }

    /// Adds a machine with its own connection to the store.
    pub(crate) fn add_machine_on(&mut self, registry: Registry) -> Result<()> {
        let number = self.machines.len();
        let id = format!("sim-{number:05}");
        let (record_in, record) = watch::channel(MachineRecord::default());
        self.records.push(record_in);
        let (lease_in, lease) = watch::channel(None);
        let changed = Arc::new(Notify::new());
        let agent = Agent {
            registry: registry.clone(),
            machine: id.clone(),
            record: record.clone(),
            lease,
            manager: SimManager::new(Arc::clone(&self.account), Arc::clone(&changed), number as u64),
            ledger: Ledger::open(Path::new(&self.ledgers.path().join(&id)))?,
            units_changed: changed,
            metrics: Arc::new(Metrics::default()),
            neighbours: None,
        };
        let mut tasks = JoinSet::new();
        tasks.spawn(keep_registered(registry, id, record, self.ttl, lease_in));
        tasks.spawn(agent.run());
        self.machines.push(Some(tasks));
        Ok(())
    }

    /// Kills a machine and its units, leaving its lease to expire.
    pub(crate) async fn lose_machine(&mut self, number: usize) {
        if let Some(mut tasks) = self.machines[number].take() {
            tasks.shutdown().await;
        }
    }

    /// Starts a scheduler with its own connection. It leads when no other scheduler does.
    pub(crate) fn scheduler(&mut self, name: &str) -> Result<JoinSet<()>> {
        let connection = self.connect()?;
        self.counted.push(connection.clone());
        Ok(self.scheduler_on(name, connection))
    }

    /// Returns the number of reads and the number of writes that machines and schedulers have sent to the store so far.
    pub(crate) fn requests(&self) -> [u64; 2] {
        let operations: Vec<_> = self.counted.iter().flat_map(Registry::operations).collect();
        ["get", "set"].map(|kind| operations.iter().filter(|it| it.kind == kind).map(|it| it.count).sum())
    }

    /// Starts a scheduler that uses `registry`.
    pub(crate) fn scheduler_on(&self, name: &str, registry: Registry) -> JoinSet<()> {
        let mut tasks = JoinSet::new();
        let interval = Duration::from_secs(2);
        tasks.spawn(schedule(registry, name.to_owned(), interval, self.ttl, Arc::new(Metrics::default())));
        tasks
    }
}

/// Watches the store to track which machines are registered and where units run.
pub(crate) struct Observer {
    watch: ChangeWatch,
    /// Where each unit runs.
    running: BTreeMap<UnitName, Vec<String>>,
    pub(crate) machines: BTreeSet<String>,
    /// The number of lost leases, counted as the times that a machine's key was deleted or written again.
    pub(crate) lost_leases: usize,
    /// The last unit that stopped on each machine.
    pub(crate) stopped: BTreeMap<String, UnitName>,
}

impl Observer {
    pub(crate) async fn new(registry: &Registry) -> Result<Self> {
        let snapshot = registry.snapshot().await?;
        if !snapshot.units.is_empty() || !snapshot.machines.is_empty() {
            bail!("the store holds a fleet already; give this simulation an empty one");
        }
        let watch = registry.watch_all(snapshot.revision).await?;
        let (running, machines, lost_leases, stopped) = Default::default();
        Ok(Self { watch, running, machines, lost_leases, stopped })
    }

    /// Whether the unit runs somewhere.
    pub(crate) fn runs(&self, unit: &UnitName) -> bool {
        self.running.contains_key(unit)
    }

    /// How many units run.
    pub(crate) fn count(&self) -> usize {
        self.running.len()
    }

    /// Returns the units that run on the machines that `is_one` selects.
    pub(crate) fn on(&self, is_one: impl Fn(&str) -> bool) -> Vec<UnitName> {
        let on_one = |machines: &Vec<String>| machines.iter().any(|machine| is_one(machine));
        self.running.iter().filter(|(_, machines)| on_one(machines)).map(|(name, _)| name.clone()).collect()
    }

    /// Waits until the condition holds, and returns how long that took.
    pub(crate) async fn until(
        &mut self,
        what: &str,
        limit: Duration,
        mut is_so: impl FnMut(&Self) -> bool,
    ) -> Result<Duration> {
        let began = Instant::now();
        while !is_so(self) {
            let left = limit.saturating_sub(began.elapsed());
            let Ok(changes) = tokio::time::timeout(left, self.watch.next()).await else {
                bail!(
                    "after {limit:?} it is not so: {what}; {} units run on {} machines",
                    self.running.len(),
                    self.machines.len()
                );
            };
            changes?.changes.into_iter().for_each(|change| self.learn(change));
        }
        Ok(began.elapsed())
    }

    fn learn(&mut self, change: Change) {
        match change {
            Change::Machine(id, Some(_)) => self.lost_leases += usize::from(!self.machines.insert(id)),
            Change::Machine(id, None) => self.lost_leases += usize::from(self.machines.remove(&id)),
            Change::State(machine, name, state) => {
                let machines = self.running.entry(name.clone()).or_default();
                let has_run = machines.contains(&machine);
                machines.retain(|other| *other != machine);
                if state.is_some_and(|state| state.active == "active") {
                    machines.push(machine);
                } else if has_run {
                    self.stopped.insert(machine, name.clone());
                }
                if machines.is_empty() {
                    self.running.remove(&name);
                }
            }
            _ => {}
        }
    }
}
