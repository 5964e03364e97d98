//! The engine's services for the builders: running steps in containers and pulling images.

use std::io::Write;
use std::path::Path;
use std::sync::{Arc, Mutex};

use engine_api::host_config::{HostConfig, Ulimit};
use engine_build::solve::{self, Cache, Execution, Solver, Space};
use engine_build::{BoxFuture, BuildOptions, Fetched, Host, KeptStep, RunStep, StepOutput, StepStream};
use engine_core::record::Record;
use engine_core::{Error, Result, names, settings};
use engine_host::host::{self, LocalSystem};
use engine_image::registry::{Auth, AuthConfigs};
use engine_image::{Event, ImageId, Lease, Platform, Reference, RunConfig, Sink, Store};
use engine_options::BuilderConfig;
use engine_runtime::spec::Log;
use engine_runtime::{Chunk, Streams};
use engine_types::spec::{Mount, Rootfs, Spec};
use flate2::write::MultiGzDecoder;

use super::Daemon;
use super::container::Container;

pub(super) fn open_cache(store: &Store, data_root: &Path, config: &BuilderConfig) -> Arc<Cache> {
    let limit = Space::new(config.reserved_space, config.max_used_space, config.min_free_space);
    Arc::new(Cache::new(store.clone(), data_root.join("build-cache"), (!config.gc_disabled).then_some(limit)))
}

/// The engine interface that one run of the classic builder uses.
struct BuildHost {
    daemon: Arc<Daemon>,
    /// The client's credentials, by registry.
    auths: AuthConfigs,
    /// The lease that protects the images that the build has pulled.
    lease: Lease,
}

impl Host for BuildHost {
    fn run(&self, step: RunStep, output: StepOutput) -> BoxFuture<'_, Result<i64, String>> {
        let step = Step {
            rootfs: super::resolve::overlay(&step.layer, true),
            id: step.id,
            config: step.config,
            limits: step.limits,
            mounts: Vec::new(),
            secret_env: Vec::new(),
            is_classic: true,
        };
        // `stop` never completes, because the classic builder cancels a step by dropping its future.
        let stop = Box::pin(std::future::pending());
        Box::pin(async move { self.daemon.run_step(step, output, stop).await.map_err(|error| error.message) })
    }

    fn keep(&self, step: KeptStep) -> std::result::Result<(), String> {
        self.daemon.keep_step(step).map_err(|error| error.message)
    }

    fn pull<'a>(
        &'a self,
        reference: &'a Reference,
        platform: &'a str,
        sink: Arc<dyn Sink>,
    ) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move { self.pull_base(reference, platform, sink).await.map(drop) })
    }

    fn pull_base<'a>(
        &'a self,
        reference: &'a Reference,
        platform: &'a str,
        sink: Arc<dyn Sink>,
    ) -> BoxFuture<'a, Result<Option<ImageId>, String>> {
        Box::pin(async move {
            let platform = match platform {
                "" => None,
                text => Some(Platform::parse(text).map_err(|e| e.report())?),
            };
            let auth = self.auths.of(reference.domain());
            self.daemon
                .pull_base(&self.lease, reference, &auth, platform.as_ref(), false, sink)
                .await
                .map(Some)
        })
    }

    fn download<'a>(
        &'a self,
        url: &'a str,
        into: std::fs::File,
        sink: Arc<dyn Sink>,
    ) -> BoxFuture<'a, std::result::Result<Fetched, String>> {
        Box::pin(self.daemon.download_for_build(url, into, sink))
    }

    fn solver(&self) -> Option<Solver> {
        Some(self.daemon.solver())
    }

    fn image_event(&self, action: &str, image: &ImageId, name: &str) {
        self.daemon.emit_image(action, image, name);
    }

    fn container_event(&self, action: &str, id: &str, config: &RunConfig) {
        let mut attributes = config.labels.clone().unwrap_or_default();
        attributes.insert("image".into(), config.image.clone());
        attributes.insert("name".into(), names::short(id).to_owned());
        self.daemon.events.emit("container", action, id, attributes);
    }
}

/// The engine interface that the solver uses.
struct SolverEngine {
    daemon: Arc<Daemon>,
}

impl solve::Engine for SolverEngine {
    fn execute(
        &self,
        execution: Execution,
        output: StepOutput,
        stop: BoxFuture<'static, ()>,
    ) -> BoxFuture<'_, Result<i64, String>> {
        let Execution { id, rootfs, config, secret_env, mounts, limits, .. } = execution;
        let step = Step { id, rootfs, config, limits, mounts, secret_env, is_classic: false };
        Box::pin(async move { self.daemon.run_step(step, output, stop).await.map_err(|error| error.message) })
    }

    fn pull<'a>(
        &'a self,
        reference: &'a Reference,
        auth: &'a Auth,
        platform: Option<&'a Platform>,
        sink: Arc<dyn Sink>,
    ) -> BoxFuture<'a, Result<ImageId, String>> {
        Box::pin(async move {
            self.pull_leased(
                &self.daemon.store.lease(),
                solve::Purpose::Base,
                reference,
                auth,
                platform,
                sink,
            )
            .await
        })
    }

    fn pull_leased<'a>(
        &'a self,
        lease: &'a Lease,
        purpose: solve::Purpose,
        reference: &'a Reference,
        auth: &'a Auth,
        platform: Option<&'a Platform>,
        sink: Arc<dyn Sink>,
    ) -> BoxFuture<'a, Result<ImageId, String>> {
        Box::pin(async move {
            let leaves_name = purpose == solve::Purpose::Cache || self.daemon.is_users_name(reference);
            let id = self.daemon.pull_base(lease, reference, auth, platform, leaves_name, sink).await?;
            if !leaves_name && let Err(error) = self.daemon.record_base(reference, id) {
                tracing::warn!(%reference, %error, "could not record the base; `--pull` will not move its name");
            }
            Ok(id)
        })
    }

    fn http_client(&self, host: &str) -> Result<solve::HttpClient, String> {
        self.daemon.registry().http_client(host).map_err(|error| error.report())
    }

    fn download<'a>(
        &'a self,
        url: &'a str,
        into: std::fs::File,
        sink: Arc<dyn Sink>,
    ) -> BoxFuture<'a, Result<Fetched, String>> {
        Box::pin(self.daemon.download_for_build(url, into, sink))
    }

    fn image_event(&self, action: &str, image: &ImageId, name: &str) {
        self.daemon.emit_image(action, image, name);
    }
}

/// A `RUN` of either builder.
struct Step {
    id: String,
    rootfs: Rootfs,
    config: RunConfig,
    limits: Arc<BuildOptions>,
    mounts: Vec<Mount>,
    /// Variables that contain secrets. They are never written to a file.
    secret_env: Vec<String>,
    /// Whether the step belongs to the classic builder. Only such steps appear to clients as containers.
    is_classic: bool,
}

/// A guard that kills the step of an abandoned build and releases its resources.
struct Cleanup {
    daemon: Arc<Daemon>,
    container: Arc<Container>,
    program: Mutex<Option<engine_runtime::Container>>,
    armed: bool,
}

impl Cleanup {
    async fn finish(mut self) {
        self.armed = false;
        clean(&self.daemon, &self.container).await;
    }
}

async fn kill(program: &engine_runtime::Container) {
    // The program may have exited already.
    let _ = program.kill_all();
    let _ = tokio::time::timeout(std::time::Duration::from_secs(10), program.wait()).await;
}

async fn clean(daemon: &Arc<Daemon>, container: &Arc<Container>) {
    daemon.release_sandbox(container).await;
    daemon.clean_runtime(container).await;
    // The directory holds only the step's network files, so a failure is harmless.
    let _ = std::fs::remove_dir_all(&container.dir);
}

impl Drop for Cleanup {
    fn drop(&mut self) {
        if !self.armed {
            return;
        }
        let daemon = self.daemon.clone();
        let container = self.container.clone();
        let program = self.program.lock().expect("no code panics holding it").take();
        // Block until the step is gone, because the builder accesses the step's layer next.
        let ended = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            let Ok(runtime) = runtime else { return };
            runtime.block_on(async {
                if let Some(program) = program {
                    kill(&program).await;
                }
                clean(&daemon, &container).await;
            });
        });
        // If the thread panicked, the panic has already been printed.
        let _ = ended.join();
    }
}

impl Daemon {
    /// Returns the solver, which is the builder that plans a whole Dockerfile and caches its steps.
    pub fn solver(self: &Arc<Self>) -> Solver {
        Solver::new(
            self.build_cache.clone(),
            Arc::new(SolverEngine { daemon: self.clone() }),
            self.build_mounts(),
        )
    }

    /// Returns the engine interface for one run of the classic builder, using the client's credentials.
    pub fn build_host(self: &Arc<Self>, auths: AuthConfigs) -> Arc<dyn Host> {
        Arc::new(BuildHost { daemon: self.clone(), auths, lease: self.store.lease() })
    }

    pub(super) fn build_mounts(&self) -> std::path::PathBuf {
        self.config.exec_root.join("build")
    }

    async fn download_for_build(
        &self,
        url: &str,
        into: std::fs::File,
        sink: Arc<dyn Sink>,
    ) -> Result<Fetched, String> {
        let mut download = self.registry().download(url).await.map_err(|e| e.report())?;
        let failed = |error: std::io::Error| format!("could not keep {url}: {error}");
        let mut output = match download.is_gzip_encoded() {
            true => Output::Decoding(Box::new(MultiGzDecoder::new(into))),
            false => Output::Plain(into),
        };
        let mut current = 0;
        while let Some(piece) = download.chunk().await.map_err(|e| e.report())? {
            current += piece.len() as u64;
            let writing = tokio::task::spawn_blocking(move || output.write(&piece).map(|()| output));
            output = writing.await.map_err(|e| e.to_string())?.map_err(failed)?;
            sink.event(Event::Progress { id: None, status: "Downloading", current, total: download.total });
        }
        if let Output::Decoding(decoder) = output {
            decoder.finish().map_err(failed)?;
        }
        Ok(Fetched { name: download.name, modified: download.modified })
    }

    async fn run_step(
        self: &Arc<Self>,
        step: Step,
        output: StepOutput,
        stop: BoxFuture<'static, ()>,
    ) -> Result<i64> {
        let mut limits = host_config(&step.limits)?;
        self.name_host_network(&mut limits);
        settings::check_host(&limits, &LocalSystem).map_err(Error::bad)?;
        settings::fill_host(&mut limits, &self.config, host::is_pure_cgroup2());
        let container = self.step_container(&step, limits)?;
        let cleanup = Cleanup {
            daemon: self.clone(),
            container: container.clone(),
            program: Mutex::default(),
            armed: true,
        };
        let code = self.run_in(&cleanup, step, &output, stop).await;
        cleanup.finish().await;
        code
    }

    fn step_container(&self, step: &Step, limits: HostConfig) -> Result<Arc<Container>> {
        let mut record = step_record(&step.id, step.config.clone())?;
        record.config.network_disabled |= engine_core::create::lacks_bridge(&limits, &self.config);
        if limits.network_of().is_none() && !record.config.network_disabled {
            let name = limits.network().to_owned();
            let settings = engine_api::network::EndpointSettings::default();
            self.check_endpoint(&name, &settings)?;
            record.networks.insert(name, settings);
        }
        record.host = limits;
        let dir = self.config.data_root.join("build").join(&step.id);
        std::fs::create_dir_all(&dir)?;
        Ok(Arc::new(Container::new(dir, record)))
    }

    fn keep_step(&self, step: KeptStep) -> Result<()> {
        let mut record = step_record(&step.id, step.config)?;
        record.name = self.reserve_name("", &step.id)?;
        record.image_id.clone_from(&record.config.image);
        record.host = host_config(&step.limits)?;
        settings::fill_host(&mut record.host, &self.config, host::is_pure_cgroup2());
        if let Some(code) = step.exit_code {
            record.state.last_exit_code = i32::try_from(code).unwrap_or(-1);
            record.state.started_at = record.created;
            record.state.finished_at = record.created;
        }
        let dir = self.container_dir(&step.id);
        std::fs::create_dir_all(dir.join("mounts"))?;
        let container = Arc::new(Container::new(dir, record));
        container
            .save_new(&self.store.writable_files(&step.id), &self.config.data_root.join("containers"))?;
        self.containers.insert(container);
        Ok(())
    }

    async fn run_in(
        self: &Arc<Self>,
        cleanup: &Cleanup,
        step: Step,
        output: &StepOutput,
        mut stop: BoxFuture<'static, ()>,
    ) -> Result<i64> {
        let container = &cleanup.container;
        let mut record = container.record().clone();
        let mut shim_spec =
            Spec { log: Log::None, rootfs: step.rootfs, ..self.set_up(container, &mut record).await? };
        if !step.is_classic {
            restrict_network_files(&mut shim_spec.mounts);
            add_own_name(&container.dir.join("hosts"), &record.config.hostname)?;
        }
        shim_spec.mounts.extend(step.mounts);
        // Parents before children.
        shim_spec.mounts.sort_by_key(|mount| mount.target.split('/').count());
        let prepared = self.runtime.prepare_with_secrets(&shim_spec, &step.secret_env).await;
        let program = prepared.map_err(|error| super::start::start_error(error).error)?;
        *cleanup.program.lock().expect("no code panics holding it") = Some(program.clone());
        let mut session = program.attach(Streams::OUTPUT).await?;
        program.start().await.map_err(|error| super::start::start_error(error).error)?;
        if step.is_classic {
            self.emit_container(container, "start");
        }
        let code = loop {
            let chunk = tokio::select! {
                chunk = session.output.next() => chunk,
                () = &mut stop => {
                    drop(session);
                    kill(&program).await;
                    return Err(Error::internal("context canceled"));
                }
            };
            match chunk {
                Ok(Chunk::Stdout(bytes)) => output(StepStream::Stdout, &bytes),
                Ok(Chunk::Stderr(bytes)) => output(StepStream::Stderr, &bytes),
                Ok(Chunk::Exit(exit)) => {
                    program.wait().await;
                    break exit.code;
                }
                Err(_) => break program.wait().await.code,
            }
        };
        if step.is_classic {
            self.emit_container_with(container, "die", &[("exitCode", &code.to_string())]);
        }
        Ok(i64::from(code))
    }
}

/// The file that a download is written to.
enum Output {
    Plain(std::fs::File),
    Decoding(Box<MultiGzDecoder<std::fs::File>>),
}

impl Output {
    fn write(&mut self, piece: &[u8]) -> std::io::Result<()> {
        match self {
            Self::Plain(file) => file.write_all(piece),
            Self::Decoding(decoder) => decoder.write_all(piece),
        }
    }
}

/// Restricts a step's network files as BuildKit does. These files are mounts, so a write to them would silently be
/// missing from the image. `/etc/hostname` is therefore not mounted at all, and `/etc/hosts` and `/etc/resolv.conf` are
/// read-only.
fn restrict_network_files(mounts: &mut Vec<Mount>) {
    mounts.retain(|mount| mount.target != "/etc/hostname");
    for mount in mounts {
        mount.readonly |= matches!(mount.target.as_str(), "/etc/hosts" | "/etc/resolv.conf");
    }
}

/// Adds a build step's host name to its hosts file, so that the name resolves even if the step has no IP address of its
/// own.
fn add_own_name(hosts: &Path, name: &str) -> std::io::Result<()> {
    // A step that shares another container's network uses that container's hosts file, and has none of its own.
    let Ok(text) = std::fs::read_to_string(hosts) else { return Ok(()) };
    if text.split_whitespace().any(|word| word == name) {
        return Ok(());
    }
    std::fs::write(hosts, format!("{}\n127.0.0.1\t{name}\n", text.trim_end()))
}

fn step_record(id: &str, mut config: RunConfig) -> Result<Record> {
    if config.hostname.is_empty() {
        config.hostname = names::short(id).to_owned();
    }
    let command = config.cmd.clone().unwrap_or_default();
    let (path, args) = command.split_first().ok_or_else(|| Error::bad("No command specified"))?;
    Ok(Record {
        id: id.to_owned(),
        name: names::short(id).to_owned(),
        created: engine_host::clock::now(),
        path: path.clone(),
        args: args.to_vec(),
        config,
        ..Record::default()
    })
}

fn host_config(options: &BuildOptions) -> Result<HostConfig> {
    let ulimits: Option<Vec<Ulimit>> = match &options.ulimits {
        None => None,
        Some(value) => Some(
            engine_api::lenient::from_value(value)
                .map_err(|e| Error::bad(format!("error reading ulimit settings: {e}")))?,
        ),
    };
    Ok(HostConfig {
        network_mode: options.network_mode.clone(),
        extra_hosts: Some(options.extra_hosts.clone()).filter(|h| !h.is_empty()),
        memory: options.memory,
        memory_swap: options.memory_swap,
        cpu_shares: options.cpu_shares,
        cpu_period: options.cpu_period,
        cpu_quota: options.cpu_quota,
        cpuset_cpus: options.cpuset_cpus.clone(),
        cpuset_mems: options.cpuset_mems.clone(),
        cgroup_parent: options.cgroup_parent.clone(),
        shm_size: options.shm_size,
        security_opt: Some(options.security_opt.clone()).filter(|o| !o.is_empty()),
        ulimits,
        ..HostConfig::default()
    })
}
