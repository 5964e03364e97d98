//! Tests scheduled backups. SeaweedFS provides the bucket, and Debian's `age` decrypts the backups.

use super::rig::Cloud;

/// The address at which the hosts reach the workstation.
const ADDRESS: &str = "198.51.100.2";
const CREDENTIALS: &str = "AWS_ACCESS_KEY_ID=operator AWS_SECRET_ACCESS_KEY=bucket-secret";
/// SeaweedFS's own URL of the backups, which needs no signature.
const FILES: &str = "http://127.0.0.1:8888/buckets/backups/prod";
const DOCKER: &str = "eval docker $(rmachine config a)";
const IMPORT_BUSYBOX: &str = "tar -C /usr -c bin/busybox | docker import - localhost/box";
const NOW: &str = "rmachine cluster backups now prod";
const METRICS: &str = "for name in a b; do rmachine ssh $name sudo curl -s --unix-socket /run/fleet.sock http://fleet/metrics; done";
const WITH_WORKER: &str = "--managers 2 a b c";
const UNIT: &str = "[Service]\nExecStart=/bin/sleep 600\n";

impl Cloud {
    /// Starts the server that `s3.sh` describes, on the workstation.
    pub(super) fn start_s3(&self) {
        self.add_tool("weed", "weed");
        std::fs::write(self.path("s3.sh"), include_str!("s3.sh")).unwrap();
        self.configure(&format!("cd {}; sh -e s3.sh {ADDRESS} s3", self.path("").display()));
    }
}

#[test]
#[ignore = "needs root and moto: `cargo xtask test` provides for it"]
fn managers_keep_their_schedule_and_report_failures() {
    let Some(cloud) = Cloud::start() else { return };
    let set = prepare(&cloud, "a b");
    cloud.add_tool("age", "age");
    wrong_settings_are_refused(&cloud, &set);
    cloud.ok(&set);
    the_schedule_keeps_two_of_each(&cloud);
    failures_are_problems_until_they_end(&cloud);
    a_restart_hides_no_missing_backup(&cloud);
    a_demoted_manager_keeps_no_backup(&cloud);
}

#[test]
#[ignore = "needs root and moto: `cargo xtask test` provides for it"]
fn the_bucket_and_the_key_bring_back_a_lost_cluster() {
    let Some(cloud) = Cloud::start() else { return };
    let set = prepare(&cloud, WITH_WORKER);
    // Wait a second, because the time in a backup's name is in whole seconds.
    cloud.ok(&format!("{set}; {NOW}; sleep 1"));
    add_work(&cloud);
    the_work_is_there(&cloud);
    cloud.ok(NOW);

    let saved = uploaded(&cloud);
    cloud.ok("rmachine cluster rm -f prod; rm -r .rmachine");
    cloud.create_prod(WITH_WORKER);
    cloud.ok(&format!("rmachine ssh c '{IMPORT_BUSYBOX}'"));
    assert!(cloud.ok(&format!("{set} 2>&1")).contains("of another cluster"));
    fails(&cloud, NOW, "of another cluster");
    assert_eq!(uploaded(&cloud), saved, "the empty cluster has touched the lost one's backups");
    cloud.ok(&format!("{DOCKER} node update --label-add disk=ssd c"));
    cloud.ok("rmachine cluster backups keygen other.key");
    let restore = "rmachine cluster restore -f prod s3://backups/prod --key backup.key";
    fails(&cloud, &restore.replace("backup.key", "other.key"), "encrypted for another key");
    fails(&cloud, &restore.replace("/prod", "/prd"), "has no backups");
    let output = cloud.ok(&format!("{restore} 2>&1"));
    assert!(output.contains(&saved[1]) && output.matches("warning").count() == 1, "{output}");
    the_work_is_there(&cloud);
    cloud.eventually(NOW);
    cloud.ok(&format!("sleep 1; {NOW}; sleep 1; {NOW}"));
    let both = uploaded(&cloud);
    assert!(both.len() == 4 && both.starts_with(&saved), "each cluster keeps its own two: {both:?}");
    fails(&cloud, restore, &format!("{}\n  {}", both[3], saved[1]));
    cloud.eventually("test \"$(rmachine ssh a docker node ls --format {{.Hostname}} | xargs)\" = 'a b c'");
    cloud.prints(&format!("{DOCKER} node inspect c"), r#""disk": "ssd""#);
    assert_eq!(cloud.ok("rmachine ls -q"), "a\nb\nc");
    cloud.eventually("rmachine status --cluster prod");

    cloud.ok("rmachine kvctl del greeting");
    let own = cloud.ok("rmachine cluster backups ls prod | awk '$2 == \"b\" { print $1 }' | tail -1");
    cloud.ok(&format!("rmachine cluster restore -f prod {own} --from b"));
    the_work_is_there(&cloud);
    cloud.eventually(NOW);
    assert_eq!(uploaded(&cloud).len(), 4, "a restore has made the cluster another uploader");

    let url = saved[0].replace("s3://backups/prod", FILES);
    cloud.ok(&format!(
        "curl -sSfo first.age {url}; rmachine cluster restore -f prod first.age --key backup.key"
    ));
    assert_eq!(cloud.ok("rmachine kvctl get greeting"), "");
    cloud.ok("rmachine cluster backup prod - > piped.db; test ! -e ./-; kvctl snapshot status piped.db");

    cloud.eventually("rmachine status --cluster prod");
    let recipient = cloud.ok("rmachine cluster backups keygen new.key");
    cloud.ok(&format!("rmachine cluster rotate -f prod --timeout 300 --recipient {recipient}"));
    cloud.prints("rmachine cluster backups set prod", &recipient);
    cloud.eventually("rmachine status --cluster prod | grep 'access key predates the last rotation'");
    cloud.ok("! rmachine status --cluster prod | grep -e --recipient");
}

#[test]
#[ignore = "needs root and moto: `cargo xtask test` provides for it"]
fn a_piped_backup_is_complete_and_replaces_no_other_file() {
    let Some(cloud) = Cloud::start() else { return };
    cloud.create_prod("a");
    cloud.eventually(&format!("echo sesame | {DOCKER} secret create password -"));
    cloud.ok(
        "rmachine cluster backup prod - > prod.db; rmachine cluster backup prod again.db; echo mine > notes",
    );
    cloud.ok("rmachine cluster backup prod again.db");
    fails(&cloud, "rmachine cluster backup prod notes", "is not a backup");
    cloud.ok("grep mine notes; rmachine cluster backup prod notes --overwrite; kvctl snapshot status notes");

    cloud.ok("rmachine cluster rm -f prod; rm -r .rmachine");
    cloud.create_prod("a");
    fails(&cloud, "rmachine cluster backup prod prod.db", "a backup of another cluster");
    cloud.ok(&format!("rmachine cluster restore -f prod prod.db; rmachine ssh a '{IMPORT_BUSYBOX}'"));
    cloud.eventually(&format!(
        "{DOCKER} service create -d --no-resolve-image --secret password localhost/box busybox sleep 600"
    ));
    cloud
        .eventually("rmachine ssh a 'docker exec $(docker ps -q) busybox grep sesame /run/secrets/password'");
    cloud.ok("rmachine cluster backup prod prod.db");
    an_election_is_rolled_back_only_on_request(&cloud);
}

fn an_election_is_rolled_back_only_on_request(cloud: &Cloud) {
    cloud.ok("rmachine cluster cert issue prod db --prefix /db/ > /dev/null; rmachine kvctl put /db/sync old
         rmachine cluster backup prod prod.db; rmachine kvctl put /db/sync new
         rmachine kvctl put /db/leader b --lease $(rmachine kvctl lease grant 600 | cut -d ' ' -f 2)");
    let restore = "rmachine cluster restore -f prod prod.db";
    fails(cloud, restore, "holds a lock or an election below /db/");
    for (choice, value) in [("keep", "new"), ("restore", "old")] {
        cloud.ok(&format!("{restore} --application-keys {choice}"));
        assert_eq!(cloud.ok("rmachine kvctl get --prefix /db/ --print-value-only"), value);
    }

    cloud.ok("rmachine kvctl put /db/leader a --lease $(rmachine kvctl lease grant 600 | cut -d ' ' -f 2)
         rmachine cluster backup prod prod.db; rmachine ssh a sudo systemctl stop fleet kv
         rmachine ssh a sudo rm -r /var/lib/kv/member/wal /var/lib/kv/member/state");
    fails(cloud, restore, "lock or election below /db/");
    cloud.ok(&format!("{restore} --application-keys restore"));
}

#[test]
#[ignore = "needs root and moto: `cargo xtask test` provides for it"]
fn a_file_with_kubernetes_is_applied_and_then_restored() {
    let Some(cloud) = Cloud::start() else { return };
    super::kubernetes::add_tools(&cloud);
    cloud.start_s3();
    let recipient = cloud.ok("rmachine cluster backups keygen backup.key");
    let server = format!("driver: amazonec2, amazonec2-ami: {}, hostos: false", cloud.image());
    let file = format!(
        "name: prod
machines: [{{ names: [a], role: manager, {server} }}, {{ names: [b], role: worker, {server} }}]
kubernetes: {{ dir: ../kubernetes }}
backups:
  to: s3://backups/prod
  endpoint: http://{ADDRESS}:8333
  access-key-id: {{ env: AWS_ACCESS_KEY_ID }}
  secret-access-key: {{ env: AWS_SECRET_ACCESS_KEY }}
  recipient: {recipient}
"
    );
    std::fs::write(cloud.path("home/cluster.yaml"), file).unwrap();
    let apply = format!("{CREDENTIALS} rmachine apply --yes --timeout 240");
    let import = "tar -C ../root -c . | docker-on b import -c 'ENV PATH=/bin' - localhost/box:1";
    cloud.ok(&format!(
        "{apply}; {import}; kubectl create secret generic kept --from-literal=WORD=sesame; kubectl cordon a
         kubectl create deployment idle --image=localhost/box:1 --replicas=0 -- sleep 3000
         kubectl set env deployment/idle --from=secret/kept; kubectl scale deployment/idle --replicas=1
         kubectl rollout status --timeout=120s deployment/idle; {NOW}"
    ));
    let restore = format!(
        "{CREDENTIALS} rmachine cluster restore -f prod s3://backups/prod --key backup.key --endpoint http://{ADDRESS}:8333"
    );
    for commands in [
        format!("{apply}; {import}; {restore}; ls .rmachine/clusters/prod/before-restore.db.kubernetes"),
        format!("{apply} --machines-only; {import}; {restore}; {apply}"),
    ] {
        cloud.ok("rmachine cluster rm -f prod; rm -rf .rmachine .kube");
        cloud.ok(&commands);
        cloud.eventually("sleep 2; kubectl exec deployment/idle -- env | grep WORD=sesame");
        cloud.eventually("sleep 2; rmachine status --cluster prod");
    }
}

/// Creates the bucket, a cluster and an encryption key. Returns the command that makes the cluster upload its backups
/// to that bucket with that key.
fn prepare(cloud: &Cloud, machines: &str) -> String {
    cloud.start_s3();
    cloud.create_prod(machines);
    let recipient = cloud.ok("rmachine cluster backups keygen backup.key");
    format!(
        "{CREDENTIALS} rmachine cluster backups set prod --keep 2 --to s3://backups/prod --endpoint http://{ADDRESS}:8333 \
         --recipient {recipient}"
    )
}

#[track_caller]
fn fails(cloud: &Cloud, command: &str, reason: &str) {
    let output = cloud.ok(&format!("! {command} 2>&1"));
    assert!(output.contains(reason), "{output}");
}

fn uploaded(cloud: &Cloud) -> Vec<String> {
    cloud
        .ok("rmachine cluster backups ls prod | grep -o '^s3:[^ ]*' || true")
        .lines()
        .map(str::to_owned)
        .collect()
}

fn wrong_settings_are_refused(cloud: &Cloud, set: &str) {
    fails(cloud, "rmachine cluster backups keygen backup.key", "exists");
    fails(cloud, &set.replace("bucket-secret", "mistyped"), "SignatureDoesNotMatch");
    fails(cloud, &set.replace("s3://backups", "s3://absent"), "NoSuchBucket");
    fails(cloud, &set[..set.len() - 1], "not a valid public key");
    assert_eq!(cloud.ok("rmachine cluster backups set prod"), "every: 12h\nkeep: 14");
}

fn add_work(cloud: &Cloud) {
    cloud.ok(&format!(
        "rmachine ssh c '{IMPORT_BUSYBOX}'; echo sesame | {DOCKER} secret create password -
         {DOCKER} service create -d --no-resolve-image --constraint node.hostname==c --secret password localhost/box busybox sleep 600
         printf '{UNIT}' > idle.service; rmachine fleetctl start idle.service; rmachine kvctl put greeting hello"
    ));
}

fn the_work_is_there(cloud: &Cloud) {
    assert_eq!(cloud.ok("rmachine kvctl get greeting --print-value-only"), "hello");
    cloud
        .eventually("rmachine ssh c 'docker exec $(docker ps -q) busybox grep sesame /run/secrets/password'");
    cloud.eventually("for name in a b c; do rmachine ssh $name systemctl is-active idle && exit; done");
}

fn the_schedule_keeps_two_of_each(cloud: &Cloud) {
    // Add the user's own objects to the bucket. They also push our backups to the second page of a listing.
    cloud.ok(&format!(
        "curl -sSf -X PUT -d mine -H 'Content-Type: text/plain' '{FILES}/0-[0-1000]' > /dev/null; {NOW}"
    ));
    let first = cloud.ok("rmachine cluster backups ls prod | awk 'NR > 1 { print $1 }' | tee first");
    assert_eq!(first.lines().count(), 3);
    cloud.ok("rmachine cluster backups set prod --every 10s");
    cloud.eventually("sleep 5; rmachine cluster backups ls prod > list; ! grep -Ff first list");
    cloud.ok(&format!("rmachine cluster backups set prod --every 12h; {NOW}"));
    assert_eq!(
        cloud.ok("rmachine cluster backups ls prod | awk 'NR > 1 { print $2 }' | sort | xargs"),
        "- - a a b b"
    );
    assert_eq!(cloud.ok(&format!("curl -sSf {FILES}/0-0")), "mine");
    let url = uploaded(cloud)[1].replace("s3://backups/prod", FILES);
    assert_eq!(cloud.ok(&format!("curl -sSf {url} | age -d -i backup.key | tar -xzvm")), "ca.pem\nstore.db");
    cloud.ok("kvctl snapshot status store.db; rm ca.pem store.db");
    assert!(cloud.ok("rmachine status --cluster prod").contains("backup: to bucket, 0 h"));
}

fn failures_are_problems_until_they_end(cloud: &Cloud) {
    let failing = format!("{METRICS} | grep '^rmachine_backup_failing.* 1' || true");
    assert_eq!(cloud.ok(&failing), "");
    cloud.configure(
        "nft 'table ip outage { chain input { type filter hook input priority 0; tcp dport 8333 reject with tcp reset; }; }'",
    );
    fails(cloud, NOW, "the backup to s3://backups/prod failed");
    fails(cloud, "rmachine status --cluster prod", "the backup to s3://backups/prod failed");
    assert_eq!(cloud.ok(&failing), r#"rmachine_backup_failing{target="bucket"} 1"#);
    cloud.configure("nft delete table ip outage");
    cloud.eventually("sleep 5; rmachine status --cluster prod");

    cloud.ok("rmachine ssh b sudo mount -t tmpfs -o size=16k small /var/lib/fleet/backups");
    fails(cloud, NOW, "`b`: the backup to its disk failed: the disk has no room");
    assert_eq!(
        cloud.ok("rmachine ssh b 'sudo ls -A /var/lib/fleet/backups; sudo umount /var/lib/fleet/backups'"),
        ""
    );
    cloud.ok(NOW);
    assert_eq!(cloud.ok(&failing), "");
}

fn a_restart_hides_no_missing_backup(cloud: &Cloud) {
    cloud.ok(
        "rmachine ssh b 'sudo systemctl stop fleet; sudo mount -t tmpfs -o size=16k small /var/lib/fleet/backups
         sudo touch /var/lib/fleet/backups/20200101T000000Z.db; sudo systemctl start fleet'",
    );
    cloud.eventually("rmachine status --cluster prod 2>&1 | grep 'the backup to its disk'");
    cloud.ok("rmachine ssh b sudo umount /var/lib/fleet/backups");
    cloud.eventually(NOW);
}

fn a_demoted_manager_keeps_no_backup(cloud: &Cloud) {
    cloud.ok(&format!("{DOCKER} node demote b"));
    cloud.eventually("files=$(rmachine ssh b sudo ls /var/lib/fleet/backups); test -z \"$files\"");
    cloud.eventually(NOW);
}
