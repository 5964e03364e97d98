//! Measures loading a large ten-layer image from an archive, pushing it once, and pulling it from a registry on
//! loopback.

use std::fs::File;

use anyhow::{Context as _, Result};

use super::Plan;
use crate::engine::Engine;
use crate::figures::{Aim, Report, Samples, Series, Unit};
use crate::floor;
use crate::http::Body;
use crate::images;
use crate::pair::{Pair, timed};
use crate::registry::{self, Registry};

pub(super) fn measure(pair: &Pair, plan: &Plan, report: &mut Report) -> Result<()> {
    let name = format!("{}/synthetic", registry::ADDRESS);
    let archive = plan.scratch.join("synthetic.tar");
    let bytes = images::synthetic(&archive, &format!("{name}:latest"), plan.image)?;
    let megabytes = bytes / 1_000_000;
    let directory = plan.scratch.join("registry");
    let registries =
        pair.all().map(|engine| Registry::start(engine, &directory)).collect::<Result<Vec<_>>>()?;
    let content = std::fs::read(&archive)?;
    let measure = |work: &dyn Fn(&Engine) -> Result<f64>| {
        let mut plain = Series::default();
        let samples = pair.alternate(0, plan.long_rounds, |engine| {
            forget(engine, &name);
            if pair.is_ours(engine) {
                plain.push(floor::write_and_sync(&plan.scratch.join("plain"), &content)?);
                nix::unistd::sync();
            }
            work(engine)
        })?;
        anyhow::Ok(Samples { floor: plain, ..samples })
    };
    let load = measure(&|engine| {
        let mut file = File::open(&archive)?;
        let mut client = engine.client();
        let body = Body::Stream(&mut file, bytes);
        timed(|| client.progress("POST", "/images/load?quiet=1", body)).map(|(took, ())| took)
    })?;
    // Only the first engine pushes the image, so that all engines pull identical data.
    let first = pair.all().next().context("no engine")?;
    push(first, &name)?;
    let pull = measure(&|engine| {
        let mut client = engine.client();
        let path = format!("/images/create?fromImage={name}&tag=latest");
        timed(|| client.progress("POST", &path, Body::Nothing)).map(|(took, ())| took)
    })?;
    let aim = Aim::AtMostOfFloor(1.3);
    report.add(&format!("load, {megabytes} MB, 10 layers"), Unit::Milliseconds, aim, load);
    report.add(&format!("pull, {megabytes} MB, 10 layers"), Unit::Milliseconds, aim, pull);
    for engine in pair.all() {
        forget(engine, &name);
    }
    drop(registries);
    std::fs::remove_file(archive)?;
    Ok(())
}

fn push(engine: &Engine, name: &str) -> Result<()> {
    engine.client().progress("POST", &format!("/images/{name}/push?tag=latest"), Body::Nothing)
}

/// Removes the image if it exists, and waits for disk activity to finish.
fn forget(engine: &Engine, name: &str) {
    // The image does not exist in the first round.
    let _ = engine.client().call("DELETE", &format!("/images/{name}:latest?force=1"), Body::Nothing);
    // Our engine deletes the image's files in the background.
    std::thread::sleep(std::time::Duration::from_millis(500));
    nix::unistd::sync();
}
