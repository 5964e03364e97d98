//! Injects random faults into three managers that run units and services. Each kind of fault occurs once, or faults
//! continue for `SOAK_MINUTES`. `SOAK_SEED` determines their order and targets.
//!
//! Each running copy of a workload keeps appending its own id to a file that all nodes share. If an id reappears after
//! another id, two copies were running at once. As in Docker and fleet, an unreachable machine keeps its workloads.
//! That is the only case in which a movable workload may run twice.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use nix::sched::{CloneFlags, unshare};
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use swarm_tests::machines::{boot, cluster};
use swarm_tests::{Lab, Node, eventually};

const VOTERS: &str = "set -a; . /etc/environment; etcdctl member list | grep -c 'started.*false'";
const WRITER: &str = r#"trap 'sleep 0.5; echo $id >>$1; exit' TERM
id=$(cat /proc/sys/kernel/random/uuid); while :; do echo $id >>$1; sleep 0.2; done"#;
/// The names of the workloads. `pinned` is a service that is bound to one node, as if it had a local volume.
const WORKLOADS: [&str; 3] = ["pinned", "service", "unit"];
/// The command that shortens the store's history. By default the store keeps an hour of history and 20,000 log entries,
/// and its resource usage levels off only after that.
const SHORT_HISTORY: &str = "printf 'ETCD_%s\\n' AUTO_COMPACTION_RETENTION=20s SNAPSHOT_COUNT=100 SNAPSHOT_CATCHUP_ENTRIES=100 \
                             >>etc/kv.env";
const OBEYED_WITHIN: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    Kill,
    EngineStop,
    PowerCut,
    Pause,
    Partition,
    FullDisk,
    StoreOutage,
    Restore,
}

struct Soak {
    nodes: [Node; 3],
    shared: tempfile::TempDir,
    commands: u32,
}

#[test]
fn random_faults_leave_one_writer_and_obedient_nodes() {
    use Fault::*;
    let Some(lab) = Lab::new() else { return };
    let number = |name| std::env::var(name).map_or(0, |it| it.parse().expect("a number"));
    let duration = Duration::from_secs(60 * number("SOAK_MINUTES"));
    let seed = number("SOAK_SEED");
    let mut random = StdRng::seed_from_u64(seed);
    let mut soak = Soak::start(&lab);
    let start = Instant::now();
    let longest_fault = if duration.is_zero() { 3 } else { 15 };
    if !duration.is_zero() {
        for node in &soak.nodes {
            node.must(SHORT_HISTORY);
        }
    }
    let mut usage = Vec::new();
    let mut is_restored = false;
    while usage.is_empty() || start.elapsed() < duration {
        let mut faults = vec![Kill, EngineStop, PowerCut, Pause, Partition, FullDisk, StoreOutage];
        if !is_restored && start.elapsed() >= duration / 4 {
            is_restored = true;
            faults.push(Restore);
        }
        faults.shuffle(&mut random);
        for fault in faults {
            let victim = random.random_range(0..3);
            let seconds = random.random_range(1..=longest_fault);
            println!("{:.0?}, seed {seed}: {fault:?} of node{} for {seconds} s", start.elapsed(), victim + 1);
            soak.inject(fault, victim, Duration::from_secs(seconds));
            soak.settle(fault == Pause || fault == Partition);
        }
        usage.push(soak.usage());
        println!("KiB of memory and of disk: {:?}", usage[usage.len() - 1]);
    }
    let obeyed = soak.command_all();
    println!("every node obeyed after {obeyed:.1?}");
    assert!(obeyed < OBEYED_WITHIN);
    // Only a long run has enough samples.
    let third = usage.len() / 3;
    if third < 2 {
        return;
    }
    for kind in 0..2 {
        let peak = |samples: &[[u64; 2]]| samples.iter().map(|it| it[kind]).max().unwrap();
        let (earlier, last) = usage.split_at(usage.len() - third);
        assert!(peak(last) <= peak(earlier) * 11 / 10, "usage still grows: {usage:?}");
    }
}

impl Soak {
    fn start(lab: &Lab) -> Self {
        // Nodes inherit the disks that this thread mounts.
        unshare(CloneFlags::CLONE_NEWNS).unwrap();
        shell("mount --make-rprivate /", Path::new("/"));
        let soak = Self { nodes: cluster(lab), shared: tempfile::tempdir().unwrap(), commands: 0 };
        for node in &soak.nodes {
            node.power_off();
            let onto_small_disk = r#"saved=$(mktemp -d); cp -a "$1/." $saved
                mount -t tmpfs -o size=300m disk "$1"; cp -a $saved/. "$1"; rm -r $saved"#;
            shell(onto_small_disk, node.dir());
            node.power_on();
            boot(node);
        }
        let first = &soak.nodes[0];
        let shared = soak.shared.path().display();
        for (name, voters) in [("node2", "2"), ("node3", "3")] {
            first.wait_for(&format!("docker node promote {name} >/dev/null"), "");
            first.wait_for(VOTERS, voters);
        }
        fs::write(soak.shared.path().join("writer"), WRITER).unwrap();
        for (name, flags) in [("pinned", "--constraint node.hostname==node2"), ("service", "")] {
            first.must(&format!(
                "docker service create -d --name {name} {flags} --no-resolve-image --restart-delay 0s \
                 --mount type=bind,src={shared},dst=/shared busybox sh /shared/writer /shared/{name}"
            ));
        }
        first.must(&format!(
            "printf '[Service]\\nExecStart=/bin/sh {shared}/writer {shared}/unit\\n' >unit.service && fleetctl start unit.service"
        ));
        soak.settle(false);
        soak
    }

    fn inject(&mut self, fault: Fault, victim: usize, duration: Duration) {
        let node = &self.nodes[victim];
        let other = &self.nodes[(victim + 1) % 3];
        let on_all = |line| self.nodes.iter().for_each(|node| drop(node.must(line)));
        let meanwhile = || {
            // The update may be refused, but must do no harm.
            other.shell("timeout 5 docker service update -d --force --no-resolve-image pinned");
            sleep(duration);
        };
        match fault {
            Fault::Kill => {
                node.kill_daemons();
                meanwhile();
                node.start_engine();
            }
            Fault::EngineStop => {
                node.stop_engine();
                meanwhile();
                node.start_engine();
            }
            Fault::PowerCut => {
                node.power_off();
                meanwhile();
                node.power_on();
                boot(node);
            }
            Fault::Pause => {
                let daemons = ["engined", "fleetd", "kvd"].map(|it| node.pids(it).join(" ")).join(" ");
                node.must(&format!("kill -STOP {daemons}"));
                meanwhile();
                node.must(&format!("kill -CONT {daemons}"));
            }
            Fault::Partition => {
                node.disconnect();
                meanwhile();
                node.reconnect();
            }
            Fault::FullDisk => {
                node.refuses("cat /dev/zero >filler", "No space left");
                meanwhile();
                node.must("rm filler");
            }
            Fault::StoreOutage => {
                on_all("systemctl stop kv");
                sleep(duration);
                on_all("systemctl start --no-block kv");
            }
            Fault::Restore => self.restore(),
        }
    }

    /// Restores earlier copies of the members' data directories, so that the store's revision goes back without any
    /// notice to its clients.
    fn restore(&mut self) {
        let with_store_stopped = |nodes: &[Node], line| {
            for line in ["systemctl stop kv", line, "systemctl start --no-block kv"] {
                nodes.iter().for_each(|node| drop(node.must(line)));
            }
        };
        with_store_stopped(&self.nodes, "cp -a /var/lib/kv backup");
        self.settle(false);
        self.nodes[0].must("docker service create -d --name later --mode global --no-resolve-image --stop-grace-period 0s busybox sleep 1d");
        let later = "docker ps -q -f name=later | wc -l";
        self.nodes.iter().for_each(|node| node.wait_for(later, "1"));
        self.command_all();
        with_store_stopped(&self.nodes, "rm -r /var/lib/kv; mv backup /var/lib/kv");
        self.nodes.iter().for_each(|node| node.wait_for(later, "0"));
    }

    /// Waits until all nodes are back and each workload has one writer. Checks that no workload ever had two writers at
    /// once. If a node `was_unreachable`, movable workloads are exempt from this check.
    fn settle(&self, was_unreachable: bool) {
        for node in &self.nodes {
            node.wait_for("docker node ls | grep -c Ready", "3");
            node.wait_for("fleetctl list-machines --no-legend | wc -l", "3");
        }
        let mut history = WORKLOADS.map(|_| String::new());
        eventually("each workload has one writer", || {
            let mut collect = || {
                let written = WORKLOADS.map(|name| self.take_written(name));
                history.iter_mut().zip(&written).for_each(|(all, new)| all.push_str(new));
                written.iter().all(|ids| ids.lines().collect::<BTreeSet<_>>().len() == 1)
            };
            collect();
            sleep(Duration::from_secs(1));
            collect()
        });
        for (name, history) in WORKLOADS.iter().zip(&history) {
            let mut writers: Vec<_> = history.lines().collect();
            writers.dedup();
            let overlapped = writers.len() > writers.iter().collect::<BTreeSet<_>>().len();
            assert!(
                !overlapped || was_unreachable && *name != "pinned",
                "{name} had two writers: {writers:?}"
            );
        }
    }

    fn take_written(&self, name: &str) -> String {
        let taken = self.shared.path().join("taken");
        fs::rename(self.shared.path().join(name), &taken)
            .and_then(|()| fs::read_to_string(taken))
            .unwrap_or_default()
    }

    /// Starts a unit and a job on each of the three nodes, and returns how long it took until all six had run.
    fn command_all(&mut self) -> Duration {
        self.commands += 1;
        let name = format!("command{}", self.commands);
        let start = Instant::now();
        let dir = self.shared.path().join(&name);
        self.nodes[0].must(&format!(
            "mkdir {dir} && printf '[Service]\\nExecStart=/bin/mktemp -p {dir}\\n[X-Fleet]\\nGlobal=true\\n' >{name}.service && \
             fleetctl start --no-block {name}.service && docker service create -d --name {name} --mode global-job \
             --no-resolve-image --mount type=bind,src={dir},dst=/ran busybox mktemp -p /ran",
            dir = dir.display()
        ));
        eventually("every node has run both", || dir.read_dir().unwrap().count() >= 6);
        start.elapsed()
    }

    /// Returns the memory of all daemons, and the disk usage without this test's logs, in KiB.
    fn usage(&self) -> [u64; 2] {
        let memory = "busybox awk '/^Name/ {ours = $2 ~ /^(engined|fleetd|kvd)$/} ours && /^RssAnon/ {sum += $2} END {print sum}'";
        let memory = format!("cat /proc/[0-9]*/status 2>/dev/null | {memory}");
        [memory.as_str(), "du -sk --exclude=log . | cut -f1"]
            .map(|line| self.nodes.iter().map(|node| node.must(line).parse::<u64>().unwrap()).sum())
    }
}

impl Drop for Soak {
    fn drop(&mut self) {
        for node in &self.nodes {
            // Keep the end of the log after the disk is unmounted, so that a failing test can print it.
            shell(r#"log=$(tail -n 300 "$1/log"); umount -l "$1" || :; echo "$log" >"$1/log""#, node.dir());
        }
    }
}

fn shell(script: &str, path: &Path) {
    assert!(Command::new("sh").args(["-ec", script, "sh"]).arg(path).status().unwrap().success(), "{script}");
}
