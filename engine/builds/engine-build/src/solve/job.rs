//! Runs one build. It resolves the images and then builds each required stage once, reusing cached steps where
//! possible.
//!
//! A step has two keys. The *content key* covers the parent snapshot and the files that the step reads, and is used for
//! the local cache. The *definition key* is used for `--cache-from` images, which lack the layers of other stages. If
//! the step reads from another stage, this key covers that stage's definition key instead of its files. The key is
//! therefore known before the other stage is built.

use std::collections::BTreeMap;
use std::sync::Arc;

use engine_image::{Digest, Event, Platform, Sink};
use futures_util::TryStreamExt;
use futures_util::future::{try_join, try_join_all};
use futures_util::stream::FuturesUnordered;
use tokio::sync::{Notify, OnceCell, watch};

use super::cache::Cached;
use super::definition::{self, Definition};
use super::images::{self, Base, InlineCache, InlineStep};
use super::report::Running;
use super::{ProgressSink, Request, Runner, Snapshot, SolveError, Solved, Source, Tree, blocking};
use crate::plan::op::{Dependency, digest_of};
use crate::plan::{self, ContextKind, ImageName, Plan, Root, Settings, Step, Unplanned};

pub(super) async fn solve(
    runner: &Runner,
    request: &Request,
    progress: ProgressSink,
) -> Result<Solved, SolveError> {
    let definition = Definition::load(runner, request, &progress).await?;
    let (plan, bases) = make_plan(runner, request, &definition, &progress).await?;
    let cache = runner.solver.cache.clone();
    blocking(move || {
        cache.load();
        Ok(())
    })
    .await?;
    let job = Job {
        runner,
        request,
        contexts: plan.contexts().into_iter().map(|(name, paths)| (name, (paths, OnceCell::new()))).collect(),
        stages: plan.stages.iter().map(|_| Slot::default()).collect(),
        definition_keys: OnceCell::new(),
        imported: images::import(runner, &progress).await,
        definition,
        plan,
        bases,
        progress,
    };
    job.run().await
}

/// Plans the build, repeating until no image is missing. Several rounds may be needed because an image's `ONBUILD` may
/// name further images.
async fn make_plan(
    runner: &Runner,
    request: &Request,
    definition: &Definition,
    progress: &ProgressSink,
) -> Result<(Plan, BTreeMap<ImageName, Base>), SolveError> {
    let kind = |source: &Source| match source {
        Source::Image(name) if name == "scratch" => ContextKind::Empty,
        Source::Image(_) | Source::Solved(_) => ContextKind::Image,
        Source::Local(_) | Source::Directory(_) | Source::Url(_) => ContextKind::Files,
    };
    let contexts = request.named_contexts.iter().map(|(name, source)| (name.clone(), kind(source))).collect();
    let mut bases: BTreeMap<ImageName, Base> = BTreeMap::new();
    loop {
        let settings = Settings {
            options: &request.options,
            no_cache_stages: &request.no_cache_stages,
            allow_host_network: request.allow_host_network,
            contexts: &contexts,
            images: &bases.iter().map(|(name, base)| (name.clone(), base.config.clone())).collect(),
            host: Platform::here(),
        };
        let missing = match plan::plan(&definition.document, &settings) {
            Ok(plan) => return Ok((plan, bases)),
            Err(Unplanned::Invalid(error)) => {
                return Err(definition.file.error(error.message, error.lines.as_ref()));
            }
            Err(Unplanned::NeedsImages(missing)) => missing,
        };
        let resolving = missing.into_iter().map(|(name, lines)| async move {
            let base = images::resolve(runner, request, &name, progress).await;
            base.map(|base| (name, base)).map_err(|message| definition.file.error(message, Some(&lines)))
        });
        bases.extend(try_join_all(resolving).await?);
    }
}

struct Job<'a> {
    runner: &'a Runner,
    request: &'a Request,
    progress: ProgressSink,
    definition: Definition,
    plan: Plan,
    bases: BTreeMap<ImageName, Base>,
    /// The contexts by name, each with the paths to request and, once fetched, its tree.
    contexts: BTreeMap<String, (Vec<String>, OnceCell<Result<Tree, String>>)>,
    stages: Vec<Slot>,
    /// The definition key of each step of each stage.
    definition_keys: OnceCell<Result<Vec<Vec<Digest>>, SolveError>>,
    imported: Vec<(Digest, InlineStep)>,
}

/// The shared state of one stage. The stage is not built until its result is needed.
#[derive(Default)]
struct Slot {
    needed: Notify,
    built: watch::Sender<Option<Built>>,
}

/// A finished stage.
#[derive(Clone)]
struct Built {
    snapshot: Snapshot,
    /// The steps of this stage and of its base stages, each with its stage index and step index.
    steps: Vec<((usize, usize), InlineStep)>,
}

impl Job<'_> {
    async fn run(&self) -> Result<Solved, SolveError> {
        let target = self.plan.stages.len() - 1;
        // Contexts are transferred while the first steps run.
        let transfers = try_join_all(self.contexts.keys().map(|name| self.context(name)));
        let stages: FuturesUnordered<_> = (0..=target).map(|index| self.build_when_needed(index)).collect();
        let (_, built) = tokio::select! {
            done = try_join(transfers, self.stage(target)) => done?,
            Err(error) = stages.try_collect::<Vec<()>>() => return Err(error),
        };
        let keys = self.definition_keys().await?;
        let inline = built.steps.iter().map(|((stage, step), result)| (keys[*stage][*step], *result));
        let inline = InlineCache { steps: inline.collect() };
        let mut bottom = &self.plan.stages[target];
        while let Root::Stage(below) = bottom.base {
            bottom = &self.plan.stages[below];
        }
        let base = match &bottom.base {
            Root::Image(name) => Some(&self.bases[name].config),
            _ => None,
        };
        let times: Vec<u64> = built.steps.iter().map(|(_, step)| step.created).collect();
        let image = self.plan.stages[target].image.clone();
        Ok(Solved::new(self.runner, image, base, &times, self.plan.epoch, built.snapshot, inline))
    }

    async fn stage(&self, index: usize) -> Result<Built, String> {
        self.stages[index].needed.notify_one();
        let mut built = self.stages[index].built.subscribe();
        let built = built.wait_for(Option::is_some).await.ok().and_then(|built| built.clone());
        built.ok_or_else(|| "a stage was abandoned".to_owned())
    }

    async fn build_when_needed(&self, index: usize) -> Result<(), SolveError> {
        self.stages[index].needed.notified().await;
        // Start building the stages that this stage's steps read from. Skip steps with an imported cache entry, which
        // may make those stages unnecessary.
        for (number, step) in self.plan.stages[index].steps.iter().enumerate() {
            if reads_stages(step).next().is_some() && self.imports(index, number).await?.is_empty() {
                reads_stages(step).for_each(|other| self.stages[other].needed.notify_one());
            }
        }
        let built = self.build_stage(index).await?;
        self.stages[index].built.send_replace(Some(built));
        Ok(())
    }

    async fn build_stage(&self, index: usize) -> Result<Built, SolveError> {
        let stage = &self.plan.stages[index];
        let mut built = match &stage.base {
            Root::Stage(below) => self.stage(*below).await?,
            Root::Image(name) => {
                let base = &self.bases[name];
                Running::start(&self.progress, format!("{}FROM {}", stage.base_label, base.shown))
                    .finish(Ok::<_, String>(()))?;
                Built { snapshot: base.snapshot.clone(), steps: Vec::new() }
            }
            Root::Scratch | Root::Context(_) => {
                Built { snapshot: Snapshot::of(self.runner.store(), &[])?, steps: Vec::new() }
            }
        };
        for number in 0..stage.steps.len() {
            let Cached { layer, created } = self.step(index, number, &built.snapshot).await?;
            built.steps.push((
                (index, number),
                InlineStep { parent: built.snapshot.key, layer: *layer.diff_id(), created },
            ));
            built.snapshot = built.snapshot.with(layer, created);
        }
        Ok(built)
    }

    async fn step(&self, stage: usize, number: usize, parent: &Snapshot) -> Result<Cached, SolveError> {
        let runner = self.runner;
        let cache = &self.runner.solver.cache;
        let ignores_cache = self.plan.stages[stage].ignores_cache;
        let step = &self.plan.stages[stage].steps[number];
        let imported = self
            .imports(stage, number)
            .await?
            .into_iter()
            .filter(|it| it.parent == parent.key)
            .max_by_key(|it| it.created);
        let mut imported = imported.and_then(|it| {
            Some(Cached { layer: runner.store().hold_layer(&it.layer)?, created: it.created })
        });
        if let Some(imported) = imported.take_if(|_| reads_stages(step).next().is_some()) {
            Running::cached(&self.progress, &step.name);
            return Ok(imported);
        }
        let trees = try_join_all(step.inputs.iter().map(|root| self.tree(root))).await?;
        let mut digests = Vec::new();
        for dependency in step.op.dependencies() {
            let tree = dependency.input().map(|input| &trees[input]);
            digests.push(self.digest(step, &dependency, tree).await?);
        }
        let key = step.op.key(&parent.key, &digests);

        // If several builds share a step, the first runs it while the others wait. Even a build that ignores the cache
        // reuses results that were created after it began.
        let _only_one = cache.lock(key).await;
        let oldest =
            if ignores_cache { runner.started } else { imported.as_ref().map_or(0, |it| it.created) };
        if let Some(cached) = runner.cached(&key, oldest) {
            Running::cached(&self.progress, &step.name);
            return Ok(cached);
        }
        if let Some(imported) = imported {
            Running::cached(&self.progress, &step.name);
            return Ok(runner.remember(key, imported, &step.name).await?);
        }
        let running = Running::start(&self.progress, &step.name);
        let performed = async {
            let layer = runner
                .perform(&step.op, parent, trees, ignores_cache, running.output(), &running.events())
                .await;
            let layer = layer.map_err(|error| error.to_string())?;
            runner.remember(key, Cached { layer, created: super::cache::now() }, &step.name).await
        };
        let performed = performed.await;
        running.finish(performed).map_err(|message| self.definition.file.error(message, Some(&step.lines)))
    }

    /// Computes the digest of a step's dependency. An error is reported as a failure of the step.
    async fn digest(
        &self,
        step: &Step,
        dependency: &Dependency<'_>,
        tree: Option<&Tree>,
    ) -> Result<Digest, SolveError> {
        let running = match dependency {
            Dependency::Url(url) if !self.runner.has_downloaded(url) => {
                Some(Running::start(&self.progress, plan::translate::without_credentials(url)))
            }
            Dependency::Git(address) if !self.runner.repositories.is_resolved(address) => {
                Some(Running::start(&self.progress, address.to_string()))
            }
            _ => None,
        };
        let events =
            running.as_ref().map_or_else(|| Arc::new(|_: Event| {}) as Arc<dyn Sink>, Running::events);
        let digest = self.runner.digest(dependency, tree, &events).await;
        drop(events);
        let digest = digest.map_err(|reason| match dependency.input() {
            Some(input) => format!(
                "failed to calculate checksum of ref {}: {reason}",
                self.plan.name_of(&step.inputs[input])
            ),
            None => reason,
        });
        let digest = match running {
            Some(running) => running.finish(digest),
            None => digest.or_else(|message| Running::start(&self.progress, &step.name).finish(Err(message))),
        };
        digest.map_err(|message| {
            self.definition.file.error(format!("failed to compute cache key: {message}"), Some(&step.lines))
        })
    }

    /// Returns the cached results that the `--cache-from` images offer for a step.
    async fn imports(&self, stage: usize, number: usize) -> Result<Vec<InlineStep>, SolveError> {
        let plan = &self.plan.stages[stage];
        if self.imported.is_empty()
            || plan.ignores_cache
            || reads_stages(&plan.steps[number]).any(|other| self.is_rebuilt(other))
        {
            return Ok(Vec::new());
        }
        let key = self.definition_keys().await?[stage][number];
        Ok(self.imported.iter().filter(|(known, _)| *known == key).map(|(_, step)| *step).collect())
    }

    /// Whether this stage, or any stage that it needs, ignores the cache.
    fn is_rebuilt(&self, index: usize) -> bool {
        let mut rebuilt: Vec<bool> = Vec::new();
        for stage in &self.plan.stages[..=index] {
            let mut roots = stage.steps.iter().flat_map(|step| &step.inputs).chain([&stage.base]);
            rebuilt.push(
                stage.ignores_cache
                    || roots.any(|root| matches!(root, Root::Stage(other) if rebuilt[*other])),
            );
        }
        rebuilt[index]
    }

    async fn definition_keys(&self) -> Result<&Vec<Vec<Digest>>, SolveError> {
        let compute = async || {
            let mut all: Vec<Vec<Digest>> = Vec::new();
            let mut last: Vec<Digest> = Vec::new();
            for stage in &self.plan.stages {
                let mut key = match &stage.base {
                    Root::Stage(below) => last[*below],
                    Root::Image(name) => digest_of(&self.bases[name].snapshot.diff_ids()),
                    Root::Scratch | Root::Context(_) => digest_of(&"scratch"),
                };
                let mut keys = Vec::new();
                for step in &stage.steps {
                    let mut digests = Vec::new();
                    for dependency in step.op.dependencies() {
                        digests.push(match &dependency {
                            Dependency::Url(_) | Dependency::Git(_) => {
                                self.digest(step, &dependency, None).await?
                            }
                            Dependency::Files(selection) => match &step.inputs[selection.input] {
                                Root::Stage(other) => last[*other],
                                root => self.digest(step, &dependency, Some(&self.tree(root).await?)).await?,
                            },
                        });
                    }
                    key = step.op.key(&key, &digests);
                    keys.push(key);
                }
                all.push(keys);
                last.push(key);
            }
            Ok(all)
        };
        self.definition_keys.get_or_init(compute).await.as_ref().map_err(Clone::clone)
    }

    async fn tree(&self, root: &Root) -> Result<Tree, SolveError> {
        Ok(match root {
            Root::Scratch => Tree::Layers(Snapshot::of(self.runner.store(), &[])?),
            Root::Stage(index) => Tree::Layers(self.stage(*index).await?.snapshot),
            Root::Image(name) => Tree::Layers(self.bases[name].snapshot.clone()),
            Root::Context(name) => self.context(name).await?,
        })
    }

    async fn context(&self, name: &str) -> Result<Tree, String> {
        let (paths, tree) = &self.contexts[name];
        let (source, own_ignore) = match self.request.named_contexts.get(name) {
            Some(source) => (source, None),
            None => (&self.definition.context, self.definition.own_ignore.as_deref()),
        };
        let fetch = || {
            definition::fetch_context(self.runner, name, source, own_ignore, paths.clone(), &self.progress)
        };
        tree.get_or_init(fetch).await.clone()
    }
}

fn reads_stages(step: &Step) -> impl Iterator<Item = usize> + '_ {
    step.inputs.iter().filter_map(|root| if let Root::Stage(index) = root { Some(*index) } else { None })
}
