//! A real manager's start, its memory, and 1,000 tasks in an overlay on 50 simulated machines.
//!
//! `SWARM_TESTS_PROGRAMS=target/release cargo run -p swarm-tests --example scale`, as root. Each machine has its own TLS
//! connection, lease and watch, and reports a task as running when it gets it.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use kv_client::{Client, Config, Tls, Trust};
use swarm_api::agent::Presence;
use swarm_api::{Plugin, TaskState, TaskStatus};
use swarm_store::MachineStore;
use swarm_tests::{Lab, Node};
use tokio::sync::watch;

const MACHINES: usize = 50;
const TASKS: usize = 1000;
const LEASE: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = Duration::from_secs(60);

fn main() {
    let manager = Lab::new().expect("a swarm can run here").node();
    let start = Instant::now();
    manager.must("docker swarm init --availability drain");
    println!("init: {:.2?} (target 1 s)", start.elapsed());
    print_memory(&manager, "idle");
    manager.must("docker network create -d overlay --subnet 10.8.0.0/16 app");
    manager.inside(|| tokio::runtime::Runtime::new().expect("a runtime").block_on(run_tasks(&manager)));
}

async fn run_tasks(manager: &Node) {
    let [ca, identity] =
        ["ca", "identity"].map(|name| manager.path(&format!("/run/docker/swarm/tls/{name}.pem")));
    let tls = Tls::reloading(Trust::Ca(&ca), Some((&identity, &identity))).expect("the manager has keys");
    let config = Config::new([format!("https://{}:2377", manager.address)]).with_tls(tls);
    let (counter, mut received) = watch::channel(0);
    let start_machine = |number| {
        let client = Client::new(config.clone()).expect("the address is valid");
        tokio::spawn(simulate(format!("m{number}"), client, counter.clone()))
    };
    let machines: Vec<_> = (0..MACHINES).map(start_machine).collect();
    manager.wait_for("docker node ls | grep -c 'Ready *Active'", &MACHINES.to_string());
    let mut until_received = async |count| {
        drop(
            tokio::time::timeout(TIMEOUT, received.wait_for(|it| *it >= count)).await.expect("tasks arrive"),
        );
    };

    let start = Instant::now();
    manager
        .must(&format!("docker service create -d --no-resolve-image --network app --replicas {TASKS} web"));
    until_received(TASKS).await;
    println!("placed: {:.2?} (target 1 s)", start.elapsed());
    manager.wait_for("docker service ls --format '{{.Replicas}}'", &format!("{TASKS}/{TASKS}"));
    println!("running: {:.2?} (target 5 s)", start.elapsed());

    let start = Instant::now();
    machines[0].abort();
    until_received(TASKS + TASKS / MACHINES).await;
    println!("tasks of a lost machine replaced: {:.2?} (target 10 s)", start.elapsed());
    print_memory(manager, "with the tasks");
}

async fn simulate(id: String, client: Client, received: watch::Sender<usize>) -> kv_client::Result<()> {
    let (lease, store) = (client.lease(LEASE).await?, MachineStore::new(client, id));
    let mut presence = Presence::default();
    presence.description.engine.plugins.push(Plugin { kind: "Network".into(), name: "overlay".into() });
    store.announce(&presence, lease.id()).await?;
    let (mut assignments, mut started) = (store.assignments(), BTreeSet::new());
    let running = TaskStatus { state: TaskState::Running, ..TaskStatus::default() };
    loop {
        let tasks = assignments.next().await.tasks.iter();
        let new =
            tasks.filter(|(id, task)| task.desired == TaskState::Running && started.insert((*id).clone()));
        let reports: Vec<_> = new.map(|(id, _)| (id.clone(), running.clone())).collect();
        received.send_modify(|count| *count += reports.len());
        store.report(&reports).await?;
    }
}

fn print_memory(manager: &Node, when: &str) {
    let mebibytes = |pid: &String, field: &str| {
        let kibibytes = manager.must(&format!("grep ^{field}: /proc/{pid}/smaps_rollup | tr -dc 0-9"));
        kibibytes.parse::<f64>().expect("a number") / 1024.0
    };
    let [fleetd, kvd] = ["fleetd", "kvd"].map(|program| manager.pids(program).remove(0));
    for field in ["Pss", "Anonymous"] {
        let (fleetd, kvd) = (mebibytes(&fleetd, field), mebibytes(&kvd, field));
        println!("{field}, {when}: fleetd {fleetd:.1} + kvd {kvd:.1} = {:.1} MiB (target 40)", fleetd + kvd);
    }
}
