//! The container engine as a library: its containers, images, networks and volumes.
//!
//! A front end holds one [`Daemon`] and translates a protocol into calls of its methods. engined has three front ends:
//! the Docker API, BuildKit and Kubernetes' CRI. Nothing here listens on a socket or formats a response. Front ends
//! read the stores through [`Daemon::image_store`], [`Daemon::volume_store`] and [`Container::view`]. They change the
//! stores only through methods, which take locks in the right order and emit the events.
//!
//! Public methods return a [`BoxFuture`] instead of being `async`, because the body of an `async fn` is compiled again
//! in each crate that awaits it. Methods marked "Blocking" must be called inside [`blocking`].
//!
//! A program that uses this crate must also be able to run as the [`log_forwarder`]. engined's integration tests cover
//! this crate.

mod archive;
mod attach;
mod build;
mod build_bases;
mod cluster_volumes;
mod compat_delay;
mod connect;
mod container;
mod containers;
mod copy_up;
mod create;
mod dns;
mod effects;
mod events;
mod exec;
mod firewall;
mod health;
mod image_mounts;
mod images;
mod links;
pub mod log_forwarder;
mod netfiles;
mod networks;
mod node;
mod overlays;
mod pod_volumes;
mod pods;
mod publish;
mod registry;
mod reload;
mod remove;
mod resolve;
mod restore;
mod sandbox;
mod sandbox_repair;
mod seccomp;
mod shutdown;
mod sidecars;
mod staging;
mod stale;
mod start;
mod stop;
mod swarm;
mod sweep;
mod task_files;
mod update;
mod volume_mounts;
mod volumes;
pub mod workstation;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, RwLock};
use std::time::Duration;

use anyhow::Context;
use engine_core::{Error, Result, settings};
use engine_data::volumes::Volumes;
use engine_data::{identity, layout};
use engine_host::host;
use engine_image::Store;
use engine_options::{BuilderConfig, Config};
use engine_runtime::{Runtime, RuntimeConfig, ShimProgram};

pub use archive::{Extract, PathStat};
pub use attach::Attached;
pub use compat_delay::RemovalWaiter;
pub use container::Container;
pub use create::Created;
pub use engine_build::BoxFuture;
pub use events::Event;
pub use exec::{ExecSession, ExecState};
pub use networks::{NetRecord, Role};
pub use reload::Live;
pub use shutdown::{Ending, cannot_react};
pub use swarm::SWARM_EVENT_TYPES;
pub use update::Commit;

/// How long a newly started engine serves requests before it sets up networks that no client has needed yet.
const FIRST_CALLS: Duration = Duration::from_secs(1);

/// The state of a running engine.
pub struct Daemon {
    config: Config,
    id: String,
    events: events::Events,
    swarm: engine_swarm::Swarm,
    /// Whether this node was a swarm manager when fleetd last reported its state.
    was_swarm_manager: std::sync::atomic::AtomicBool,
    containers: containers::Containers,
    volumes: Arc<Volumes>,
    /// Signals that a volume may have been set aside, or a staging directory discarded.
    volumes_to_sweep: tokio::sync::Notify,
    store: Store,
    build_cache: Arc<engine_build::solve::Cache>,
    runtime: Runtime,
    networks: networks::Networks,
    live: RwLock<Arc<Live>>,
    execs: Mutex<BTreeMap<String, Arc<ExecSession>>>,
    health_checks: AtomicU64,
    health_failures: AtomicU64,
    seccomp: seccomp::Profiles,
    pod_images: pods::PodImages,
    pod_volumes: pod_volumes::PodVolumes,
    workstation: workstation::Link,
    stopping: AtomicBool,
}

/// Counters that have accumulated since the engine started.
#[non_exhaustive]
pub struct Counters {
    pub events: u64,
    /// The current number of event subscribers.
    pub subscribers: usize,
    pub health_checks: u64,
    pub health_failures: u64,
}

impl Daemon {
    /// Opens the engine's data and takes over the containers that are still running.
    pub fn open(config: Config, builder: &BuilderConfig) -> BoxFuture<'_, anyhow::Result<Arc<Daemon>>> {
        Box::pin(Daemon::take_over(config, builder))
    }

    async fn take_over(config: Config, builder: &BuilderConfig) -> anyhow::Result<Arc<Daemon>> {
        settings::check_log(&config.log_driver, &config.log_opts)
            .map_err(|problem| anyhow::anyhow!("failed to set log opts: {problem}"))?;
        let seccomp = seccomp::Profiles::load(&config, host::kernel_version())?;
        let root = &config.data_root;
        let id = identity::engine_id(root)?;
        std::fs::create_dir_all(root.join("containers"))
            .context("could not make the directory of containers")?;
        let store = Store::open(&root.join("image"))
            .map_err(|e| anyhow::anyhow!("could not open the image store: {}", e.report()))?;
        if let Err(error) = layout::make_links(root) {
            tracing::warn!(%error, "monitoring programs will not find the layers of containers");
        }
        let volumes = Volumes::open(root.join("volumes")).context("could not read the volumes")?;
        let runtime = Runtime::new(RuntimeConfig {
            state_dir: config.exec_root.join("shim"),
            shim: ShimProgram::Sibling,
            cgroup_parent: config.cgroup_parent.clone().unwrap_or_else(|| "docker".into()),
        })
        .map_err(|e| anyhow::anyhow!("could not set up the runtime: {}", engine_types::error::chain(&e)))?;
        let networks = networks::Networks::open(&config)
            .map_err(|e| anyhow::anyhow!("could not set up the networks: {e}"))?;
        let daemon = Arc::new(Daemon {
            id,
            events: events::Events::default(),
            swarm: engine_swarm::Swarm::new(&config.data_root, &config.exec_root),
            was_swarm_manager: false.into(),
            containers: containers::Containers::default(),
            volumes: Arc::new(volumes),
            volumes_to_sweep: tokio::sync::Notify::new(),
            build_cache: build::open_cache(&store, root, builder),
            store,
            runtime,
            networks,
            live: RwLock::new(Arc::new(Live::of(&config, builder))),
            execs: Mutex::default(),
            health_checks: AtomicU64::new(0),
            health_failures: AtomicU64::new(0),
            seccomp,
            pod_images: pods::PodImages::read(root),
            pod_volumes: pod_volumes::PodVolumes::default(),
            workstation: workstation::Link::default(),
            stopping: AtomicBool::new(false),
            config,
        });
        // Defer the bridges and firewall rules on a new engine, which has no containers that need them. Creating them
        // takes as long as the rest of the startup.
        let later = daemon.is_new()?;
        if !later {
            daemon.make_bridges();
            daemon.networks.set_up();
        }
        daemon.restore_overlays();
        daemon.restore().await?;
        daemon.finish_restoring_overlays();
        if later {
            let daemon = daemon.clone();
            tokio::spawn(async move {
                // First serve the clients that were waiting for the engine to start, unless a request needs the
                // networks.
                let _ = tokio::time::timeout(FIRST_CALLS, daemon.networks.are_wanted()).await;
                let maker = daemon.clone();
                let thread = std::thread::Builder::new().name("networks".to_owned());
                if let Err(error) = thread.spawn(move || maker.make_first_networks()) {
                    tracing::error!(%error, "could not set up the networks");
                    daemon.networks.set_up();
                }
            });
        } else {
            daemon.make_firewall();
        }
        daemon.clone().guard_firewall();
        daemon.clone().watch_backends().context("could not start the thread that pings other nodes")?;
        daemon.clone().forget_stale_connections();
        daemon.clone().sweep_volumes();
        Ok(daemon)
    }

    /// Whether there are no containers to take over.
    fn is_new(&self) -> anyhow::Result<bool> {
        let dir = self.config.data_root.join("containers");
        let mut entries =
            std::fs::read_dir(&dir).with_context(|| format!("could not list {}", dir.display()))?;
        Ok(entries.next().is_none() && self.runtime.list().unwrap_or_default().is_empty())
    }

    /// Sets up the initial bridges and firewall, and warms up the runtime. Take care which thread calls this: the DNS
    /// server, every shim and every container inherit that thread's priority. Blocking.
    fn make_first_networks(&self) {
        self.make_bridges();
        self.make_firewall();
        self.networks.set_up();
        self.runtime.warm_up();
    }

    fn make_bridges(&self) {
        self.networks.ensure_bridges();
        if let Err(error) = self.networks.names.serve_workstation() {
            tracing::error!(%error, "could not serve the workstation's names");
        }
    }

    fn make_firewall(&self) {
        if let Err(error) = self.edit_networks().write_firewall() {
            tracing::error!(%error, "could not set up the firewall");
        }
    }

    /// Restores the firewall rules whenever another program flushes them. Runs until the process exits.
    fn guard_firewall(self: Arc<Self>) {
        if !self.config.firewall {
            return;
        }
        tokio::spawn(async move {
            self.networks.once_up().await;
            let Ok(monitor) = engine_net::dual_stack::Monitor::new() else { return };
            // The rules may have changed before the monitor was created, so check once before waiting for a change.
            loop {
                self.networks.overlays.filter.heal();
                match self.networks.firewall.heal() {
                    Ok(true) => tracing::warn!("the firewall table was changed from outside and is put back"),
                    Ok(false) => {}
                    Err(error) => {
                        tracing::error!(error = %engine_types::error::chain(&error), "could not check the firewall")
                    }
                }
                if monitor.changed().await.is_err() {
                    return;
                }
            }
        });
    }

    fn container_dir(&self, id: &str) -> PathBuf {
        self.config.data_root.join("containers").join(id)
    }

    /// Returns the settings from startup. [`Daemon::live`] has the settings that can be reloaded.
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Returns the engine's ID, which is stable across restarts. Clients only display it.
    pub fn id(&self) -> &str {
        &self.id
    }

    pub fn counters(&self) -> Counters {
        Counters {
            events: self.events.reported(),
            subscribers: self.events.listeners(),
            health_checks: self.health_checks.load(Ordering::Relaxed),
            health_failures: self.health_failures.load(Ordering::Relaxed),
        }
    }

    /// Whether the engine is shutting down, in which case no container is restarted.
    fn stopping(&self) -> bool {
        self.stopping.load(Ordering::Relaxed)
    }
}

/// Runs file work on a thread that may block.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|error| Error::internal(format!("the work failed: {error}")))?
}
