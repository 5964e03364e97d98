//! `kubed run`: passes that bring this node to the cluster's settings.
//!
//! A pass can be repeated and interrupted anywhere. Without kv it starts what ran before, and changes no version. When the
//! machine's role changes or kv is restored, the process ends and its unit starts it again, so no task keeps a stale cache
//! or a manager's keys.

use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use kube_core::layout::{self, Program, private};
use kube_core::rollout::{self, Position};
use kube_core::{Problem, Settings};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::files::{self, Cluster, Running};
use crate::forwarder::Forwarder;
use crate::member::{self, Member};
use crate::peer::{self, Reply, Request};
use crate::status::Notes;
use crate::store::{Store, View};
use crate::units::{self, Unit};
use crate::{certificates, history, programs, tasks};

/// For what no watch reports: kv's members, this machine's files, the age of certificates.
const IDLE_INTERVAL: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_secs(3);
/// An error that lasts this long is reported as a failure.
const PATIENCE: Duration = Duration::from_secs(180);
/// An API server's certificate for itself is valid from an hour before its start.
const CLOCK_STEP: Duration = Duration::from_secs(1800);
const CONTROL_PLANE: [Program; 3] = [Program::ApiServer, Program::ControllerManager, Program::Scheduler];

struct Daemon {
    member: Member,
    store: watch::Sender<Store>,
    forwarder: Arc<Forwarder>,
    tasks: JoinSet<()>,
    position: Option<Position>,
    clock: SystemTime,
    /// Whether kv has been told since the start which node this machine is. A restore may have lost that.
    is_bound: bool,
    notes: Notes,
}

/// How a pass ended.
enum Outcome {
    Settled,
    Waiting(String),
    Restart(&'static str),
}

pub(crate) async fn run() -> Result<()> {
    let mut daemon = Daemon::new().await?;
    let (mut ready, mut failing_since) = (daemon.forwarder.ready.subscribe(), None);
    units::resume().await;
    loop {
        ready.mark_unchanged();
        let outcome = daemon.pass().await;
        failing_since = outcome.is_err().then(|| failing_since.unwrap_or_else(Instant::now));
        let reason = match outcome {
            Ok(Outcome::Settled) => None,
            Ok(Outcome::Waiting(reason)) => Some(reason),
            Err(error) => Some(format!("{error:#}")),
            Ok(Outcome::Restart(reason)) => {
                tracing::info!(reason, "restarting");
                daemon.notes.set(Some(problem(format!("it restarts: {reason}"), false)));
                return Ok(());
            }
        };
        let delay = if reason.is_some() { RETRY_DELAY } else { IDLE_INTERVAL };
        let failed = failing_since.is_some_and(|since| since.elapsed() > PATIENCE);
        daemon.notes.set(reason.map(|reason| problem(reason, failed)));
        heap_trim::trim();
        let (store, position) = (daemon.store.borrow().clone(), daemon.position);
        tokio::select! {
            () = tokio::time::sleep(delay) => {}
            _ = ready.changed() => {}
            () = store.view_changed(position.map_or(0, |it| it.revision)), if position.is_some() && failing_since.is_none() => {}
            Some(ended) = daemon.tasks.join_next() => bail!("a task has ended: {ended:?}"),
        }
    }
}

fn problem(reason: String, failed: bool) -> Problem {
    Problem { part: "kubed".into(), reason, failed }
}

impl Daemon {
    /// Waits until the machine has its cluster certificate.
    async fn new() -> Result<Self> {
        let (mut notes, since) = (Notes::default(), Instant::now());
        let (store, member) = loop {
            match Member::load().and_then(|member| Ok((Store::of(&member)?, member))) {
                Ok(found) => break found,
                Err(error) => notes.set(Some(problem(format!("{error:#}"), since.elapsed() > PATIENCE))),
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
            position: None,
            clock: SystemTime::now(),
            is_bound: false,
            notes,
        })
    }

    async fn pass(&mut self) -> Result<Outcome> {
        if let Some(reason) = self.follow_member()? {
            return Ok(Outcome::Restart(reason));
        }
        let mut running = Running::load()?;
        if !self.member.is_manager && Path::new(&private(files::SECRETS)).exists() {
            units::remove(&CONTROL_PLANE).await?;
            running.api_server = None;
            running.save()?;
            certificates::forget_control_plane()?;
            tracing::info!("control plane and secrets removed from this worker");
        }
        let store = self.store.borrow().clone();
        let read = store.view().await;
        let view = read.as_ref().ok();
        if let Some(reason) = self.lost_history(view)? {
            units::remove(&Program::ALL).await?;
            history::forget()?;
            return Ok(Outcome::Restart(reason));
        }
        if let Some(view) = view {
            running.managers.clone_from(&view.managers);
            running.save()?;
            let own = self.member.node.address;
            if self.member.is_manager
                && view.managers.contains(&own)
                && let Some(time) = history::data_time().filter(|time| view.data.get(&own) != Some(time))
                && let Err(error) = store.report_data(own, time).await
            {
                tracing::warn!(error = %format!("{error:#}"), "could not report the age of kv's data; trying again");
            }
        }
        self.forwarder.set_servers(&running.managers, self.member.node.address);
        let Some(cluster) = self.agree(&store, view).await? else {
            read?;
            bail!("this cluster has no Kubernetes: no manager has run `kubed install`");
        };
        let others: Vec<Ipv4Addr> =
            running.managers.iter().copied().filter(|it| *it != self.member.node.address).collect();
        // A node whose renewal fails keeps running with what it has.
        let renewed = self.renew(&store, view, &cluster, &others).await;
        if !Path::new(&certificates::path("kubed")).exists()
            || self.member.is_manager && files::load_secrets()?.is_none()
        {
            renewed?;
            bail!("this node has no certificates");
        }
        if self.tasks.is_empty() {
            for task in
                tasks::start(&self.member, &cluster.settings, &self.forwarder, self.store.subscribe()).await?
            {
                self.tasks.spawn(task);
            }
        }
        let outcome = self.run_programs(&store, view, &cluster.settings, &mut running).await?;
        (self.notes.serial, self.notes.is_manager) = (cluster.settings.serial, self.member.is_manager);
        let version = cluster.settings.version;
        let missing = programs::missing(version, self.member.is_manager);
        if !missing.is_empty() {
            self.notes.set(Some(problem(format!("it copies Kubernetes {version} from a manager"), false)));
            programs::fetch(version, &missing, &others)
                .await
                .with_context(|| format!("could not get Kubernetes {version}"))?;
            return Ok(Outcome::Waiting(format!("it has copied Kubernetes {version}")));
        }
        read?;
        renewed.map(|()| outcome)
    }

    /// Takes up changes of the machine's files. Returns why the daemon must restart, if it must.
    fn follow_member(&mut self) -> Result<Option<&'static str>> {
        if !member::is_in_cluster() {
            return Ok(Some("this machine has left its cluster"));
        }
        let (old, new) = (&self.member, Member::load()?);
        if (&new.id, new.is_manager, &new.node) != (&old.id, old.is_manager, &old.node) {
            return Ok(Some("this machine's role, name or address has changed"));
        }
        if new.endpoints != old.endpoints {
            self.store.send_replace(Store::of(&new)?);
        }
        self.member = new;
        Ok(None)
    }

    /// Why the programs must forget all that they have cached, if they must.
    fn lost_history(&mut self, view: Option<&View>) -> Result<Option<&'static str>> {
        let now = SystemTime::now();
        if self.clock.duration_since(now).is_ok_and(|step| step > CLOCK_STEP) {
            return Ok(Some("the clock was set back"));
        }
        let position = view.map(|view| view.position);
        (self.clock, self.position) = (now, position.or(self.position));
        let data = if self.member.is_manager {
            history::data_time().map(|time| [(self.member.node.address, time)].into())
        } else {
            view.map(|view| view.data.clone())
        };
        history::check(position, data.unwrap_or_default())
    }

    /// The newer of this node's settings and kv's. A manager also gives kv back those that a restore has lost.
    async fn agree(&self, store: &Store, view: Option<&View>) -> Result<Option<Cluster>> {
        let own = Cluster::load()?;
        let Some(view) = view else { return Ok(own) };
        if let Some(stored) = &view.cluster {
            ensure!(
                own.as_ref().is_none_or(|own| own.ca == stored.ca),
                "kv has another Kubernetes than this machine: run `kubed remove`, then `kubed join`"
            );
            if own.as_ref().is_none_or(|own| own.settings.serial <= stored.settings.serial) {
                stored.save()?;
                return Ok(Some(stored.clone()));
            }
        }
        if let Some(own) = own.as_ref().filter(|_| self.member.is_manager) {
            store.publish(own, view).await?;
        }
        Ok(own)
    }

    async fn renew(
        &mut self,
        store: &Store,
        view: Option<&View>,
        cluster: &Cluster,
        others: &[Ipv4Addr],
    ) -> Result<()> {
        let Member { id, is_manager, node, certified, .. } = &self.member;
        node.check(id, certified, &cluster.settings).map_err(|reason| anyhow!(reason))?;
        if !is_manager {
            if (!self.is_bound && view.is_some()) || !certificates::are_current(node, &cluster.settings) {
                certificates::request(node, cluster, others).await?;
                self.forwarder.reconnect();
                self.is_bound = true;
            }
            return Ok(());
        }
        let secrets = match files::load_secrets()? {
            Some(secrets) => secrets,
            None => match peer::call(others, &Request::Secrets)
                .await
                .context("could not get Kubernetes' secrets")?
            {
                (Reply::Secrets(secrets), _) if secrets.ca == cluster.ca => {
                    files::save_secrets(&secrets).map(|()| secrets)?
                }
                _ => bail!("a manager sent something else than this cluster's secrets"),
            },
        };
        if certificates::sign(&self.member, &cluster.settings, &secrets)? {
            tracing::info!("certificates issued");
            self.forwarder.reconnect();
        }
        if !self.is_bound && view.is_some() {
            store.bind(&node.name, id, true).await?;
            self.is_bound = true;
        }
        Ok(())
    }

    async fn run_programs(
        &self,
        store: &Store,
        view: Option<&View>,
        settings: &Settings,
        running: &mut Running,
    ) -> Result<Outcome> {
        let (desired, is_manager) = (settings.version, self.member.is_manager);
        // The view, if this node can go to the desired version.
        let able = view.filter(|_| programs::missing(desired, is_manager).is_empty());
        let mut waiting = None;
        if is_manager {
            waiting = self.run_api_server(store, view, able.is_some(), settings, running).await?;
        }
        match able.map(|view| rollout::check_api_servers(desired, &view.api_servers)) {
            Some(Ok(())) if running.kubelet != Some(desired) => {
                let former = running.kubelet.replace(desired);
                running.save()?;
                former.map_or(Ok(()), |former| files::remove(&layout::programs(former)))?;
            }
            Some(Err(reason)) if running.kubelet != Some(desired) => waiting = waiting.or(Some(reason)),
            _ => {}
        }
        // Without an API server they would only fail, and slow its start.
        let is_ready = *self.forwarder.ready.borrow();
        let Some(version) = running.kubelet.filter(|_| is_ready) else {
            return Ok(Outcome::Waiting(waiting.unwrap_or_else(|| "no API server is ready".into())));
        };
        // A worker that was promoted during an upgrade has only the kubelet of the older version.
        let lacking = programs::missing(version, is_manager);
        for program in if is_manager { &Program::ALL[1..] } else { &[Program::Kubelet] } {
            if !lacking.contains(program) {
                let unit = Unit::new(*program, version, settings, &self.member)?;
                if !unit.is_started() {
                    unit.restart().await?;
                }
            }
        }
        Ok(waiting.map_or(Outcome::Settled, Outcome::Waiting))
    }

    /// Returns what the API server waits for.
    async fn run_api_server(
        &self,
        store: &Store,
        view: Option<&View>,
        may_upgrade: bool,
        settings: &Settings,
        running: &mut Running,
    ) -> Result<Option<String>> {
        let own = self.member.node.address;
        if running.api_server.is_none() && view.is_some_and(|view| !view.managers.contains(&own)) {
            return Ok(Some(format!("kv has no voting member at {own} yet")));
        }
        let Some(version) = may_upgrade.then_some(settings.version).or(running.api_server) else {
            return Ok(None);
        };
        let unit = Unit::new(Program::ApiServer, version, settings, &self.member)?;
        if unit.is_started() {
            if view.is_none_or(|view| view.api_servers.get(&own) == Some(&version)) {
                return Ok(None);
            }
            if self.forwarder.probe(own).await {
                self.forwarder.probe_soon();
                return store.report(own, Some(version)).await.map(|()| None);
            }
        } else {
            // The restart of a server that is not ready costs nothing, and may be what repairs it.
            if self.forwarder.probe(own).await {
                let Some(view) = view else { return Ok(None) };
                for other in view.api_servers.keys().filter(|other| **other != own) {
                    if !self.forwarder.probe(*other).await {
                        return Ok(Some(format!("its API server restarts when the one at {other} is ready")));
                    }
                }
                if view.api_servers.len() > 1 && !store.take_turn().await? {
                    return Ok(Some("its API server restarts after another one".into()));
                }
            }
            running.api_server = Some(version);
            running.save()?;
            unit.restart().await?;
        }
        Ok(Some("its API server is not ready yet".into()))
    }
}
