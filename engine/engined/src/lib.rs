//! The container engine's daemon. It serves the Docker Remote API, the BuildKit protocol and CRI on top of
//! engine-daemon.
//!
//! [`run`] is the whole program. It reads the flags and daemon.json, locks the data root, opens the sockets, takes over
//! running containers, and serves until SIGTERM. Each container has its own shim and outlives the engine, unless the
//! machine shuts down or `--live-restore=false` is set.

mod api;
mod in_flight;
mod listen;
mod options;
mod signals;
mod supervisor;
mod unread;
mod version;

use std::ffi::OsString;
use std::io::Write as _;
use std::path::Path;
use std::process::ExitCode;
use std::sync::{Arc, OnceLock};

use clap::error::ErrorKind;
use engine_daemon::{Daemon, log_forwarder};
pub use engine_dns::run as run_resolver;
pub use engine_shim::run as run_shim;
pub use options::command;
use options::{Config, OptionsError};
use tokio::signal::unix::Signal;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
pub use version::built_from;

/// The number of threads that serve requests. Few are needed, because the kernel, the shims and the blocking pool do
/// the actual work.
const WORKERS: usize = 2;
/// The maximum number of threads for blocking file I/O. Idle threads exit. A client occupies a thread while it follows
/// a log or stalls an upload. The limit is higher than the maximum number of connections, so that clients cannot
/// exhaust the pool.
const BLOCKING: usize = 2 * listen::CONNECTIONS + 512;

/// Runs the engine until it is signalled to stop.
pub fn run(args: Vec<OsString>) -> ExitCode {
    if args.get(1).is_some_and(|first| first == log_forwarder::ARGUMENT) {
        return log_forwarder::run();
    }
    let (config, builder) = match options::load(args.clone()) {
        Ok(loaded) => loaded,
        Err(OptionsError::Usage(usage)) if usage.kind() == ErrorKind::DisplayVersion && is_dockerd(&args) => {
            let _ = writeln!(std::io::stdout(), "{}", version::of_dockerd());
            return ExitCode::SUCCESS;
        }
        Err(OptionsError::Usage(usage)) => {
            // Printing fails if stdout or stderr is closed, which is not worth another error.
            let _ = usage.print();
            return ExitCode::from(if usage.use_stderr() { 2 } else { 0 });
        }
        Err(problem) => {
            eprintln!("{problem}");
            return ExitCode::FAILURE;
        }
    };
    if config.validate {
        eprintln!("configuration OK");
        return ExitCode::SUCCESS;
    }
    start_logging(&config);
    match serve(config, &builder, args) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("failed to start daemon: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn is_dockerd(args: &[OsString]) -> bool {
    args.first().is_some_and(|program| Path::new(program).ends_with("dockerd"))
}

fn serve(config: Config, builder: &options::BuilderConfig, args: Vec<OsString>) -> anyhow::Result<()> {
    for note in &config.notes {
        tracing::info!("{note}");
    }
    connection_limit::raise_descriptor_limit();
    let _claim = engine_data::claim::take(&config)?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(WORKERS)
        .max_blocking_threads(BLOCKING)
        .thread_keep_alive(std::time::Duration::from_secs(5))
        .enable_all()
        .build()?;
    runtime.block_on(async {
        let mut stop = signals::Stop::install()?;
        let hangups = signals::hangups()?;
        let listeners = listen::open(&config)?;
        let daemon = Daemon::open(config, builder).await?;
        let cri = engine_cri::Cri::open(daemon.clone()).await;
        let own_socket = engine_swarm::Swarm::engine_socket(&daemon.config().exec_root).ok();
        let observed = daemon.clone();
        let revision = move || observed.counters().events;
        let recorder =
            metrics_recorder::Recorder::in_engine(own_socket, daemon.config().data_root.clone(), revision);
        let api = Arc::new(api::Api::new(daemon.clone(), recorder.clone()));
        tracing::info!("Daemon has completed initialization");
        let metrics = Arc::new(api::MetricsPage::new(api.clone()));
        let reloading = tokio::spawn(reload(daemon.clone(), args, hangups));
        let recording = tokio::spawn(recorder.run());
        let swarm = tokio::spawn(daemon.clone().supervise_swarm());
        // Units that need the engine start now.
        supervisor::notify(sd_notify::NotifyState::Ready);
        let until = async {
            stop.wait().await;
            tracing::info!("stopping");
            reloading.abort();
            swarm.abort();
            supervisor::notify(sd_notify::NotifyState::Stopping);
            let pods = cri.wind_down(Box::pin(supervisor::is_shutting_down()), supervisor::extend_timeout);
            let containers =
                daemon.wind_down(Box::pin(supervisor::is_shutting_down()), supervisor::extend_timeout);
            tokio::join!(pods, containers).1
        };
        let ending = listen::serve(listeners, api, metrics, cri.clone(), until).await;
        recording.abort();
        daemon.stop_containers(ending).await;
        // Without this sync, the layers of a build that has just ended would count as damaged after a reboot.
        if let Err(error) = daemon.image_store().sync_now() {
            tracing::warn!(error = &error as &dyn std::error::Error, "could not sync the image store");
        }
        anyhow::Ok(())
    })?;
    // Requests that still block (a hung file system) are not waited for longer than this.
    runtime.shutdown_timeout(std::time::Duration::from_secs(3));
    Ok(())
}

/// Reloads the settings at each SIGHUP. Invalid settings change nothing.
async fn reload(daemon: Arc<Daemon>, args: Vec<OsString>, mut hangups: Signal) {
    while hangups.recv().await.is_some() {
        match options::load(args.clone()) {
            Ok((config, builder)) => {
                if let Some(set) = SET_LEVEL.get() {
                    set(level_of(&config));
                }
                daemon.reload(&config, &builder);
            }
            Err(problem) => tracing::error!("the settings stay as they are: {problem}"),
        }
    }
}

/// The callback that changes the log level.
static SET_LEVEL: OnceLock<Box<dyn Fn(Targets) + Send + Sync>> = OnceLock::new();

fn level_of(config: &Config) -> Targets {
    let level = match config.log_level.as_str() {
        _ if config.debug => "debug",
        "fatal" => "error",
        level => level,
    };
    let wanted = std::env::var("RUST_LOG").ok().and_then(|wanted| wanted.parse::<Targets>().ok());
    let level = level.parse().unwrap_or(LevelFilter::INFO);
    // h2 logs every frame of a build.
    wanted
        .unwrap_or_else(|| Targets::new().with_default(level).with_target("h2", level.min(LevelFilter::INFO)))
}

fn start_logging(config: &Config) {
    let (filter, handle) = tracing_subscriber::reload::Layer::new(level_of(config));
    let writer = tracing_subscriber::fmt::layer().with_writer(std::io::stderr).with_ansi(false);
    // A test may have set up logging for the process already.
    let _ = tracing_subscriber::registry().with(writer).with(filter).try_init();
    let _ = SET_LEVEL.set(Box::new(move |targets| {
        // It fails only once logging is gone.
        let _ = handle.reload(targets);
    }));
}
