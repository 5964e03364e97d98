//! Turns a Dockerfile into a plan. The plan lists the stages that the target needs, each with its operations and image
//! configuration.
//!
//! Planning is pure: it reads no file and no clock. The caller passes in the configurations of base images. If any are
//! missing, the result lists the images to look up.
//!
//! Nothing is compiled to LLB: clients send options and files, and the solver runs these operations.

mod graph;
pub(crate) mod mode;
mod mount;
pub(crate) mod op;
mod stage;
pub(crate) mod translate;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use engine_image::{ImageConfig, Platform};

pub(crate) use graph::plan;
use op::Op;

use crate::BuildOptions;

/// What a plan depends on besides its Dockerfile.
pub(crate) struct Settings<'a> {
    pub options: &'a BuildOptions,
    pub no_cache_stages: &'a BTreeSet<String>,
    pub allow_host_network: bool,
    pub contexts: &'a BTreeMap<String, ContextKind>,
    pub images: &'a BTreeMap<ImageName, ImageConfig>,
    /// The platform that steps run on.
    pub host: Platform,
}

/// What a named context provides.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ContextKind {
    Files,
    /// An image, with layers and a configuration.
    Image,
    /// An empty context, given as `docker-image://scratch`.
    Empty,
}

/// An image to look up.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ImageName {
    /// A reference, or the name of a context.
    pub name: String,
    /// The requested platform. Empty for the engine's platform.
    pub platform: String,
}

/// A file tree that steps start from or read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Root {
    Scratch,
    /// An index into [`Plan::stages`].
    Stage(usize),
    Image(ImageName),
    /// A named context of files, or the main context if the name is empty.
    Context(String),
}

/// The stages of a build in dependency order. The last stage is the target.
pub(crate) struct Plan {
    pub stages: Vec<StagePlan>,
    /// `SOURCE_DATE_EPOCH`, in nanoseconds.
    pub epoch: Option<u64>,
}

pub(crate) struct StagePlan {
    pub name: String,
    pub base: Root,
    /// The label shown before the base image's name, such as `[build 1/4] `.
    pub base_label: String,
    pub steps: Vec<Step>,
    /// The resulting image configuration. Its history has one layer entry for each step of this stage and of its base
    /// stages. The entries that the plan adds have no timestamp yet.
    pub image: ImageConfig,
    pub ignores_cache: bool,
}

pub(crate) struct Step {
    pub op: Arc<Op>,
    pub inputs: Vec<Root>,
    /// The step's display name, such as `[build 2/4] RUN make`.
    pub name: String,
    pub lines: RangeInclusive<usize>,
}

/// The reason why planning a build produced no plan.
#[derive(Debug, PartialEq)]
pub(crate) enum Unplanned {
    /// These images must be looked up first. Each comes with the Dockerfile lines that name it.
    NeedsImages(BTreeMap<ImageName, RangeInclusive<usize>>),
    Invalid(PlanError),
}

#[derive(Debug, PartialEq)]
pub(crate) struct PlanError {
    pub message: String,
    pub lines: Option<RangeInclusive<usize>>,
}

impl PlanError {
    fn at(lines: &RangeInclusive<usize>) -> impl Fn(String) -> Self {
        move |message| Self { message, lines: Some(lines.clone()) }
    }
}

impl Plan {
    /// Returns the name of a root for use in messages.
    pub(crate) fn name_of<'a>(&'a self, root: &'a Root) -> &'a str {
        match root {
            Root::Scratch => "scratch",
            Root::Stage(index) => &self.stages[*index].name,
            Root::Context(name) if name.is_empty() => "context",
            Root::Context(name) | Root::Image(ImageName { name, .. }) => name,
        }
    }

    /// Returns the file contexts that steps read, each with the paths to request. An empty list means the whole
    /// context.
    pub(crate) fn contexts(&self) -> BTreeMap<String, Vec<String>> {
        let mut contexts: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for step in self.stages.iter().flat_map(|stage| &stage.steps) {
            for dependency in step.op.dependencies() {
                if let op::Dependency::Files(selection) = dependency
                    && let Root::Context(name) = &step.inputs[selection.input]
                {
                    contexts.entry(name.clone()).or_default().insert(selection.requested());
                }
            }
        }
        let listed =
            |paths: BTreeSet<String>| if paths.contains("") { Vec::new() } else { Vec::from_iter(paths) };
        contexts.into_iter().map(|(name, paths)| (name, listed(paths))).collect()
    }
}

/// The arguments that exist before the first `FROM` without being declared.
pub(crate) fn platform_arguments(host: &Platform, target: &Platform, stage: &str) -> Vec<(String, String)> {
    let of = |prefix: &str, platform: &Platform| {
        let platform = normalized(platform.clone());
        let values = [
            ("PLATFORM", platform.to_string()),
            ("OS", platform.os),
            ("OSVERSION", String::new()),
            ("ARCH", platform.architecture),
            ("VARIANT", platform.variant),
        ];
        values.map(|(name, value)| (format!("{prefix}{name}"), value))
    };
    let stage = ("TARGETSTAGE".to_owned(), if stage.is_empty() { "default" } else { stage }.to_owned());
    of("BUILD", host).into_iter().chain(of("TARGET", target)).chain([stage]).collect()
}

/// Normalises a platform, so that `arm64/v8` becomes `arm64`.
fn normalized(mut platform: Platform) -> Platform {
    if platform.architecture == "arm64" && platform.variant == "v8" {
        platform.variant.clear();
    }
    platform
}

#[cfg(test)]
mod tests;
