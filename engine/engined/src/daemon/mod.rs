//! The engine behind the API: its containers, images, networks and volumes, and what it knows of the host.

mod addresses;
pub(crate) mod archive;
pub(crate) mod attach;
pub(crate) mod build;
mod buildkit;
mod compat_delay;
mod connect;
pub(crate) mod container;
mod containers;
mod copy_up;
pub(crate) mod create;
mod dns;
mod effects;
pub(crate) mod events;
pub(crate) mod exec;
mod firewall;
mod health;
pub(crate) mod image_mounts;
mod info;
mod inspect;
mod legacy_tables;
mod links;
pub(crate) mod list;
mod metrics;
mod netfiles;
pub(crate) mod networks;
mod overlays;
mod publish;
mod reload;
mod remove;
mod resolve;
mod restore;
pub(crate) mod sandbox;
mod seccomp;
mod shutdown;
mod stale;
mod start;
pub(crate) mod stats;
mod stop;
mod sweep;
mod task_files;
pub(crate) mod update;
mod volume_mounts;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, RwLock};
use std::time::Duration;

use anyhow::Context;
use engine_core::settings;
use engine_data::{identity, layout, volumes};
use engine_host::host;
use engine_image::Store;
use engine_options::{BuilderConfig, Config};
use engine_runtime::{Runtime, RuntimeConfig, ShimProgram};

use exec::ExecSession;

/// As of `nice`.
const LOWEST_PRIORITY: i32 = 19;

/// How long an engine that just started serves before it makes networks that no client requested.
const FIRST_CALLS: Duration = Duration::from_secs(1);

/// One engine.
pub(crate) struct Daemon {
    pub(crate) config: Config,
    /// Stable over restarts; clients only show it.
    id: String,
    pub(crate) events: events::Events,
    pub(crate) swarm: engine_swarm::Swarm,
    pub(crate) containers: containers::Containers,
    pub(crate) volumes: volumes::Volumes,
    pub(crate) store: Store,
    build_cache: Arc<engine_build::solve::Cache>,
    pub(crate) runtime: Runtime,
    pub(crate) networks: networks::Networks,
    buildkit: Arc<engine_buildkit::State>,
    live: RwLock<Arc<reload::Live>>,
    execs: Mutex<BTreeMap<String, Arc<ExecSession>>>,
    pub(crate) metrics: metrics::Metrics,
    pub(crate) recorder: metrics_recorder::Recorder,
    seccomp: seccomp::Profiles,
    stopping: AtomicBool,
}

impl Daemon {
    /// Opens what is on disk and takes over what runs.
    pub(crate) async fn open(config: Config, builder: &BuilderConfig) -> anyhow::Result<Arc<Daemon>> {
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
        let volumes = volumes::Volumes::open(root.join("volumes")).context("could not read the volumes")?;
        let runtime = Runtime::new(RuntimeConfig {
            state_dir: config.exec_root.join("shim"),
            shim: ShimProgram::Sibling,
            cgroup_parent: config.cgroup_parent.clone().unwrap_or_else(|| "docker".into()),
        })
        .map_err(|e| anyhow::anyhow!("could not set up the runtime: {}", engine_types::error::chain(&e)))?;
        let networks = networks::Networks::open(&config)
            .map_err(|e| anyhow::anyhow!("could not set up the networks: {e}"))?;
        let own_socket = engine_swarm::Swarm::engine_socket(&config.exec_root).ok();
        let daemon = Arc::new(Daemon {
            id,
            events: events::Events::default(),
            swarm: engine_swarm::Swarm::new(&config.data_root, &config.exec_root),
            containers: containers::Containers::default(),
            volumes,
            build_cache: build::open_cache(&store, root, builder),
            store,
            runtime,
            networks,
            buildkit: engine_buildkit::State::new(root.join("build-contexts")),
            live: RwLock::new(Arc::new(reload::Live::of(&config, builder))),
            execs: Mutex::default(),
            metrics: metrics::Metrics::default(),
            recorder: metrics_recorder::Recorder::new(own_socket, config.data_root.clone()),
            seccomp,
            stopping: AtomicBool::new(false),
            config,
        });
        // Bridges and rules take as long to make as all the rest, and an engine without containers has
        // no need for them yet.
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
                // A client that waited for the engine to serve goes first.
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
        daemon.clone().forget_stale_connections();
        Ok(daemon)
    }

    /// Whether there are no containers to take over.
    fn is_new(&self) -> anyhow::Result<bool> {
        let dir = self.config.data_root.join("containers");
        let mut entries =
            std::fs::read_dir(&dir).with_context(|| format!("could not list {}", dir.display()))?;
        Ok(entries.next().is_none() && self.runtime.list().unwrap_or_default().is_empty())
    }

    /// On a thread of its own, behind all that serves.
    fn make_first_networks(&self) {
        if let Err(error) = rustix::process::setpriority_process(None, LOWEST_PRIORITY) {
            tracing::debug!(%error, "the networks are made with the usual priority");
        }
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
        if let Err(error) = self.apply_firewall() {
            tracing::error!(%error, "could not set up the firewall");
        }
    }

    /// Puts the firewall back when another program flushed it. Ends with the process.
    fn guard_firewall(self: Arc<Self>) {
        if !self.config.firewall {
            return;
        }
        tokio::spawn(async move {
            self.networks.once_up().await;
            let Ok(monitor) = engine_net::dual_stack::Monitor::new() else { return };
            while monitor.changed().await.is_ok() {
                self.networks.overlays.filter.heal();
                match self.networks.firewall.heal() {
                    Ok(true) => tracing::warn!("the firewall table was changed from outside and is put back"),
                    Ok(false) => {}
                    Err(error) => {
                        tracing::error!(error = %engine_types::error::chain(&error), "could not check the firewall")
                    }
                }
            }
        });
    }

    pub(crate) fn container_dir(&self, id: &str) -> PathBuf {
        self.config.data_root.join("containers").join(id)
    }

    /// The engine is about to end: nothing is restarted any more.
    pub(crate) fn stop_serving(&self) {
        self.stopping.store(true, Ordering::Relaxed);
    }

    pub(crate) fn stopping(&self) -> bool {
        self.stopping.load(Ordering::Relaxed)
    }
}
