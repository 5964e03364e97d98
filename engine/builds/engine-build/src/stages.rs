//! Selects the stages that a classic build needs and builds them on threads.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;

use engine_image::ImageId;

use crate::builder::Builder;
use crate::dockerfile::document::{Document, Stage, Statement};
use crate::dockerfile::expand::Expander;
use crate::error::BuildError;
use crate::schedule::{Line, Progress};

const MAX_AT_ONCE: usize = 8;
const MAX_NESTED: usize = 20;

/// Returns the target stage and the stages that it needs through `FROM`, `--from` and `from=`. Dependencies that only
/// become known during the build are not included.
pub(crate) fn needed(document: &Document, environment: &[String]) -> BTreeSet<usize> {
    let expander = Expander { escape: document.escape, environment };
    let mut needed = BTreeSet::from_iter(document.stages.len().checked_sub(1));
    for (index, stage) in document.stages.iter().enumerate().rev() {
        if !needed.contains(&index) {
            continue;
        }
        let base = expander.word(&stage.from).unwrap_or_default();
        let sources = stage.statements.iter().flat_map(Statement::sources);
        needed.extend(sources.filter_map(|name| earlier(document, &name, index)));
        // Also include an earlier stage of the same name, because a duplicate name is reported only once both stages
        // have started.
        needed.extend([&base, &stage.name].into_iter().filter_map(|name| document.named(name, index)));
    }
    needed
}

/// Finds a stage before the stage at `index`, by name or number.
pub(crate) fn earlier(document: &Document, name: &str, index: usize) -> Option<usize> {
    document.named(name, index).or_else(|| name.parse().ok().filter(|number| *number < index))
}

/// Counts the identical steps at the start of two stages, including `FROM`.
fn common_steps(one: &Stage, other: &Stage) -> usize {
    let pairs = one.statements.iter().zip(&other.statements);
    if one.from == other.from { 1 + pairs.take_while(|(a, b)| a.text == b.text).count() } else { 0 }
}

impl Builder {
    /// Builds the needed stages, and copies the last stage's state into this builder. There may be fewer threads than
    /// stages. That cannot cause a deadlock, because stages start in order and wait only for earlier stages.
    pub(crate) fn build_stages(&mut self) -> Result<(), BuildError> {
        let needed = &self.schedule.needed;
        // If containers are kept, build one stage at a time. Otherwise a cancelled stage would leave containers that
        // the output never mentions.
        let keeps_containers = !self.options.remove && !self.options.force_remove;
        let threads = if keeps_containers { 1 } else { needed.len().min(MAX_AT_ONCE) };
        let queue = Mutex::new(needed.iter().copied());
        let ended = Mutex::new(Vec::new());
        let next = || queue.lock().expect("no code panics holding it").next();
        let work = || {
            let _runtime = self.runtime.enter();
            while let Some(index) = next() {
                let mut builder = self.for_stage(index);
                let built = catch_unwind(AssertUnwindSafe(|| builder.build_needed_stage()))
                    .unwrap_or_else(|_| Err(BuildError::failed("the builder panicked")));
                self.schedule.end(index, built.is_ok());
                ended.lock().expect("no code panics holding it").push((builder, built));
            }
        };
        std::thread::scope(|scope| {
            // If a thread cannot be spawned, the current thread still works through the queue.
            (1..threads).for_each(|_| _ = std::thread::Builder::new().spawn_scoped(scope, work));
            work();
        });
        let mut ended = ended.into_inner().expect("no code panics holding it");
        ended.sort_by_key(|(builder, _)| builder.lane);
        for (builder, built) in ended {
            built?;
            self.arguments.mention_all_of(&builder.arguments);
            self.stage = builder.stage;
        }
        Ok(())
    }

    fn build_needed_stage(&mut self) -> Result<(), BuildError> {
        // If an earlier stage begins with the same steps, wait until it has run them. This stage can then reuse the
        // pulled image and the cached steps.
        let stages = &self.document.stages;
        for &other in self.schedule.needed.range(..self.lane) {
            let common = common_steps(&stages[other], &stages[self.lane]);
            let steps = if self.options.no_cache { common.min(1) } else { common };
            self.wait_until(|progress| progress.has_done(other, steps))?;
        }
        self.build_stage(self.lane)
    }

    /// Returns the image of an earlier stage, waiting for it if necessary, or `None` if the stage is empty. A stage
    /// that is referenced only through a variable or an `ONBUILD` trigger was not scheduled in advance, so it is built
    /// now.
    pub(crate) fn stage_image(&mut self, index: usize) -> Result<Option<ImageId>, BuildError> {
        if self.schedule.needed.contains(&index) {
            self.wait_until(|progress| progress.has_done(index, usize::MAX))?;
            return Ok(self.schedule.image(index));
        }
        // Wait for all earlier stages, so that two threads cannot both build the requested stage.
        self.wait_for_turn()?;
        if self.schedule.image(index).is_none() {
            if self.nested == MAX_NESTED {
                return Err(BuildError::failed(format!(
                    "more than {MAX_NESTED} stages name each other by variables"
                )));
            }
            self.schedule.tell(self.lane, Line::MoreSteps(self.document.stages[index].statements.len() + 1));
            let mut inner = self.for_stage(self.lane);
            inner.nested += 1;
            inner.build_stage(index)?;
            self.arguments.mention_all_of(&inner.arguments);
        }
        Ok(self.schedule.image(index))
    }

    /// Waits until all earlier stages have succeeded.
    pub(crate) fn wait_for_turn(&self) -> Result<(), BuildError> {
        self.wait_until(|progress| progress.has_turn(self.lane))
    }

    fn wait_until(&self, reached: impl FnMut(&Progress) -> bool) -> Result<(), BuildError> {
        let mut progress = self.schedule.progress.subscribe();
        self.wait(async { _ = progress.wait_for(reached).await })
    }
}
