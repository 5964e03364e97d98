//! The simulated machines. Their units keep running when their daemons crash, and every unit start is checked.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use fleet_agent::{Ledger, ManagerError, UnitManager, UnitStatus};
use fleet_registry::{DEFAULT_PREFIX, Key, Keys, MachineRecord, Registry};
use fleet_unit::UnitName;
use fleetd::parts::{Agent, Metrics, keep_registered, schedule};
use kv_client::Dialer;
use kv_client::connect::Wire;
use tokio::sync::{Notify, watch};
use turmoil::net::TcpStream;

use super::server::{PORT, Store, now};

/// The lease TTL, which equals the daemon's default.
const TTL: Duration = Duration::from_secs(5);
/// The request timeout, which is as short as the daemon's.
const REQUEST_LIMIT: Duration = Duration::from_secs(2);

/// The state that the simulated machines share, including the store and the record of their units.
#[derive(Clone)]
pub(crate) struct World {
    pub(crate) store: Store,
    inner: Arc<Mutex<Inner>>,
    ledgers: Arc<tempfile::TempDir>,
}

#[derive(Default)]
struct Inner {
    /// Each machine's units, with the fence of each running unit. A fence is the store revision at which the unit was
    /// assigned.
    units: BTreeMap<String, BTreeMap<UnitName, Option<i64>>>,
    /// Units that still run on a lost machine although they have moved. They cannot be stopped until that machine
    /// returns.
    orphans: BTreeSet<(String, UnitName)>,
    fences: BTreeMap<UnitName, i64>,
    /// How often each machine lost its power.
    boots: BTreeMap<String, u32>,
    wrong: Vec<String>,
    starts: usize,
    handed_over: usize,
}

impl World {
    pub(crate) fn new() -> Self {
        let ledgers = Arc::new(tempfile::tempdir().expect("a directory"));
        Self { store: Store::new(), inner: Arc::default(), ledgers }
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().expect("no holder of this lock panics")
    }

    /// Returns the violations of invariants.
    pub(crate) fn wrong(&self) -> Vec<String> {
        self.inner().wrong.clone()
    }

    /// Returns the total number of unit starts, and the number of overlapping starts. A start overlaps if the unit is
    /// still running on a machine that was wrongly considered lost.
    pub(crate) fn starts(&self) -> (usize, usize) {
        let inner = self.inner();
        (inner.starts, inner.handed_over)
    }

    pub(crate) fn runs_on(&self, name: &UnitName) -> Vec<String> {
        let inner = self.inner();
        let runs = |units: &BTreeMap<UnitName, Option<i64>>| units.get(name).is_some_and(Option::is_some);
        inner.units.iter().filter(|(_, units)| runs(units)).map(|(machine, _)| machine.clone()).collect()
    }

    /// Cuts a machine's power, which ends its units and clears its state.
    pub(crate) fn power_cut(&self, machine: &str) {
        let mut inner = self.inner();
        inner.units.remove(machine);
        *inner.boots.entry(machine.to_owned()).or_default() += 1;
        inner.orphans.retain(|(at, _)| at != machine);
        let _ = std::fs::remove_dir_all(self.ledger(machine));
    }

    fn ledger(&self, machine: &str) -> PathBuf {
        self.ledgers.path().join(machine)
    }

    fn started(&self, machine: &str, name: &UnitName, fence: i64) {
        // `given_up` checks whether the other machine has lost its registration since it got the unit. If the unit was
        // moved off that machine while the machine was registered, only a loss since its last report before the
        // move counts. The new machine must wait for that report to go, and a machine that returns registers before it
        // reports again.
        let assigned = self.store.look().text(&format!("{DEFAULT_PREFIX}/schedule/{machine}/{name}"));
        let given_up = |other: &str, theirs: i64| {
            let was_taken = assigned.contains(&format!("\"from\":\"{other}\""));
            let state = Keys::new(DEFAULT_PREFIX).text(&Key::State(other.to_owned(), name.clone()));
            let since =
                if was_taken { self.store.look().last_put(&state, fence).max(theirs) } else { theirs };
            self.store.look().was_deleted_since(&format!("{DEFAULT_PREFIX}/machine/{other}"), since)
        };
        let own_state = Keys::new(DEFAULT_PREFIX).text(&Key::State(machine.to_owned(), name.clone()));
        let was_reported = self.store.look().last_put(&own_state, i64::MAX) != 0;
        let mut inner = self.inner();
        inner.starts += 1;
        if !was_reported {
            inner.wrong.push(format!("{:?}: {machine} starts {name} before it has reported it", now()));
        }
        let highest = inner.fences.get(name).copied().unwrap_or(fence);
        if fence < highest {
            let wrong = format!("{:?}: {machine} starts {name} by {fence}, after {highest}", now());
            inner.wrong.push(wrong);
        }
        inner.fences.insert(name.clone(), fence.max(highest));
        let others: Vec<(String, i64)> = inner
            .units
            .iter()
            .filter(|(other, _)| *other != machine)
            .filter_map(|(other, units)| Some((other.clone(), (*units.get(name)?)?)))
            .collect();
        for (other, since) in others {
            let orphan = (other.clone(), name.clone());
            if inner.orphans.contains(&orphan) {
                continue;
            }
            if given_up(&other, since) {
                inner.handed_over += 1;
                inner.orphans.insert(orphan);
            } else {
                let history =
                    self.store.look().describe_history(&[name.as_str(), &format!("machine/{other}")]);
                let wrong = format!(
                    "{:?}: {machine} starts {name} by {fence}, which runs on {other} by {since}: {assigned}{history}",
                    now()
                );
                inner.wrong.push(wrong);
            }
        }
        inner.units.entry(machine.to_owned()).or_default().insert(name.clone(), Some(fence));
    }

    fn stopped(&self, machine: &str, name: &UnitName, stays: bool) {
        let mut inner = self.inner();
        inner.orphans.remove(&(machine.to_owned(), name.clone()));
        let units = inner.units.entry(machine.to_owned()).or_default();
        if stays {
            units.insert(name.clone(), None);
        } else {
            units.remove(name);
        }
    }

    /// Opens a daemon's own connection to the store.
    pub(crate) fn registry() -> Registry {
        let mut config = kv_client::Config::new([format!("http://kv:{PORT}")]);
        config.request_timeout = REQUEST_LIMIT;
        config.dialer = Some(Dialer::new(|host, port| {
            Box::pin(async move {
                let stream = TcpStream::connect((host, port)).await?;
                Ok(Box::new(stream) as Box<dyn Wire>)
            })
        }));
        let client = kv_client::Client::new(config).expect("a good endpoint");
        Registry::new(client, DEFAULT_PREFIX)
    }

    /// Runs a machine's daemon until it crashes.
    pub(crate) async fn daemon(self, machine: String) -> turmoil::Result {
        let registry = Self::registry();
        let boot = self.inner().boots.get(&machine).copied().unwrap_or(0).to_string();
        let (_record_in, record) = watch::channel(MachineRecord { boot, ..MachineRecord::default() });
        let (lease_in, lease) = watch::channel(None);
        let manager = Supervisor { world: self.clone(), machine: machine.clone() };
        let agent = Agent {
            registry: registry.clone(),
            machine: machine.clone(),
            record: record.clone(),
            lease,
            manager,
            ledger: Ledger::open(&self.ledger(&machine))?,
            units_changed: Arc::new(Notify::new()),
            metrics: Arc::new(Metrics::default()),
            neighbours: None,
        };
        let interval = Duration::from_secs(2);
        tokio::join!(
            keep_registered(registry.clone(), machine.clone(), record, TTL, lease_in),
            agent.run(),
            schedule(registry, machine, interval, TTL, Arc::new(Metrics::default())),
        );
        Ok(())
    }
}

/// A machine's unit manager, which outlives restarts of the daemon.
struct Supervisor {
    world: World,
    machine: String,
}

impl UnitManager for Supervisor {
    async fn load(&mut self, name: &UnitName, _text: &str) -> Result<(), ManagerError> {
        self.world.stopped(&self.machine, name, true);
        Ok(())
    }

    async fn unload(&mut self, name: &UnitName) -> Result<(), ManagerError> {
        self.world.stopped(&self.machine, name, false);
        Ok(())
    }

    async fn start(&mut self, name: &UnitName, fence: i64) -> Result<(), ManagerError> {
        self.world.started(&self.machine, name, fence);
        Ok(())
    }

    async fn stop(&mut self, name: &UnitName) -> Result<(), ManagerError> {
        self.world.stopped(&self.machine, name, true);
        Ok(())
    }

    async fn states(&mut self, names: &[UnitName]) -> Result<Vec<UnitStatus>, ManagerError> {
        let inner = self.world.inner();
        let units = inner.units.get(&self.machine);
        let status = |name: &UnitName| {
            let runs = units.and_then(|units| units.get(name)).is_some_and(Option::is_some);
            let (active, sub) = if runs { ("active", "running") } else { ("inactive", "dead") };
            UnitStatus {
                load: "loaded".into(),
                active: active.into(),
                sub: sub.into(),
                ..UnitStatus::default()
            }
        };
        Ok(names.iter().map(status).collect())
    }

    async fn changed(&mut self) -> Result<(), ManagerError> {
        std::future::pending().await
    }
}
