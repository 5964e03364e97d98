//! Tests restores and recoveries whose machines misbehave: they are cut off, restart, or have lost or older data.

use super::super::IMPORT_BUSYBOX;
use super::stories::{RECOVER, RESTORE, Story};
use super::{Cut, DELIVERED, FIRST, SECOND};

#[test]
#[ignore = "needs root: `cargo xtask test` provides for it"]
fn a_manager_that_misses_the_beginning_of_a_restore_follows_after_a_restart() {
    let Some(cloud) = RESTORE.start() else { return };
    cloud.ok(r#"rmachine ssh b "sudo nft 'table ip cut { chain output { type filter hook output priority 0;
        ip daddr != 127.0.0.1 tcp dport 2379 reject with tcp reset; }; }'""#);
    assert!(cloud.interrupt(RESTORE.command, Cut::kill_at(DELIVERED)));
    cloud.eventually(
        "rmachine -s second status --cluster prod 2>&1 | grep '`a`: its store is being restored'",
    );
    cloud.ok("for host in a b; do rmachine ssh $host 'sudo systemctl kill -s KILL fleet kv'; done
        rmachine ssh b sudo nft delete table ip cut");
    RESTORE.wait_for_outcome(&cloud, SECOND);
    for host in ["a", "b"] {
        cloud.eventually(&format!(
            r#"test "$(rmachine ssh {host} 'sudo ls /var/lib/kv-restore; grep SNAPSHOT /etc/kv.env')" = previous"#
        ));
    }

    // The copy from before the interrupted restore still undoes it after a repetition.
    cloud.prints(&format!("rmachine {}", RESTORE.command), "before-retry.db");
    cloud.ok("rmachine cluster restore -f prod .rmachine/clusters/prod/before-restore.db");
    assert_eq!(cloud.ok("rmachine kvctl get key --print-value-only"), "later");
    // That copy was taken while a command held the lock.
    assert_eq!(cloud.ok("rmachine kvctl get /_rmachine/cluster/lock"), "");
}

#[test]
#[ignore = "needs root: `cargo xtask test` provides for it"]
fn a_restore_revives_nothing_that_a_colleague_revoked_if_the_stores_are_stopped_or_lost() {
    let Some(cloud) = RESTORE.start() else { return };
    let on_managers =
        |command: &str| cloud.ok(&format!("for host in a b; do rmachine ssh $host sudo {command}; done"));
    on_managers("systemctl stop fleet kv");
    cloud.ok("rmachine ssh b sudo truncate -s 9 /var/lib/fleet/tls/users.json");
    cloud.prints(&format!("rmachine {}", RESTORE.command), "users.json on `b` cannot be read");
    RESTORE.wait_for_outcome(&cloud, FIRST);

    on_managers("systemctl stop fleet kv");
    on_managers("rm -r /var/lib/kv/member/wal /var/lib/kv/member/state");
    cloud.prints(&format!("rmachine {}", RESTORE.command), "no manager's store could be read");
    let outcome = RESTORE.outcome.replace("token kept", "token new").leak();
    Story { outcome, ..RESTORE }.wait_for_outcome(&cloud, FIRST);
    cloud.eventually("rmachine ssh a \"sudo sh -c 'test -d /var/lib/kv-restore/replaced-*/member'\"");
}

#[test]
#[ignore = "needs root: `cargo xtask test` provides for it"]
fn a_second_recovery_takes_the_newest_data_and_not_what_the_first_left() {
    let story = Story { machines: "a b c", prepare: |_| {}, ..RECOVER };
    let Some(cloud) = story.start() else { return };
    let stop = |hosts: &str| {
        cloud.ok(&format!("for host in {hosts}; do rmachine ssh $host sudo systemctl stop fleet kv; done"))
    };
    stop("b c");
    assert!(cloud.interrupt(story.command, Cut::kill_at(DELIVERED)));
    cloud.ok("rmachine cluster recover -f prod");
    // The other administrator knows the former managers too. A manager that returns keeps its backups.
    cloud.ok("rmachine ssh c sudo mkdir -p /var/lib/fleet/backups; rmachine ssh c sudo touch /var/lib/fleet/backups/20200101T000000Z.db");
    cloud.ok("rmachine -s second status --cluster prod; rmachine -s second cluster join prod b; rmachine cluster join prod c");
    cloud.ok("rmachine ssh c sudo test -e /var/lib/fleet/backups/20200101T000000Z.db");
    stop("a");
    cloud.eventually("rmachine kvctl put key newer");
    stop("b c");
    let output = cloud.ok("rmachine cluster recover -f prod 2>&1");
    assert!(output.contains("continues with what") && !output.contains("what `a` has"), "{output}");
    assert_eq!(cloud.ok("rmachine kvctl get key --print-value-only"), "newer");
    cloud.ok("ls .rmachine/clusters/prod/recovery.db .rmachine/clusters/prod/recovery.*Z.db");
    cloud.eventually("rmachine status --cluster prod");
}

#[test]
#[ignore = "needs root: `cargo xtask test` provides for it"]
fn a_recovery_also_removes_a_manager_that_the_workstation_has_forgotten() {
    let story = Story { machines: "a b c", prepare: |_| {}, ..RECOVER };
    let Some(cloud) = story.start() else { return };
    cloud.ok("rmachine cluster recovery-key prod prod.key; rmachine kill -f b c");
    cloud.prints("rmachine rm -y b", "`rmachine cluster recover --cluster prod` continues without them");
    cloud.ok("rmachine cluster recover -f prod");
    cloud.eventually(r#"test "$(rmachine ssh a docker node ls --format {{.Hostname}})" = a"#);
    cloud.eventually("rmachine status --cluster prod");
    cloud.ok("rmachine rm -y c");
    assert_eq!(cloud.ok("rmachine ls -q"), "a");

    cloud.prints("rmachine cluster rotate -f prod", "the recovery key predates the last rotation");
    cloud.ok("rmachine cluster recovery-key prod new.key");
    cloud.eventually("rmachine status --cluster prod > status; ! grep 'recovery key' status");
}

#[test]
#[ignore = "needs root: `cargo xtask test` provides for it"]
fn a_former_manager_returns_with_its_volume() {
    let story = Story { machines: "a b c", prepare: |_| {}, ..RECOVER };
    let Some(cloud) = story.start() else { return };
    cloud.ok(&format!("rmachine ssh c '{IMPORT_BUSYBOX}'; rmachine cluster user add prod eve --role admin"));
    cloud.eventually(
        "rmachine ssh a docker service create -d --no-resolve-image --name db --constraint node.hostname==c \
         --mount source=data,target=/data box busybox sleep 1h",
    );
    let in_db = |command| format!("rmachine ssh c 'docker exec $(docker ps -qf name=db) busybox {command}'");
    cloud.eventually(&in_db("touch /data/written"));

    let advice = "`rmachine cluster join --cluster prod c` brings that back";
    cloud.prints("rmachine kill -f b c; rmachine cluster recover -f prod", advice);
    cloud.prints("! rmachine status --cluster prod", advice);
    cloud.prints("rmachine cluster user rm prod eve", "the former member `c` keeps the user's access");
    cloud.prints("rmachine start c; ! rmachine volume restore -y data", "its machine `c` still runs");
    cloud.prints("! rmachine volume rm data --destroy-volume data", "its machine `c` still runs");
    cloud.ok("rmachine cluster join prod c");
    cloud.eventually("rmachine status --cluster prod");
    cloud.eventually(&in_db("ls /data/written"));
}

#[test]
#[ignore = "needs root: `cargo xtask test` provides for it"]
fn a_colleague_repeats_an_interrupted_restore_of_older_images() {
    let Some(cloud) = RESTORE.start() else { return };
    // The installed program is a script. Like release 0.5.0, it now refuses the flag.
    cloud.ok(r#"for host in a b; do
        rmachine ssh $host "sudo sed -i '1a test \"\$1\" = --store && exit 2' /opt/rmachine/bin/hostbox"
    done"#);
    assert!(cloud.interrupt(RESTORE.command, Cut::kill_at("stores stopped")));
    cloud.ok("! rmachine -s second status --cluster prod");
    RESTORE.repeat(&cloud, SECOND);
    assert_eq!(
        cloud.ok("rmachine ssh a 'sudo ls /var/lib/kv-restore; ! grep SNAPSHOT /etc/kv.env'"),
        "previous"
    );
}

#[test]
#[ignore = "needs root: `cargo xtask test` provides for it"]
fn former_managers_bring_back_neither_their_store_nor_old_keys() {
    let story = Story { machines: "a b c", prepare: |_| {}, ..RECOVER };
    let Some(cloud) = story.start() else { return };
    cloud.ok("rmachine -s eve cluster login $(rmachine cluster user add prod eve --role admin)");
    cloud.eventually("for host in b c; do rmachine -s eve ssh $host true; done");
    cloud.ok("cp -a .rmachine stolen; rmachine kill -f b c; rmachine cluster recover -f prod");
    cloud.prints("! rmachine cluster rotate -f prod", "former members would keep the old keys: b c");

    // Together they are a majority of the old store.
    cloud.ok("rmachine start b c");
    cloud.eventually("for host in b c; do rmachine ssh $host '! systemctl is-active kv.service'; done");
    let has_key = "sudo grep rmachine-user=eve /var/root/.ssh/authorized_keys";
    cloud.ok(&format!("rmachine ssh b {has_key}; rmachine cluster user rm prod eve"));
    // Each host ends its ssh sessions when it removes the key, which would interrupt the join below.
    cloud.eventually(&format!("for host in b c; do rmachine ssh $host '! {has_key}'; done"));
    cloud.eventually("rmachine status --cluster prod");

    cloud.ok("rmachine cluster join prod b c; rmachine -s stolen ssh b true");
    cloud.eventually("rmachine status --cluster prod | grep 'a former manager may have kept'");
    assert!(cloud.interrupt("-s second cluster rotate -f prod", Cut::interrupt_at("done-engine-")));
    cloud.ok("rmachine cluster rotate -f prod; rmachine ssh b true; ! rmachine -s stolen ssh b true");
    cloud.add_tool("docker-current", "docker");
    cloud.eventually("docker $(rmachine config a) version; rmachine status --cluster prod");
    cloud.ok("! rmachine status --cluster prod | grep 'cluster rotate'");
}
