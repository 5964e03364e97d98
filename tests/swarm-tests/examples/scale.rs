//! Measures a real manager's start and memory use, and how it handles 5,000 tasks in an overlay on 50 simulated
//! machines.
//!
//! Run `SWARM_TESTS_PROGRAMS=target/release cargo run -p swarm-tests --example scale [TASKS]` as root. Each machine has
//! its own TLS connection, lease and watch. As soon as a machine receives a task, it reports the task as running. The
//! manager has a container in the overlay, so its engine maintains the tunnel, balancer and names for all tasks.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use kv_client::{Client, Config, Tls, Trust};
use swarm_api::agent::Presence;
use swarm_api::{Plugin, TaskState, TaskStatus};
use swarm_store::MachineStore;
use swarm_tests::{Lab, Node};
use tokio::sync::watch;

const MACHINES: usize = 50;
const LEASE: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = Duration::from_secs(60);

fn main() {
    let tasks = std::env::args().nth(1).map_or(5000, |text| text.parse().expect("TASKS is a number"));
    let manager = Lab::new().expect("a swarm can run here").node();
    let start = Instant::now();
    manager.must("docker swarm init --availability drain");
    println!("init: {:.2?}", start.elapsed());
    print_memory(&manager, "idle");
    manager.must("docker network create -d overlay --attachable --subnet 10.8.0.0/16 app");
    manager.must("docker run -d --name client --network app busybox sleep 600");
    let runtime = || tokio::runtime::Runtime::new().expect("a runtime");
    manager.inside(|| runtime().block_on(run_tasks(&manager, tasks)));
}

async fn run_tasks(manager: &Node, tasks: usize) {
    let [ca, identity] =
        ["ca", "identity"].map(|name| manager.path(&format!("/run/docker/swarm/tls/{name}.pem")));
    let tls = Tls::reloading(Trust::Ca(&ca), Some((&identity, &identity))).expect("the manager has keys");
    let config = Config::new([format!("https://{}:2377", manager.address)]).with_tls(tls);
    let (counter, mut received) = watch::channel(0);
    let start_machine = |number| {
        let client = Client::new(config.clone()).expect("the address is valid");
        tokio::spawn(simulate(number, client, counter.clone()))
    };
    let machines: Vec<_> = (0..MACHINES).map(start_machine).collect();
    manager.wait_for("docker node ls | grep -c 'Ready *Active'", &MACHINES.to_string());
    let mut until_received = async |count| {
        drop(
            tokio::time::timeout(TIMEOUT, received.wait_for(|it| *it >= count)).await.expect("tasks arrive"),
        );
    };

    let start = Instant::now();
    manager.must(&format!(
        "docker service create -d --no-resolve-image --name web --network app --replicas {tasks} web"
    ));
    until_received(tasks).await;
    println!("placed: {:.2?}", start.elapsed());
    manager.wait_for("docker service ls --format '{{.Replicas}}'", &format!("{tasks}/{tasks}"));
    println!("running: {:.2?}", start.elapsed());
    let backends = "nsenter --net=/run/docker/overlays/$(docker network inspect -f '{{.Id}}' app) \
                    nft list ruleset | grep -o ' : 10\\.8\\.' | wc -l";
    manager.wait_for(backends, &tasks.to_string());
    println!("in the balancer: {:.2?}", start.elapsed());
    manager.must("docker exec client nslookup -type=a tasks.web. | grep 10.8.");

    let start = Instant::now();
    assert_eq!(manager.must("docker service ps -q web | wc -l"), tasks.to_string());
    println!("service ps: {:.2?}", start.elapsed());

    let start = Instant::now();
    machines[0].abort();
    until_received(tasks + tasks / MACHINES).await;
    println!("tasks of a lost machine replaced: {:.2?}", start.elapsed());
    print_memory(manager, "with the tasks");

    let start = Instant::now();
    manager.must("docker service rm web");
    manager.wait_for(backends, "0");
    println!("removed from the balancer: {:.2?}", start.elapsed());
}

async fn simulate(number: usize, client: Client, received: watch::Sender<usize>) -> kv_client::Result<()> {
    let lease = client.lease(LEASE).await?;
    let store = MachineStore::new(client, format!("m{number}"));
    let mut presence = Presence { addr: format!("192.168.77.{}", 100 + number), ..Presence::default() };
    presence.description.engine.plugins.push(Plugin { kind: "Network".into(), name: "overlay".into() });
    store.announce(&presence, lease.id()).await?;
    let mut assignments = store.assignments();
    let mut started = BTreeSet::new();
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
        let fleetd = mebibytes(&fleetd, field);
        let kvd = mebibytes(&kvd, field);
        println!("{field}, {when}: fleetd {fleetd:.1} + kvd {kvd:.1} = {:.1} MiB", fleetd + kvd);
    }
}
