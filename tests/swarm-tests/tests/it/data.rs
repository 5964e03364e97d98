//! Data and requests survive service updates, restarts and a rolling host update.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::path::PathBuf;
use std::time::Duration;

use serde_json::json;
use swarm_tests::floating::{CURL, Home};
use swarm_tests::{Lab, Node, machines};

pub(crate) const CREATE: &str = "docker service create -d --no-resolve-image --restart-delay 100ms";
/// The command that tags the image with the name of a registry on localhost, so that the pull before each task never
/// leaves the node.
pub(crate) const TAG: &str = "docker tag busybox localhost:1/busybox";
pub(crate) const UPDATE: &str = "docker service update -d --no-resolve-image";
pub(crate) const ERROR: &str =
    "docker service ps db --no-trunc -f desired-state=running --format '{{.Error}}'";
/// The options that give a service this computer's programs and libraries.
pub(crate) const PROGRAMS: &str =
    "$(for it in /usr /lib*; do echo --mount type=bind,ro,src=$it,dst=$it; done)";
/// The script that starts PostgreSQL. Like the stock image, it creates an empty database if it finds none.
const POSTGRES: &str = "mkdir -p /data/pg; chown nobody /data/pg; chmod 1777 /tmp
[ -e /data/pg/PG_VERSION ] || su -s /bin/sh nobody -c \"$BIN/initdb -N -A trust -D /data/pg\"
echo 'host all all all trust' >/data/pg/pg_hba.conf
exec start-stop-daemon -S -c nobody -x $BIN/postgres -- -D /data/pg -h '*' -k /tmp";

pub(crate) fn wait_until_on(manager: &Node, service: &str, nodes: &str) {
    let list = format!(
        "docker service ps {service} --format '{{{{.Node}}}} {{{{.DesiredState}}}} {{{{.CurrentState}}}}'"
    );
    manager.wait_for(&format!("{list} | grep 'Running Running' | cut -d' ' -f1 | xargs"), nodes);
}

/// Starts a service on `node` by using a placement constraint, and then removes the constraint, so that the spec no
/// longer ties the service to that node.
pub(crate) fn create_on(manager: &Node, node: &Node, service: &str, replicas: usize, arguments: &str) {
    let constraint = format!("node.hostname=={}", node.name);
    manager.must(&format!(
        "{CREATE} --name {service} --replicas {replicas} --constraint {constraint} {arguments}"
    ));
    wait_until_on(manager, service, &vec![node.name.as_str(); replicas].join(" "));
    manager.must(&format!("{UPDATE} --constraint-rm {constraint} {service}"));
}

/// Returns the directory of PostgreSQL's programs, if they are installed.
pub(crate) fn postgresql() -> Option<PathBuf> {
    let versions = std::fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    versions.map(|it| it.path().join("bin")).find(|it| it.join("postgres").exists())
}

#[test]
fn postgresql_keeps_every_row_and_a_web_service_every_request() {
    let Some(bin) = postgresql() else {
        return must_run::skip("PostgreSQL is not installed");
    };
    let bin = bin.display();
    let Some(lab) = Lab::new() else { return };
    let home = Home::start(&lab);
    let [first, second, _] = &home.managers;
    for node in &home.managers {
        node.must(TAG);
    }
    std::fs::write(first.dir().join("postgres"), POSTGRES).unwrap();
    first.must("docker config create postgres postgres");
    let database = format!(
        "--mount src=data,dst=/data {PROGRAMS} -e BIN={bin} -p 5432:5432 --config postgres --stop-signal INT localhost:1/busybox sh /postgres"
    );
    create_on(first, second, "db", 1, &database);
    let web = "-p 8080:80 --update-order start-first --health-cmd 'wget -qO- 127.0.0.1/passwd' --health-interval 1s \
               --health-start-period 1m --stop-signal KILL localhost:1/busybox sh -c 'sleep 3; exec httpd -f -h /etc'";
    create_on(first, second, "web", 2, web);

    let psql = format!("PGCONNECT_TIMEOUT=3 {bin}/psql -qAt -h {} -U nobody postgres -c", first.address);
    home.client.wait_for(&format!("{psql} 'CREATE TABLE IF NOT EXISTS orders (id int)'"), "");
    let mut rows = 0;
    let mut check_and_add_rows = || {
        home.client.wait_for(&format!("{psql} 'SELECT count(*) FROM orders'"), &rows.to_string());
        home.client.must(&format!("{psql} 'INSERT INTO orders SELECT generate_series(1, 100)'"));
        rows += 100;
    };
    check_and_add_rows();
    for update in 1..=20 {
        first.must(&format!("{UPDATE} --container-label-add update={update} db"));
        second.wait_for(&format!("docker ps -q -f label=update={update} | wc -l"), "1");
        check_and_add_rows();
    }
    second.must("docker kill $(docker ps -q -f name=db)");
    check_and_add_rows();
    for node in &home.managers {
        under_load(&home, node, || update_host(&home, node));
        check_and_add_rows();
    }
    for node in home.others(second) {
        assert_eq!(node.must("docker volume ls -q"), "");
    }

    // An operator drains the node. This drain is stored under the same key that the restart lock uses for its drains.
    let id = second.must("cat etc/machine-id");
    let tasks = format!("{CURL} https://{}:49153/fleet/v1/tasks/{id}", first.address);
    assert!(home.client.must(&tasks).contains("db.1"));
    home.client.must(&format!("{CURL} -X PUT https://{}:49153/fleet/v1/drain/{id}", first.address));
    home.client.wait_for(&tasks, "[]");
    assert_eq!(second.must("docker ps -q"), "");
    let status = "rmachine status --cluster home | grep -o 'problem: db.1: .*'";
    let problem = "problem: db.1: waits for node2, which has its volume data and has availability drain";
    home.client.wait_for(status, problem);
}

/// Restarts a node as a host's updater would, and keeps the node off until the swarm has marked it as down.
fn update_host(home: &Home, node: &Node) {
    let other = home.others(node)[0];
    let body = json!({"client_params": {"id": node.must("cat etc/machine-id"), "group": "default"}});
    let call = |step: &str| {
        let url = format!("https://{}:49153/fleet/v1/updates/v1/{step}", other.address);
        home.client
            .wait_for(&format!("{CURL} -H 'fleet-lock-protocol: true' -d '{body}' {url} >/dev/null"), "");
    };
    let state = format!("docker node inspect -f '{{{{.Status.State}}}}' {}", node.name);
    call("pre-reboot");
    assert_eq!(node.must("docker ps -q"), "");
    node.power_off();
    other.wait_for(&state, "down");
    node.power_on();
    machines::boot(node);
    other.wait_for(&state, "ready");
    call("steady-state");
    home.client.wait_for(&format!("curl -fsS -m 2 -o /dev/null {}:8080/passwd", node.address), "");
}

/// Sends requests to all nodes other than `except` while `work` runs. No request may fail.
fn under_load(home: &Home, except: &Node, work: impl FnOnce() + Send) {
    std::thread::scope(|scope| {
        let work = scope.spawn(work);
        let mut outcomes = Vec::new();
        home.client.inside(|| {
            while !work.is_finished() {
                outcomes.extend(home.others(except).iter().map(|node| get(node.address)));
                std::thread::sleep(Duration::from_millis(50));
            }
        });
        let failed: Vec<_> =
            outcomes.iter().filter(|it| !it.as_ref().is_ok_and(|it| it.contains("nobody"))).collect();
        println!("{}: {} of {} requests failed", except.name, failed.len(), outcomes.len());
        assert!(failed.is_empty() && outcomes.len() > 20, "{failed:?}");
    });
}

fn get(address: Ipv4Addr) -> std::io::Result<String> {
    let limit = Duration::from_secs(10);
    let mut stream = TcpStream::connect_timeout(&(address, 8080).into(), limit)?;
    stream.set_read_timeout(Some(limit))?;
    stream.write_all(b"GET /passwd HTTP/1.0\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response)
}

#[test]
fn a_replica_waits_for_its_node_until_it_may_move() {
    let Some(lab) = Lab::new() else { return };
    let [manager, worker] = lab.swarm();
    manager.must(TAG);
    worker.must(TAG);
    let database = "--mount 'src=data-{{.Task.Slot}},dst=/d' --stop-signal KILL localhost:1/busybox sh -c 'echo >>/d/starts; sleep 999'";
    let starts = "docker exec $(docker ps -q -f name=db) cat /d/starts | wc -l";
    let waits = |condition: &str| {
        manager.wait_for(ERROR, &format!("\"waits for node2, which has its volume data-1 and {condition}\""));
    };
    create_on(&manager, &worker, "db", 1, database);
    manager.must(&format!(
        "{CREATE} --constraint node.role==worker --stop-signal KILL localhost:1/busybox sleep 999"
    ));
    worker.wait_for("docker ps -q | wc -l", "2");
    manager.must(&format!("docker service rm db && {CREATE} --name db {database}"));
    worker.wait_for(starts, "2");

    worker.power_off();
    waits("is down");
    worker.power_on();
    worker.wait_for(starts, "3");

    manager.refuses(&format!("{UPDATE} --label-add rmachine.volumes=stay db"), "use wait or ignore");
    assert_eq!(manager.must("docker service inspect -f '{{json .Spec.Labels}}' db"), "{}");
    assert_eq!(manager.must("docker service ls -q -f label=rmachine.volumes"), "");
    manager.must("docker node update --availability drain node2");
    waits("has availability drain");
    manager.must(&format!("{UPDATE} --label-add rmachine.volumes=ignore db"));
    manager.wait_for(starts, "1");
    manager.wait_for(ERROR, "");

    manager.must("docker node update --availability active node2");
    manager.must(&format!("{UPDATE} --constraint-add node.hostname==node2 db"));
    worker.wait_for(starts, "4");
}
