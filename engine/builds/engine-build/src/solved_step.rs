//! Delegates classic build steps with mounts, here-documents or BuildKit's flags to the solver. The solver also fetches
//! a classic build's git repositories.

use std::sync::Arc;

use engine_image::registry::Auth;
use engine_image::{Event, ImageId, Sink};
use tokio::sync::watch;

use crate::builder::Builder;
use crate::context::Context;
use crate::dockerfile::document::Statement;
use crate::dockerfile::expand::Expander;
use crate::error::BuildError;
use crate::host::{BoxFuture, Host};
use crate::plan::op::{Op, digest_of};
use crate::plan::translate::{self, Scope};
use crate::solve::{AgentConnection, Client, Directory, Filter, Runner, Snapshot, StepError, Tree};

impl Builder {
    pub(crate) fn solve_step(&mut self, statement: &Statement) -> Result<(), BuildError> {
        let unable = || {
            BuildError::failed(format!("{} requires BuildKit, which this host does not have", statement.text))
        };
        let solver = self.host.solver().ok_or_else(unable)?;
        let new = || Arc::new(Runner::new(solver, Arc::new(NoSession), self.options.clone()));
        let runner = self.runner.get_or_init(new).clone();
        let (op, inputs) = self.translate(statement)?;
        let mut trees = Vec::new();
        for name in inputs {
            let image = match self.earlier_stage(&name) {
                _ if name.is_empty() => {
                    trees.push(Tree::Directory(Directory::of_context(self.context.clone())));
                    continue;
                }
                Some(index) => self.stage_image(index)?,
                None => Some(self.copy_from(&name)?),
            };
            trees.push(Tree::Layers(self.snapshot(image)?));
        }
        let mut digests = Vec::new();
        for dependency in op.dependencies() {
            let tree = dependency.input().map(|input| &trees[input]);
            digests.push(
                self.wait(runner.digest(&dependency, tree, &self.quiet_sink()))?
                    .map_err(BuildError::failed)?,
            );
        }
        // Use a constant as the parent key, because the classic cache already matches on the parent image.
        let key = op.key(&digest_of(&"classic"), &digests);
        let step = self.comment_step(&[&format!(
            "#(nop) {} # {key}",
            translate::without_any_credentials(&statement.text)
        )]);
        if self.probe_cache(&step) {
            return Ok(());
        }
        let op = Arc::new(op);
        let parent = self.snapshot(self.stage.image)?;
        match self.wait(runner.perform(
            &op,
            &parent,
            trees,
            self.options.no_cache,
            self.step_output(),
            &self.quiet_sink(),
        ))? {
            Ok(layer) => self.commit(None, step, Some(layer)),
            Err(StepError::Exit { command, code }) => Err(BuildError::Command { command, code }),
            Err(StepError::Other(message)) => Err(BuildError::failed(message)),
        }
    }

    fn translate(&self, statement: &Statement) -> Result<(Op, Vec<String>), BuildError> {
        let mut environment = self.stage.config.env.clone().unwrap_or_default();
        let mut arguments = self.arguments.environment(&environment);
        let counted = self.arguments.cached(&arguments);
        arguments.retain(|pair| !counted.contains(pair));
        environment.extend(counted);
        let mut scope = Scope {
            expander: Expander { escape: self.escape, environment: &environment },
            proxy_env: arguments,
            directory: &self.stage.config.working_dir,
            user: &self.stage.config.user,
            shell: crate::configure::shell(&self.stage.config),
            hostname: "buildkitsandbox",
            cache_namespace: "",
            options: &self.options,
            inputs: Vec::new(),
        };
        let op = scope.translate(statement).map_err(BuildError::bad_request)?;
        if matches!(&op, Op::Run(run) if run.network == "host") && self.options.network_mode != "host" {
            return Err(BuildError::bad_request("network.host is not allowed; build with --network host"));
        }
        Ok((op, scope.inputs))
    }

    fn snapshot(&self, image: Option<ImageId>) -> Result<Snapshot, BuildError> {
        let image = image.map(|id| {
            self.store.image(&id).ok_or_else(|| BuildError::failed(format!("No such image: {id}")))
        });
        let layers = image.transpose()?.map(|image| image.config.rootfs.diff_ids.clone());
        Snapshot::of(&self.store, &layers.unwrap_or_default()).map_err(BuildError::failed)
    }
}

/// Checks out the repository that a classic build names as `remote`.
pub(crate) async fn git_context(
    host: &dyn Host,
    url: &str,
    mut cancelled: watch::Receiver<bool>,
) -> Result<Context, BuildError> {
    if !git_fetch::is_context(url) {
        return Err(BuildError::bad_request(translate::unknown_context(url)));
    }
    let address = git_fetch::Address::parse(url).map_err(BuildError::bad_request)?;
    let solver = host.solver().ok_or_else(|| BuildError::failed("this host fetches no git repositories"))?;
    let runner = Runner::new(solver.clone(), Arc::new(NoSession), Arc::default());
    // Send no progress events, because an error can set the HTTP status only until the first event is sent.
    let silent: Arc<dyn Sink> = Arc::new(|_: Event| {});
    let files = tokio::select! {
        files = runner.check_out(&address, &silent) => files.map_err(BuildError::failed)?,
        _ = cancelled.wait_for(|cancelled| *cancelled) => return Err(BuildError::Cancelled),
    };
    Context::adopt(solver.store(), files.path())
        .map_err(|error| BuildError::failed(format!("could not store {address}: {error}")))
}

/// The client of a classic build, which provides nothing but its context.
struct NoSession;

const NO_SESSION: &str = "the classic builder has no session with its client";

impl Client for NoSession {
    fn read_files<'a>(
        &'a self,
        _: &'a str,
        _: &'a [String],
    ) -> BoxFuture<'a, Result<Vec<Option<Vec<u8>>>, String>> {
        Box::pin(async { Err(NO_SESSION.into()) })
    }

    fn fetch<'a>(
        &'a self,
        _: &'a str,
        _: &'a Filter,
        _: &'a (dyn Fn(u64) + Send + Sync),
    ) -> BoxFuture<'a, Result<Directory, String>> {
        Box::pin(async { Err(NO_SESSION.into()) })
    }

    fn secret<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<Option<Vec<u8>>, String>> {
        Box::pin(async { Ok(None) })
    }

    fn has_agent<'a>(&'a self, _: &'a str) -> BoxFuture<'a, bool> {
        Box::pin(async { false })
    }

    fn forward_agent<'a>(&'a self, _: &'a str, _: AgentConnection) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async { Err(NO_SESSION.into()) })
    }

    fn credentials<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Auth> {
        Box::pin(async { Auth::default() })
    }
}
