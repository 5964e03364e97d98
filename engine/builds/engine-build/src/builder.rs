//! Runs one classic build. The builder takes each step of the needed stages from the cache if it can. Otherwise it
//! performs the step, by copying files or running a container.
//!
//! The builder runs on blocking threads. It waits there for async work, such as running a step, pulling an image or
//! downloading a file. Each step's layer is owned by a guard that removes the layer on drop, so only finished images
//! outlive a build.

use std::os::fd::AsFd;
use std::sync::{Arc, OnceLock};

use engine_image::digest::Hasher;
use engine_image::{Event, ImageId, Platform, Reference, RunConfig, Sink, Store, Writable};
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::arguments::Arguments;
use crate::context::Context;
use crate::dockerfile::Command;
use crate::dockerfile::document::{Document, Stage, Statement};
use crate::dockerfile::expand::Expander;
use crate::error::BuildError;
use crate::host::{Host, KeptStep, RunStep, StepOutput, StepStream};
use crate::options::BuildOptions;
use crate::schedule::{Line, Schedule};

pub(crate) const DEFAULT_PATH: &str = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The state of one build. Each stage works on a copy.
#[derive(Clone)]
pub(crate) struct Builder {
    pub store: Store,
    pub host: Arc<dyn Host>,
    pub options: Arc<BuildOptions>,
    pub schedule: Arc<Schedule>,
    /// The index of the stage under which this builder's output is reported.
    pub lane: usize,
    pub context: Arc<Context>,
    /// The Dockerfile, truncated so that its last stage is the target.
    pub document: Arc<Document>,
    pub runtime: Handle,
    pub cancelled: watch::Receiver<bool>,
    pub escape: char,
    pub arguments: Arguments,
    /// The `--cache-from` images. If they are given, no other image serves as cache.
    pub cache_sources: Option<Vec<Arc<engine_image::Image>>>,
    /// Whether a step has missed the cache, in which case all later steps miss it too.
    pub cache_missed: bool,
    /// The nesting depth of on-demand stage builds. They nest when one stage that is built on demand triggers the build
    /// of another.
    pub nested: usize,
    /// Runs the steps that are delegated to the solver. Created on first use.
    pub runner: Arc<OnceLock<Arc<crate::solve::Runner>>>,
    pub stage: Current,
}

/// The stage being built.
#[derive(Clone, Default)]
pub(crate) struct Current {
    pub index: usize,
    /// The stage's latest image. `None` until the first step of a stage `FROM scratch`.
    pub image: Option<ImageId>,
    /// The stage's base image.
    pub base: Option<ImageId>,
    pub config: RunConfig,
    pub maintainer: String,
    /// Whether this Dockerfile has set `CMD`, in which case `ENTRYPOINT` does not reset it.
    pub cmd_set: bool,
    /// The platform that was requested for the stage, if any.
    pub platform: Option<Platform>,
}

impl Current {
    /// Returns the initial image configuration of a stage `FROM scratch`.
    pub(crate) fn scratch(&self) -> engine_image::ImageConfig {
        let here = || Platform { variant: String::new(), ..Platform::here() };
        let Platform { os, architecture, variant } = self.platform.clone().unwrap_or_else(here);
        engine_image::ImageConfig { os, architecture, variant, ..Default::default() }
    }
}

impl Builder {
    /// Builds the target and the stages it needs, and names the result.
    pub(crate) fn build(&mut self) -> Result<ImageId, BuildError> {
        let document = self.document.clone();
        if !document.warnings.is_empty() {
            self.print_error(&format!("{}\n", document.warnings.join("\n")));
        }
        let steps = self.schedule.needed.iter().map(|index| document.stages[*index].statements.len() + 1);
        self.schedule.tell(self.lane, Line::MoreSteps(steps.sum::<usize>() + document.global_args.len()));
        for argument in &document.global_args {
            self.announce(&argument.text);
            meta_argument(&mut self.arguments, argument, self.escape)?;
        }
        self.build_stages()?;
        for statement in document.stages.iter().flat_map(|stage| &stage.statements) {
            if let Command::Arg(arguments) = &statement.command {
                arguments.iter().for_each(|(name, _)| self.arguments.mention(name));
            }
        }
        let unused = self.arguments.unused();
        if !unused.is_empty() {
            let list = unused.join(" ");
            self.print(&format!("[Warning] One or more build-args [{list}] were not consumed\n"));
        }
        self.stage
            .image
            .ok_or_else(|| BuildError::failed("No image was generated. Is your Dockerfile empty?"))
    }

    pub(crate) fn for_stage(&self, lane: usize) -> Self {
        Self { lane, stage: Current::default(), ..self.clone() }
    }

    /// Finds a stage before the current stage, by name or number.
    pub(crate) fn earlier_stage(&self, name: &str) -> Option<usize> {
        crate::stages::earlier(&self.document, name, self.stage.index)
    }

    pub(crate) fn build_stage(&mut self, index: usize) -> Result<(), BuildError> {
        self.check_cancelled()?;
        let document = self.document.clone();
        let stage = &document.stages[index];
        if document.named(&stage.name, index).is_some() {
            return Err(BuildError::failed(format!("{} stage name already used", stage.name)));
        }
        self.announce(&stage.text);
        self.begin_stage(stage, index)?;
        self.end_step();
        for statement in &stage.statements {
            self.check_cancelled()?;
            self.announce(&statement.text);
            self.dispatch(statement)?;
            self.end_step();
        }
        if let Some(image) = self.stage.image {
            let value = serde_json::json!({"ID": image});
            if !self.options.quiet {
                self.schedule.tell(self.lane, Line::Event(Event::Aux { push: false, value }));
            }
            self.schedule.set_image(index, image);
        }
        Ok(())
    }

    fn begin_stage(&mut self, stage: &Stage, index: usize) -> Result<(), BuildError> {
        self.cache_missed = false;
        self.arguments.begin_stage();
        let environment = self.arguments.meta_environment();
        let expander = Expander { escape: self.escape, environment: &environment };
        let name = expander.word(&stage.from).map_err(BuildError::bad_request)?;
        if name.is_empty() {
            return Err(BuildError::failed(format!("base name ({}) should not be blank", stage.from)));
        }
        let platform = expander.word(&stage.platform).map_err(BuildError::bad_request)?;
        let platform = if platform.is_empty() { self.options.platform.clone() } else { platform };
        let mut current = Current { index, ..Current::default() };
        if !platform.is_empty() {
            current.platform = Some(Platform::parse(&platform).map_err(|error| {
                BuildError::bad_request(format!("failed to parse platform {platform}: {error}"))
            })?);
        }
        let base = match self.document.named(&name, index) {
            _ if name == "scratch" => None,
            Some(earlier) => self.stage_image(earlier)?,
            None => Some(self.get_image(&name, &platform)?),
        };
        if let Some(image) = base {
            current.image = Some(image);
            current.base = Some(image);
            let image = self
                .store
                .image(&image)
                .ok_or_else(|| BuildError::failed(format!("No such image: {name}")))?;
            current.config = image.config.config.clone().unwrap_or_default();
            current.cmd_set = false;
        }
        set_default_path(&mut current.config);
        current.config.open_stdin = false;
        current.config.stdin_once = false;
        self.stage = current;
        self.run_triggers()
    }

    /// Runs the `ONBUILD` triggers of the base image.
    fn run_triggers(&mut self) -> Result<(), BuildError> {
        let triggers = self.stage.config.on_build.take().unwrap_or_default();
        if triggers.is_empty() {
            return Ok(());
        }
        let plural = if triggers.len() > 1 { "s" } else { "" };
        self.print(&format!("# Executing {} build trigger{plural}", triggers.len()));
        self.print("\n");
        for trigger in &triggers {
            self.dispatch(&Statement::of_trigger(trigger, &(1..=1), self.escape)?)?;
        }
        Ok(())
    }

    /// Finds an image by name. Pulls the image if it is missing locally or is for another platform.
    pub(crate) fn get_image(&mut self, name: &str, platform: &str) -> Result<ImageId, BuildError> {
        let here = if self.options.pull { None } else { self.store.lookup(name).ok() };
        let Some(here) = here else { return self.pull_image(name, platform) };
        let own = here.platform();
        let Ok(wanted) = Platform::parse(platform) else { return Ok(here.id) };
        let fitting = self.store.for_platform(here.clone(), &wanted);
        if let Some(image) = fitting.filter(|image| image.config.architecture == wanted.architecture) {
            return Ok(image.id);
        }
        match self.pull_image(name, platform) {
            Err(BuildError::Cancelled) => Err(BuildError::Cancelled),
            Err(error) => {
                // Fall back to the local image. An image that was built locally has no other platform to pull.
                self.print(&format!(
                    "[Warning] {name} is for {own}, and there is none for {platform}: {error}\n"
                ));
                Ok(here.id)
            }
            pulled => pulled,
        }
    }

    fn pull_image(&mut self, name: &str, platform: &str) -> Result<ImageId, BuildError> {
        let reference = match Reference::parse(name) {
            Ok(reference) => reference.with_default_tag(),
            Err(error) => {
                return self
                    .store
                    .lookup(name)
                    .map(|image| image.id)
                    .map_err(|_| BuildError::failed(error.to_string()));
            }
        };
        let pulled = self.wait({
            let host = self.host.clone();
            let sink = self.quiet_sink();
            let reference = reference.clone();
            let platform = platform.to_owned();
            async move { host.pull_base(&reference, &platform, sink).await }
        })?;
        match pulled.map_err(BuildError::failed)? {
            Some(id) => Ok(id),
            None => Ok(self.store.lookup(&reference.canonical())?.id),
        }
    }

    pub(crate) fn quiet_sink(&self) -> Arc<dyn Sink> {
        let schedule = self.schedule.clone();
        let lane = self.lane;
        match self.options.quiet {
            true => Arc::new(|_: Event| {}),
            false => Arc::new(move |event: Event| schedule.tell(lane, Line::Event(event))),
        }
    }

    /// Creates the directories of the volumes declared so far, so that a step finds them even if the image lacks them.
    fn make_volume_directories(&self, writable: &Writable, config: &RunConfig) -> Result<(), BuildError> {
        let Some(volumes) = config.volumes.as_ref().filter(|volumes| !volumes.is_empty()) else {
            return Ok(());
        };
        let root = self.store.view_writable(writable)?;
        for volume in volumes.keys() {
            engine_image::dirfd::make_directories_in(root.as_fd(), volume.as_ref(), 0o755, Some((0, 0)))
                .map_err(|error| BuildError::failed(format!("could not make {volume}: {error}")))?;
        }
        Ok(())
    }

    /// Runs a command on a new writable layer, and returns the layer if the command succeeds.
    pub(crate) fn run_step(&mut self, id: &str, config: &RunConfig) -> Result<StepLayer, BuildError> {
        let writable = self.store.create_writable(id, self.stage.image.as_ref(), false)?;
        let layer = StepLayer { store: self.store.clone(), writable: Some(writable.clone()) };
        self.make_volume_directories(&writable, config)?;
        let output = self.step_output();
        let step = RunStep {
            id: id.to_owned(),
            layer: writable,
            config: config.clone(),
            limits: self.options.clone(),
        };
        let host = self.host.clone();
        let code = self.wait(async move { host.run(step, output).await })?.map_err(BuildError::failed)?;
        if code != 0 {
            // If an earlier stage fails too, this stage's output is never sent. The user would not know of the
            // container, so it is not kept.
            if self.options.force_remove || self.wait_for_turn().is_err() {
                self.host.container_event("destroy", id, config);
            } else {
                // The host takes ownership of the layer.
                let _ = layer.take();
                self.keep(id, config, Some(code))?;
            }
            let command = config.cmd.as_deref().unwrap_or_default().join(" ");
            return Err(BuildError::Command { command, code });
        }
        Ok(layer)
    }

    pub(crate) fn step_output(&self) -> StepOutput {
        let sink = self.quiet_sink();
        Arc::new(move |stream, bytes| {
            let text = String::from_utf8_lossy(bytes);
            sink.event(Event::stream(match stream {
                StepStream::Stdout => text.into_owned(),
                StepStream::Stderr => in_red(&text),
            }));
        })
    }

    pub(crate) fn keep(
        &self,
        id: &str,
        config: &RunConfig,
        exit_code: Option<i64>,
    ) -> Result<(), BuildError> {
        let step =
            KeptStep { id: id.to_owned(), config: config.clone(), limits: self.options.clone(), exit_code };
        self.host.keep(step).map_err(BuildError::failed)
    }

    /// Blocks until async work completes. Returns early with an error if the client disconnects or an earlier stage
    /// fails.
    pub(crate) fn wait<T>(&self, work: impl Future<Output = T>) -> Result<T, BuildError> {
        let mut cancelled = self.cancelled.clone();
        let mut progress = self.schedule.progress.subscribe();
        self.runtime.block_on(async move {
            tokio::select! {
                done = work => Ok(done),
                _ = cancelled.wait_for(|cancelled| *cancelled) => Err(BuildError::Cancelled),
                _ = progress.wait_for(|progress| progress.is_cancelled(self.lane)) => Err(BuildError::Cancelled),
            }
        })
    }

    fn check_cancelled(&self) -> Result<(), BuildError> {
        let client_left = *self.cancelled.borrow() || self.cancelled.has_changed().is_err();
        if client_left || self.schedule.progress.borrow().is_cancelled(self.lane) {
            return Err(BuildError::Cancelled);
        }
        Ok(())
    }

    fn announce(&self, text: &str) {
        if !self.options.quiet {
            self.schedule.tell(self.lane, Line::Step(text.to_owned()));
        }
    }

    fn end_step(&self) {
        self.schedule.count_step(self.stage.index);
        let id = self.stage.image.map(|image| image.short()).unwrap_or_default();
        self.print(&format!(" ---> {id}\n"));
    }

    pub(crate) fn print(&self, text: &str) {
        if !self.options.quiet {
            self.schedule.tell(self.lane, Line::Event(Event::stream(text)));
        }
    }

    fn print_error(&self, text: &str) {
        self.print(&in_red(text));
    }
}

/// Drops the stages after the target stage, and appends a `LABEL` instruction to the target for each `--label`.
pub(crate) fn cut_to_target(document: &mut Document, options: &BuildOptions) -> Result<(), BuildError> {
    let target = &options.target;
    if !target.is_empty() {
        let missing =
            || BuildError::bad_request(format!("failed to reach build target {target} in Dockerfile"));
        document.stages.truncate(document.stage(target).ok_or_else(missing)? + 1);
    }
    let Some(last) = document.stages.last_mut() else { return Ok(()) };
    for (name, value) in &options.labels {
        let command = Command::Label { pairs: vec![(name.clone(), value.clone())], literal: true };
        last.statements.push(Statement::added(command, format!("LABEL {name}={value}")));
    }
    Ok(())
}

/// Returns the initial build arguments, and the variables that `FROM` lines see after all global `ARG`s.
pub(crate) fn first_arguments(document: &Document, options: &BuildOptions) -> (Arguments, Vec<String>) {
    let target = Platform::parse(&options.platform).unwrap_or_else(|_| Platform::here());
    let last = document.stages.last().map_or("", |stage| &stage.name);
    let mut arguments = Arguments::new(&options.build_args);
    arguments.predefine(crate::plan::platform_arguments(&Platform::here(), &target, last));
    let mut later = arguments.clone();
    for argument in &document.global_args {
        // An error is ignored here, and is reported when the `ARG` runs as a step.
        let _ = meta_argument(&mut later, argument, document.escape);
    }
    (arguments, later.meta_environment())
}

fn meta_argument(arguments: &mut Arguments, statement: &Statement, escape: char) -> Result<(), BuildError> {
    let Command::Arg(declared) = &statement.command else { return Ok(()) };
    for (name, value) in declared {
        let expander = Expander { escape, environment: &arguments.meta_environment() };
        let value = value.as_deref().map(|value| expander.word(value)).transpose();
        arguments.add_meta(name, value.map_err(BuildError::bad_request)?);
    }
    Ok(())
}

/// Generates an ID for a container or a progress vertex.
pub(crate) fn random_id() -> engine_image::Digest {
    let mut random = [0; 32];
    if ring::rand::SecureRandom::fill(&ring::rand::SystemRandom::new(), &mut random).is_err() {
        let mut hasher = Hasher::new();
        hasher.update(format!("{:?}", std::time::Instant::now()).as_bytes());
        return hasher.finish();
    }
    engine_image::Digest::from_bytes(random)
}

/// A guard that owns a step's writable layer. Dropping the guard removes the layer, unless the caller has taken
/// ownership of the layer.
pub(crate) struct StepLayer {
    store: Store,
    writable: Option<Arc<Writable>>,
}

impl StepLayer {
    pub(crate) fn take(mut self) -> Option<Arc<Writable>> {
        self.writable.take()
    }
}

impl Drop for StepLayer {
    fn drop(&mut self) {
        if let Some(writable) = &self.writable {
            self.store.remove_writable(&writable.id);
        }
    }
}

/// Colours text red, as Docker does with a step's stderr.
fn in_red(text: &str) -> String {
    format!("\u{1b}[91m{text}\u{1b}[0m")
}

fn set_default_path(config: &mut RunConfig) {
    let environment = config.env.get_or_insert_default();
    if !environment.iter().any(|pair| pair.starts_with("PATH=")) {
        environment.insert(0, DEFAULT_PATH.to_owned());
    }
}
