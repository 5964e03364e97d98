//! Measures what three managers cost while nothing happens, and prints JSON.
//!
//! `cargo xtask bench --only idle` runs it. Four clusters take turns, each with one service of three replicas: the
//! machines of an rmachine cluster, a swarm of our engines, a swarm of dockerd, and machines that also have 99 more
//! services and 50 volumes. The arguments are the number of rounds and the seconds of each turn.
//!
//! Every process of a node counts, including shims and containers. No port is published, because dockerd's routing mesh
//! needs IPVS, which not every kernel has.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

use nix::unistd::Pid;
use serde_json::{Value, json};
use swarm_tests::{Lab, Node, machines};

const MANAGERS: usize = 3;
const ROUNDS: u64 = 5;
const TURN_SECONDS: u64 = 30;
/// The time in which the daemons finish the work that the last command caused. The last of that work is a
/// compaction of a swarm's store, two minutes after the last write.
const SETTLE: Duration = Duration::from_secs(180);
const CREATE: &str = "docker service create -d --no-resolve-image";
const SLEEPER: &str = "busybox sleep 99999";
const ALL_READY: &str = "docker node ls | grep -c Ready";

/// The counters of a program's processes, since they started.
#[derive(Clone, Copy, Default)]
struct Usage {
    cpu: Duration,
    wakeups: u64,
    written: u64,
}

fn main() {
    let argument =
        |index, default| std::env::args().nth(index).map_or(default, |it| it.parse().expect("a number"));
    let rounds = argument(1, ROUNDS);
    let turn = Duration::from_secs(argument(2, TURN_SECONDS));
    let clusters = [
        ("machines", hosted()),
        ("swarm", swarm(Lab::node)),
        ("dockerd", swarm(Lab::reference_node)),
        ("large", hosted()),
    ];
    for (_, nodes) in &clusters {
        nodes[0].wait_for(ALL_READY, &MANAGERS.to_string());
        nodes[0].must(&format!("{CREATE} --replicas {MANAGERS} {SLEEPER}"));
        nodes[0].wait_for("docker service ls --format '{{.Replicas}}'", "3/3");
    }
    enlarge(&clusters[3].1[0]);
    sleep(SETTLE);
    let mut samples: BTreeMap<&str, Vec<[f64; 3]>> = BTreeMap::new();
    for _ in 0..rounds {
        for (name, nodes) in &clusters {
            samples.entry(name).or_default().push(measure(name, nodes, turn));
        }
    }
    let figures = samples.iter().map(|(name, samples)| {
        // The mean includes work that is done less often than once in a turn, which a median would hide.
        let [cpu, wakeups, written] =
            [0, 1, 2].map(|index| samples.iter().map(|it| it[index]).sum::<f64>() / samples.len() as f64);
        (*name, json!({ "cpu_percent": cpu, "wakeups_per_s": wakeups, "written_per_s": written }))
    });
    println!("{}", Value::from_iter(figures));
}

fn hosted() -> [Node; MANAGERS] {
    let lab = Lab::new().expect("a swarm can run here");
    let nodes = std::array::from_fn(|_| lab.node());
    machines::provision_as_shipped(&nodes, MANAGERS);
    nodes.iter().for_each(machines::boot);
    nodes
}

fn swarm(node: fn(&Lab) -> Node) -> [Node; MANAGERS] {
    let lab = Lab::new().expect("a swarm can run here");
    let nodes: [Node; MANAGERS] = std::array::from_fn(|_| node(&lab));
    nodes[0].init();
    nodes[1..].iter().for_each(|node| node.join(&nodes[0], "manager"));
    nodes
}

/// Adds 99 services, of which 50 have a volume.
fn enlarge(manager: &Node) {
    for number in 1..100 {
        let mount = if number <= 50 { format!("--mount src=data{number},dst=/data") } else { String::new() };
        manager.must(&format!("{CREATE} {mount} {SLEEPER}"));
    }
    manager.wait_for("docker service ls | grep -c 1/1", "99");
    manager.wait_for_volume("data50", |volume| volume["origin"] == "marked");
}

/// Returns the percentage of a core that the nodes use, and their wake-ups and written bytes in each second.
fn measure(name: &str, nodes: &[Node], turn: Duration) -> [f64; 3] {
    let before = usage(nodes);
    let start = Instant::now();
    sleep(turn);
    let seconds = start.elapsed().as_secs_f64();
    let mut total = [0.0; 3];
    let mut busy = Vec::new();
    for (program, after) in usage(nodes) {
        let before = before.get(&program).copied().unwrap_or_default();
        let cpu = 100.0 * after.cpu.saturating_sub(before.cpu).as_secs_f64();
        let wakeups = after.wakeups.saturating_sub(before.wakeups) as f64;
        let rates =
            [cpu, wakeups, after.written.saturating_sub(before.written) as f64].map(|it| it / seconds);
        total = [0, 1, 2].map(|index| total[index] + rates[index]);
        if cpu > 0.0 {
            busy.push(format!(
                "{program} {:.3} %, {:.1} wake-ups/s, {:.0} B/s",
                rates[0], rates[1], rates[2]
            ));
        }
    }
    eprintln!("    {name}: {}", busy.join("; "));
    total
}

fn usage(nodes: &[Node]) -> BTreeMap<String, Usage> {
    let namespace = |process: &Path| process.join("ns/pid").read_link().ok();
    let namespaces = Vec::from_iter(nodes.iter().map(|node| namespace(&node.path("/proc/1"))));
    let mut programs = BTreeMap::<_, Usage>::new();
    for process in entries(Path::new("/proc")) {
        let Some(pid) = process.file_name().and_then(|name| name.to_str()?.parse().ok()) else { continue };
        // A container has its own namespace, but its parent is in the node's.
        let parent = PathBuf::from(format!("/proc/{}", field(&process, "status", "PPid:")));
        if ![&process, &parent].into_iter().any(|it| namespaces.contains(&namespace(it))) {
            continue;
        }
        let Ok(cpu) = nix::time::clock_getcpuclockid(Pid::from_raw(pid)).and_then(|clock| clock.now()) else {
            continue;
        };
        let name = fs::read_to_string(process.join("comm")).unwrap_or_default();
        let usage = programs.entry(name.trim().to_owned()).or_default();
        usage.cpu += Duration::from(cpu);
        usage.wakeups += entries(&process.join("task"))
            .map(|it| field(&it, "status", "voluntary_ctxt_switches:"))
            .sum::<u64>();
        usage.written += field(&process, "io", "write_bytes:");
    }
    programs
}

/// Reads a number from one of a process's files. It is 0 if the process has ended.
fn field(process: &Path, file: &str, name: &str) -> u64 {
    let text = fs::read_to_string(process.join(file)).unwrap_or_default();
    text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).unwrap_or(0)
}

fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path())
}
