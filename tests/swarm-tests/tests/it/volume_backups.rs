//! Backups of volumes go to SeaweedFS, and come back through the cluster or with only age and restic.

use serde_json::{Value, json};
use swarm_tests::{Desk, Lab, Node, eventually, machines};

const CREATE: &str = "docker service create -d --no-resolve-image --restart-delay 100ms --stop-signal KILL";
/// An image name with a registry on localhost, so that the pull before each task never leaves the node.
const IMAGE: &str = "localhost:1/busybox";
/// The flags that give a container this computer's programs.
const PROGRAMS: &str = "$(for it in /usr /lib*; do echo --mount type=bind,ro,src=$it,dst=$it; done)";
/// Starts PostgreSQL with its log in a second volume. Frequent checkpoints recycle that log, so that copies of the two
/// volumes from different instants do not fit together.
const POSTGRES: &str = "mkdir -p /data/pg /wal/pg; chown nobody /data/pg /wal/pg; chmod 1777 /tmp
[ -e /data/pg/PG_VERSION ] || su -s /bin/sh nobody -c \"$BIN/initdb -N -k -A trust -D /data/pg -X /wal/pg --wal-segsize 1\"
echo 'host all all all trust' >/data/pg/pg_hba.conf
exec start-stop-daemon -S -c nobody -x $BIN/postgres -- -D /data/pg -h '*' -k /tmp -c max_wal_size=2 -c min_wal_size=2";
/// Prints whether pgbench's tables agree with each other, and the number of its transactions.
const BALANCES: &str =
    "SELECT sum(delta) = (SELECT sum(abalance) FROM pgbench_accounts), count(*) FROM pgbench_history";
/// Keeps changing a file, so that some change is always left for the pause.
const REWRITE: &str =
    "while :; do dd if=/dev/urandom of=/d/busy bs=64k count=64 conv=notrunc 2>/dev/null; done";
const IS_PAUSED: &str = "docker ps -q -f status=paused | wc -l";

pub(crate) fn cluster<const N: usize>(lab: &Lab) -> [Node; N] {
    let nodes = machines::cluster(lab);
    for node in &nodes {
        node.must(&format!("docker tag busybox {IMAGE}"));
    }
    nodes
}

/// Calls fleet's API, and returns the response or the message of its error.
pub(crate) fn call(manager: &Node, method: &str, path: &str, body: Value) -> Result<Value, String> {
    let body = if body.is_null() { String::new() } else { format!("-d '{body}'") };
    let line =
        format!("curl -sS --unix-socket /run/fleet.sock -X {method} {body} http://fleet/fleet/v1/{path}");
    let output = manager.shell(&line);
    let answer: Value = serde_json::from_slice(&output.stdout).map_err(|_| format!("{output:?}"))?;
    answer["error"]["message"].as_str().map(str::to_owned).map_or(Ok(answer), Err)
}

fn get(manager: &Node, path: &str) -> Vec<Value> {
    serde_json::from_value(call(manager, "GET", path, Value::Null).unwrap()).unwrap()
}

pub(crate) fn configure(manager: &Node, settings: Value) {
    call(manager, "PUT", "backups/settings", settings).unwrap();
}

pub(crate) fn id_of(manager: &Node, name: &str) -> String {
    let volume = manager.wait_for_volume(name, |volume| volume["origin"] == "marked");
    volume["id"].as_str().unwrap().to_owned()
}

fn instant(time: &Value) -> swarm_api::Timestamp {
    serde_json::from_value(time.clone()).unwrap_or_default()
}

fn request_backup(manager: &Node, name: &str) -> Result<Value, String> {
    call(manager, "POST", &format!("volumes/{}/backup", id_of(manager, name)), Value::Null)
}

/// Waits for the backup that `request_backup` has started, and returns it or its error.
fn outcome(manager: &Node, name: &str, request: &Value) -> Result<Value, String> {
    let is_done = |volume: &Value| instant(&volume["last_backup"]["time"]) >= instant(&request["time"]);
    let volume = manager.wait_for_volume(name, |volume| is_done(volume) || volume["backup_error"] != "");
    if is_done(&volume) { Ok(volume["last_backup"].clone()) } else { Err(volume["backup_error"].to_string()) }
}

pub(crate) fn back_up(manager: &Node, name: &str) -> Result<Value, String> {
    outcome(manager, name, &request_backup(manager, name)?)
}

/// Restores a backup of the volume `id` into the volume `name`.
fn restore(manager: &Node, id: &str, name: &str, request: Value) -> Result<(), String> {
    call(manager, "POST", &format!("volumes/{id}/restore"), request)?;
    manager.end_of_move(name)
}

#[track_caller]
fn assert_fails<T: std::fmt::Debug>(outcome: Result<T, String>, expected: &str) {
    let message = outcome.unwrap_err();
    assert!(message.contains(expected), "{message}");
}

/// Returns the directory of PostgreSQL's programs.
fn postgresql() -> Option<String> {
    let versions = std::fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let bin = versions.map(|it| it.path().join("bin")).find(|it| it.join("pgbench").exists());
    if bin.is_none() {
        must_run::skip("PostgreSQL is not installed");
    }
    Some(bin?.display().to_string())
}

#[test]
fn twenty_backups_of_postgresql_under_load_recover() {
    let Some(bin) = postgresql() else { return };
    let Some(lab) = Lab::new() else { return };
    let [manager, worker] = cluster(&lab);
    let desk = Desk::start(&lab);
    configure(&manager, desk.settings(0, 20));
    for node in [&manager, &desk.node] {
        std::fs::write(node.dir().join("postgres"), POSTGRES).unwrap();
    }
    manager.must(&format!(
        "docker config create postgres postgres && {CREATE} --name db --constraint node.role==worker {PROGRAMS} \
         --mount src=data,dst=/data --mount src=wal,dst=/wal -e BIN={bin} -p 5432:5432 --config postgres \
         {IMAGE} sh /postgres"
    ));
    let server = format!("-h {} -U nobody postgres", worker.address);
    let query = |sql: &str| format!("PGCONNECT_TIMEOUT=3 {bin}/psql -qAt -c '{sql}' {server}");
    desk.node.wait_for(&query("CREATE EXTENSION IF NOT EXISTS amcheck"), "");
    desk.node.must(&format!(
        "{bin}/pgbench -iq {server} && setsid -f {bin}/pgbench -c 2 -R 200 -T 900 {server} >load 2>&1"
    ));
    let transactions =
        || desk.node.must(&query("SELECT count(*) FROM pgbench_history")).parse::<u64>().unwrap();
    eventually("pgbench writes", || transactions() > 0);

    let mut backups = Vec::new();
    for _ in 0..20 {
        let acknowledged = transactions();
        let data = back_up(&manager, "data").unwrap();
        let wal = manager.wait_for_volume("wal", |wal| wal["last_backup"]["time"] == data["time"]);
        backups.push((acknowledged, [data, wal["last_backup"].clone()]));
    }
    assert!(backups.is_sorted_by(|earlier, later| earlier.0 < later.0), "pgbench has stopped");
    assert_eq!(manager.must("docker service ps db -q | wc -l"), "1");
    desk.node.kill("pgbench");

    let ids = ["data", "wal"].map(|name| id_of(&manager, name));
    for (acknowledged, pair) in &backups {
        for ((id, backup), name) in ids.iter().zip(pair).zip(["data", "wal"]) {
            desk.restic(id, &format!("restore {} --target {name}", backup["snapshot"]));
        }
        desk.node.must(&format!(
            "docker run -d --name db --net host {PROGRAMS} -v $PWD/data/_data:/data -v $PWD/wal/_data:/wal \
             -v $PWD/postgres:/postgres -e BIN={bin} busybox sh /postgres"
        ));
        let local = "-h 127.0.0.1 -U nobody postgres";
        desk.node.wait_for(&format!("{bin}/psql -qAt -c 'SELECT 1' {local}"), "1");
        let balances = desk.node.must(&format!("{bin}/psql -qAt -c '{BALANCES}' {local}"));
        assert!(balances.strip_prefix("t|").unwrap().parse::<u64>().unwrap() >= *acknowledged);
        desk.node
            .must(&format!("{bin}/pg_amcheck --heapallindexed {local} && docker rm -f db && rm -r data wal"));
    }
    for id in &ids {
        desk.restic(id, "check --read-data");
    }

    // The worker is lost, and the manager gets its volumes from the bucket.
    let worker_id = worker.must("cat etc/machine-id");
    worker.power_off();
    manager.must("docker service update -d --no-resolve-image --constraint-rm node.role==worker db");
    let machine = format!("http://fleet/fleet/v1/machines/{worker_id}");
    manager.must(&format!("curl -fsS --unix-socket /run/fleet.sock -X DELETE {machine}?force=true"));
    let (acknowledged, newest) = backups.last().unwrap();
    for ((id, backup), name) in ids.iter().zip(newest).zip(["data", "wal"]) {
        manager.wait_for_volume(name, |volume| volume["condition"] == "machine_removed");
        restore(&manager, id, name, json!({"backup": backup})).unwrap();
    }
    let survived = format!("SELECT count(*) >= {acknowledged} FROM pgbench_history");
    desk.node
        .wait_for(&query(&survived).replace(&worker.address.to_string(), &manager.address.to_string()), "t");
    let continued = back_up(&manager, "data").unwrap();
    eventually("the oldest backup expires", || {
        let listed = get(&manager, &format!("volumes/{}/backups", ids[0]));
        listed.len() == 20 && listed[0] == backups[1].1[0] && listed[19] == continued
    });
}

#[test]
fn a_dump_of_postgresql_is_loaded_before_the_service_starts() {
    const INIT: &str = "$BIN/initdb -N -A trust -U postgres -D /data/pg >&2";
    const AS_OWNER: &str = "su -s /bin/sh nobody -c";
    let Some(bin) = postgresql() else { return };
    let Some(lab) = Lab::new() else { return };
    let [manager, worker] = cluster(&lab);
    let desk = Desk::start(&lab);
    configure(&manager, desk.settings(0, 5));
    let prepare = "chown nobody /data; chmod 1777 /tmp";
    let server = format!(
        "{prepare}; [ -e /data/pg ] || {AS_OWNER} \"{INIT}\"; \
         exec start-stop-daemon -S -c nobody -x $BIN/postgres -- -D /data/pg -k /tmp"
    );
    let dump = "$BIN/pg_dump -h /tmp -U postgres";
    let load = format!(
        "{prepare}; {AS_OWNER} \"{INIT} && $BIN/pg_ctl -D /data/pg -o -k/tmp start && \
         $BIN/psql -h /tmp -U postgres -v ON_ERROR_STOP=1 && $BIN/pg_ctl -D /data/pg stop\""
    );
    let label = |name: &str, value: &str| {
        manager.must(&format!(
            "docker service update -d --no-resolve-image --label-add 'rmachine.backup.{name}={value}' db"
        ));
    };
    let query = |sql: &str| {
        format!("docker exec $(docker ps -q -f name=db) {bin}/psql -h /tmp -U postgres -qAt -c '{sql}'")
    };
    let count = query("SELECT count(*) FROM rows");
    manager.must(&format!(
        "{CREATE} --name db --constraint node.role==worker {PROGRAMS} --mount src=data,dst=/data \
         --mount src=uploads,dst=/uploads -e BIN={bin} {IMAGE} sh -c '{server}'"
    ));
    let id = id_of(&manager, "data");
    worker.wait_for(&query("CREATE TABLE rows AS SELECT md5(i::text) FROM generate_series(1, 200000) i"), "");

    label("dump", dump);
    assert_fails(back_up(&manager, "data"), "needs a command in the label rmachine.backup.restore");
    label("restore", "echo no such program >&2; exit 3");
    assert_fails(back_up(&manager, "data"), "rmachine.backup.path must have the mount point");
    label("path", "/data");
    let good = back_up(&manager, "data").unwrap();
    assert!(!worker.log().contains("containers were paused"));
    assert!(desk.restic(&id, "dump --no-lock latest /_dump/dump | tail").contains("dump complete"));
    assert_eq!(back_up(&manager, "uploads").unwrap()["bytes"], 0);

    label("timeout", "3s");
    for (command, error) in [
        (format!("{dump} absent | gzip").as_str(), "does not exist"),
        ("true", "it wrote nothing"),
        ("echo half; sleep 7777 | cat", "it has not ended within 3s"),
    ] {
        label("dump", command);
        assert_fails(back_up(&manager, "data"), error);
    }
    worker.wait_for("grep -l '777[7]' /proc/[0-9]*/cmdline 2>/dev/null | wc -l", "0");
    assert!(!worker.must("docker logs $(docker ps -q -f name=db) 2>&1").contains("terminated by signal"));
    assert_eq!(get(&manager, &format!("volumes/{id}/backups")), std::slice::from_ref(&good));
    label("timeout", "1m");
    label("dump", dump);

    // A restore command that fails, or that leaves the volume empty, changes nothing. It can be corrected afterwards.
    worker.must(&query("TRUNCATE rows"));
    let restore_good = || restore(&manager, &id, "data", json!({"backup": good}));
    assert_fails(restore_good(), "it exited with status 3: no such program");
    label("restore", "cat >/dev/null");
    assert_fails(restore_good(), "it wrote nothing to /data");
    assert_eq!(worker.must(&count), "0");
    label("restore", &format!("sleep 2; {load}"));
    call(&manager, "POST", &format!("volumes/{id}/restore"), json!({"backup": good})).unwrap();
    worker.wait_for("docker ps -q -f name=rmachine-restore | wc -l", "1");
    worker.kill("fleetd");
    manager.end_of_move("data").unwrap();
    worker.wait_for(&count, "200000");
    assert_eq!(worker.must("docker ps -aq -f name=rmachine-restore; find root -name recipe.json"), "");

    // The worker is lost. The first answer of the service on the other machine has all rows.
    let [newest, uploads] = ["data", "uploads"].map(|name| back_up(&manager, name).unwrap());
    let machine = format!("machines/{}?force=true", worker.must("cat etc/machine-id"));
    worker.power_off();
    manager.must("docker service update -d --no-resolve-image --constraint-rm node.role==worker db");
    manager
        .must(&format!("curl -fsS --unix-socket /run/fleet.sock -X DELETE http://fleet/fleet/v1/{machine}"));
    for (name, backup) in [("uploads", uploads), ("data", newest)] {
        manager.wait_for_volume(name, |volume| volume["condition"] == "machine_removed");
        restore(&manager, &id_of(&manager, name), name, json!({"backup": backup})).unwrap();
    }
    manager.wait_for(&query("SELECT 1"), "1");
    assert_eq!(manager.must(&count), "200000");
    desk.restic(&id, "check --no-lock --read-data");
}

#[test]
fn failures_leave_the_data_alone_and_no_container_paused() {
    let Some(lab) = Lab::new() else { return };
    let [manager, worker] = cluster(&lab);
    let desk = Desk::start(&lab);
    manager.must(&format!(
        "{CREATE} --name app --constraint node.role==worker --mount src=files,dst=/d {IMAGE} sleep 9999"
    ));
    let id = id_of(&manager, "files");
    let in_volume = |line: &str| worker.must(&format!("cd root/volumes/files/_data && {line}"));
    in_volume("echo first >note && head -c 3000000 /dev/urandom >noise");

    // Settings from 0.5.0 upload no volume. With the new setting, the schedule begins.
    let mut settings = desk.settings(3600, 2);
    settings["upload"].as_object_mut().unwrap().remove("volumes");
    configure(&manager, settings);
    assert_fails(request_backup(&manager, "files"), "does not upload its volumes");
    assert!(!desk.listing().contains("volumes/"));
    configure(&manager, desk.settings(3600, 2));
    let first =
        manager.wait_for_volume("files", |volume| !volume["last_backup"].is_null())["last_backup"].clone();
    assert_eq!(first["bytes"], 3_000_006);

    // Once a backup has seen the files with timestamps that can be trusted, the next needs no pause.
    let pauses = || worker.log().matches("containers were paused").count();
    in_volume("sleep 1.1");
    back_up(&manager, "files").unwrap();
    let earlier_pauses = pauses();
    back_up(&manager, "files").unwrap();
    assert!(earlier_pauses > 0 && pauses() == earlier_pauses);

    // On a filesystem in memory, each pass reads everything, so the pause is long enough to act in.
    in_volume("mount -t tmpfs memory $PWD && cd $PWD && head -c 500000000 /dev/zero >large");
    worker.must("docker run -d --name idle -v files:/d busybox sleep 9999 && docker pause idle");
    for signal in ["KILL", "TERM"] {
        let fleetd = worker.pids("fleetd").remove(0);
        let request = request_backup(&manager, "files").unwrap();
        worker.must(&format!("until [ $({IS_PAUSED}) = 2 ]; do :; done; kill -{signal} {fleetd}"));
        outcome(&manager, "files", &request).unwrap();
        worker.wait_for("docker ps -f status=paused --format '{{.Names}}'", "idle");
    }
    worker.must("docker run -d --name hasty -v files:/d -l rmachine.backup.max-pause=1ms busybox sleep 9999");
    assert_fails(back_up(&manager, "files"), "within a pause of 1ms");
    worker.must("docker rm -f idle hasty && umount -l root/volumes/files/_data");
    assert_eq!(worker.must(IS_PAUSED), "0");

    let good = back_up(&manager, "files").unwrap();
    let backups = format!("volumes/{id}/backups");
    eventually("two backups are kept", || get(&manager, &backups).len() == 2);
    in_volume("echo second >note");
    let restore_good = || restore(&manager, &id, "files", json!({"backup": good}));
    assert_fails(restore(&manager, &id, "files", json!({"backup": first})), "does not exist any more");

    let staging = worker.must("dirname $(find root -type d -name backups)");
    worker.must(&format!("mount -t tmpfs -o size=64k small {staging}"));
    worker.must(&format!("docker run -d --name busy -v files:/d busybox sh -c '{REWRITE}'"));
    worker.wait_for("ls root/volumes/files/_data/busy | wc -l", "1");
    assert_fails(back_up(&manager, "files"), "the disk is too full");
    assert_eq!(worker.must(IS_PAUSED), "0");
    worker.must("docker rm -f busy");
    assert_eq!(get(&manager, &backups).last(), Some(&good));
    assert_fails(restore_good(), "the disk has no room");
    assert_eq!(in_volume("cat note"), "second");
    worker.must(&format!("umount -l {staging}"));

    // With `-j REJECT`, the server looks as if it were stopped.
    let rule = "INPUT -p tcp --dport 8333 -j REJECT --reject-with tcp-reset";
    desk.node.must(&format!("iptables -I {rule}"));
    assert_fails(back_up(&manager, "files"), "the backup to s3://backups/demo failed");
    assert_fails(call(&manager, "GET", &backups, Value::Null), "s3://backups/demo");
    call(&manager, "POST", &format!("volumes/{id}/restore"), json!({"backup": good})).unwrap();
    manager.wait_for_volume("files", |it| it["progress"]["error"].as_str().is_some_and(|it| !it.is_empty()));
    assert_eq!(in_volume("cat note"), "second");
    desk.node.must(&format!("iptables -D {rule}"));
    manager.end_of_move("files").unwrap();
    assert_eq!(in_volume("cat note"), "first");

    let newest = back_up(&manager, "files").unwrap();
    eventually("the prune has begun", || get(&manager, &backups).len() == 2);
    eventually("the prune has ended", || desk.restic(&id, "list locks --no-lock").is_empty());
    desk.restic(&id, "check --read-data");
    in_volume("echo third >note");
    for pack in desk.restic(&id, "list packs").lines() {
        let path = format!("/demo/volumes/{id}/data/{}/{pack}", &pack[..2]);
        desk.node.must(&format!(
            "{} | tr a-m n-z >pack && {}",
            desk.s3("", &path),
            desk.s3("-T pack", &path)
        ));
    }
    assert_fails(restore(&manager, &id, "files", json!({"backup": newest})), "the backup is damaged");
    assert_eq!(in_volume("cat note"), "third");
    let checked = format!("volumes/{id}/checked-backup");
    assert_fails(call(&manager, "GET", &checked, Value::Null), "the backup is damaged");

    // A machine checks the backups of a volume that it takes over, and then uploads again what is damaged.
    manager.must("docker service update -d --no-resolve-image --constraint-rm node.role==worker app");
    manager.cancel_move("files");
    manager.begin_move("files", &manager);
    manager.wait_for_volume("files", |volume| volume["backup_damage"].is_string());
    let healed =
        manager.wait_for_volume("files", |volume| volume["last_backup"] != newest)["last_backup"].clone();
    assert_eq!(call(&manager, "GET", &checked, Value::Null).unwrap(), healed);
    desk.restic(
        &id,
        &format!("restore --no-lock {} --target healed && grep third healed/_data/note", healed["snapshot"]),
    );
    back_up(&manager, "files").unwrap();
    manager.wait_for_volume("files", |volume| volume["backup_damage"].is_null());
}

#[test]
fn a_new_cluster_needs_only_the_bucket_and_the_key_and_can_leave_the_bucket_unchanged() {
    let Some(lab) = Lab::new() else { return };
    let [original] = cluster(&lab);
    let desk = Desk::start(&lab);
    configure(&original, desk.settings(0, 1));
    let service = format!("{CREATE} --name app --mount src=files,dst=/d {IMAGE} sleep 9999");
    let note = "root/volumes/files/_data/note";
    original.must(&service);
    let id = id_of(&original, "files");
    original.must(&format!("echo precious >{note}"));
    let backup = back_up(&original, "files").unwrap();
    assert_eq!(get(&original, "volume-backups")[0]["is_locked"], false);
    original.power_off();
    let before = desk.listing();

    let [new] = cluster(&lab);
    configure(&new, json!({"source": desk.bucket()}));
    let [saved] = &get(&new, "volume-backups")[..] else { panic!("the bucket has not one volume") };
    assert_eq!(
        (&saved["name"], &saved["last_backup"], &saved["is_locked"]),
        (&json!("files"), &backup, &json!(true))
    );
    let request = json!({"backup": backup, "saved": saved});
    let password = format!("volumes/{id}/backup-password");
    assert_fails(call(&new, "GET", &format!("volumes/{id}/backups"), Value::Null), "lacks their password");
    assert_fails(call(&new, "PUT", &password, json!({"password": "wrong"})), "does not open");
    call(&new, "PUT", &password, json!({"password": desk.password(&id)})).unwrap();
    assert_eq!(get(&new, "volume-backups")[0]["is_locked"], false);
    restore(&new, &id, "files", request).unwrap();
    new.must(&service);
    new.wait_for("docker exec $(docker ps -q) cat /d/note", "precious");
    assert_fails(request_backup(&new, "files"), "only reads its bucket");
    assert_eq!(desk.listing(), before);

    // The new cluster continues the repository, and never deletes the original's backups.
    configure(&new, desk.settings(0, 1));
    back_up(&new, "files").unwrap();
    let newest = back_up(&new, "files").unwrap();
    let expected = [backup, newest];
    eventually("one backup of each cluster stays", || {
        get(&new, &format!("volumes/{id}/backups")) == expected
    });
}

#[test]
fn a_pause_fails_no_health_check() {
    let Some(lab) = Lab::new() else { return };
    let node = lab.node();
    node.must(
        "docker run -d --name probed --health-cmd 'touch /probing; sleep 1' --health-interval 1ms --health-timeout 3s \
         --health-retries 1 busybox sleep 9999",
    );
    node.wait_for("docker exec probed ls /probing", "/probing");
    node.must("docker pause probed && sleep 4 && docker unpause probed");
    node.wait_for("docker inspect -f '{{.State.Health.Status}}' probed", "healthy");
    let codes = node.must("docker inspect -f '{{range .State.Health.Log}}{{.ExitCode}} {{end}}' probed");
    assert!(codes.split(' ').all(|code| code == "0"), "{codes}");
}
