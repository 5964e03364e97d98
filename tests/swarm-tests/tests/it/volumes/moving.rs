//! Volumes move with their data, whatever is interrupted.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use swarm_tests::{Lab, Node};

use super::{set_aside, swarm};
use crate::data::{PROGRAMS, create_on, postgresql, wait_until_on};

/// The script that runs PostgreSQL. All nodes share the directory `/shared`, where a lock reveals a second writer. After
/// the shutdown it writes a large file, so that the last pass of a move takes long enough to be interrupted.
pub(super) const POSTGRES: &str =
    "exec 9>/shared/lock; /usr/bin/flock -n 9 || hostname >>/shared/second-writers
mkdir -p /data/pg; chown nobody /data/pg; chmod 1777 /tmp
mkdir /shared/created && su -s /bin/sh nobody -c \"$BIN/initdb -N -A trust -D /data/pg\"
echo 'host all all all trust' >/data/pg/pg_hba.conf
start-stop-daemon -S -c nobody -x $BIN/postgres -- -D /data/pg -h '*' -k /tmp &
trap 'kill -INT $!' TERM; wait; wait
dd if=/dev/urandom of=/data/ballast bs=1M count=32";

/// Returns as soon as the volume's transfer is in this phase. It polls without a pause, because phases may be short.
pub(super) fn wait_for_phase(manager: &Node, phase: &str) {
    let deadline = Instant::now() + Duration::from_secs(90);
    loop {
        let volume = manager.volume("data");
        let transfer = &volume["transfer"];
        if transfer["phase"] == phase {
            return;
        }
        let is_under_way = !transfer.is_null() && transfer["phase"] != "failed";
        assert!(is_under_way && Instant::now() < deadline, "the phase {phase} was not seen: {volume}");
    }
}

/// Moves the volume, and kills fleetd on `victim` in a phase.
fn interrupt_move(manager: &Node, target: &Node, phase: &str, victim: &Node) {
    manager.begin_move("data", target);
    let is_held = phase == "installing";
    if is_held {
        // An installation takes milliseconds, unless a container runs on a volume of that name.
        target.must("docker run -d --name other -v data:/d busybox sh -c 'echo mine >/d/f; sleep 999'");
        manager.wait_for_volume("data", |it| it["progress"]["error"].to_string().contains("docker stop"));
    }
    wait_for_phase(manager, phase);
    victim.kill("fleetd");
    if is_held {
        target.must("docker rm -f other");
        target.wait_for(&format!("{} | uniq", set_aside("f")), "mine");
    }
    assert_eq!(manager.end_of_move("data"), Ok(()));
    wait_until_on(manager, "db", &target.name);
}

#[test]
fn postgresql_loses_no_row_when_fleetd_is_killed_in_any_phase_of_a_move() {
    let Some(bin) = postgresql() else { return must_run::skip("PostgreSQL is not installed") };
    let bin = bin.display();
    let Some(lab) = Lab::new() else { return };
    let [manager, first, second] = swarm(&lab);
    let shared = tempfile::tempdir().unwrap();
    std::fs::write(shared.path().join("postgres"), POSTGRES).unwrap();
    let database = format!(
        "--mount src=data,dst=/data --mount type=bind,src={},dst=/shared {PROGRAMS} -e BIN={bin} -p 5432:5432 \
         --stop-grace-period 1m localhost:1/busybox sh /shared/postgres",
        shared.path().display()
    );
    create_on(&manager, &first, "db", 1, &database);
    let server = format!("-h {} -U nobody", manager.address);
    let psql = format!("PGCONNECT_TIMEOUT=2 timeout 5 {bin}/psql -qAt {server} postgres -c");
    manager.wait_for(&format!("{psql} 'CREATE TABLE IF NOT EXISTS orders (id int PRIMARY KEY)'"), "");

    let move_back_and_forth = || {
        let mut source = &first;
        let mut target = &second;
        for phase in ["copying", "stopping", "finishing", "installing"] {
            for role in ["source", "target", "leader"] {
                let started = Instant::now();
                let victim = match role {
                    "source" => source,
                    "target" => target,
                    _ => &manager,
                };
                interrupt_move(&manager, target, phase, victim);
                manager.wait_for(&format!("{psql} 'SELECT 1'"), "1");
                source.wait_for("docker volume ls -q", "");
                target.wait_for("ls root/volumes/.cluster/staging", "");
                println!("the move with the {role} killed while {phase} took {:?}", started.elapsed());
                // The next move may be refused until the leader has heard from the restarted node.
                manager.wait_for("docker node ls --format '{{.Status}}' | uniq", "Ready");
                std::mem::swap(&mut source, &mut target);
            }
        }
    };
    let mut acknowledged = BTreeSet::new();
    std::thread::scope(|scope| {
        let moves = scope.spawn(move_back_and_forth);
        for id in (1_u32..).take_while(|_| !moves.is_finished()) {
            if manager.shell(&format!("{psql} 'INSERT INTO orders VALUES ({id})'")).status.success() {
                acknowledged.insert(id);
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    });

    let stored = manager.must(&format!("{psql} 'SELECT id FROM orders'"));
    let stored: BTreeSet<u32> = stored.lines().map(|id| id.parse().unwrap()).collect();
    println!("{} rows were acknowledged", acknowledged.len());
    assert!(acknowledged.len() > 50);
    assert_eq!(acknowledged.difference(&stored).count(), 0, "acknowledged rows are lost");
    assert!(!shared.path().join("second-writers").exists());
    manager.must(&format!("{bin}/pg_amcheck --install-missing --heapallindexed {server} postgres"));
    assert_eq!(manager.volume("data")["generation"], 13);
}
