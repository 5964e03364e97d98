//! A restore leaves either the present or the restored data, whatever is interrupted.

use std::time::Instant;

use serde_json::{Value, json};
use swarm_tests::{Desk, Lab, Node};

use super::moving::{POSTGRES, wait_for_phase};
use crate::data::{PROGRAMS, create_on, postgresql, wait_until_on};
use crate::volume_backups::{back_up, call, cluster, configure, id_of};

const CLUSTER_DIRECTORY: &str = "root/volumes/.cluster";
/// Prints the number of rows that the backup has, and the number of later ones.
const ROWS: &str = "SELECT count(*) FILTER (WHERE id <= 100), count(*) FILTER (WHERE id > 100) FROM orders";

struct Story<'a> {
    manager: &'a Node,
    desk: &'a Node,
    backup: Value,
    /// The command that runs a statement, which follows it.
    psql: String,
    /// The directory that all nodes share with the database.
    shared: &'a std::path::Path,
}

impl Story<'_> {
    fn begin(&self, target: &Node) {
        let path = format!("volumes/{}/restore", id_of(self.manager, "data"));
        call(self.manager, "POST", &path, json!({"backup": self.backup, "to": target.name})).unwrap();
    }

    /// Restores the volume on `target`. The transfer is held in `phase` until fleetd on `victim` is killed.
    fn interrupt(&self, phase: &str, target: &Node, victim: &Node) {
        let Self { manager, desk, psql, .. } = self;
        manager.wait_for(&format!("{psql} 'INSERT INTO orders VALUES (101) ON CONFLICT DO NOTHING'"), "");
        let slow_bucket = "dev eth0 root tbf rate 4mbit burst 64k latency 20ms";
        let linger = self.shared.join("linger");
        match phase {
            "copying" => drop(desk.must(&format!("tc qdisc add {slow_bucket}"))),
            _ => std::fs::write(&linger, "").unwrap(),
        }
        self.begin(target);
        if phase == "installing" {
            // The installation must set a directory aside, which it cannot do on another filesystem.
            wait_for_phase(manager, "stopping");
            target.must(&format!(
                "docker volume create data && mount -t tmpfs none {CLUSTER_DIRECTORY}/set-aside"
            ));
            std::fs::remove_file(&linger).unwrap();
        }
        wait_for_phase(manager, phase);
        if phase == "copying" {
            manager.wait_for_volume("data", |it| it["progress"]["bytes"].as_u64() > Some(0));
            assert_eq!(manager.must(&format!("{psql} '{ROWS}'")), "100|1");
        }
        assert_eq!(manager.volume("data")["transfer"]["phase"], phase);
        victim.kill("fleetd");
        match phase {
            "copying" => drop(desk.must("tc qdisc del dev eth0 root")),
            "stopping" => std::fs::remove_file(&linger).unwrap(),
            _ => drop(target.must(&format!("umount -l {CLUSTER_DIRECTORY}/set-aside"))),
        }
        assert_eq!(manager.end_of_move("data"), Ok(()));
        wait_until_on(manager, "db", &target.name);
        manager.wait_for(&format!("{psql} 'SELECT 1'"), "1");
        assert_eq!(manager.must(&format!("{psql} '{ROWS}'")), "100|0");
        target.wait_for(&format!("find {CLUSTER_DIRECTORY}/staging -name 'transfer-*'"), "");
        // The next restore may be refused until the leader has heard from the restarted node.
        manager.wait_for("docker node ls --format '{{.Status}}' | uniq", "Ready");
    }
}

#[test]
fn postgresql_has_the_present_or_the_restored_rows_when_fleetd_is_killed_in_any_phase_of_a_restore() {
    let Some(bin) = postgresql() else { return must_run::skip("PostgreSQL is not installed") };
    let bin = bin.display();
    let Some(lab) = Lab::new() else { return };
    let [manager, first, second] = cluster(&lab);
    let desk = Desk::start(&lab);
    configure(&manager, desk.settings(0, 1));
    let shared = tempfile::tempdir().unwrap();
    let (script, _ballast) = POSTGRES.rsplit_once('\n').unwrap();
    let script = format!("{script}\nwhile [ -e /shared/linger ]; do sleep 0.1; done");
    let script = script.replace("initdb", "initdb --wal-segsize 1");
    std::fs::write(shared.path().join("postgres"), script).unwrap();
    let database = format!(
        "--mount src=data,dst=/data --mount type=bind,src={},dst=/shared {PROGRAMS} -e BIN={bin} -p 5432:5432 \
         --stop-grace-period 1m localhost:1/busybox sh /shared/postgres",
        shared.path().display()
    );
    create_on(&manager, &first, "db", 1, &database);
    let server = format!("-h {} -U nobody", manager.address);
    let psql = format!("PGCONNECT_TIMEOUT=2 timeout 20 {bin}/psql -qAt {server} postgres -c");
    manager.wait_for(&format!("{psql} 'CREATE TABLE IF NOT EXISTS orders (id int PRIMARY KEY)'"), "");
    manager.must(&format!("{psql} 'INSERT INTO orders SELECT generate_series(1, 100)'"));
    first.must("head -c 3M /dev/urandom >root/volumes/data/_data/noise");
    let backup = back_up(&manager, "data").unwrap();
    let story = Story { manager: &manager, desk: &desk.node, backup, psql, shared: shared.path() };

    // A plain container ends a restore before the database is stopped.
    let task = first.must("docker ps -q");
    first.must("docker run -d --name visitor -v data:/d busybox sleep 999");
    story.begin(&first);
    test_kit::contains(&manager.end_of_move("data").unwrap_err(), "the container visitor on").unwrap();
    assert_eq!(first.must("docker rm -f visitor >/dev/null; docker ps -q"), task);

    let mut source = &first;
    let mut target = &second;
    for phase in ["copying", "stopping", "installing"] {
        for role in ["source", "target", "leader"] {
            let started = Instant::now();
            let victim = match role {
                "source" => source,
                "target" => target,
                _ => &manager,
            };
            story.interrupt(phase, target, victim);
            source.wait_for("docker volume ls -q", "");
            println!("the restore with the {role} killed while {phase} took {:?}", started.elapsed());
            std::mem::swap(&mut source, &mut target);
        }
    }
    // In place, one machine is both sides.
    for phase in ["copying", "stopping", "installing"] {
        story.interrupt(phase, source, source);
    }
    assert!(!shared.path().join("second-writers").exists());
    manager.must(&format!("{bin}/pg_amcheck --install-missing --heapallindexed {server} postgres"));
    assert_eq!(manager.volume("data")["generation"], 13);
}
