//! Realistic workloads that use Debian's programs and the current Docker client. `xtask/projects/prepare` creates the
//! inputs.

use std::fs;

use anyhow::{Context as _, Result, ensure};

use super::Plan;
use crate::docker::Client;
use crate::engine::Engine;
use crate::figures::Aim::AtMostOfDockerd;
use crate::figures::{Report, Unit};
use crate::pair::Pair;
use crate::registry::{ADDRESS, Registry};

/// Pulls an image with one layer of 30,000 files. Only one round is run, because the pull is slow in dockerd.
pub(super) fn pull(pair: &Pair, plan: &Plan, report: &mut Report) -> Result<()> {
    let client = Client::new(&plan.scratch.join("pull"))?;
    let _registries = registries(pair, plan)?;
    for compression in ["gzip", "zstd"] {
        let samples = pair.alternate(0, 1, |engine| {
            let took = client.time(engine, &format!("pull {ADDRESS}/large:{compression}"))?;
            remove_images(&client, engine, &format!("{ADDRESS}/large:{compression}"))?;
            Ok(took)
        })?;
        let name = format!("pull, 30,000 files, {compression}");
        report.add(&name, Unit::Milliseconds, AtMostOfDockerd(0.5), samples);
    }
    Ok(())
}

/// Pulls the base image of `tests/shop`, builds and starts the project, and removes it.
pub(super) fn compose(pair: &Pair, plan: &Plan, report: &mut Report) -> Result<()> {
    let client = Client::new(&plan.scratch.join("compose"))?;
    let _registries = registries(pair, plan)?;
    let shop = plan.input("shop")?;
    client.copy(&shop)?;
    client.write(".env", "PORT=8080\n")?;
    let round = |engine: &Engine| {
        let pull = pull_base(&client, engine, "shop")?;
        let up = client.time(engine, "compose -p shop up --build --wait")?;
        let down = client.time(engine, "compose -p shop down --volumes")?;
        remove_images(&client, engine, &format!("shop-web shop-app debian-shop {ADDRESS}/shop:gzip"))?;
        Ok([pull + up, down])
    };
    // Three services in a row wait 3 s for their first health check, so this figure hardly varies.
    let [up, _] = pair.alternate_many(0, 1, round)?;
    report.add("pull and compose up", Unit::Milliseconds, AtMostOfDockerd(0.5), up);

    let original = fs::read_to_string(shop.join("compose.yaml"))?;
    let frequent = original.replace("start_interval: 3s", "start_interval: 200ms");
    ensure!(frequent != original, "the shop's compose.yaml no longer has `start_interval: 3s`");
    client.write("compose.yaml", &frequent)?;
    let [up, down] = pair.alternate_many(0, plan.project_rounds, round)?;
    report.add("pull and compose up, frequent checks", Unit::Milliseconds, AtMostOfDockerd(0.5), up);
    report.add("compose down", Unit::Milliseconds, AtMostOfDockerd(0.3), down);
    Ok(())
}

/// Builds an image that installs Debian packages and wheels, and builds it again after an edit of its source.
pub(super) fn install(pair: &Pair, plan: &Plan, report: &mut Report) -> Result<()> {
    let client = Client::new(&plan.scratch.join("install"))?;
    let _registries = registries(pair, plan)?;
    client.copy(&plan.input("site")?)?;
    for engine in pair.all() {
        pull_base(&client, engine, "essential")?;
        engine.settle()?;
    }
    let build = |engine: &Engine, greeting: &str| {
        client.write("app.py", &format!("import flask\nprint('{greeting}')\n"))?;
        let took = client.time(engine, "build -t site .")?;
        let printed = client.output(engine, "run --rm site")?;
        ensure!(printed.trim() == greeting, "the image printed {printed:?} instead of {greeting:?}");
        engine.settle()?;
        Ok(took)
    };
    let [cold, edited] = pair.alternate_many(0, plan.project_rounds, |engine| {
        let times = [build(engine, "hello")?, build(engine, "welcome")?];
        remove_images(&client, engine, "site")?;
        Ok(times)
    })?;
    report.add("apt and pip, cold", Unit::Milliseconds, AtMostOfDockerd(0.8), cold);
    report.add("apt and pip, one line changed", Unit::Milliseconds, AtMostOfDockerd(0.4), edited);
    Ok(())
}

fn registries(pair: &Pair, plan: &Plan) -> Result<Vec<Registry>> {
    let storage = plan.input("registry")?;
    pair.all().map(|engine| Registry::start(engine, &storage)).collect()
}

/// Pulls an image and tags it `debian-NAME`. Returns the duration of the pull in milliseconds.
fn pull_base(client: &Client, engine: &Engine, name: &str) -> Result<f64> {
    let took = client.time(engine, &format!("pull {ADDRESS}/{name}:gzip"))?;
    client.output(engine, &format!("tag {ADDRESS}/{name}:gzip debian-{name}"))?;
    Ok(took)
}

/// Removes images, and anything else that would keep their layers for the next round.
fn remove_images(client: &Client, engine: &Engine, names: &str) -> Result<()> {
    for words in [&format!("rmi {names}"), "image prune -f", "builder prune -af"] {
        client.output(engine, words)?;
    }
    engine.settle().with_context(|| format!("after the removal of {names}"))
}
