//! Runs 1,000 tasks in an overlay network on 50 machines. With `--release --no-capture`, this test serves as the
//! benchmark.

use std::time::{Duration, Instant};

use serde_json::json;
use swarm_core::State;

use crate::swarm::{LONG, Swarm, post, running, service, until};

/// The lease TTL that real agents use. The test gives it to the machine that is meant to be lost. The other machines
/// get a long TTL, so that they do not expire when the computer is busy.
const AGENT_TTL: Duration = Duration::from_secs(5);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_thousand_tasks_start_and_survive_a_lost_machine() {
    let Some(mut swarm) = Swarm::start() else { return };
    let control = swarm.manager().await;
    let _lease = swarm.lead(&control).await;
    for number in 1..50 {
        swarm.machine(&format!("m{number}"), LONG).await;
    }
    let doomed = swarm.machine("m0", AGENT_TTL).await;
    until(&control, |state| state.health.len() == 50).await;
    let network = json!({ "Name": "net", "IPAM": { "Config": [{ "Subnet": "10.8.0.0/16" }] } });
    post(control.clone(), "/networks/create", network).await;
    let mut spec = service("web", 1000);
    spec["Networks"] = json!([{ "Target": "net" }]);

    let start = Instant::now();
    assert_eq!(post(control.clone(), "/services/create", spec).await.0, 201);
    until(&control, |state| state.tasks.values().filter(|task| task.machine.is_some()).count() >= 1000).await;
    println!("placed after {:.2?} (target 1 s)", start.elapsed());
    until(&control, |state| running(state) == 1000).await;
    println!("running after {:.2?} (target 5 s)", start.elapsed());

    let start = Instant::now();
    doomed.abort();
    until(&control, |state| state.is_down("m0") && running(state) == 1000).await;
    println!("a lost machine's tasks running elsewhere after {:.2?} (target 10 s)", start.elapsed());
    let most = |state: &State| Ok(state.reports.values().map(|reports| reports.len()).max());
    assert_eq!(control.read(most).await, Ok(Some(21)), "tasks are spread evenly");
}
