//! Runs workloads on engined and on its peers in turn.

use std::path::Path;
use std::time::Instant;

use anyhow::{Context as _, Result};

use crate::engine::Engine;
use crate::figures::Samples;
use crate::images;

/// The engines to measure: engined, and optionally dockerd (`reference`) and Podman for comparison.
pub(crate) struct Pair {
    pub(crate) reference: Option<Engine>,
    podman: Option<Engine>,
    /// Whether Podman takes part in the current workload.
    pub(crate) with_podman: bool,
    pub(crate) ours: Engine,
}

impl Pair {
    /// Starts the engines and imports the small image into each.
    pub(crate) fn start(
        scratch: &Path,
        ours: &Path,
        reference: Option<&Path>,
        podman: Option<&Path>,
    ) -> Result<Self> {
        let reference = reference
            .map(|reference| Engine::start(reference, &scratch.join("reference"), "172.30.0.1/16"))
            .transpose()?;
        let podman =
            podman.map(|podman| Engine::start_podman(podman, &scratch.join("podman"))).transpose()?;
        let ours = Engine::start(ours, &scratch.join("ours"), "172.31.0.1/16")?;
        let pair = Self { reference, podman, with_podman: true, ours };
        let tree = images::busybox().context("could not make the small image")?;
        for engine in pair.all() {
            images::import(engine, &tree)?;
        }
        Ok(pair)
    }

    fn podman(&self) -> Option<&Engine> {
        if self.with_podman { self.podman.as_ref() } else { None }
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Engine> {
        self.reference.iter().chain(self.podman()).chain([&self.ours])
    }

    /// Whether `engine` is engined, which runs last in each round.
    pub(crate) fn is_ours(&self, engine: &Engine) -> bool {
        engine.pid() == self.ours.pid()
    }

    /// Runs `work` on each engine in turn, for `warm` discarded rounds and then `rounds` measured rounds.
    pub(crate) fn alternate(
        &self,
        warm: usize,
        rounds: usize,
        mut work: impl FnMut(&Engine) -> Result<f64>,
    ) -> Result<Samples> {
        self.alternate_many(warm, rounds, |engine| Ok([work(engine)?])).map(|[samples]| samples)
    }

    /// Works like [`Self::alternate`] for a workload that returns several figures.
    pub(crate) fn alternate_many<const N: usize>(
        &self,
        warm: usize,
        rounds: usize,
        mut work: impl FnMut(&Engine) -> Result<[f64; N]>,
    ) -> Result<[Samples; N]> {
        let mut figures = std::array::from_fn(|_| Samples::default());
        for round in 0..warm + rounds {
            let reference = self.reference.as_ref().map(&mut work).transpose().context("dockerd")?;
            let podman = self.podman().map(&mut work).transpose().context("Podman")?;
            let ours = work(&self.ours).context("ours")?;
            if round >= warm {
                for (at, samples) in figures.iter_mut().enumerate() {
                    reference.iter().for_each(|all| samples.reference.push(all[at]));
                    podman.iter().for_each(|all| samples.podman.push(all[at]));
                    samples.ours.push(ours[at]);
                }
            }
        }
        Ok(figures)
    }

    pub(crate) fn stop(&mut self) {
        self.ours.stop();
        self.reference.iter_mut().chain(&mut self.podman).for_each(Engine::stop);
    }
}

/// Runs `work`, and returns its duration in milliseconds together with its result.
pub(crate) fn timed<T>(work: impl FnOnce() -> Result<T>) -> Result<(f64, T)> {
    let began = Instant::now();
    let done = work()?;
    Ok((began.elapsed().as_secs_f64() * 1000.0, done))
}
