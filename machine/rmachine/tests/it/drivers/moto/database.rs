//! Takes a real PostgreSQL through the ordinary actions and the losses that could empty or split its volume, while a
//! client writes numbered rows. The hosts are those of `hetzner.py`, and SeaweedFS provides the bucket.

use std::path::Path;

use super::IMPORT_BUSYBOX;
use super::deploy::IMPORT_RUNTIME;
use super::real_account::Account;
use super::rig::Cloud;
use super::volumes::{APPLY, BACKUPS, RESTORE, machine_of, server};

const MACHINES: &str = "name: prod
machines:
  - { <<: *server, names: [a] }
  - { <<: *server, names: [b], role: worker, labels: { disk: big } }
  - { <<: *server, names: [c], role: worker, labels: { disk: big } }
stacks: { shop: { files: compose.yaml } }
";
/// The image `runtime` declares `VOLUME /data`, which is all that `chat` has.
const COMPOSE: &str = r#"x-postgres: &postgres
  image: runtime
  user: nobody
  command: [sh, /start]
  configs: [start]
  stop_signal: SIGINT
  restart: always
x-box: &box { image: box, command: [busybox, sleep, 1d], stop_grace_period: 0s, restart: always }
services:
  db:
    <<: *postgres
    volumes: [pgdata:/data]
    ports: ["5432:5432"]
    deploy: { placement: { constraints: [node.labels.disk==big] } }
  chat: { <<: *postgres, environment: { ROUND: one }, deploy: { placement: { constraints: [node.hostname==a] } } }
  web: { <<: *box, volumes: [uploads:/uploads], deploy: { replicas: 3 } }
  worker: { <<: *box, volumes: [uploads:/uploads] }
configs:
  start:
    content: |
      [ -e /data/pg/PG_VERSION ] || initdb -N -A trust --wal-segsize 1 -D /data/pg
      echo "host all all all trust" > /data/pg/pg_hba.conf
      exec postgres -D /data/pg -h "*" -k /tmp -c jit=off
volumes: { pgdata: {}, uploads: {} }
"#;
/// Runs the statement that follows it, through the routing mesh.
const PSQL: &str = "PGCONNECT_TIMEOUT=2 timeout 10 psql -qAt -h $(cat address) -U nobody postgres -c";

#[test]
#[ignore = "needs root and PostgreSQL: `cargo xtask test --long` provides for it"]
fn postgresql_keeps_its_rows_through_ordinary_days_and_losses() {
    if !Path::new("/usr/lib/postgresql").exists() {
        return must_run::skip("PostgreSQL is not installed");
    }
    let Some(cloud) = Cloud::start_with("hetzner.py") else { return };
    cloud.start_s3();
    the_client_begins_to_write(&cloud);
    a_minute_without_the_network_splits_nothing(&cloud);
    services_share_one_volume(&cloud);
    an_update_keeps_the_volume_of_the_image(&cloud);
    changes_that_would_hide_or_share_the_data_are_refused(&cloud);
    a_prune_spares_the_volume(&cloud);
    status_tells_whether_the_rows_are_backed_up(&cloud);
    a_removed_server_hands_the_rows_over(&cloud);
    a_lost_server_takes_two_commands(&cloud);
    everything_is_lost(&cloud);
}

/// The part of the story that needs neither root on the hosts nor a particular system there.
pub(super) fn with_commands_alone(cloud: &Cloud) {
    the_client_begins_to_write(cloud);
    services_share_one_volume(cloud);
    status_tells_whether_the_rows_are_backed_up(cloud);
    a_removed_server_hands_the_rows_over(cloud);
    a_lost_server_takes_two_commands(cloud);
    everything_is_lost(cloud);
}

/// Points the client at `a`. The database has no password, so an account's firewall admits only this workstation.
fn connect(cloud: &Cloud) {
    cloud.ok("rmachine ip a > address");
    if cloud.account.is_some() {
        cloud.ok("own=$(rmachine ssh a 'echo ${SSH_CONNECTION%% *}'); test -n \"$own\"
             rmachine cluster port add prod 5432 --from $own");
    }
}

fn the_client_begins_to_write(cloud: &Cloud) {
    cloud.add_compose();
    cloud.ok(&format!(
        "printf %s '{}\n{MACHINES}' > cluster.yaml; printf %s '{COMPOSE}' > compose.yaml
         echo operator > key-id; echo bucket-secret > key-secret; {APPLY} --machines-only",
        cloud.account.as_ref().map_or_else(|| server(cloud), Account::server)
    ));
    cloud.ok(&IMPORT_RUNTIME.replace("docker import", "docker import -c 'VOLUME /data'"));
    cloud.ok(&format!(
        "eval \"$(rmachine env --shell sh a)\"; {IMPORT_BUSYBOX}; rmachine image push --cluster prod box"
    ));
    connect(cloud);
    cloud.ok(APPLY);
    cloud.eventually(&format!("{PSQL} 'CREATE TABLE IF NOT EXISTS orders (id int PRIMARY KEY)'"));
    cloud.ok(&format!(
        "touch acknowledged writing; for id in $(seq 20000); do
             test -e writing || break
             if {PSQL} \"INSERT INTO orders VALUES ($id)\"; then echo $id >> acknowledged; fi; sleep 0.1
         done > /dev/null 2>&1 &"
    ));
    no_row_is_lost(cloud);
}

/// Waits until the client writes again, and checks that the cluster's only `shop_pgdata` has all acknowledged rows.
#[track_caller]
fn no_row_is_lost(cloud: &Cloud) {
    let count = cloud.ok("wc -l < acknowledged");
    cloud.eventually(&format!("test $(wc -l < acknowledged) -gt $(({count} + 3))"));
    let missing = cloud.ok(&format!(
        "sort acknowledged > expected; {PSQL} 'SELECT id FROM orders' > rows; sort rows | comm -23 expected -"
    ));
    assert_eq!(missing, "");
    cloud.eventually(
        "test $(for name in $(rmachine ls -q); do rmachine ssh $name docker volume ls -q; done | grep -c _pgdata) = 1",
    );
}

fn holder(cloud: &Cloud) -> String {
    machine_of(cloud, "rmachine", "shop_pgdata")
}

fn a_minute_without_the_network_splits_nothing(cloud: &Cloud) {
    let holder = holder(cloud);
    let rules =
        "add table ip cut; add chain ip cut input { type filter hook input priority -500; policy drop; }
                 add rule ip cut input iif lo accept";
    cloud.ok(&format!(
        "echo 'sleep 1; nft \"{rules}\"; sleep 90; nft delete table ip cut' |
         rmachine ssh {holder} 'cat > /tmp/cut; sudo setsid -f sh -e /tmp/cut > /dev/null 2>&1'"
    ));
    cloud.eventually(&format!(
        "rmachine ssh a docker service ps --no-trunc shop_db | grep 'waits for {holder}'"
    ));
    no_row_is_lost(cloud);
    assert_eq!(self::holder(cloud), holder);
}

fn services_share_one_volume(cloud: &Cloud) {
    let machine = machine_of(cloud, "rmachine", "shop_uploads");
    let on_holder = |script: &str| format!("rmachine ssh {machine} '{script}'");
    cloud.eventually(&on_holder("test $(docker ps -q -f name=shop_w | wc -l) = 4"));
    cloud.ok(&on_holder("docker exec $(docker ps -ql -f name=shop_web) busybox touch /uploads/a.pdf"));
    assert_eq!(
        cloud.ok(&on_holder("docker exec $(docker ps -q -f name=shop_worker) busybox ls /uploads")),
        "a.pdf"
    );
}

fn an_update_keeps_the_volume_of_the_image(cloud: &Cloud) {
    let in_chat = |statement: &str| {
        format!(
            "rmachine ssh a 'docker exec $(docker ps -qf name=shop_chat) psql -h 127.0.0.1 postgres -c \"{statement}\"'"
        )
    };
    cloud.eventually(&in_chat("CREATE TABLE messages ()"));
    cloud.prints(&format!("sed -i s/one/two/ compose.yaml; {APPLY}"), "Updating service shop_chat");
    cloud.eventually(&in_chat("TABLE messages"));
}

fn changes_that_would_hide_or_share_the_data_are_refused(cloud: &Cloud) {
    cloud.ok("sed s/shop:/store:/ cluster.yaml > renamed.yaml; sed s/compose.yaml/edited.yaml/ cluster.yaml > other.yaml");
    cloud.prints(&format!("! {APPLY} --prune renamed.yaml"), "`--start-empty store_pgdata`");
    for (edit, refusal) in [
        ("s/pgdata: {}/pgdata: { external: true }/", "the external volume pgdata is on no machine"),
        (
            "s/==big] }/&, update_config: { order: start-first }/",
            "two tasks would write to the volume shop_pgdata",
        ),
        (
            "s|pgdata: {}|pgdata: { driver_opts: { type: none, o: bind, device: /tmp } }|",
            "holds data on this machine",
        ),
        (
            "s|ROUND: two }|&, volumes: [chat:/data]|; s/uploads: {}/&, chat: {}/",
            "stays in an anonymous volume",
        ),
    ] {
        cloud.prints(&format!("sed '{edit}' compose.yaml > edited.yaml; ! {APPLY} other.yaml"), refusal);
    }
    no_row_is_lost(cloud);

    cloud.ok("rmachine ssh a docker service rm shop_db; sed s/pgdata/rows/ compose.yaml > edited.yaml");
    cloud.prints(&format!("! {APPLY} other.yaml"), "the data stays in shop_pgdata");
    cloud.ok(APPLY);
    no_row_is_lost(cloud);
}

fn a_prune_spares_the_volume(cloud: &Cloud) {
    let prune = "docker system prune -f; docker volume prune -f --filter all=1";
    cloud.ok("rmachine ssh a docker service scale shop_db=0");
    cloud.eventually(&format!("rmachine ssh {} 'test -z \"$(docker ps -qf name=shop_db)\"'", holder(cloud)));
    cloud.ok(&format!(
        "rmachine ssh {} '{prune}'; rmachine ssh a docker service scale shop_db=1",
        holder(cloud)
    ));
    no_row_is_lost(cloud);
}

fn status_tells_whether_the_rows_are_backed_up(cloud: &Cloud) {
    cloud.prints("rmachine status --cluster prod", "volumes are not backed up");
    let backups = cloud.account.as_ref().map_or_else(|| BACKUPS.to_owned(), Account::backups);
    cloud.ok(&format!(
        "cat >> cluster.yaml <<END\n{backups}\nEND\n{APPLY}; rmachine cluster backups now prod"
    ));
    cloud.eventually("rmachine status --cluster prod > status; grep '^shop_pgdata .* ago' status");
}

fn a_removed_server_hands_the_rows_over(cloud: &Cloud) {
    cloud.ok("rmachine volume move shop_pgdata b; sed '/\\[b\\]/d' cluster.yaml > smaller.yaml");
    cloud.prints(&format!("{APPLY} --prune smaller.yaml"), "shop_pgdata (used by shop_db) moves from b");
    no_row_is_lost(cloud);
    cloud.ok(APPLY);
    assert_eq!(holder(cloud), "c");
}

/// Backs the cluster up, and runs a script that loses the database. Only the rows before the backup must return.
fn lose(cloud: &Cloud, script: &str) {
    cloud.ok(&format!("cp acknowledged saved; rmachine cluster backups now prod; {script}"));
    cloud.eventually(&format!("! {PSQL} 'SELECT 1'"));
    cloud.ok("cp saved acknowledged");
}

fn a_lost_server_takes_two_commands(cloud: &Cloud) {
    lose(cloud, "rmachine kill c");
    cloud.eventually("rmachine volume ls | grep 'shop_pgdata .*unreachable'");
    cloud.prints("rmachine rm -y c", "Restored shop_pgdata on b");
    cloud.ok(APPLY);
    no_row_is_lost(cloud);
}

fn everything_is_lost(cloud: &Cloud) {
    // An uploaded image could not be told from another user's once the storage path is gone.
    let gc =
        cloud.account.as_ref().map_or_else(|| "true".to_owned(), |account| format!("{} -y", account.gc()));
    lose(cloud, &format!("rmachine cluster rm -f prod; {gc}; rm -r .rmachine"));
    cloud.prints(&format!("rmachine {RESTORE}"), "Cluster prod matches");
    connect(cloud);
    no_row_is_lost(cloud);
}
