//! A cluster outlives its creator's workstation, and its creator can be removed like any other administrator.

use super::interruptions::Cut;
use super::rig::Cloud;

fn cluster(machines: &str) -> Option<Cloud> {
    let cloud = Cloud::start_with("hetzner.py")?;
    cloud.ok(&format!(
        "echo '-d hetzner --hetzner-ssh-user ubuntu --engine-opt cgroup-parent={} --cluster prod' > flags
        rmachine create $(cat flags) {machines}",
        cloud.cgroup()
    ));
    Some(cloud)
}

#[test]
#[ignore = "needs root: `cargo xtask test` provides for it"]
fn a_recovery_key_outlasts_the_machines_and_needs_no_quorum() {
    let Some(cloud) = cluster("a") else { return };
    cloud.ok("rmachine kvctl put key kept; rmachine cluster recovery-key prod prod.key; echo mine > other
        test $(stat -c %a prod.key) = 600");
    cloud.prints("! rmachine cluster recovery-key prod other", "is not this cluster's present key");
    cloud.prints("! rmachine -s new cluster login --recovery-key other", "is not a recovery key");
    cloud.prints("! rmachine cluster backup prod prod.key", "is a cluster's recovery key");
    cloud.ok("rmachine create $(cat flags) b c; rmachine rm -y a; rmachine ip b > host
        rmachine ssh c 'sudo systemctl stop kv; sudo systemctl kill fleet -s STOP; sudo kill $(cat /run/sshd.pid)'
        rm -r .rmachine");

    cloud.prints("! rmachine cluster login --recovery-key prod.key", "--manager HOST");
    cloud.ok("rmachine cluster login --recovery-key prod.key --manager $(cat host)");
    assert_eq!(cloud.ok("rmachine ls -q | xargs"), "b c");
    cloud.prints("! rmachine rm -y b", "b cannot leave it");
    cloud.ok("rmachine cluster recover -f prod --from b");
    assert_eq!(cloud.ok("rmachine kvctl get key --print-value-only"), "kept");
    cloud.ok("rmachine create $(cat flags) d; rmachine status --cluster prod");
}

#[test]
#[ignore = "needs root: `cargo xtask test` provides for it"]
fn a_creator_who_has_handed_over_is_removed_without_a_rotation() {
    let Some(cloud) = cluster("--managers 1 a w") else { return };
    cloud.ok("rmachine -s second cluster login $(rmachine cluster user add prod ops --role admin)
        cp -r .rmachine/machines/w old");
    let old_ssh = "ssh -F /dev/null -o BatchMode=yes -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null \
        -i old/id_ed25519 ubuntu@$(rmachine -s second ip w) true";
    let old_engine =
        "curl -fsk -m 5 --cert old/cert.pem --key old/key.pem https://$(rmachine -s second ip w):2376/_ping";
    cloud.ok(&format!("{old_ssh}; {old_engine}"));

    cloud.prints(
        "! rmachine cluster hand-over prod ops --recovery-key prod.key -f",
        "has a user `ops` already",
    );
    cloud.prints("! rmachine cluster hand-over prod ann --recovery-key prod.key", "to go ahead");
    let command = "cluster hand-over prod ann --recovery-key prod.key -f";
    for step in ["hand-over begun", "is logged in as"] {
        assert!(cloud.interrupt(command, Cut::kill_at(step)));
    }
    cloud.ok(&format!("rmachine {command}; rmachine ssh w true; rmachine status --cluster prod"));
    cloud.ok("if grep -rlF $(tail -n 2 prod.key | head -n 1) .rmachine; then exit 1; fi");
    cloud.ok(&format!("if {old_ssh} || {old_engine}; then exit 1; fi"));

    cloud.ok("rmachine -s second cluster user rm prod ann");
    cloud.eventually("! rmachine ssh a true && ! rmachine ssh w true && ! rmachine kvctl get key");
    for command in ["status --cluster prod", "rm -y w", "rm -y a w"] {
        cloud.prints(&format!("! rmachine {command}"), "user `ann` was removed");
    }
    cloud.ok(
        "rmachine cluster logout prod; rmachine gc -y -d hetzner; rmachine -s second status --cluster prod
        rmachine -s third cluster login --recovery-key prod.key; rmachine -s third ssh w true
        rmachine -s third cluster leave w; rmachine -s third cluster join prod w --role worker",
    );
}

#[test]
#[ignore = "needs root: `cargo xtask test` provides for it"]
fn the_last_manager_goes_only_with_consent_and_a_backup() {
    let Some(cloud) = cluster("--managers 1 a v w") else { return };
    cloud.ok("rmachine kvctl put key kept");
    cloud.prints("! rmachine cluster leave a", "would have no manager left");
    // A script may remove a cluster's machines one by one, in any order.
    cloud.ok("for name in a v w; do rmachine rm -y $name; done; rmachine cluster rm prod");
    cloud.ok(
        "rmachine create $(cat flags) b; rmachine cluster restore -f prod .rmachine/kept-backups/prod-*.db",
    );
    assert_eq!(cloud.ok("rmachine kvctl get key --print-value-only"), "kept");
    // The store is also saved if no worker stays.
    cloud.ok("rm -r .rmachine/kept-backups; rmachine rm -y b; test -s .rmachine/kept-backups/prod-*.db");
}
