//! Tests that a plain PostgreSQL on a replicated volume loses no committed row through faults at random moments, and
//! returns without a command after each.
//!
//! `VOLUME_FAULTS=n` sets the number of faults, and `VOLUME_SEED=n` the first of them and the pauses between them.

use std::time::{Duration, Instant, UNIX_EPOCH};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use super::operator::{KVD_PORT, move_leader};
use super::stack::{self, DIRECT_PORT, PROXY_PORT, query, query_through};
use super::{Load, Report};
use crate::software::{Machines, NODES, Site, until};

/// Starts PostgreSQL. Its log has four segments, whose size in megabytes is the variable `SEGMENT`.
const SERVER: &str = "PATH=$PATH:/usr/lib/postgresql/17/bin; cd /var/lib/postgresql; export PGDATA=$PWD/data
    SEGMENT=${SEGMENT:-16}
    if [ ! -e data ]; then
        initdb -A trust --no-locale --wal-segsize=$SEGMENT new; echo host all all all trust >>new/pg_hba.conf
        sync; mv new data; sync
    fi
    install -m 600 /run/secrets/db-tls /tmp/tls
    exec postgres -h \\* -l -k /tmp --ssl_cert_file=/tmp/tls --ssl_key_file=/tmp/tls --max_wal_size=$((4 * SEGMENT))MB --jit=off";
/// Sets the flags of a copy's data. The flag 16 makes it immutable, so that every write of its loop device fails. A copy
/// that its machine has failed to delete meanwhile has another name.
const SET_FLAGS: &str = "import fcntl, glob, struct, sys
for path in glob.glob('/copies/*/*/data'):
    file = open(path)
    [flags] = struct.unpack('i', fcntl.ioctl(file, 0x80086601, bytes(4)))
    fcntl.ioctl(file, 0x40086602, struct.pack('i', flags & ~16 | int(sys.argv[1])))";

#[derive(Clone, Copy, Debug)]
enum Fault {
    PowerCut,
    PowerCutOfTheStoresLeader,
    PowerCutOfAll,
    CutLink,
    Pause,
    FailingDisk,
    FullStateDisk,
    PowerCutDuringResynchronisation,
}

/// Each fault with the copy that it hits, where 0 is the primary.
const FAULTS: [(Fault, usize); 15] = [
    (Fault::PowerCut, 0),
    (Fault::Pause, 0),
    (Fault::FailingDisk, 0),
    (Fault::FullStateDisk, 0),
    (Fault::PowerCutDuringResynchronisation, 1),
    (Fault::PowerCutOfTheStoresLeader, 0),
    (Fault::FailingDisk, 1),
    (Fault::CutLink, 0),
    (Fault::PowerCutOfAll, 0),
    (Fault::PowerCutDuringResynchronisation, 0),
    (Fault::PowerCut, 1),
    (Fault::Pause, 1),
    (Fault::FullStateDisk, 1),
    (Fault::CutLink, 1),
    (Fault::PowerCutOfTheStoresLeader, 1),
];

#[test]
fn no_committed_row_is_lost_on_a_replicated_volume() -> Result<()> {
    let number = |name, default: u64| std::env::var(name).map_or(Ok(default), |text| text.parse());
    let seed = number("VOLUME_SEED", UNIX_EPOCH.elapsed()?.as_secs())?;
    println!("VOLUME_SEED={seed}");
    let site = Machines::new(&[])?;
    // Emulated machines copy about a megabyte a second, so the volume's size decides how long the test takes.
    deploy(&site, "112M", "-e SEGMENT=4")?;
    let mut load = Load::start(&site)?;
    for round in (seed..).take(number("VOLUME_FAULTS", 50)?.try_into()?) {
        let (fault, copy) = FAULTS[usize::try_from(round)? % FAULTS.len()];
        let machines = mirrored(&site)?;
        std::thread::sleep(Duration::from_millis(round.wrapping_mul(2_654_435_761) % 3000));
        let began = Instant::now();
        let name = format!("{fault:?} of the {}", ["primary", "secondary"][copy]);
        let pause = inject(&site, &mut load, fault, &machines[copy], &machines)
            .with_context(|| format!("{name}\n{}", stack::logs(&site)))?;
        let duration = began.elapsed();
        let rows = load.check_rows(&site).with_context(|| format!("after {name}"))?;
        println!("{name}: {pause:.1?} without writes, over after {duration:.0?}, all {rows} rows are there");
    }
    mirrored(&site)?;
    let Report { rows, longest_pause } = load.finish(&site)?;
    println!("{rows} rows were committed and none is lost; at most {longest_pause:.1?} without writes");
    Ok(())
}

/// Injects a fault, waits for commits while it lasts if that is possible, and ends it. Returns the pause in the commits.
fn inject(
    site: &Machines,
    load: &mut Load,
    fault: Fault,
    machine: &str,
    [primary, secondary]: &[String; 2],
) -> Result<Duration> {
    let cluster = &site.cluster;
    let mut during = |begun: Result<()>, end: &dyn Fn() -> Result<()>| {
        begun?;
        let pause = load.pause()?;
        end().map(|()| pause)
    };
    let power_on = || site.power_on(machine);
    match fault {
        Fault::PowerCut => during(cluster.pull_the_plug(machine), &power_on),
        Fault::PowerCutOfTheStoresLeader => {
            move_leader(site, KVD_PORT, machine)?;
            during(cluster.pull_the_plug(machine), &power_on)
        }
        Fault::PowerCutOfAll => {
            NODES.iter().try_for_each(|node| cluster.pull_the_plug(node))?;
            during(cluster.here.rmachine(&[&["start"], &NODES[..]].concat()).map(drop), &|| Ok(()))
        }
        Fault::CutLink => during(site.link(machine, false), &|| site.link(machine, true)),
        Fault::Pause => {
            let send = |command| cluster.here.qmp(machine, command, &json!({}));
            during(send("stop"), &|| send("cont"))
        }
        Fault::FailingDisk => {
            let set_flags = |flags: u32| {
                let run =
                    "docker run --rm -i --privileged --network none -v /var/lib/replicated-volumes:/copies";
                site.sh(
                    machine,
                    &format!("{run} localhost/database:17 python3 - {flags} <<'END'\n{SET_FLAGS}\nEND"),
                )
                .map(drop)
            };
            set_flags(16)?;
            until("the copy is replaced", || {
                ensure!(copies(site)?.iter().all(|(holder, _)| holder != machine), "{machine} has a copy");
                Ok(())
            })?;
            during(Ok(()), &|| set_flags(0))
        }
        Fault::FullStateDisk => {
            let fill = "cd /var/lib; set -- $(stat -f -c '%f %S' .); fallocate -l $(($1 * $2)) filler; cat /dev/zero >>filler; true";
            during(site.as_root(machine, fill).map(drop), &|| {
                site.as_root(machine, "rm /var/lib/filler").map(drop)
            })
        }
        Fault::PowerCutDuringResynchronisation => {
            cluster.pull_the_plug(secondary)?;
            query_through(
                site,
                primary,
                "drop table if exists bulk; create table bulk as select repeat('x', 1000) from generate_series(1, 10000)",
            )?;
            std::thread::scope(|scope| {
                let start = scope.spawn(|| site.power_on(secondary));
                let states = wait_for_copies(site, |states| states[1].starts_with("syncing"));
                start.join().expect("a start does not panic").and(states)
            })?;
            cluster.pull_the_plug(machine)?;
            during(power_on(), &|| Ok(()))
        }
    }
}

/// Creates the service, with further flags, on a replicated volume of this size.
pub(super) fn deploy(site: &Machines, size: &str, flags: &str) -> Result<()> {
    stack::import_everywhere(site)?;
    stack::create_tls_secret(site)?;
    let flags = format!(
        "{flags} -p {PROXY_PORT}:5432 -p {DIRECT_PORT}:5432 \
         --mount src=data,dst=/var/lib/postgresql,volume-label=rmachine.copies=2,volume-label=rmachine.size={size}"
    );
    create_server(site, "db_postgres", &flags)?;
    query(site, "create table if not exists rows (id text primary key)").map(drop)
}

/// Creates a service with a plain PostgreSQL. `flags` must mount its directory.
pub(super) fn create_server(site: &Machines, name: &str, flags: &str) -> Result<()> {
    let create = format!(
        "docker service create -d --no-resolve-image --name {name} --hostname db --user postgres --secret db-tls \
         --stop-signal INT --restart-delay 0s {flags} localhost/database:17 sh -ec '{SERVER}'"
    );
    site.sh(NODES[0], &create).map(drop)
}

/// Waits until both copies are current, and returns their machines, the primary first.
pub(super) fn mirrored(site: &Machines) -> Result<[String; 2]> {
    wait_for_copies(site, |states| states == ["current"; 2])
}

/// Returns the machine and the state of each copy, the primary first.
fn copies(site: &Machines) -> Result<[(String, String); 2]> {
    let listing: Value = serde_json::from_str(&site.cluster.here.rmachine(&["volume", "ls", "--json"])?)?;
    let mut volumes = listing.as_array().into_iter().flatten();
    let volume = volumes.find(|volume| volume["Name"] == "data").unwrap_or(&Value::Null);
    let text = |copy: usize, key| volume["Copies"][copy][key].as_str().unwrap_or_default().to_owned();
    Ok([0, 1].map(|copy| (text(copy, "Machine"), text(copy, "State"))))
}

/// Waits until the copies have the states that `is_reached` accepts, and returns their machines.
fn wait_for_copies(site: &Machines, is_reached: impl Fn([&str; 2]) -> bool) -> Result<[String; 2]> {
    let mut seen = <[(String, String); 2]>::default();
    system_tests::eventually("the copies reach their states", crate::software::TIMEOUT, || {
        seen = copies(site)?;
        ensure!(is_reached([&seen[0].1, &seen[1].1]), "{seen:?}");
        Ok(())
    })?;
    Ok(seen.map(|(machine, _)| machine))
}
