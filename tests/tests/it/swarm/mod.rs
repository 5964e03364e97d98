//! Tests that two machines become a swarm through Docker's own commands, and keep serving through updates and faults.
//! Also tests that Docker's swarm commands work on a cluster that `rmachine` created.

mod encryption;
pub(crate) mod replicated;
mod volumes;

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use system_tests::{Cluster, Workstation, busybox, eventually};

const TIMEOUT: Duration = Duration::from_secs(120);
/// The stack file. Its image name points to a registry at a closed port of the machine, so that nothing is pulled.
const STACK: &str = "
services:
  web:
    image: localhost:1/app
    command: httpd -f -h /etc
    ports: ['8080:80']
    stop_grace_period: 0s
    healthcheck: { test: [CMD, wget, -qO-, 'http://127.0.0.1/hostname'], interval: 3s }
    deploy:
      restart_policy: { delay: 0s }
      update_config: { order: start-first, parallelism: 0, monitor: 1s }
";
const KEY_IS_READABLE: &str = "test -r /var/lib/fleet/tls/key.pem";
const REQUEST: &str = "curl -fsS -m 20 http://127.0.0.1:8080/hostname";

#[test]
fn lone_machines_form_a_swarm_that_survives_faults() -> Result<()> {
    let here = Workstation::new()?;
    here.rmachine(&["create", "-d", "qemu", "--qemu-memory=512", "--timeout=300", "m", "w"])?;
    let on = |machine, line: &str| here.docker(machine, &line.split(' ').collect::<Vec<_>>());
    let shows = |line: &str, expected: &str| {
        eventually(line, TIMEOUT, || on("m", line).is_ok_and(|it| it.trim() == expected))
    };
    let image = busybox(here.store())?;
    let stack = here.store().join("stack.yml");
    std::fs::write(&stack, STACK)?;
    for machine in ["m", "w"] {
        here.docker(machine, &["import", &image.to_string_lossy(), "localhost:1/app"])?;
    }
    let address = here.rmachine(&["ip", "m"])?;
    on("m", &format!("swarm init --advertise-addr {}", address.trim()))?;
    let token = on("m", "swarm join-token -q worker")?;
    on("w", &format!("swarm join --token {} {}:2377", token.trim(), address.trim()))?;
    shows("node ls --format {{.Hostname}}:{{.Status}}", "m:Ready\nw:Ready")?;
    here.docker("m", &["stack", "deploy", "--resolve-image=never", "-c", &stack.to_string_lossy(), "shop"])?;
    on("m", "service scale -d shop_web=2")?;
    shows("service ls --format {{.Replicas}}", "2/2")?;
    let both_answer = || {
        let names = here.as_root("w", &format!("for i in 1 2 3 4; do {REQUEST}; done | sort -u | wc -l"));
        names.is_ok_and(|count| count.trim() == "2")
    };
    eventually("the mesh reaches both tasks", TIMEOUT, both_answer)?;
    eventually("the port opens here", TIMEOUT, || {
        here.rmachine(&["port", "ls", "w"]).is_ok_and(|ports| ports.contains("shop_web"))
    })?;

    std::thread::scope(|scope| {
        let requests = format!(
            "for i in $(seq 600); do {REQUEST} || exit 1; [ -e /tmp/done ] && break; sleep 0.2; done"
        );
        let here = &here;
        let load = scope.spawn(move || here.as_root("w", &requests));
        let updated = on("m", "service update -q --force shop_web");
        here.as_root("w", "touch /tmp/done")?;
        updated.and(load.join().expect("no panic").context("a request failed during the update"))
    })?;

    let running = "service ps -q -f desired-state=running shop_web";
    let tasks = on("m", running)?;
    here.as_root("w", "kill -9 $(cat /run/docker.pid)")?;
    // Stopping the only manager leaves the swarm without a quorum.
    here.as_root("m", "systemctl stop docker")?;
    ensure!(both_answer(), "the port does not serve without a manager");
    here.as_root("m", "systemctl start docker")?;
    shows("node ls --format {{.Status}}", "Ready\nReady")?;
    ensure!(on("m", running)? == tasks, "a task was replaced");

    here.rmachine(&["kill", "w"])?;
    shows("ps -f health=healthy --format {{.State}}", "running\nrunning")?;
    on("m", "stack rm shop")?;
    shows("ps -q", "")
}

#[test]
fn rmachine_follows_a_cluster_that_docker_changes() -> Result<()> {
    let cluster = Cluster::create("demo", &["a", "b"], &[])?;
    let on = |machine, line: &str| cluster.here.docker(machine, &line.split(' ').collect::<Vec<_>>());
    let until_voters = |count| {
        let voters = || cluster.kvctl(&["member", "list"]).map(|list| list.matches(", false").count());
        eventually("the voters change", TIMEOUT, || {
            voters().is_ok_and(|it| it == count) && cluster.is_healthy()
        })
    };
    let env = cluster.here.rmachine(&["env", "--shell", "sh", "--swarm", "demo"])?;
    eventually("the cluster's endpoint reaches both engines", TIMEOUT, || {
        let list = format!("{env}\ndocker network ls -f driver=host --format '{{{{.Name}}}}'");
        let output = std::process::Command::new("sh").args(["-c", &list]).output();
        output.is_ok_and(|it| it.stdout == b"a/host\nb/host\n")
    })?;
    // The leader initially lists a new machine as a worker, and the docker client does not demote a worker.
    eventually("both are managers", TIMEOUT, || {
        on("b", "node ls -q -f role=manager").is_ok_and(|ids| ids.lines().count() == 2)
    })?;
    let keys = ["ca.pem", "ca-key.pem", "cert.pem", "key.pem"]
        .map(|file| cluster.here.store().join("clusters/demo").join(file));
    let first_keys = keys.iter().map(std::fs::read).collect::<Result<Vec<_>, _>>()?;
    let forget_rotation =
        || Ok(keys.iter().zip(&first_keys).try_for_each(|(file, key)| std::fs::write(file, key))?);
    eventually("a is demoted", TIMEOUT, || on("b", "node demote a").is_ok())?;
    eventually("a drops the store", TIMEOUT, || cluster.here.as_root("a", "test ! -e /var/lib/kv").is_ok())?;
    let root = on("b", "swarm ca --rotate --quiet").and_then(|_| on("b", "swarm ca"))?;
    until_voters(1)?;
    ensure!(
        std::fs::read_to_string(cluster.here.store().join("clusters/demo/ca.pem"))?.trim() == root.trim()
    );

    a_demoted_machine_stays_a_worker(&cluster, || until_voters(1), forget_rotation)?;

    on("b", "node promote a")?;
    until_voters(2)?;
    on("b", "swarm leave --force")?;
    cluster.here.rmachine(&["cluster", "leave", "b"])?;
    until_voters(1)
}

/// Checks that a demoted machine stays a worker. When this is called, `a` has been demoted although rmachine's record
/// does not show it, and `b` is the only manager.
fn a_demoted_machine_stays_a_worker(
    cluster: &Cluster,
    until_healthy: impl Fn() -> Result<()>,
    forget_rotation: impl Fn() -> Result<()>,
) -> Result<()> {
    let here = &cluster.here;
    let dir = tempfile::tempdir()?;
    let path = dir.path().to_string_lossy();
    here.rmachine(&["monitoring", "-o", &path])?;
    let targets = std::fs::read_to_string(dir.path().join("demo-targets.json"))?;
    ensure!(targets.matches("\"etcd\"").count() == 1, "{targets}");

    let backup = format!("{path}/demo.db");
    here.rmachine(&["cluster", "backup", "demo", &backup])?;
    here.as_root("b", "systemctl stop fleet.service kv.service")?;
    forget_rotation()?;
    here.rmachine(&["regenerate-certs", "-f", "a"])?;
    here.rmachine(&["ssh", "a", KEY_IS_READABLE])?;
    here.as_root(
        "a",
        "sed -e /END/q /var/lib/fleet/tls/cert.pem | grep -v -e ----- | base64 -d | grep -q swarm-worker",
    )?;
    here.as_root("b", "systemctl start fleet.service; systemctl stop kv.service")?;
    here.rmachine(&["cluster", "restore", "-f", "demo", &backup])?;
    here.as_root("a", "test ! -e /var/lib/kv")?;
    until_healthy()?;

    here.rmachine(&["kill", "-f", "b"])?;
    forget_rotation()?;
    here.rmachine(&["cluster", "recover", "-f", "demo", "--from", "b"])?;
    here.rmachine(&["ssh", "b", KEY_IS_READABLE])?;
    until_healthy()?;
    here.as_root("a", "systemctl is-active fleet.service").map(drop)
}
