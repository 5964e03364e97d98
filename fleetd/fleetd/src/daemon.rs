//! Starts and connects the parts of the daemon, which reloads on SIGHUP and exits on SIGTERM.

use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use fleet_agent::Ledger;
use fleet_registry::MachineRecord;
use kv_client::{Tls, Trust};
use swarm_node::joining;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use crate::config::{Cli, Config};
use crate::credentials::{Change, Credentials};
use crate::session::Session;
use crate::swarm::hosted::{self, EngineSocket, Follower, moves};
use crate::{api, endpoints, health, renewal, restore, revocations, sign_off};

const ADDRESS_INTERVAL: Duration = Duration::from_secs(5);

/// Runs the daemon until SIGTERM or SIGINT. Units keep running afterwards, unless the daemon's service was stopped for
/// good.
///
/// # Errors
/// The daemon cannot start, for example because the configuration is unusable or a socket is in use.
pub(crate) async fn serve(mut config: Config, cli: Cli) -> Result<()> {
    let mut signals = Signals::listen()?;
    let mut join = JoinSet::new();
    if hosted::is_main(&config) {
        tokio::select! {
            () = joining::steps::prepare() => config = Config::load(&cli, &|key| std::env::var(key).ok())?,
            () = signals.end() => return Ok(()),
        }
        join.spawn(joining::steps::finish());
    }
    let mut engine = EngineSocket::new(&config, &cli);
    let mut searches = JoinSet::new();
    loop {
        if restore::replace_store(&config).await {
            config = Config::load(&cli, &|key| std::env::var(key).ok())?;
        }
        config = hosted::complete(config);
        searches.shutdown().await;
        searches.spawn(moves::answer_searches(config.clone()));
        let mut credentials = Credentials::of(&config);
        let usable = async {
            engine.until_unlocked(&config).await?;
            credentials.complete().await;
            if let Err(error) = moves::settle(&mut config).await {
                tracing::warn!(error = %format!("{error:#}"), "could not follow this machine's address");
            }
            anyhow::Ok(())
        };
        tokio::select! {
            outcome = usable => outcome?,
            () = signals.end() => return Ok(()),
        }
        match serve_session(config, &cli, &mut signals, credentials, &mut engine).await? {
            Ended::Signalled => return Ok(()),
            Ended::MembershipChanged => config = Config::load(&cli, &|key| std::env::var(key).ok())?,
        }
    }
}

/// Why a session ends.
enum Ended {
    Signalled,
    /// The machine's role or address has changed, it has left the cluster or joined another, or its store is to be
    /// replaced.
    MembershipChanged,
}

async fn serve_session(
    config: Config,
    cli: &Cli,
    signals: &mut Signals,
    mut credentials: Credentials,
    engine: &mut EngineSocket,
) -> Result<Ended> {
    let endpoints = tokio::select! {
        found = endpoints::of(&config) => found?,
        () = signals.end() => return Ok(Ended::Signalled),
    };
    let (renewed_in, mut renewed) = mpsc::channel(1);
    let (role_changed_in, mut role_changed) = mpsc::channel(1);
    let mut session = start_session(&config, cli, endpoints, renewed_in, role_changed_in).await?;
    if let Some(node) = session.node.clone() {
        engine.activate(node).await;
    }
    config.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    tracing::info!(machine = %config.machine_id, listen = ?config.listen, "fleetd serves");
    let units_directory = config.units_directory.clone();
    let reloaded = Reloaded { units_directory, record_in: session.record.clone(), api: session.api.clone() };
    if config.public_ip.is_empty() {
        session.tasks.spawn(follow_address(session.record.clone(), cli.clone()));
    }
    let mut newer_format = Box::pin(reloaded.api.format.until_newer());
    let ended = loop {
        let request = tokio::select! {
            ended = until_ended(cli, &reloaded, signals, &mut renewed, &mut credentials) => break ended,
            Some(()) = role_changed.recv() => break Ended::MembershipChanged,
            () = restore::until_due(&config) => break Ended::MembershipChanged,
            () = moves::until_moved(&config) => break Ended::MembershipChanged,
            newer = &mut newer_format => bail!(newer),
            request = engine.next() => request,
        };
        if engine.answer(request, &config, Some(&mut session)).await {
            break Ended::MembershipChanged;
        }
    };
    session.api.floating.hand_over().await;
    session.agents.shutdown().await;
    if matches!(ended, Ended::Signalled) {
        tokio::join!(sign_off::if_stopped_for_good(&config, &session), hosted::depart(&config, &session));
    }
    engine.suspend();
    session.tasks.shutdown().await;
    Ok(ended)
}

/// Starts a session, together with the tasks that maintain the machine's certificates.
async fn start_session(
    config: &Config,
    cli: &Cli,
    endpoints: Vec<String>,
    renewed: mpsc::Sender<()>,
    role_changed: mpsc::Sender<()>,
) -> Result<Session> {
    let record = record(config);
    let swarm = hosted::setup(config, cli, &record);
    let follower = swarm.as_ref().and_then(|_| Follower::new(config));
    let client = match (&follower, store_tls(config)?) {
        (Some(follower), Some(tls)) => follower.client(tls)?,
        (_, tls) => {
            let request_timeout = config.etcd_request_timeout;
            let settings = kv_client::Config { tls, request_timeout, ..kv_client::Config::new(endpoints) };
            kv_client::Client::new(settings).context("could not use etcd_servers")?
        }
    };
    let mut session = Session::start(config, client, record, swarm).await?;
    let api = session.api.clone();
    let restored = restore::finish(config.clone());
    if let Some((follower, node)) = follower.zip(session.node.clone()) {
        let search = store_tls(config)?.map(|tls| follower.find_stores(&node, tls, session.lease.clone()));
        let removal = follower.notice_removal(&node, session.lease.clone());
        session.tasks.spawn(async move {
            // During a restore, both could reach members of the replaced store.
            restored.await;
            let search = async {
                if let Some(search) = search {
                    search.await;
                }
            };
            tokio::join!(search, removal);
        });
        // This task does not wait for the check of the store's format, so that a manager can list its backups while the
        // store is down.
        session.agents.spawn(crate::backups::keep(api.clone()));
        session.agents.spawn(node.clone().back_up_volumes());
        // The follower stops with the agents, so that a machine that leaves does not react to its own removal.
        session.agents.spawn(follower.run(node, role_changed));
    } else {
        session.tasks.spawn(restored);
        if let Some(identity) = renewal::identity_of(config) {
            session.spawn(renewal::keep(api.clone(), identity, renewed));
        }
    }
    if let Some(file) = revocations::file_of(config) {
        session.spawn(revocations::keep(session.registry.clone(), api.clone(), file));
    }
    if let Some(node) = session.node.clone() {
        session.tasks.spawn(crate::floating::keep(api.clone(), node.clone()));
        let on_all_addresses = config.listen.iter().any(|it| it.starts_with("0.0.0.0:"));
        session.tasks.spawn(hosted::serve_default_port(node, on_all_addresses));
    }
    Ok(session)
}

/// Periodically checks that the machine still has its published address. If the address is gone, detects and publishes
/// the new address, unless the configuration now sets `public_ip`.
async fn follow_address(published: watch::Sender<MachineRecord>, cli: Cli) {
    loop {
        crate::tick::next(ADDRESS_INTERVAL).await;
        let is_gone = !published.borrow().public_ip.parse().is_ok_and(health::is_local);
        if is_gone
            && let Some(address) = own_address()
            && let Ok(config) = Config::load(&cli, &|key| std::env::var(key).ok())
            && config.public_ip.is_empty()
        {
            tracing::info!(%address, "machine has another address");
            published.send_replace(record(&hosted::complete(config)));
        }
    }
}

/// The state that a reload updates.
struct Reloaded {
    units_directory: PathBuf,
    record_in: watch::Sender<MachineRecord>,
    api: api::Api,
}

impl Reloaded {
    /// Prints the daemon's state to standard output, as fleet's manual specifies for SIGUSR1.
    fn print_state(&self) {
        match Ledger::open(&self.units_directory) {
            Ok(ledger) => println!("{}", ledger.to_json()),
            Err(error) => tracing::warn!(%error, "the state of this daemon is not known"),
        }
    }

    fn reload(&self, cli: &Cli) {
        tracing::info!("Reloading configuration");
        let config = match Config::load(cli, &|key| std::env::var(key).ok()) {
            Ok(config) => hosted::complete(config),
            Err(error) => {
                tracing::warn!(%error, "configuration stays as it was");
                return;
            }
        };
        config.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        self.record_in.send_replace(record(&config));
        if let Err(error) = self.api.reload(&config) {
            tracing::warn!(error = %format!("{error:#}"), "certificates stay as they were");
        }
    }
}

pub(crate) struct Signals {
    hangup: Signal,
    user: Signal,
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    pub(crate) fn listen() -> Result<Self> {
        Ok(Self {
            hangup: signal(SignalKind::hangup()).context("could not listen to SIGHUP")?,
            user: signal(SignalKind::user_defined1()).context("could not listen to SIGUSR1")?,
            terminate: signal(SignalKind::terminate()).context("could not listen to SIGTERM")?,
            interrupt: signal(SignalKind::interrupt()).context("could not listen to SIGINT")?,
        })
    }

    /// Returns when the daemon is signalled to end.
    pub(crate) async fn end(&mut self) {
        tokio::select! {
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
        }
    }
}

async fn until_ended(
    cli: &Cli,
    reloaded: &Reloaded,
    signals: &mut Signals,
    renewed: &mut mpsc::Receiver<()>,
    credentials: &mut Credentials,
) -> Ended {
    loop {
        tokio::select! {
            _ = signals.terminate.recv() => return Ended::Signalled,
            _ = signals.interrupt.recv() => return Ended::Signalled,
            _ = signals.hangup.recv() => reloaded.reload(cli),
            _ = signals.user.recv() => reloaded.print_state(),
            Some(()) = renewed.recv() => reloaded.reload(cli),
            change = credentials.changed() => match change {
                Change::Renewed => reloaded.reload(cli),
                Change::Authority => {
                    tracing::warn!("the authority is another: beginning anew as a member of its cluster");
                    return Ended::MembershipChanged;
                }
            },
        }
    }
}

/// Returns the TLS identity for connecting to the store. It is reloaded when its files change.
pub(crate) fn store_tls(config: &Config) -> Result<Option<Tls>> {
    let [ca, cert, key] = config.etcd_tls.each_ref().map(Option::as_deref);
    if cert.is_some() != key.is_some() {
        bail!("etcd_certfile and etcd_keyfile go together; one of them is missing");
    }
    let tls = ca.map(|ca| Tls::reloading(Trust::Ca(ca), cert.zip(key)));
    tls.transpose().context("the TLS identity towards the store")
}

/// Builds the record that this machine publishes.
pub(crate) fn record(config: &Config) -> MachineRecord {
    let public_ip = if config.public_ip.is_empty() {
        own_address().map(|address| address.to_string()).unwrap_or_default()
    } else {
        config.public_ip.clone()
    };
    let port = config.listen.iter().find(|it| !it.starts_with('/')).and_then(|it| it.rsplit_once(':'));
    let api = port.map(|(_, port)| format!("https://{public_ip}:{port}")).unwrap_or_default();
    let mut metadata = config.metadata.clone();
    if cfg!(target_arch = "aarch64") {
        metadata.entry(fleet_unit::ARCH_KEY.into()).or_insert_with(|| "arm64".into());
    }
    MachineRecord {
        public_ip,
        metadata,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        memory: total_memory().unwrap_or(0),
        milli_cpus: std::thread::available_parallelism().map_or(0, |cpus| cpus.get() as u64 * 1000),
        api,
        signs: config.authority_key.as_ref().is_some_and(|key| key.exists()),
        boot: std::fs::read_to_string("/proc/sys/kernel/random/boot_id")
            .unwrap_or_default()
            .trim()
            .to_owned(),
        hostname: config.hostname.clone(),
    }
}

/// Returns this machine's source address on the default route.
fn own_address() -> Option<IpAddr> {
    health::source_towards(Ipv4Addr::new(192, 0, 2, 1).into())
}

fn total_memory() -> Option<u64> {
    let text = std::fs::read_to_string("/proc/meminfo").ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    Some(line.trim().strip_suffix("kB")?.trim().parse::<u64>().ok()? * 1024)
}
