//! The workloads, one file per kind.

mod build;
mod buildx;
mod growth;
mod image;
mod life;
mod logs;
mod many;
mod network;
mod projects;
mod rest;

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};

use crate::figures::{Aim, Report};
use crate::images::Size;
use crate::pair::Pair;

/// A kind of work.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Kind {
    /// Measure the memory of a newly started engine
    Idle,
    /// Time start, exec and kill of one container
    Life,
    /// Run 100 containers at once
    Many,
    /// Build an image with ten steps
    Build,
    /// Load and pull a large image
    Image,
    /// Write and read logs
    Logs,
    /// Measure traffic through a published port
    Network,
    /// Measure the engine's memory after the workloads above
    Rest,
    /// Time a start and a listing with 100 and 1,000 containers (not run by default)
    Growth,
    /// Build with current buildx and compose, against dockerd 23+ (not run by default)
    Buildx,
    /// Pull a Debian image of 30,000 files (not run by default)
    Pull,
    /// Run `compose up` and `down` on a real project (not run by default)
    Compose,
    /// Build an image with apt and pip (not run by default)
    Install,
}

impl Kind {
    /// All workloads in the order of measurement. Idle memory comes first.
    pub(crate) const ALL: [Kind; 13] = [
        Kind::Idle,
        Kind::Life,
        Kind::Many,
        Kind::Build,
        Kind::Image,
        Kind::Logs,
        Kind::Network,
        Kind::Rest,
        Kind::Growth,
        Kind::Buildx,
        Kind::Pull,
        Kind::Compose,
        Kind::Install,
    ];

    pub(crate) fn is_default(self) -> bool {
        !matches!(self, Kind::Growth | Kind::Buildx | Kind::Pull | Kind::Compose | Kind::Install)
    }

    pub(crate) fn title(self) -> &'static str {
        match self {
            Kind::Idle => "memory at rest",
            Kind::Life => "one container",
            Kind::Many => "many containers",
            Kind::Build => "builds",
            Kind::Buildx => "builds through buildx",
            Kind::Pull => "a Debian image",
            Kind::Compose => "a compose project",
            Kind::Install => "a build with apt and pip",
            Kind::Image => "a large image",
            Kind::Logs => "logs",
            Kind::Network => "a published port",
            Kind::Growth => "ten times as many containers",
            Kind::Rest => "memory after the work",
        }
    }

    pub(crate) fn measure(self, pair: &mut Pair, plan: &Plan, report: &mut Report) -> Result<()> {
        pair.with_podman = matches!(self, Kind::Life | Kind::Many | Kind::Image);
        match self {
            Kind::Idle => rest::measure(pair, report, "idle, Pss of all processes", Aim::AtMost(25.0)),
            Kind::Life => life::measure(pair, plan, report),
            Kind::Many => many::measure(pair, plan, report),
            Kind::Build => build::measure(pair, plan, report),
            Kind::Buildx => buildx::measure(pair, plan, report),
            Kind::Pull => projects::pull(pair, plan, report),
            Kind::Compose => projects::compose(pair, plan, report),
            Kind::Install => projects::install(pair, plan, report),
            Kind::Image => image::measure(pair, plan, report),
            Kind::Logs => logs::measure(pair, plan, report),
            Kind::Network => network::measure(pair, plan, report),
            Kind::Growth => growth::measure(pair, plan, report),
            Kind::Rest => rest::measure(pair, report, "the same after all this work", Aim::None),
        }
    }
}

/// The size and number of rounds of each workload.
pub(crate) struct Plan {
    pub(crate) scratch: PathBuf,
    inputs: Option<PathBuf>,
    /// The number of rounds for short workloads.
    pub(crate) rounds: usize,
    /// The number of rounds for workloads that take seconds.
    pub(crate) long_rounds: usize,
    project_rounds: usize,
    pub(crate) uncached_builds: usize,
    pub(crate) containers: usize,
    pub(crate) image: Size,
    /// How many times the log workload prints `/lines`, a text file in the small image.
    pub(crate) logs: usize,
    pub(crate) flow_seconds: usize,
}

impl Plan {
    pub(crate) fn new(quick: bool, scratch: &Path, inputs: Option<PathBuf>) -> Self {
        let pick = |quickly, fully| if quick { quickly } else { fully };
        Self {
            scratch: scratch.to_owned(),
            inputs,
            rounds: pick(8, 30),
            long_rounds: pick(1, 5),
            project_rounds: pick(1, 3),
            uncached_builds: pick(3, 7),
            containers: 100,
            image: Size { layers: 10, files: pick(40, 120) },
            logs: pick(5, 20),
            flow_seconds: pick(1, 2),
        }
    }

    fn input(&self, name: &str) -> Result<PathBuf> {
        let inputs = self.inputs.as_ref().context("--inputs is missing; run `cargo xtask bench projects`")?;
        let path = inputs.join(name);
        path.canonicalize().with_context(|| format!("could not find {}", path.display()))
    }
}
