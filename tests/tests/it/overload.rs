//! Runs the demo and a one-machine swarm while eight busy loops run for every two cores. The demo and the swarm may be
//! slow, but must not fail.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use system_tests::{Cluster, Workstation, busybox, poll, ran};
use test_kit::{Daemon, Wait};

const MACHINES: [&str; 3] = ["a", "b", "c"];
const LOOPS_PER_CPU: usize = 4;
const LIMIT: Duration = Duration::from_secs(900);
/// The demo's services without its replicated volume, which one machine cannot hold. Older Docker clients need `version`.
const STACK: &str = r#"version: "3.8"
services:
  web:
    image: localhost/busybox
    command: /bin/busybox httpd -f -h /etc
    ports: ["8080:80"]
    stop_grace_period: 0s
    deploy: { replicas: 3, restart_policy: { delay: 0s } }
  cache:
    image: localhost/busybox
    command: /bin/busybox httpd -f -h /dev/shm
    stop_grace_period: 0s
"#;
const UNIT: &str = "[Service]\nExecStart=/bin/sleep 1d\n";

#[test]
fn the_demo_runs_beside_busy_loops() -> Result<()> {
    let _loops = busy_loops()?;
    let cluster = &Cluster { here: Workstation::new()?, name: "demo" };
    let here = &cluster.here;
    run(here, "create --timeout 900 --cluster demo a b c")?;
    until("the cluster is healthy", || Ok(status(cluster)?["Healthy"] == true))?;

    let image = busybox(here.store())?;
    for machine in MACHINES {
        here.docker(machine, &["import", &image.to_string_lossy(), "localhost/busybox"])?;
    }
    ensure!(here.docker("a", &["run", "--rm", "localhost/busybox", "echo", "hello"])? == "hello\n");
    cluster.kvctl(&["--dial-timeout=20s", "--command-timeout=60s", "put", "greeting", "hello"])?;
    cluster.fleetctl(&["--request-timeout=60", "submit", &cluster.unit_file("hello@.service", UNIT)?])?;
    cluster.fleetctl(&["--request-timeout=60", "scale", "hello@", "3"])?;
    let stack = cluster.unit_file("stack.yml", STACK)?;
    here.docker("a", &["stack", "deploy", "--resolve-image=never", "-c", &stack, "shop"])?;
    all_runs_on(cluster, &MACHINES)?;
    let tasks = here.docker("a", &["stack", "ps", "shop"])?;
    ensure!(tasks.lines().skip(1).count() == 4, "a slow node lost a task:\n{tasks}");

    run(here, "kill -f c")?;
    all_runs_on(cluster, &MACHINES[..2])?;
    run(here, "start --timeout 900 c")?;
    until("the cluster has healed", || Ok(status(cluster)?["Healthy"] == true))?;
    // The restart of `c` would be refused if the kv of `b` were not serving again.
    run(here, "restart --timeout 900 b")?;
    run(here, "restart --timeout 900 c")?;
    ensure!(
        cluster.kvctl(&["--dial-timeout=20s", "--command-timeout=60s", "get", "greeting"])?.contains("hello")
    );
    Ok(())
}

#[test]
fn a_swarm_of_one_machine_runs_beside_busy_loops() -> Result<()> {
    let _loops = busy_loops()?;
    let here = &Workstation::new()?;
    run(here, "create --timeout 900 a")?;
    let image = busybox(here.store())?;
    here.docker("a", &["import", &image.to_string_lossy(), "localhost/busybox"])?;
    here.docker("a", &["swarm", "init"])?;
    let stack = here.store().join("stack.yml");
    std::fs::write(&stack, STACK)?;
    // The second deployment fails if the engine does not list the network that the first has created.
    for _ in 0..2 {
        here.docker(
            "a",
            &["stack", "deploy", "--resolve-image=never", "-c", &stack.to_string_lossy(), "shop"],
        )?;
    }
    until("the published port answers", || {
        Ok(here.rmachine(&["ssh", "a", "curl -fsS -m 60 http://127.0.0.1:8080/hostname"]).is_ok())
    })?;
    let tasks = here.docker("a", &["stack", "ps", "shop"])?;
    ensure!(tasks.lines().skip(1).count() == 4, "the slow node lost a task:\n{tasks}");
    Ok(())
}

fn all_runs_on(cluster: &Cluster, machines: &[&str]) -> Result<()> {
    until("the tasks run", || {
        // `stack ps` would fail until the first task exists.
        let words = [
            "service",
            "ps",
            "shop_web",
            "shop_cache",
            "-f",
            "desired-state=running",
            "--format",
            "{{.Node}} {{.CurrentState}}",
        ];
        let runs = |line: &&str| machines.iter().any(|name| line.starts_with(&format!("{name} Running")));
        Ok(cluster.here.docker("a", &words)?.lines().filter(runs).count() == 4)
    })?;
    until("the units run", || {
        let seen = status(cluster)?;
        let all = |key: &str| seen[key].as_array().cloned().unwrap_or_default();
        let mut hosts = all("Machines");
        hosts.retain(|host| machines.iter().any(|name| host["Name"] == *name));
        let runs = |unit: &&Value| {
            unit["systemdActiveState"] == "active" && hosts.iter().any(|host| host["Id"] == unit["machineID"])
        };
        Ok(all("Units").iter().filter(runs).count() == 3)
    })?;
    until("the published port answers", || {
        Ok(cluster.here.rmachine(&["ssh", "a", "curl -fsS -m 60 http://127.0.0.1:8080/hostname"]).is_ok())
    })
}

fn status(cluster: &Cluster) -> Result<Value> {
    let words = ["status", "--cluster", cluster.name, "--timeout", "30", "--format", "json"];
    let outcome = cluster.here.try_rmachine(&words)?;
    let seen: Value = serde_json::from_str(&outcome.stdout).context(outcome.stderr)?;
    eprintln!("problems: {}", seen["Problems"]);
    Ok(seen)
}

/// Polls until the condition holds. Unlike `eventually`, this fails at the first error.
fn until(what: &str, mut is_so: impl FnMut() -> Result<bool>) -> Result<()> {
    let mut last = Ok(false);
    poll(Wait::up_to(LIMIT).every_ms(5000), what, || {
        last = is_so();
        !matches!(last, Ok(false))
    })?;
    last.map(drop).context(what.to_owned())
}

fn run(here: &Workstation, line: &str) -> Result<()> {
    let start = Instant::now();
    let outcome = ran(here.command(&Vec::from_iter(line.split(' '))).env_remove("RMACHINE_OVERLOADED"))?;
    eprintln!("{}==== {line}: {} s", outcome.stderr, start.elapsed().as_secs());
    ensure!(!outcome.stderr.contains("does not have a leader"), "`{line}` took a slow store for a lost one");
    outcome.stdout_if_ok(line).map(drop)
}

fn busy_loops() -> Result<Vec<Daemon>> {
    let count = LOOPS_PER_CPU * std::thread::available_parallelism()?.get();
    (0..count).map(|_| busy_loop()).collect()
}

/// Starts a busy loop that ends with this process. The loop gets its own session, as each QEMU does. Linux may divide
/// the CPUs between sessions first, so loops in a single session would compete too little.
fn busy_loop() -> Result<Daemon> {
    let script = format!("while [ -d /proc/{} ] && [ -d /proc/$PPID ]; do :; done", std::process::id());
    Ok(Daemon::spawn(Command::new("setsid").args(["--wait", "sh", "-c", &script]))?)
}
