//! Runs the steps of the classic builder. Each instruction either creates an image or reuses a cached image.

use std::os::fd::{AsFd, BorrowedFd};

use engine_image::config::now_rfc3339;
use engine_image::{DiffId, History, ImageConfig, ImageId, LayerHold, RunConfig};
use rustix::fs::FileType;

use crate::builder::Builder;
use crate::cache::Hit;
use crate::copy::{self, Source};
use crate::dockerfile::document::Statement;
use crate::dockerfile::expand::Expander;
use crate::dockerfile::{Command, RunForm};
use crate::download::Downloaded;
use crate::error::BuildError;
use crate::files::{Copier, Selected};
use crate::plan::{op, translate};
use crate::{Rules, cache, configure, users};

impl Builder {
    pub(crate) fn dispatch(&mut self, statement: &Statement) -> Result<(), BuildError> {
        if statement.needs_solver() || self.adds_repository(statement) {
            return self.solve_step(statement);
        }
        match &statement.command {
            Command::From { .. } => Err(BuildError::failed("FROM is not a step")),
            Command::Arg(arguments) => self.arg(arguments),
            Command::Maintainer(name) => {
                self.stage.maintainer.clone_from(name);
                self.commit_comment(&format!("MAINTAINER {name}"))
            }
            Command::Run { form, .. } => self.run(form),
            Command::Copy { add, from, chown, sources, destination, .. } => {
                self.copy(*add, from, chown, sources, destination)
            }
            command => self.configure(command),
        }
    }

    fn configure(&mut self, command: &Command) -> Result<(), BuildError> {
        if let (Command::Healthcheck(_), Some(old)) = (command, &self.stage.config.healthcheck)
            && old.test.first().is_some_and(|first| first != "NONE")
        {
            self.print(&format!("Note: overriding previous HEALTHCHECK: [{}]\n", old.test.join(" ")));
        }
        let environment = self.environment();
        let expander = Expander { escape: self.escape, environment: &environment };
        let stage = &mut self.stage;
        let history =
            configure::apply(&mut stage.config, &mut stage.cmd_set, command, &expander, Rules::Classic)?;
        match command {
            Command::Workdir(_) => return self.create_workdir(&history),
            Command::Volume(words) => self.check_volumes(words)?,
            _ => {}
        }
        self.commit_comment(&history)
    }

    fn adds_repository(&self, statement: &Statement) -> bool {
        let Command::Copy { add: true, sources, .. } = &statement.command else { return false };
        sources.iter().flat_map(|word| self.expand(word)).any(|word| git_fetch::is_repository(&word))
    }

    fn arg(&mut self, arguments: &[(String, Option<String>)]) -> Result<(), BuildError> {
        let mut shown = Vec::new();
        for (name, value) in arguments {
            let name = self.expand(name)?;
            let value = value.as_deref().map(|value| self.expand(value)).transpose()?;
            shown.push(value.as_ref().map_or_else(|| name.clone(), |value| format!("{name}={value}")));
            self.arguments.add(&name, value);
        }
        self.commit_comment(&format!("ARG {}", shown.join(" ")))
    }

    fn run(&mut self, form: &RunForm) -> Result<(), BuildError> {
        let command = configure::command_line(&self.stage.config, form, Rules::Classic);
        let environment = self.stage.config.env.clone().unwrap_or_default();
        let arguments = self.arguments.environment(&environment);
        let counted = self.arguments.cached(&arguments);
        let mut cached_command = command.clone();
        if !counted.is_empty() {
            let marker = format!("|{}", counted.len());
            cached_command = std::iter::once(marker).chain(counted).chain(command.clone()).collect();
        }
        let probe = RunConfig {
            cmd: Some(cached_command),
            entrypoint: None,
            network_disabled: self.options.network_mode == "none",
            ..self.stage_config()
        };
        if self.probe_cache(&probe) {
            return Ok(());
        }
        let mut all_environment = environment;
        all_environment.extend(arguments);
        let stage = &self.stage.config;
        let command = if command.is_empty() {
            // An empty command runs the image's entry point and command, as it does for any container.
            [&stage.entrypoint, &stage.cmd].into_iter().flatten().flatten().cloned().collect()
        } else {
            command
        };
        let config = RunConfig {
            cmd: Some(command),
            env: Some(all_environment),
            entrypoint: None,
            healthcheck: None,
            ..self.stage_config()
        };
        let id = self.announce_container(&config);
        let layer = self.run_step(&id, &config)?;
        let Some(writable) = layer.take() else { return Ok(()) };
        let hold = self
            .store
            .turn_into_layer(&writable)
            .inspect_err(|_| self.store.remove_writable(&writable.id))?;
        self.commit(Some(&id), probe, Some(hold))?;
        self.finish_container(&id, &config, Some(0))
    }

    fn check_volumes(&self, words: &[String]) -> Result<(), BuildError> {
        if let Some(image) = self.stage.image.as_ref().and_then(|image| self.store.image(image)) {
            let root = self.store.view_image(&self.store.lower_dirs(&image)?)?;
            for word in words {
                let volume = self.expand(word)?;
                let there = engine_image::dirfd::stat_in(root.as_fd(), volume.as_ref());
                if there.is_ok_and(|stat| FileType::from_raw_mode(stat.st_mode) != FileType::Directory) {
                    return Err(BuildError::failed(format!(
                        "cannot mount volume over existing file, file exists {volume}"
                    )));
                }
            }
        }
        Ok(())
    }

    fn create_workdir(&mut self, history: &str) -> Result<(), BuildError> {
        let step = self.comment_step(&[&format!("#(nop) {history}")]);
        if self.probe_cache(&step) {
            return Ok(());
        }
        let id = self.announce_container(&step);
        let inside = self.stage.config.working_dir.clone();
        let layer = self.fill_layer(|root| {
            engine_image::dirfd::make_directories_in(root, inside.as_ref(), 0o755, Some((0, 0)))
                .map(drop)
                .map_err(|error| BuildError::failed(format!("could not make {inside}: {error}")))
        })?;
        self.commit(Some(&id), step.clone(), Some(layer))?;
        self.finish_container(&id, &step, None)
    }

    fn copy(
        &mut self,
        add: bool,
        from: &str,
        chown: &str,
        sources: &[String],
        destination: &str,
    ) -> Result<(), BuildError> {
        let name = if add { "ADD" } else { "COPY" };
        let words: Vec<String> = sources.iter().map(|word| self.expand(word)).collect::<Result<_, _>>()?;
        let destination = self.expand(destination)?;
        let chown = self.expand(chown)?;
        let from_image = if from.is_empty() { None } else { Some(self.copy_from(&self.expand(from)?)?) };
        let root = match &from_image {
            None => self.context.root().try_clone().map_err(|error| BuildError::failed(error.to_string()))?,
            Some(image) => {
                let image = self.store.image(image).ok_or_else(|| BuildError::failed("the image is gone"))?;
                self.store.view_image(&self.store.lower_dirs(&image)?)?
            }
        };
        let mut found: Vec<Source> = Vec::new();
        let mut fetched: Vec<Downloaded> = Vec::new();
        for word in &words {
            if add && translate::is_http(word) {
                fetched.push(self.download(word, &destination)?);
                continue;
            }
            found.extend(copy::find(root.as_fd(), name, word, from_image.is_none())?);
        }
        if add {
            found.iter_mut().for_each(|source| source.mark_archive(root.as_fd()));
        }
        let all: Vec<(BorrowedFd<'_>, &Source)> = found
            .iter()
            .map(|source| (root.as_fd(), source))
            .chain(fetched.iter().map(|file| (file.root().as_fd(), &file.source)))
            .collect();
        if all.is_empty() {
            return Err(BuildError::failed(format!("{name} failed: no source files were specified")));
        }
        if all.len() > 1 && !destination.ends_with('/') {
            return Err(BuildError::failed(format!(
                "When using {name} with more than one source file, the destination must be a directory and end with a /"
            )));
        }
        let shown_chown = if chown.is_empty() { String::new() } else { format!("--chown={chown} ") };
        let comment = format!(
            "#(nop) {name} {shown_chown}{} in {destination} ",
            copy::digest_of(all.iter().map(|(_, source)| *source))
        );
        let step = self.comment_step(&[&comment]);
        if self.probe_cache(&step) {
            return Ok(());
        }
        let path = self.destination(&destination);
        let layer = self.fill_layer(|target| {
            let mut copier = Copier::new(target, &path);
            copier.rules = Rules::Classic;
            copier.replaces = true;
            copier.drops_owners = from_image.is_none();
            if !chown.is_empty() {
                let invalid =
                    |reason| format!("unable to convert uid/gid chown string to host mapping: {reason}");
                copier.owner =
                    Some(users::owner(&chown, target).map_err(invalid).map_err(BuildError::failed)?);
            }
            let copied = all.iter().try_for_each(|&(from, source)| {
                copier.copy(from, &Selected::one(from, &source.path)?, add && !source.downloaded)
            });
            copied.map_err(|error| BuildError::failed(format!("failed to copy files: {error}")))
        })?;
        self.commit(None, step, Some(layer))
    }

    /// Returns the image that `--from` refers to, which is either a stage (by name or number) or an ordinary image.
    pub(crate) fn copy_from(&mut self, from: &str) -> Result<ImageId, BuildError> {
        let invalid = |reason: &str| BuildError::failed(format!("invalid from flag value {from}: {reason}"));
        if let Some(index) = self.earlier_stage(from) {
            return self.stage_image(index)?.ok_or_else(|| invalid("the stage is empty"));
        }
        match from.parse::<usize>() {
            Ok(number) if number == self.stage.index => return Err(invalid("refers to current build stage")),
            Ok(_) => return Err(invalid("index out of bounds")),
            Err(_) => {}
        }
        let platform = self.options.platform.clone();
        self.get_image(from, &platform).map_err(|error| invalid(&error.to_string()))
    }

    /// Makes a destination path absolute, preserving a trailing slash.
    fn destination(&self, written: &str) -> String {
        let clean = op::absolute(&self.stage.config.working_dir, written);
        let is_directory = written.ends_with('/') || written == "." || written.ends_with("/.");
        if is_directory && !clean.ends_with('/') { format!("{clean}/") } else { clean }
    }

    /// Changes the stage's files without a container and makes a layer of the changes.
    fn fill_layer(
        &self,
        fill: impl FnOnce(std::os::fd::BorrowedFd<'_>) -> Result<(), BuildError>,
    ) -> Result<LayerHold, BuildError> {
        let image = self.stage.image.as_ref().and_then(|image| self.store.image(image));
        let lowers = image.map(|image| self.store.lower_dirs(&image)).transpose()?.unwrap_or_default();
        self.store.layer_from(&lowers, |root| fill(root).map_err(Box::new))?.map_err(|error| *error)
    }

    /// Commits a step that only changes the configuration.
    fn commit_comment(&mut self, comment: &str) -> Result<(), BuildError> {
        let step = self.comment_step(&["#(nop) ", comment]);
        if self.probe_cache(&step) {
            return Ok(());
        }
        let id = self.announce_container(&step);
        self.commit(Some(&id), step.clone(), None)?;
        self.finish_container(&id, &step, None)
    }

    /// Creates the image of a step and makes it the stage's current image.
    pub(crate) fn commit(
        &mut self,
        container: Option<&str>,
        mut step: RunConfig,
        layer: Option<LayerHold>,
    ) -> Result<(), BuildError> {
        let parent = self.stage.image.and_then(|image| self.store.image(&image));
        let base =
            parent.as_ref().map_or_else(|| self.stage.scratch(), |image| image.config.with_full_history());
        let here = engine_image::Platform::here();
        let layer = layer.filter(|layer| !layer.diff_id().is_of_nothing());
        let created = now_rfc3339();
        let mut history = base.history;
        history.push(History {
            created: created.clone(),
            author: self.stage.maintainer.clone(),
            created_by: step.cmd.as_deref().unwrap_or_default().join(" "),
            comment: String::new(),
            empty_layer: layer.is_none(),
        });
        let mut rootfs = base.rootfs;
        rootfs.diff_ids.extend(layer.iter().map(|layer| *layer.diff_id()));
        if let Some(id) = container {
            step.hostname = id[..12].to_owned();
        }
        let pick = |value: String, default: String| if value.is_empty() { default } else { value };
        let config = ImageConfig {
            architecture: pick(base.architecture, here.architecture),
            os: pick(base.os, here.os),
            variant: base.variant,
            os_version: base.os_version,
            author: self.stage.maintainer.clone(),
            config: Some(self.stage_config()),
            container: container.unwrap_or_default().to_owned(),
            container_config: Some(step),
            created,
            docker_version: engine_image::DOCKER_VERSION.into(),
            history,
            rootfs,
        };
        let image = self.store.create_image(&config, self.stage.image)?;
        self.stage.image = Some(image.id);
        Ok(())
    }

    /// Looks a step up in the cache. On a hit, advances the stage to the cached image and returns true.
    pub(crate) fn probe_cache(&mut self, step: &RunConfig) -> bool {
        if self.options.no_cache || self.cache_missed {
            return false;
        }
        let parent = self.stage.image.as_ref();
        let found = match &self.cache_sources {
            None => cache::probe(&self.store, parent, step).map(|image| Hit::Image(image.id)),
            Some(sources) => cache::probe_in(&self.store, sources, parent, step),
        };
        let image = match found {
            // The lookup adds the image to the build's lease. It finds nothing if the image has just been pruned.
            Some(Hit::Image(id)) => self.store.image(&id).map(|image| image.id),
            Some(Hit::Step { next, layer }) => self.restore(step, next, layer),
            None => None,
        };
        // A step without a parent image looks the same on every platform, so check the platform of the cached image.
        let is_for_this_platform = |id: &ImageId| {
            let wanted = self.stage.scratch().platform();
            self.store.image(id).is_some_and(|image| image.platform() == wanted)
        };
        let Some(image) = image.filter(|id| self.stage.image.is_some() || is_for_this_platform(id)) else {
            self.cache_missed = true;
            return false;
        };
        self.print(" ---> Using cache\n");
        self.stage.image = Some(image);
        true
    }

    /// Creates an intermediate image for a step in the history of a pulled image. If this returns `None`, the caller
    /// builds the step again.
    fn restore(&self, step: &RunConfig, next: History, layer: Option<DiffId>) -> Option<ImageId> {
        let parent = self.stage.image.and_then(|image| self.store.image(&image));
        let mut config =
            parent.as_ref().map_or_else(|| self.stage.scratch(), |image| image.config.with_full_history());
        let here = engine_image::Platform::here();
        if config.architecture.is_empty() {
            config.architecture = here.architecture;
            config.os = here.os;
        }
        config.created.clone_from(&next.created);
        config.history.push(next);
        config.rootfs.diff_ids.extend(layer);
        config.config = Some(self.stage_config());
        config.container_config = Some(step.clone());
        match self.store.create_image(&config, self.stage.image) {
            Ok(image) => Some(image.id),
            Err(error) => {
                tracing::debug!(error = %error.report(), "could not take a step from the cache");
                None
            }
        }
    }

    fn announce_container(&self, config: &RunConfig) -> String {
        let id = crate::builder::random_id().hex();
        self.host.container_event("create", &id, config);
        self.print(&format!(" ---> Running in {}\n", &id[..12]));
        id
    }

    /// Removes a step's container after the step has been committed to an image. If the client asked to keep
    /// containers, the container stays, and gets a new writable layer on top of that image.
    fn finish_container(
        &self,
        id: &str,
        config: &RunConfig,
        exit_code: Option<i64>,
    ) -> Result<(), BuildError> {
        if self.options.remove || self.options.force_remove {
            self.print(&format!("Removing intermediate container {}\n", &id[..12]));
            self.host.container_event("destroy", id, config);
            return Ok(());
        }
        self.store.create_writable(id, self.stage.image.as_ref(), false)?;
        self.keep(id, config, exit_code)
    }

    /// Returns the configuration that a new container of the stage would have.
    fn stage_config(&self) -> RunConfig {
        let image = self.stage.image.map(|image| image.to_string()).unwrap_or_default();
        RunConfig { image, ..self.stage.config.clone() }
    }

    pub(crate) fn comment_step(&self, words: &[&str]) -> RunConfig {
        let shell = configure::shell(&self.stage.config)
            .into_iter()
            .chain(words.iter().map(|word| (*word).to_owned()));
        RunConfig { cmd: Some(shell.collect()), ..self.stage_config() }
    }

    fn environment(&self) -> Vec<String> {
        let mut environment = self.stage.config.env.clone().unwrap_or_default();
        let arguments = self.arguments.environment(&environment);
        environment.extend(arguments);
        environment
    }

    fn expand(&self, word: &str) -> Result<String, BuildError> {
        let environment = self.environment();
        let expander = Expander { escape: self.escape, environment: &environment };
        expander.word(word).map_err(BuildError::bad_request)
    }
}
