//! Runs the listeners, registration, agents and scheduler for as long as the machine stays in the same cluster.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use backoff::Backoff;
use fleet_agent::{Ledger, UnitManager as _};
use fleet_registry::{MachineRecord, Registry};
use nix::time::ClockId;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;

use crate::agent::Agent;
use crate::api::{self, Api};
use crate::config::Config;
use crate::faults::{self, Faults};
use crate::metrics::Metrics;
use crate::neighbours::Neighbours;
use crate::units::Units;
use crate::{member, operations, revoked, scheduler, slowness, swarm, tick, upgrade};

const TRIM_INTERVAL: Duration = Duration::from_secs(5);
/// The CPU time after which a trim is worthwhile. An idle daemon would only have to fault the same pages in again.
const TRIM_AFTER: Duration = Duration::from_millis(100);
/// The pauses between attempts to reach the unit manager. A swarm node's host may have no unit manager at all.
const MANAGER_RETRIES: Backoff = Backoff::from_millis(500, 8000);

/// The tasks of one cluster membership. Dropping the session ends them.
pub(crate) struct Session {
    pub(crate) api: Api,
    pub(crate) registry: Registry,
    /// What the machine reports of itself.
    pub(crate) record: watch::Sender<MachineRecord>,
    pub(crate) node: Option<Arc<swarm::Node>>,
    pub(crate) lease: member::LeaseView,
    /// The TTL of the machine's lease: its own `agent_ttl`, unless [`slowness`] has lengthened it.
    ttl: watch::Receiver<Duration>,
    /// The tasks that start units and containers. They are stopped first, because deregistering the machine still needs
    /// the other tasks.
    pub(crate) agents: JoinSet<()>,
    pub(crate) tasks: JoinSet<()>,
}

impl Session {
    /// Opens the sockets and starts everything. The store need not answer yet.
    pub(crate) async fn start(
        config: &Config,
        client: kv_client::Client,
        record: MachineRecord,
        swarm: Option<swarm::Setup>,
    ) -> Result<Self> {
        let registry = Registry::new(client.clone(), &config.etcd_key_prefix);
        let metrics = Arc::new(Metrics::default());
        let record = watch::Sender::new(record);
        let recorder = api::usage::recorder(swarm.as_ref().map(swarm::Setup::engine_socket));
        let api = Api::new(registry.clone(), config, record.subscribe(), Arc::clone(&metrics), recorder)?;
        let node = swarm.map(|setup| swarm::Node::new(setup, &api, client.clone()));
        let tasks = api::bind(config, &api).await?.into_iter().collect();
        let (lease_in, lease) = watch::channel(None);
        let (ttl_in, ttl) = watch::channel(config.agent_ttl);
        let mut session = Self { api, registry, record, node, lease, ttl, agents: JoinSet::new(), tasks };
        let (period_in, period) = watch::channel(0);
        if let Some(node) = session.node.clone() {
            session.spawn(node.follow_heartbeat_period(period_in));
        }
        let is_slow = watch::Sender::new(false);
        let inputs = slowness::Inputs { own_ttl: config.agent_ttl, period, is_slow: is_slow.clone() };
        session.tasks.spawn(slowness::adjust(client.clone(), inputs, ttl_in));
        session.start_registration(config, lease_in, is_slow);
        session.start_agents(config, &metrics)?;
        session.tasks.spawn(session.api.recorder.clone().run());
        if session.api.identity().is_some() {
            session.spawn(revoked::keep(session.api.clone(), client));
        }
        if session.api.access.is_enabled() {
            session.tasks.spawn(crate::access::keep(session.api.clone()));
            let registry = session.registry.clone();
            session.spawn(async move { swarm_node::hosted::defaults::follow(registry.client()).await });
            let registry = session.registry.clone();
            session.spawn(async move { swarm_node::hosted::updates::follow(registry.client()).await });
        }
        session.spawn(session.api.clone().run_rollouts());
        if swarm::hosted::is_main(config) {
            session.spawn(upgrade::follow(session.api.clone()));
        }
        if !config.disable_engine {
            session.spawn(operations::lead_upgrades(session.api.clone()));
            session.spawn(operations::lead_removals(session.api.clone()));
            session.tasks.spawn(trim_heap());
            session.spawn(session.api.clone().run_autoscaler());
            session.start_scheduler(config, metrics);
        }
        Ok(session)
    }

    /// Adds a task that uses the store.
    pub(crate) fn spawn(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(self.api.format.clone().guard(task));
    }

    fn start_agents(&mut self, config: &Config, metrics: &Arc<Metrics>) -> Result<()> {
        let machine = config.machine_id.clone();
        let record = self.record.subscribe();
        let lease = self.lease.clone();
        let checks = &self.api.checks;
        self.tasks.spawn(faults::watch(checks.faults.clone(), checks.directories.clone(), Units::of(config)));
        if let Some(node) = self.node.clone() {
            self.start_swarm_agent(Arc::clone(&node), lease.clone(), config.agent_ttl);
            self.tasks.spawn(Arc::clone(&node).watch_health(lease.clone()));
            self.spawn(node.run());
        }
        let units_changed = Arc::new(Notify::new());
        self.tasks.spawn(watch_units(Units::of(config), Arc::clone(&units_changed)));
        let agent = Agent {
            registry: self.registry.clone(),
            machine,
            record,
            lease,
            manager: Units::of(config),
            ledger: Ledger::open(&config.units_directory)?,
            units_changed,
            metrics: Arc::clone(metrics),
            neighbours: Neighbours::of(config, &self.api),
        };
        self.agents.spawn(agent.run_checked(self.api.format.clone()));
        Ok(())
    }

    fn start_registration(
        &mut self,
        config: &Config,
        lease: watch::Sender<Option<Arc<kv_client::LeaseKeeper>>>,
        is_slow: watch::Sender<bool>,
    ) {
        let faults = self.api.checks.faults.subscribe();
        let registry = self.registry.clone();
        let record = self.record.subscribe();
        let id = config.machine_id.clone();
        let ttl = self.ttl.clone();
        self.spawn(async move {
            let keep = || async {
                let mut ttl = ttl.clone();
                loop {
                    let present = *ttl.borrow_and_update();
                    // After a change, the previous lease is renewed until the machine is registered under the next one.
                    tokio::select! {
                        () = member::keep_and_report(&registry, &id, record.clone(), present, &lease, &is_slow) => {}
                        Ok(()) = ttl.changed() => {}
                    }
                }
            };
            let let_expire = || async { drop(lease.send_replace(None)) };
            faults::unless(faults, Faults::prevent_units, keep, let_expire).await;
        });
    }

    fn start_swarm_agent(&mut self, node: Arc<swarm::Node>, lease: member::LeaseView, ttl: Duration) {
        let faults = self.api.checks.faults.subscribe();
        self.agents.spawn(self.api.format.clone().guard(async move {
            let run = || Arc::clone(&node).run_agent(lease.clone(), ttl);
            let stop_tasks = || async {
                node.stop_tasks().await;
            };
            faults::unless(faults, Faults::prevent_tasks, run, stop_tasks).await;
        }));
    }

    fn start_scheduler(&mut self, config: &Config, metrics: Arc<Metrics>) {
        let id = config.machine_id.clone();
        let interval = config.engine_reconcile_interval;
        let machine = scheduler::Machine { id, ttl: self.ttl.clone(), lease: self.lease.clone() };
        let registry = self.registry.clone();
        let api = self.api.clone();
        let node = self.node.clone();
        self.spawn(async move {
            api.until_not_a_worker().await;
            scheduler::campaign(registry, machine, interval, metrics, node).await;
        });
    }
}

/// Periodically returns freed heap memory to the system. A scheduler pass over thousands of tasks temporarily needs
/// several times as much memory as their state does.
async fn trim_heap() {
    let cpu_time = || ClockId::CLOCK_PROCESS_CPUTIME_ID.now().map(Duration::from).ok();
    let mut trimmed_at = Duration::ZERO;
    loop {
        tick::next(TRIM_INTERVAL).await;
        if cpu_time().is_none_or(|now| now >= trimmed_at + TRIM_AFTER) {
            heap_trim::trim();
            trimmed_at = cpu_time().unwrap_or_default();
        }
    }
}

async fn watch_units(mut manager: Units, units_changed: Arc<Notify>) {
    let mut retries = MANAGER_RETRIES;
    loop {
        if manager.changed().await.is_ok() {
            retries.reset();
        } else {
            tokio::time::sleep(retries.pause()).await;
        }
        units_changed.notify_one();
    }
}
