//! `kubed run`: observes this node and kv, and performs the steps that [`kube_core::pass`] decides on.
//!
//! When the machine's role changes or kv is restored, the process ends and its unit starts it again, so no task keeps a
//! stale cache or a manager's keys.

mod steps;

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Result, bail};
use kube_core::Problem;
use kube_core::layout::private;
use kube_core::pass::{Next, Outcome, Pass};
use kube_core::state::{Observation, View};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::forwarder::Forwarder;
use crate::member::{self, Member};
use crate::status::Notes;
use crate::store::Store;
use crate::{certificates, emulation, files, history, programs, units};

/// The polling interval for changes that no watch reports: kv's members, this machine's files and the age of
/// certificates.
const IDLE_INTERVAL: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_secs(3);
/// How long an error must last before it is reported as a failure.
const FAILURE_DELAY: Duration = Duration::from_secs(180);
/// How far the clock must jump backwards to count as set back. An API server backdates its self-issued certificate by
/// only an hour, so after a large jump that certificate is not valid yet.
const CLOCK_STEP: Duration = Duration::from_secs(1800);

struct Daemon {
    member: Member,
    store: watch::Sender<Store>,
    forwarder: Arc<Forwarder>,
    tasks: JoinSet<()>,
    /// The kv revision of the last view.
    revision: i64,
    /// The latest time that the clock has shown.
    clock: SystemTime,
    is_bound: bool,
    /// The cluster's floating addresses, as last read from kv. Before the first read, this holds all names in the API
    /// server's certificate.
    floating: Vec<String>,
    /// The generation of the keys with which the daemon's tasks were started.
    generation: String,
    /// The versions of the metrics API that the daemon's tasks register.
    metrics_apis: Vec<&'static str>,
    notes: Notes,
}

pub(crate) async fn run() -> Result<()> {
    let mut daemon = Daemon::new().await?;
    let mut ready = daemon.forwarder.ready.subscribe();
    let mut failing_since = None;
    units::resume().await;
    loop {
        ready.mark_unchanged();
        let outcome = daemon.pass().await.unwrap_or_else(|error| Outcome::Failed(format!("{error:#}")));
        failing_since =
            matches!(outcome, Outcome::Failed(_)).then(|| failing_since.unwrap_or_else(Instant::now));
        let reason = match outcome {
            Outcome::Settled => None,
            Outcome::Again => continue,
            Outcome::Waiting(reason) | Outcome::Failed(reason) => Some(reason),
            Outcome::Exit(reason) => {
                tracing::info!(reason, "restarting");
                daemon.notes.set(Some(problem(format!("it restarts: {reason}"), false)));
                return Ok(());
            }
            unknown => bail!("unknown outcome {unknown:?}"),
        };
        let delay = if reason.is_some() { emulation::pause(RETRY_DELAY) } else { IDLE_INTERVAL };
        let failed = failing_since.is_some_and(|since| since.elapsed() > FAILURE_DELAY);
        daemon.notes.set(reason.map(|reason| problem(reason, failed)));
        heap_trim::trim();
        let store = daemon.store.borrow().clone();
        tokio::select! {
            () = tokio::time::sleep(delay) => {}
            _ = ready.changed() => {}
            () = store.view_changed(daemon.revision), if failing_since.is_none() => {}
            Some(ended) = daemon.tasks.join_next() => bail!("a task has ended: {ended:?}"),
        }
    }
}

fn problem(reason: String, failed: bool) -> Problem {
    Problem { part: "kubed".into(), reason, failed }
}

impl Daemon {
    /// Creates the daemon's state, after waiting until the machine has its cluster certificate.
    async fn new() -> Result<Self> {
        let mut notes = Notes::default();
        let since = Instant::now();
        let (store, member) = loop {
            match Member::load().and_then(|member| Ok((Store::of(&member)?, member))) {
                Ok(found) => break found,
                Err(error) => notes.set(Some(problem(format!("{error:#}"), since.elapsed() > FAILURE_DELAY))),
            }
            if !member::is_in_cluster() && since.elapsed() > IDLE_INTERVAL * 3 {
                tracing::warn!("this machine has left its cluster; removing Kubernetes");
                crate::install::remove_from_within().await?;
            }
            tokio::time::sleep(RETRY_DELAY).await;
        };
        Ok(Self {
            member,
            store: watch::Sender::new(store),
            forwarder: Arc::default(),
            tasks: JoinSet::new(),
            revision: 0,
            clock: SystemTime::now(),
            is_bound: false,
            floating: certificates::server_names(),
            generation: String::new(),
            metrics_apis: Vec::new(),
            notes,
        })
    }

    async fn pass(&mut self) -> Result<Outcome> {
        if let Some(reason) = self.follow_member()? {
            return Ok(Outcome::Exit(reason));
        }
        let view = self.read_view().await.map_err(|error| format!("{error:#}"));
        let mut pass = Pass::new(self.member.node.address, self.observe()?, view);
        let outcome = loop {
            self.forwarder.set_servers(&pass.node().running.managers, self.member.node.address);
            let step = match pass.next() {
                Next::Step(step) => step,
                Next::End(outcome) => break outcome,
                unknown => bail!("unknown decision {unknown:?}"),
            };
            let result = self.perform(&step, &pass).await.map_err(|error| format!("{error:#}"));
            tracing::debug!(?step, ?result, "step performed");
            pass.record(step, result);
        };
        self.notes.serial = pass.node().cluster.as_ref().map_or(0, |cluster| cluster.settings.serial);
        self.notes.is_manager = self.member.is_manager;
        if !self.tasks.is_empty() && self.generation != certificates::generation()? {
            return Ok(Outcome::Exit("Kubernetes' keys have changed"));
        }
        let wanted = pass.node().cluster.as_ref().map(|cluster| cluster.settings.version.metrics_apis());
        let is_serving = self.member.is_manager && !self.tasks.is_empty();
        if is_serving
            && matches!(outcome, Outcome::Settled)
            && wanted.is_some_and(|it| it != self.metrics_apis)
        {
            return Ok(Outcome::Exit("the new version of Kubernetes has other APIs for metrics"));
        }
        Ok(outcome)
    }

    /// Reloads the machine's membership files. Returns the reason if the daemon must restart.
    fn follow_member(&mut self) -> Result<Option<&'static str>> {
        if !member::is_in_cluster() {
            return Ok(Some("this machine has left its cluster"));
        }
        let old = &self.member;
        let new = Member::load()?;
        if (&new.id, new.is_manager, &new.node) != (&old.id, old.is_manager, &old.node) {
            return Ok(Some("this machine's role, name or address has changed"));
        }
        if new.endpoints != old.endpoints {
            self.store.send_replace(Store::of(&new)?);
        }
        self.member = new;
        Ok(None)
    }

    async fn read_view(&mut self) -> Result<View> {
        let store = self.store.borrow().clone();
        let mut view = store.view().await?;
        view.has_turn = self.member.is_manager && store.turn_of(self.member.node.address).await?.is_some();
        if self.member.is_manager {
            self.floating = store.floating_addresses().await?;
        }
        self.revision = view.position.revision;
        Ok(view)
    }

    fn observe(&mut self) -> Result<Observation> {
        let now = SystemTime::now();
        self.clock = self.clock.max(now);
        let mut node = Observation::default();
        node.is_manager = self.member.is_manager;
        node.cluster = files::load_cluster()?;
        node.running = files::load_running()?;
        node.history = history::load()?;
        node.data_time = history::data_time();
        node.is_clock_set_back = self.clock > now + CLOCK_STEP;
        node.has_secrets = Path::new(&private(files::SECRETS)).exists();
        node.has_certificates = Path::new(&certificates::path("kubed")).exists();
        node.programs = programs::present();
        node.is_bound = self.is_bound;
        node.has_tasks = !self.tasks.is_empty();
        node.reaches_api = *self.forwarder.ready.borrow();
        node.starting_for = units::starting_for();
        Ok(node)
    }
}
