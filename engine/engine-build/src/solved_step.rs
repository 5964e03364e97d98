//! A step of a classic build that uses mounts, here-documents or BuildKit's flags: the solver makes its layer.

use std::sync::Arc;

use engine_image::ImageId;
use engine_image::registry::Auth;

use crate::builder::Builder;
use crate::dockerfile::document::Statement;
use crate::dockerfile::expand::Expander;
use crate::error::BuildError;
use crate::host::BoxFuture;
use crate::plan::op::{Dependency, Op, digest_of};
use crate::plan::translate::Scope;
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
            let tree = match &dependency {
                Dependency::Files(selection) => Some(&trees[selection.input]),
                Dependency::Url(_) => None,
            };
            digests.push(
                self.wait(runner.digest(&dependency, tree, &self.quiet_sink()))?
                    .map_err(BuildError::failed)?,
            );
        }
        let key = digest_of(&(&op, digests));
        let step = self.comment_step(&[&format!("#(nop) {} # {key}", statement.text)]);
        if self.probe_cache(&step) {
            return Ok(());
        }
        let (op, parent) = (Arc::new(op), self.snapshot(self.stage.image)?);
        match self.wait(runner.perform(&op, &parent, trees, self.options.no_cache, self.step_output()))? {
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
            shell: self.shell(),
            hostname: "buildkitsandbox",
            cache_namespace: "",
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

/// A classic client sends its context and nothing else.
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
