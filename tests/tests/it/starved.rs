//! A cluster whose emulated machines get a fifth of a core each returns from a power cut, and then stays up.
//!
//! Only emulation makes the daemons slow enough for this test: as plain processes, they need a hundredth of a core.

use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use system_tests::{Cluster, busybox, poll, ran};
use test_kit::Wait;

const MACHINES: [&str; 3] = ["a", "b", "c"];
/// The CPU time of each machine in each period of 100 ms, in microseconds.
const QUOTA: &str = "20000";
const MAX_ELECTIONS: u64 = 3;
const RETURN: Wait = Wait::up_to(Duration::from_secs(400)).every_ms(10_000);
const STAY: Duration = Duration::from_secs(600);

#[test]
fn a_cluster_returns_from_a_power_cut_and_stays_up() -> Result<()> {
    let groups = CpuGroups::create()?;
    let qemu = groups.qemu.to_string_lossy();
    let cluster = &Cluster::create("starved", &MACHINES, &["--qemu-accel", "tcg", "--qemu-program", &qemu])?;
    let here = &cluster.here;
    let image = busybox(here.store())?;
    for machine in MACHINES {
        here.docker(machine, &["import", &image.to_string_lossy(), "localhost/busybox"])?;
    }
    let port = TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
    let create = format!(
        "service create -d --name web --no-resolve-image --replicas 3 -p {port}:80 localhost/busybox /bin/httpd -f -h /etc"
    );
    here.docker("a", &Vec::from_iter(create.split(' ')))?;
    poll(RETURN, "the service runs", || serving(cluster, port).is_ok())?;
    let first_term = term(cluster)?;

    MACHINES.iter().try_for_each(|machine| cluster.pull_the_plug(machine))?;
    groups.limit()?;
    let start = Instant::now();
    here.rmachine(&["cluster", "start", "--timeout", "600", cluster.name])?;
    let mut containers = Vec::new();
    poll(RETURN, "the service is back", || {
        serving(cluster, port).map(|found| containers = found).map_err(|error| format!("{error:#}"))
    })?;
    eprintln!("the service is back after {} s", start.elapsed().as_secs());

    let back = Instant::now();
    while back.elapsed() < STAY {
        request(port).with_context(|| format!("the service failed after {:?}", back.elapsed()))?;
        std::thread::sleep(Duration::from_secs(10));
    }
    ensure!(serving(cluster, port)? == containers, "a task was replaced");
    ensure!(groups.were_throttled(), "the machines ran outside their control groups");
    let elections = term(cluster)? - first_term;
    eprintln!("elections: {elections}");
    ensure!(elections <= MAX_ELECTIONS, "{elections} elections");
    Ok(())
}

/// Returns the names of the service's containers, if they are the three tasks that the swarm lists and the port answers.
fn serving(cluster: &Cluster, port: u16) -> Result<Vec<String>> {
    let lines = |machine: &str, line: &str| {
        let output = cluster.here.docker(machine, &Vec::from_iter(line.split(' ')))?;
        anyhow::Ok(Vec::from_iter(output.lines().map(str::to_owned)))
    };
    request(port)?;
    let nodes = lines("a", "node ls --format {{.Status}}")?;
    ensure!(nodes == ["Ready"; 3], "the nodes are {nodes:?}");
    let mut tasks =
        lines("a", "service ps web --no-trunc -f desired-state=running --format {{.Name}}.{{.ID}}")?;
    let mut containers = Vec::new();
    for machine in MACHINES {
        containers.extend(lines(machine, "ps --format {{.Names}}")?);
    }
    tasks.sort();
    containers.sort();
    ensure!(
        tasks.len() == 3 && tasks == containers,
        "the tasks are {tasks:?}, and the containers {containers:?}"
    );
    Ok(containers)
}

fn request(port: u16) -> Result<()> {
    let url = format!("http://127.0.0.1:{port}/hostname");
    ran(Command::new("curl").args(["-fsS", "--noproxy", "*", "-m", "20", &url]))?
        .stdout_if_ok("curl")
        .map(drop)
}

/// Returns the store's Raft term, which grows with each election, even with one that has no winner.
fn term(cluster: &Cluster) -> Result<u64> {
    let read = ["--dial-timeout=30s", "--command-timeout=60s", "get", "nothing", "-w", "json"];
    let response: Value = serde_json::from_str(&cluster.kvctl(&read)?)?;
    response["header"]["raft_term"].as_u64().context("the response has no term")
}

/// A control group for each machine, and a program that starts QEMU in its machine's group.
struct CpuGroups {
    groups: [PathBuf; 3],
    qemu: PathBuf,
    _dir: tempfile::TempDir,
}

impl CpuGroups {
    fn create() -> Result<Self> {
        let root = ["/sys/fs/cgroup/cpu", "/sys/fs/cgroup"].into_iter().find(|it| Path::new(it).exists());
        let prefix = format!("{}/rmtest-starved-{}", root.context("no control groups")?, std::process::id());
        let dir = tempfile::tempdir()?;
        let groups = MACHINES.map(|machine| format!("{prefix}-{machine}").into());
        let this = Self { groups, qemu: dir.path().join("qemu"), _dir: dir };
        this.groups.iter().try_for_each(fs::create_dir).context("creating a control group needs root")?;
        let script = format!(
            r#"#!/bin/sh
for name in a b c; do case "$* $PWD" in *machines/$name*) echo $$ >{prefix}-$name/cgroup.procs ;; esac; done
exec qemu-system-x86_64 "$@"
"#
        );
        fs::write(&this.qemu, script)?;
        fs::set_permissions(&this.qemu, fs::Permissions::from_mode(0o755))?;
        Ok(this)
    }

    fn limit(&self) -> Result<()> {
        for group in &self.groups {
            let file = ["cpu.cfs_quota_us", "cpu.max"]
                .map(|name| group.join(name))
                .into_iter()
                .find(|it| it.exists());
            fs::write(file.context("the control group has no CPU controller")?, QUOTA)?;
        }
        Ok(())
    }

    fn were_throttled(&self) -> bool {
        let read = |group: &PathBuf| fs::read_to_string(group.join("cpu.stat"));
        self.groups.iter().all(|group| read(group).is_ok_and(|text| !text.contains("nr_throttled 0\n")))
    }
}

impl Drop for CpuGroups {
    fn drop(&mut self) {
        for group in &self.groups {
            // A group stays busy for a moment after its QEMU was killed.
            let wait = Wait::up_to(Duration::from_secs(10)).every_ms(100);
            if let Err(error) = poll(wait, "the control group is removed", || {
                fs::remove_dir(group).is_ok() || !group.exists()
            }) {
                eprintln!("{}: {error:#}", group.display());
            }
        }
    }
}
