//! Applies each instruction to a stage's variables, configuration and history, following BuildKit's rules.

use engine_image::{History, ImageConfig, RunConfig};

use super::op::{self, Op};
use super::translate::Scope;
use crate::arguments::PROXY_VARIABLES;
use crate::builder::DEFAULT_PATH;
use crate::dockerfile::Command;
use crate::dockerfile::document::Statement;
use crate::dockerfile::expand::Expander;
use crate::{BuildOptions, Rules, configure};

/// The state of a stage after the instructions applied so far.
#[derive(Clone)]
pub(super) struct State {
    pub config: RunConfig,
    /// The image's metadata, except for the part that is in `config`.
    image: ImageConfig,
    /// The variables set by `ENV` and `ARG`. The later definition wins.
    variables: Vec<String>,
    /// The names that `ARG` declared.
    arguments: Vec<String>,
    /// Whether this stage has set `CMD`, in which case `ENTRYPOINT` does not reset it.
    has_cmd: bool,
}

impl State {
    /// Creates a state from the OCI fields of a base image. Omits the fields that describe the container from which the
    /// image was committed.
    pub(super) fn of_image(base: &ImageConfig) -> Self {
        let old = base.config.clone().unwrap_or_default();
        let mut env = old.env.unwrap_or_default();
        if !env.iter().any(|pair| pair.starts_with("PATH=")) {
            env.push(DEFAULT_PATH.to_owned());
        }
        let mut variables = Vec::new();
        for pair in &env {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            set_variable(&mut variables, name, value);
        }
        let config = RunConfig {
            user: old.user,
            exposed_ports: old.exposed_ports,
            env: Some(env),
            cmd: old.cmd,
            healthcheck: old.healthcheck,
            args_escaped: old.args_escaped,
            volumes: old.volumes,
            working_dir: old.working_dir,
            entrypoint: old.entrypoint,
            on_build: old.on_build,
            labels: old.labels,
            stop_signal: old.stop_signal,
            shell: old.shell,
            ..RunConfig::default()
        };
        let image = ImageConfig {
            config: None,
            container: String::new(),
            container_config: None,
            docker_version: String::new(),
            ..base.clone()
        };
        Self { config, image, variables, arguments: Vec::new(), has_cmd: false }
    }

    /// Sets the working directory to the root, as at the start of a stage `FROM scratch`.
    pub(super) fn in_root_directory(mut self) -> Self {
        self.config.working_dir = "/".into();
        self
    }

    /// Returns the initial state of a stage that is based on this stage. In the new stage, `ENV` overrides inherited
    /// `ARG`s.
    pub(super) fn child(&self) -> Self {
        let mut child = Self { has_cmd: false, ..self.clone() };
        for pair in self.config.env.iter().flatten() {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            set_variable(&mut child.variables, name, value);
        }
        child
    }

    pub(super) fn image(&self) -> ImageConfig {
        ImageConfig { config: Some(self.config.clone()), ..self.image.clone() }
    }

    /// Formats an instruction as the display name of its step.
    pub(super) fn shown(&self, statement: &Statement, op: &Op, escape: char) -> String {
        let mut variables = self.variables.clone();
        if let Op::Run(run) = op {
            for mount in &run.mounts {
                if let op::MountKind::Secret { variable: Some(name), .. } = &mount.kind {
                    set_variable(&mut variables, name, "****");
                }
            }
        }
        let mut text = Expander { escape, environment: &variables }.shown(&statement.text);
        if let Op::Copy(_) = op {
            text = super::translate::without_any_credentials(&text);
        }
        let (keyword, rest) = text.split_once(char::is_whitespace).unwrap_or((&text, ""));
        let summary = match (&statement.command, statement.heredocs.first()) {
            (Command::Run { .. }, Some(heredoc)) => {
                let mut lines = heredoc.body.trim().lines();
                format!(" ({}{})", lines.next().unwrap_or_default(), lines.next().map_or("", |_| "..."))
            }
            _ => String::new(),
        };
        format!("{} {rest}{summary}", keyword.to_uppercase())
    }

    /// Applies an instruction. If the instruction changes files, returns its operation and the names of its inputs.
    pub(super) fn apply(
        &mut self,
        statement: &Statement,
        escape: char,
        globals: &[String],
        options: &BuildOptions,
    ) -> Result<Option<(Op, Vec<String>)>, String> {
        let variables = self.variables.clone();
        let expander = Expander { escape, environment: &variables };
        let mut configure = || {
            configure::apply(
                &mut self.config,
                &mut self.has_cmd,
                &statement.command,
                &expander,
                Rules::BuildKit,
            )
            .map_err(|error| error.to_string())
        };
        let history = match &statement.command {
            Command::Run { .. } | Command::Copy { .. } => {
                return self.step(statement, expander, options).map(Some);
            }
            Command::Workdir(_) => {
                let history = configure()?;
                return Ok(self.create_workdir(history).map(|op| (op, Vec::new())));
            }
            // `ONBUILD` adds no entry to the image's history.
            Command::OnBuild(_) => return configure().map(|_| None),
            Command::From { .. } => return Err("FROM isn't allowed as an ONBUILD trigger".into()),
            Command::Arg(arguments) => self.arg(arguments, escape, globals, options)?,
            Command::Env(pairs) => {
                for (name, value) in pairs {
                    set_variable(&mut self.variables, &expander.word(name)?, &expander.word(value)?);
                }
                configure()?
            }
            Command::Maintainer(name) => {
                self.image.author.clone_from(name);
                format!("MAINTAINER {name}")
            }
            _ => configure()?,
        };
        self.record(history, false);
        Ok(None)
    }

    pub(super) fn record(&mut self, created_by: String, has_layer: bool) {
        let comment = "buildkit.dockerfile.v0".to_owned();
        self.image.history.push(History {
            created_by,
            comment,
            empty_layer: !has_layer,
            ..History::default()
        });
    }

    fn step(
        &mut self,
        statement: &Statement,
        expander: Expander<'_>,
        options: &BuildOptions,
    ) -> Result<(Op, Vec<String>), String> {
        let given = |name: &str| options.build_args.get(name).and_then(Option::as_deref);
        // A proxy argument in either upper or lower case sets the variable in both spellings.
        let proxy = |name: &&str| {
            let value = given(&name.to_lowercase()).or_else(|| given(&name.to_uppercase()))?;
            expander.value(name).is_none().then(|| format!("{name}={value}"))
        };
        let mut scope = Scope {
            proxy_env: PROXY_VARIABLES.iter().filter_map(proxy).collect(),
            expander,
            directory: &self.config.working_dir,
            user: &self.config.user,
            shell: configure::shell(&self.config),
            hostname: given("BUILDKIT_SANDBOX_HOSTNAME").unwrap_or("buildkitsandbox"),
            cache_namespace: given("BUILDKIT_CACHE_MOUNT_NS").unwrap_or_default(),
            options,
            inputs: Vec::new(),
        };
        let op = scope.translate(statement)?;
        let history = match &op {
            Op::Run(run) => {
                let value =
                    |name: &String| format!("{name}={} ", scope.expander.value(name).unwrap_or_default());
                let count = if self.arguments.is_empty() {
                    String::new()
                } else {
                    format!("|{} ", self.arguments.len())
                };
                format!(
                    "RUN {count}{}{}",
                    self.arguments.iter().map(value).collect::<String>(),
                    run.args.join(" ")
                )
            }
            _ => copy_history(statement, &scope.expander)?,
        };
        let inputs = scope.inputs;
        self.record(format!("{history} # buildkit"), true);
        Ok((op, inputs))
    }

    fn create_workdir(&mut self, history: String) -> Option<Op> {
        let directory = op::absolute("/", &self.config.working_dir);
        self.record(history, directory != "/");
        (directory != "/").then(|| Op::MakeDirectory { path: directory, user: self.config.user.clone() })
    }

    fn arg(
        &mut self,
        arguments: &[(String, Option<String>)],
        escape: char,
        globals: &[String],
        options: &BuildOptions,
    ) -> Result<String, String> {
        let mut history = String::from("ARG");
        for (name, default) in arguments {
            let value = match (options.build_args.get(name).cloned().flatten(), default) {
                (Some(given), _) => Some(given),
                (None, Some(default)) => {
                    Some(Expander { escape, environment: &self.variables }.word(default)?)
                }
                (None, None) => Expander { escape, environment: globals }.value(name).map(str::to_owned),
            };
            history.extend([" ", name]);
            if let Some(value) = value {
                history.extend(["=", &value]);
                set_variable(&mut self.variables, name, &value);
            }
            if !self.arguments.contains(name) {
                self.arguments.push(name.clone());
            }
        }
        Ok(history)
    }
}

/// Replaces a variable in a list of `NAME=value` pairs.
pub(super) fn set_variable(variables: &mut Vec<String>, name: &str, value: &str) {
    variables.retain(|pair| pair.split('=').next() != Some(name));
    variables.push(format!("{name}={value}"));
}

fn copy_history(statement: &Statement, expander: &Expander<'_>) -> Result<String, String> {
    let Command::Copy { add, sources, destination, .. } = &statement.command else {
        return Ok(String::new());
    };
    let mut history = String::from(if *add { "ADD" } else { "COPY" });
    if statement.switch("parents") == Some(true) {
        history.push_str(" --parents");
    }
    for flag in ["chown", "chmod"] {
        for value in statement.values(flag) {
            history.push_str(&format!(" --{flag}={}", expander.word(&value)?));
        }
    }
    for word in sources.iter().chain([destination]) {
        history.extend([" ", &super::translate::without_credentials(&expander.word(word)?)]);
    }
    Ok(history)
}
