//! Types the story of the guide to volumes, from the first volume to the loss of everything. The hosts are those of
//! `hetzner.py`, and SeaweedFS provides the bucket.

use super::IMPORT_BUSYBOX;
use super::interruptions::Cut;
use super::rig::Cloud;

const MACHINES: &str = "name: prod
machines:
  - { <<: *server, names: [a] }
  - { <<: *server, names: [b], role: worker }
  - { <<: *server, names: [c], role: worker, labels: { disk: big } }
stacks: { shop: { files: compose.yaml, resolve-image: never } }
";
pub(super) const BACKUPS: &str = "backups:
  to: s3://backups/prod
  endpoint: http://198.51.100.2:8333
  access-key-id: { file: key-id }
  secret-access-key: { file: key-secret }
  recipient: $(rmachine cluster backups keygen backup.key)";
/// `db` may run anywhere, while `web` needs the machine with the label.
const COMPOSE: &str = "x-service: &service { image: box, command: [busybox, sleep, 1d], stop_grace_period: 0s }
services:
  db: { <<: *service, volumes: [pgdata:/data] }
  web: { <<: *service, volumes: [uploads:/uploads], deploy: { placement: { constraints: [node.labels.disk==big] } } }
volumes: { pgdata: {}, uploads: {} }
";
pub(super) const APPLY: &str = "rmachine apply -y --timeout 120";
pub(super) const RESTORE: &str = "apply -y --timeout 120 --restore --key backup.key";
/// Lists the bucket's objects with their times and checksums.
pub(super) const LIST_BUCKET: &str = "curl -sSf --aws-sigv4 aws:amz:us-east-1:s3 -u operator:bucket-secret \
    -H \"x-amz-content-sha256: $(sha256sum < /dev/null | cut -c -64)\" http://198.51.100.2:8333/backups";

#[test]
#[ignore = "needs root: `cargo xtask test` provides for it"]
fn data_survives_moves_removals_and_the_loss_of_everything() {
    let Some(cloud) = Cloud::start_with("hetzner.py") else { return };
    cloud.start_s3();
    the_first_volumes(&cloud);
    a_plan_that_would_lose_data_is_refused(&cloud);
    a_volume_moves(&cloud);
    a_backup_undoes_a_mistake(&cloud);
    a_healthy_server_hands_its_volumes_over(&cloud);
    a_lost_server_takes_two_commands(&cloud);
    a_rehearsal_leaves_the_original_alone(&cloud);
    everything_is_lost(&cloud);
    a_named_volume_is_given_up(&cloud);
    a_deleted_volume_returns_into_its_successor(&cloud);
    the_file_does_not_undo_a_rotation(&cloud);
}

/// Returns the line of a cluster file that defines the anchor `server`.
pub(super) fn server(cloud: &Cloud) -> String {
    format!(
        "x-server: &server {{ driver: hetzner, hostos: false, hetzner-ssh-user: ubuntu, hetzner-server-type: cx23, \
         hetzner-api-token: {{ env: HCLOUD_TOKEN }}, engine-opt: [cgroup-parent={}] }}",
        cloud.cgroup()
    )
}

fn the_first_volumes(cloud: &Cloud) {
    let server = server(cloud);
    cloud.ok(&format!(
        "printf %s '{server}\n{MACHINES}' > cluster.yaml; printf %s '{COMPOSE}' > compose.yaml
         echo operator > key-id; echo bucket-secret > key-secret; {APPLY} --machines-only"
    ));
    import_image(cloud, "rmachine", "a b c");
    cloud.prints(APPLY, "volume: shop_pgdata starts empty");
    write(cloud, "shop_pgdata", "first");
    write(cloud, "shop_uploads", "photo");
    cloud.prints("rmachine volume ls", "note: volumes are not backed up");
    cloud.prints("rmachine status --cluster prod", "note: volumes are not backed up");
}

fn a_plan_that_would_lose_data_is_refused(cloud: &Cloud) {
    cloud.ok("sed s/shop:/store:/ cluster.yaml > renamed.yaml");
    cloud.prints(&format!("! {APPLY} --prune renamed.yaml"), "`--start-empty store_pgdata`");
    cloud.ok("sed 's/pgdata: {}/pgdata: { external: true }/' compose.yaml > external.yaml
         sed s/compose.yaml/external.yaml/ cluster.yaml > other.yaml");
    cloud.prints(&format!("! {APPLY} other.yaml"), "the external volume pgdata is on no machine");
    cloud.prints("! rmachine rm -y a b c", "--destroy-volume shop_pgdata");
    cloud.prints("! echo y | rmachine cluster rm --destroy prod", "--destroy-volume shop_uploads");
    cloud.prints("! rmachine rm -y --destroy-volume shop_typo b", "no volume `shop_typo`");
    cloud.prints("! rmachine rm -y c", "does not satisfy the constraint");
    cloud.prints("! echo y | rmachine volume rm shop_pgdata", "its name was not confirmed");
    assert_eq!(cloud.ok("rmachine ls -q | xargs"), "a b c");
}

fn a_volume_moves(cloud: &Cloud) {
    cloud.ok("rmachine volume move shop_pgdata a");
    let interrupt = Cut::interrupt_at("move shop_pgdata to b");
    assert!(cloud.interrupt("volume move shop_pgdata b", interrupt));
    cloud.ok("rmachine volume move shop_pgdata b");
    assert_eq!(machine_of(cloud, "rmachine", "shop_pgdata"), "b");
    service_reads(cloud, "rmachine", "first");
    cloud.prints("! rmachine volume move shop_pgdata --cancel", "neither being moved nor restored");
    cloud.prints("! rmachine volume move shop_pgdata nowhere", "nowhere");
    cloud.prints("! rmachine volume backup shop_pgdata", "bucket");
}

fn a_backup_undoes_a_mistake(cloud: &Cloud) {
    cloud.ok(&format!("cat >> cluster.yaml <<END\n{BACKUPS}\n  volumes: off\nEND\n{APPLY}"));
    cloud.prints(
        "rmachine status --cluster prod",
        "`rmachine cluster backups set --cluster prod --volumes on`",
    );
    // A file that is silent about volumes leaves the cluster's choice alone.
    cloud.ok(&format!("sed -i '/volumes: off/d' cluster.yaml; echo '  keep: 9' >> cluster.yaml; {APPLY}"));
    cloud.prints("rmachine cluster backups set prod", "volumes: off");
    cloud.prints("rmachine cluster backups set prod --volumes on", "volumes: on");
    cloud.ok("rmachine volume backup shop_pgdata; rmachine volume backup shop_uploads; rmachine volume ls");
    let first = cloud.ok("rmachine volume backups shop_pgdata | awk 'END { print $1 }'");
    cloud.ok("rmachine status --cluster prod > status; cat status; grep '^shop_pgdata  *b .* ago' status");
    cloud.ok("rmachine ssh a sudo curl -s --unix-socket /run/fleet.sock http://fleet/metrics |
         grep '^rmachine_volume_last_backup_timestamp_seconds{volume=\"shop_pgdata\".* [1-9]'");

    write(cloud, "shop_pgdata", "second");
    cloud.ok("sleep 1; rmachine volume backup shop_pgdata");
    write(cloud, "shop_pgdata", "mistake");
    cloud.prints("! echo n | rmachine volume restore shop_pgdata", "replaces its present data on b");
    cloud.prints("! rmachine volume restore shop_pgdata --at 48h", "no backup that is so old");
    cloud.prints("! rmachine volume restore -y shop_pgdata --key cluster.yaml", "is not a key file");
    cloud.ok(&format!("rmachine volume restore -y shop_pgdata --at {first} --as earlier"));
    assert_eq!(read(cloud, "rmachine", "earlier"), "first");
    service_reads(cloud, "rmachine", "mistake");
    cloud.ok("rmachine volume backups shop_pgdata | grep -c Z > count");
    cloud.ok("echo y | rmachine volume restore shop_pgdata");
    service_reads(cloud, "rmachine", "second");
    // The restored data becomes the newest backup.
    cloud.eventually("test $(rmachine volume backups shop_pgdata | grep -c Z) -gt $(cat count)");
    cloud.ok("echo earlier | rmachine volume rm earlier; rmachine volume ls > list; ! grep earlier list");
}

fn a_healthy_server_hands_its_volumes_over(cloud: &Cloud) {
    write(cloud, "shop_pgdata", "third");
    cloud.ok("sed -i '/\\[b\\]/d' cluster.yaml");
    // `volume rm` has left the files of this volume.
    cloud.prints(&format!("! {APPLY} --prune"), "add `--destroy-volume earlier@b`");
    cloud.ok("rmachine ssh b docker volume rm earlier");
    cloud.prints(&format!("{APPLY} --prune"), "shop_pgdata (used by shop_db) moves from b");
    service_reads(cloud, "rmachine", "third");
}

fn a_lost_server_takes_two_commands(cloud: &Cloud) {
    cloud.ok("rmachine volume move shop_pgdata c; rmachine volume backup shop_pgdata; rmachine kill c");
    cloud.eventually("rmachine volume ls | grep 'shop_pgdata .*unreachable'");
    let bucket = format!("$(cat {})", cloud.path("s3/pid").display());
    cloud.configure(&format!("kill -STOP {bucket}"));
    cloud.prints("! rmachine rm -y c", "cannot be restored, so `c` was not removed");
    cloud.configure(&format!("kill -CONT {bucket}"));
    cloud.prints("echo n | rmachine rm c", "so it is restored from its backup of");
    cloud.prints("echo y | rmachine rm c", "shop_uploads is not restored yet");
    service_reads(cloud, "rmachine", "third");
    cloud.prints("! rmachine status --cluster prod", "volume shop_uploads: its machine c was removed");
    cloud.prints(&format!("{APPLY} --machines-only"), "Restored shop_uploads on c");
    import_image(cloud, "rmachine", "c");
    assert_eq!(read(cloud, "rmachine", "shop_uploads"), "photo");
    cloud.eventually("rmachine status --cluster prod");
}

fn a_rehearsal_leaves_the_original_alone(cloud: &Cloud) {
    let address = format!("{}10.7.0.50", floating_core::PREFIX);
    cloud.ok(&format!(
        "rmachine kvctl put {address} ''; rmachine cluster backups now prod; rmachine kvctl del {address}"
    ));
    cloud.prints(&format!("! rmachine {RESTORE} --rehearsal"), "it is not a rehearsal");
    // The original may still be backing up the volume that it has just restored, or pruning that volume's backups.
    cloud.eventually(&format!(
        "{LIST_BUCKET} > listing; sleep 5; {LIST_BUCKET} | cmp listing; ! grep /locks/ listing"
    ));
    let before = cloud.ok("cat listing");
    cloud.ok(
        "sed '/\\[a\\]/d; s/\\[c\\], role: worker/[r]/; s/^name: prod/name: copy/' cluster.yaml > copy.yaml
         echo 'addresses: [10.7.0.50]' >> copy.yaml; rmachine -s copy apply -y --machines-only copy.yaml",
    );
    import_image(cloud, "rmachine -s copy", "r");
    // A volume that fits no machine ends the command with the reason, after the other volumes are back.
    cloud.add_tool("docker-current", "stock-docker");
    let update_node = |flag: &str| {
        cloud.ok(&format!("eval \"$(rmachine -s copy env --shell sh r)\"; stock-docker node update {flag} r"))
    };
    update_node("--label-rm disk");
    cloud.ok("sed 's/, labels: { disk: big }//' copy.yaml > small.yaml");
    let refusal = cloud.ok(&format!("! rmachine -s copy {RESTORE} --rehearsal small.yaml 2>&1"));
    assert!(refusal.contains("Restored shop_pgdata on r"), "{refusal}");
    assert!(refusal.contains("shop_uploads has nowhere to go: r does not satisfy"), "{refusal}");
    update_node("--label-add disk=big");
    cloud.ok(&format!("rmachine -s copy {RESTORE} --rehearsal copy.yaml"));
    service_reads(cloud, "rmachine -s copy", "third");
    assert_eq!(cloud.ok(&format!("rmachine -s copy kvctl get {address}")), "");
    cloud.prints("! rmachine -s copy apply -y copy.yaml", "is a rehearsal");
    cloud.ok("rmachine -s copy cluster backups now copy; ! rmachine -s copy volume backup shop_pgdata");
    assert_eq!(cloud.ok(LIST_BUCKET), before);
    cloud.ok("rmachine -s copy cluster rm -f copy");

    // A user who forgets `--restore` gets empty volumes, which must not reach the original's bucket.
    cloud.ok("sed -i /^addresses/d copy.yaml; rmachine -s copy apply -y --machines-only copy.yaml");
    import_image(cloud, "rmachine -s copy", "r");
    cloud.ok(&format!("{} copy.yaml", APPLY.replace("rmachine", "rmachine -s copy")));
    cloud.prints("! rmachine -s copy volume backup shop_pgdata", "of another cluster");
    assert_eq!(cloud.ok(LIST_BUCKET), before);
    cloud.ok("rmachine -s copy cluster rm -f copy");
}

fn everything_is_lost(cloud: &Cloud) {
    let agent = "agent: { <<: *service, volumes: [state:/state], deploy: { mode: global, placement: { constraints: [node.hostname==a] } } }";
    cloud.ok(&format!("sed -i '/^services:/a\\  {agent}' compose.yaml; sed -i 's/pgdata: {{}}/&, state: {{}}/' compose.yaml; {APPLY}"));
    write(cloud, "shop_state", "global");
    cloud.ok("rmachine volume backup shop_state");
    // One volume, and another's newest backup, are younger than the store's backup.
    cloud.prints(
        "rmachine kvctl put greeting hello; rmachine cluster backups now prod",
        "Backed up shop_uploads",
    );
    cloud.ok(&format!(
        "sed -i 's|:/uploads|&, thumbs:/thumbs|; s/uploads: {{}}/&, thumbs: {{}}/' compose.yaml; {APPLY}"
    ));
    write(cloud, "shop_thumbs", "young");
    write(cloud, "shop_pgdata", "last");
    cloud.ok("rmachine volume backup shop_pgdata; rmachine volume backup shop_thumbs");
    cloud.prints("rmachine cluster rm -f prod", "shop_pgdata (used by shop_db) is destroyed");
    cloud.ok("rm -r .rmachine; rmachine cluster backups keygen other.key");
    cloud.prints(&format!("! rmachine {}", RESTORE.replace("backup.key", "other.key")), "another key");
    cloud.prints(&format!("rmachine {RESTORE} --dry-run"), "shop_pgdata of a has a backup");
    assert_eq!(cloud.ok("rmachine ls -q"), "");

    assert!(cloud.interrupt(RESTORE, Cut::kill_at("is restored from its backup")));
    import_image(cloud, "rmachine", "a c");
    cloud.prints(&format!("rmachine {RESTORE}"), "Cluster prod matches");
    service_reads(cloud, "rmachine", "last");
    assert_eq!(read(cloud, "rmachine", "shop_uploads"), "photo");
    assert_eq!(read(cloud, "rmachine", "shop_thumbs"), "young");
    assert_eq!(read(cloud, "rmachine", "shop_state"), "global");
    // No service has started before its volume was back, so the restore has replaced no directory.
    let replaced = "for name in a c; do rmachine ssh $name sudo find /var/lib/docker/volumes | grep set-aside/ || true; done";
    assert_eq!(cloud.ok(replaced), "");
    assert_eq!(cloud.ok("rmachine kvctl get greeting --print-value-only"), "hello");

    write(cloud, "shop_pgdata", "newer");
    cloud.prints(&format!("rmachine {RESTORE}"), "earlier of b is only in the bucket");
    service_reads(cloud, "rmachine", "newer");
    cloud.ok("rmachine volume backup shop_pgdata");
    cloud.eventually("rmachine status --cluster prod");
}

fn a_named_volume_is_given_up(cloud: &Cloud) {
    cloud.ok("rmachine volume move shop_pgdata c");
    cloud.ok("rmachine cluster leave --destroy-volume shop_uploads --destroy-volume shop_thumbs@c c");
    assert_eq!(cloud.ok("rmachine volume ls | awk 'NR > 1 { print $1, $2 }'"), "shop_pgdata a\nshop_state a");
    service_reads(cloud, "rmachine", "newer");
}

fn a_deleted_volume_returns_into_its_successor(cloud: &Cloud) {
    cloud.ok("rmachine volume backup shop_pgdata; rmachine ssh a docker service scale -d shop_db=0");
    let last = cloud.ok("rmachine volume backups shop_pgdata | awk 'END { print $1 }'");
    cloud.eventually("rmachine volume rm shop_pgdata --destroy-volume shop_pgdata");
    cloud.eventually("rmachine ssh a 'docker container prune -f; docker volume rm shop_pgdata'");
    cloud.ok("sleep 1; rmachine ssh a docker service scale -d shop_db=1");
    cloud.eventually("rmachine volume backup shop_pgdata");

    cloud.prints("rmachine volume backups shop_pgdata", "(earlier volume)");
    cloud.prints("! echo n | rmachine volume restore shop_pgdata", "restores that one's last backup");
    cloud.ok(&format!("rmachine volume restore -y shop_pgdata --at {last}"));
    service_reads(cloud, "rmachine", "newer");
    cloud.ok("rmachine volume backup shop_pgdata");
}

fn the_file_does_not_undo_a_rotation(cloud: &Cloud) {
    for key in ["second.key", "third.key"] {
        cloud.ok(&format!(
            "rmachine cluster rotate -f prod --recipient $(rmachine cluster backups keygen {key})"
        ));
    }
    cloud.ok("sed -i '/\\[c\\]/d' cluster.yaml");
    cloud.prints(&format!("! {APPLY}"), "a recipient that a rotation has replaced");
}

fn import_image(cloud: &Cloud, rmachine: &str, machines: &str) {
    cloud.ok(&format!("for name in {machines}; do {rmachine} ssh $name '{IMPORT_BUSYBOX}'; done"));
}

pub(super) fn machine_of(cloud: &Cloud, rmachine: &str, volume: &str) -> String {
    let listed: Vec<serde_json::Value> =
        serde_json::from_str(&cloud.ok(&format!("{rmachine} volume ls --json"))).unwrap();
    let found = listed.iter().find(|listed| listed["Name"] == volume).expect(volume);
    assert!(found["Size"].is_u64(), "{found}");
    found["Machine"].as_str().unwrap().to_owned()
}

fn write(cloud: &Cloud, volume: &str, text: &str) {
    let machine = machine_of(cloud, "rmachine", volume);
    cloud.ok(&format!(
        "echo {text} | rmachine ssh {machine} docker run --rm -i -v {volume}:/data box busybox tee /data/file"
    ));
}

fn read(cloud: &Cloud, rmachine: &str, volume: &str) -> String {
    let machine = machine_of(cloud, rmachine, volume);
    cloud
        .ok(&format!("{rmachine} ssh {machine} docker run --rm -v {volume}:/data box busybox cat /data/file"))
}

/// Waits until `db` runs on its volume's machine, and sees `text` there.
fn service_reads(cloud: &Cloud, rmachine: &str, text: &str) {
    let machine = machine_of(cloud, rmachine, "shop_pgdata");
    cloud.eventually(&format!(
        "{rmachine} ssh {machine} 'docker exec $(docker ps -qf name=shop_db) busybox grep -x {text} /data/file'"
    ));
}
