//! The stack of `docs/examples/web-platform` serves its visitors through updates, rollbacks and a drain.

mod load;
mod platform;

use std::time::Instant;

use anyhow::{Result, ensure};

use super::{Machines, NODES, Namespaces, Site};
pub use load::{Load, Report};
use platform::{Platform, test_file};
pub use platform::{check, deploy, import_images};

type Step = fn(&Platform<'_>) -> Result<()>;

/// The steps of the test. The drain comes first, while each node still has a task of `api`.
const STEPS: [(&str, Step); 3] =
    [("drain", drain), ("rolling update", update), ("failing update", fail_and_roll_back)];

#[test]
fn in_namespaces() -> Result<()> {
    loses_no_request(&Namespaces::new()?)
}

#[test]
fn on_machines() -> Result<()> {
    loses_no_request(&Machines::new(&[])?)
}

#[test]
fn beside_dockerd() -> Result<()> {
    let failures = |name: &str, site: Namespaces| {
        println!("{name}");
        // Without the mesh, a drained node's port is closed.
        failed_requests(&Platform::without_balancers(&site), &NODES[..2], &STEPS)
    };
    let reference = failures("dockerd", Namespaces::of_engine(&test_file("dockerd-26"))?)?;
    let ours = failures("engined", Namespaces::of_engine(&swarm_tests::built("engined"))?)?;
    ensure!(ours <= reference, "{ours} requests failed, and {reference} on dockerd");
    Ok(())
}

fn loses_no_request(site: &dyn Site) -> Result<()> {
    let mut steps = STEPS.to_vec();
    steps.push(("update of Traefik", update_traefik));
    let failed = failed_requests(&Platform::new(site), &NODES, &steps)?;
    ensure!(failed == 0, "{failed} requests failed");
    Ok(())
}

/// Deploys the stack, and runs each step while visitors send requests to these nodes. Returns the number of failed
/// requests.
fn failed_requests(platform: &Platform<'_>, nodes: &[&str], steps: &[(&str, Step)]) -> Result<u64> {
    platform.install()?;
    platform.until_scraped(3)?;
    let tasks = "docker stack ps -q web | sort";
    let before = platform.sh(tasks)?;
    platform.deploy(1)?;
    platform.until_serving()?;
    ensure!(platform.sh(tasks)? == before, "deploying the same files again replaced tasks");

    let mut failed = 0;
    for (name, step) in steps {
        let began = Instant::now();
        let load = Load::start(platform.site, nodes)?;
        step(platform)?;
        platform.until_settled()?;
        let report = load.finish()?;
        println!("{name}, {:.0?}: {report:?}", began.elapsed());
        ensure!(report.requests > 0 && report.messages > 0, "no visitor was served");
        ensure!(*name != "drain" || report.dropped_sockets > 0, "no WebSocket used the drained node");
        failed += report.failed;
    }
    platform.until_scraped(3)?;
    Ok(failed)
}

/// Updates both applications at once, one of them with a new config.
fn update(platform: &Platform<'_>) -> Result<()> {
    platform.sh("sed -i s/Welcome/Hello/ index.html")?;
    platform.deploy(2)?;
    platform.until_update_is("completed", &["api", "site"])?;
    platform.until_settled()?;
    serves_version_2(platform)
}

/// Deploys an update that must be rolled back: one application exits at its start, and the other runs but is unhealthy.
fn fail_and_roll_back(platform: &Platform<'_>) -> Result<()> {
    platform.sh("docker service update -d --env-add VERSION=3 --secret-rm web_redis-password web_api")?;
    platform
        .sh("docker service update -d --config-rm web_index-2.html --health-start-period 1s --health-retries 1 web_site")?;
    platform.until_update_is("rollback_completed", &["api", "site"])?;
    serves_version_2(platform)
}

fn drain(platform: &Platform<'_>) -> Result<()> {
    platform.sh("docker node update --availability drain node3")?;
    platform.site.wait_for("node3", "docker ps -q", "")?;
    platform.until_scraped(2)?;
    platform.sh("docker node update --availability active node3")?;
    platform.site.wait_for("node3", "docker ps -q -f name=web_traefik -f health=healthy | wc -l", "1")
}

fn update_traefik(platform: &Platform<'_>) -> Result<()> {
    platform.sh("docker service update -d --force web_traefik")?;
    platform.until_update_is("completed", &["traefik"])
}

fn serves_version_2(platform: &Platform<'_>) -> Result<()> {
    let version = platform.request(NODES[1], "GET", "/api/version")?;
    let page = platform.request(NODES[1], "GET", "/")?;
    ensure!(version == "2" && page.contains("Hello"), "version {version} with {page}");
    Ok(())
}
