//! Scheduled backups and the manual's restic example. SeaweedFS is the bucket, and Debian's `age` opens what is in it.

use super::rig::Cloud;

/// The workstation, as the hosts reach it.
const ADDRESS: &str = "198.51.100.2";
const CREDENTIALS: &str = "AWS_ACCESS_KEY_ID=operator AWS_SECRET_ACCESS_KEY=bucket-secret";
/// SeaweedFS's own view of the place, which needs no signature.
const FILES: &str = "http://127.0.0.1:8888/buckets/backups/prod";
const DOCKER: &str = "eval docker $(rmachine config a)";
const IMPORT_BUSYBOX: &str = "tar -C /usr -c bin/busybox | docker import - localhost/box";
const NOW: &str = "rmachine cluster backups now prod";
const METRICS: &str = "for name in a b; do rmachine ssh $name sudo curl -s --unix-socket /run/fleet.sock http://fleet/metrics; done";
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
    let set = prepare(&cloud);
    cloud.add_tool("age", "age");
    wrong_settings_are_refused(&cloud, &set);
    cloud.ok(&set);
    the_schedule_keeps_two_of_each(&cloud);
    failures_are_problems_until_they_end(&cloud);
    a_demoted_manager_keeps_no_backup(&cloud);
}

#[test]
#[ignore = "needs root and moto: `cargo xtask test` provides for it"]
fn the_bucket_and_the_key_bring_back_a_lost_cluster() {
    let Some(cloud) = Cloud::start() else { return };
    let set = prepare(&cloud);
    // Names have whole seconds.
    cloud.ok(&format!("{set}; {NOW}; sleep 1"));
    add_work(&cloud);
    the_work_is_there(&cloud);
    cloud.ok(NOW);

    let saved = uploaded(&cloud);
    cloud.ok("rmachine cluster rm -f prod; rm -r .rmachine");
    cloud.create_prod("a b");
    cloud.ok(&format!("rmachine ssh a '{IMPORT_BUSYBOX}'"));
    assert!(cloud.ok(&format!("{set} 2>&1")).contains("of another cluster"));
    fails(&cloud, NOW, "of another cluster");
    assert_eq!(uploaded(&cloud), saved, "the empty cluster has touched the lost one's backups");
    cloud.ok("rmachine cluster backups keygen other.key");
    let restore = "rmachine cluster restore -f prod s3://backups/prod --key backup.key";
    fails(&cloud, &restore.replace("backup.key", "other.key"), "encrypted for another key");
    fails(&cloud, &restore.replace("/prod", "/prd"), "has no backups");
    let output = cloud.ok(&format!("{restore} 2>&1"));
    assert!(output.contains(&saved[1]) && !output.contains("warning"), "{output}");
    the_work_is_there(&cloud);
    cloud.eventually(NOW);
    assert_eq!(uploaded(&cloud).len(), 2);
    assert_ne!(uploaded(&cloud), saved);
    cloud.eventually("rmachine status --cluster prod");

    cloud.ok("rmachine kvctl del greeting");
    let own = cloud.ok("rmachine cluster backups ls prod | awk '$2 == \"b\" { print $1 }' | tail -1");
    cloud.ok(&format!("rmachine cluster restore -f prod {own} --from b"));
    the_work_is_there(&cloud);
    cloud.ok("rmachine cluster backup prod - > piped.db; test ! -e ./-; kvctl snapshot status piped.db");
}

/// Creates the bucket, a cluster and a key. Returns the command that connects them.
fn prepare(cloud: &Cloud) -> String {
    cloud.start_s3();
    cloud.create_prod("a b");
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
        "rmachine ssh a '{IMPORT_BUSYBOX}'; echo sesame | {DOCKER} secret create password -
         {DOCKER} service create -d --no-resolve-image --constraint node.hostname==a --secret password localhost/box busybox sleep 600
         printf '{UNIT}' > idle.service; rmachine fleetctl start idle.service; rmachine kvctl put greeting hello"
    ));
}

fn the_work_is_there(cloud: &Cloud) {
    assert_eq!(cloud.ok("rmachine kvctl get greeting --print-value-only"), "hello");
    cloud
        .eventually("rmachine ssh a 'docker exec $(docker ps -q) busybox grep sesame /run/secrets/password'");
    cloud.eventually("rmachine ssh a systemctl is-active idle || rmachine ssh b systemctl is-active idle");
}

fn the_schedule_keeps_two_of_each(cloud: &Cloud) {
    // A user's own objects, which also push ours to the second page of a listing.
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

fn a_demoted_manager_keeps_no_backup(cloud: &Cloud) {
    cloud.ok(&format!("{DOCKER} node demote b"));
    cloud.eventually("files=$(rmachine ssh b sudo ls /var/lib/fleet/backups); test -z \"$files\"");
    cloud.eventually(NOW);
}

#[test]
#[ignore = "needs root and moto: `cargo xtask test` provides for it"]
fn the_restic_example_brings_back_a_volume() {
    let Some(cloud) = Cloud::start() else { return };
    cloud.start_s3();
    cloud.add_tool("restic", "restic");
    cloud.create_prod("a");
    let example = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/examples/volume-backups");
    for file in ["stack.yml", "restic.sh"] {
        std::fs::copy(format!("{example}/{file}"), cloud.path("home").join(file)).unwrap();
    }
    cloud.ok(&format!(
        "mkdir -p root/bin root/tmp; cp ../tools/restic /usr/bin/busybox root/bin
         for name in sh hostname sleep; do ln -s busybox root/bin/$name; done
         cp --parents $(ldd ../tools/restic | grep -o '/[^ ]*') root
         tar -C root -c . | {DOCKER} import - localhost/restic
         echo sesame | {DOCKER} secret create restic-password -
         printf '[default]\\naws_access_key_id = operator\\naws_secret_access_key = bucket-secret\\n' |
             {DOCKER} secret create restic-credentials -
         echo rows | {DOCKER} run --rm -i -v data:/data localhost/restic busybox tee /data/table
         export RESTIC_IMAGE=localhost/restic REPOSITORY=s3:http://{ADDRESS}:8333/backups/volumes
         {DOCKER} stack deploy -d --resolve-image never -c stack.yml volumes"
    ));
    let task = "$(docker ps -qf name=volumes_restic)";
    cloud.eventually(&format!("sleep 2; rmachine ssh a 'docker top {task}' | grep 'sleep 43200'"));
    cloud.ok(&format!(
        "rmachine ssh a 'docker volume rm data && docker volume create data &&
         docker exec {task} sh /restic.sh restore latest --target / --include /volumes/data/_data'"
    ));
    assert_eq!(
        cloud.ok(&format!("{DOCKER} run --rm -v data:/data localhost/restic busybox cat /data/table")),
        "rows"
    );
}
