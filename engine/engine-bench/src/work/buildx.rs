//! Measures builds that use the current Docker client, with buildx and compose. The figures include the time spent in
//! these client programs.

use anyhow::Result;

use super::Plan;
use crate::docker::Client;
use crate::engine::Engine;
use crate::figures::{Aim, Report, Unit};
use crate::images::BUSYBOX;
use crate::pair::Pair;

const STEPS: usize = 10;
const FILES: usize = 20_000;
const SERVICES: usize = 5;

pub(super) fn measure(pair: &Pair, plan: &Plan, report: &mut Report) -> Result<()> {
    let client = Client::new(&plan.scratch.join("buildx"))?;
    let mut row = |name: &str, aim: Aim, work: &mut dyn FnMut(&Engine) -> Result<f64>| {
        let both = pair.alternate(1, plan.uncached_builds, work)?;
        report.add(name, Unit::Milliseconds, aim, both);
        anyhow::Ok(())
    };
    let aim = Aim::AtMostOfDockerd;

    let runs: String = (0..STEPS).map(|step| format!("RUN echo {step} > /tmp/f{step}\n")).collect();
    client.write("steps/Dockerfile", &format!("FROM {BUSYBOX}\n{runs}"))?;
    let uncached = "build --no-cache -t steps steps";
    row("buildx, 10 RUN steps, no cache", aim(0.2), &mut |engine| client.time(engine, uncached))?;
    row("buildx, 10 RUN steps, all cached", Aim::None, &mut |engine| {
        client.time(engine, "build -t steps steps")
    })?;

    client
        .write("large/Dockerfile", &format!("FROM {BUSYBOX}\nCOPY . /src\nRUN cat /src/d0/f0 > /built\n"))?;
    for file in 0..FILES {
        client
            .write(&format!("large/d{}/f{file}", file / 100), &format!("line of file {file}\n").repeat(50))?;
    }
    let large = "build -t large large";
    row("buildx, 20,000 files, none changed", aim(0.6), &mut |engine| client.time(engine, large))?;
    let mut edits = 0;
    row("buildx, 20,000 files, one changed", aim(0.5), &mut |engine| {
        edits += 1;
        client.write("large/d0/f0", &format!("edit {edits}\n"))?;
        client.time(engine, large)
    })?;

    let mut dockerfile =
        format!("FROM {BUSYBOX} AS base\nRUN echo a > /a\nRUN echo b > /b\nRUN echo c > /c\n");
    let mut compose = "services:\n".to_owned();
    for service in (0..SERVICES).map(|number| format!("s{number}")) {
        client.write(&format!("project/{service}/main"), &service)?;
        dockerfile += &format!("FROM base AS {service}\nCOPY {service} /app\nRUN cat /app/main > /built\n");
        compose += &format!("  {service}: {{build: {{context: ., target: {service}}}}}\n");
    }
    client.write("project/Dockerfile", &dockerfile)?;
    client.write("project/compose.yaml", &compose)?;
    let project = "compose -f project/compose.yaml build --no-cache";
    row("compose build, 5 services, no cache", aim(0.3), &mut |engine| client.time(engine, project))
}
