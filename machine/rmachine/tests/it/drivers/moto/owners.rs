//! Tests the ownership of hosts and keys: a second storage path tries to use the hosts of the first, and a backup
//! outlives its CA.

use super::IMPORT_BUSYBOX;
use super::rig::Cloud;

const ADOPT_A: &str = "create -d generic --generic-ip-address $(rmachine ip a) --generic-ssh-user ubuntu \
    --generic-ssh-key .rmachine/machines/a/id_ed25519";
const CA_FILES: &str = "cat .rmachine/clusters/prod/ca*.pem | sha256sum";

pub(super) fn a_member_is_refused_to_a_new_machine(cloud: &Cloud) {
    let state = "rmachine ssh a 'hostname; cat /etc/docker/ca.pem /opt/rmachine/owner /var/lib/fleet/tls/ca.pem | sha256sum'";
    let before = cloud.ok(state);
    for (command, refusal) in [
        (format!("-s second {ADOPT_A} --cluster prod a"), "is a member of a cluster"),
        (format!("{ADOPT_A} again"), "is machine `a` already"),
        (format!("{ADOPT_A} one two"), "only one machine"),
    ] {
        let output = cloud.ok(&format!("rmachine {command} 2>&1 || echo exit $?"));
        assert!(output.contains(refusal) && output.ends_with("exit 3"), "{output}");
    }
    assert_eq!(cloud.ok(state), before);
}

pub(super) fn a_server_key_opens_no_engine(cloud: &Cloud) {
    let ping = "cd .rmachine/machines/b; curl -sS --cacert ca.pem https://$(rmachine ip a):2376/_ping";
    assert_eq!(cloud.ok(&format!("{ping} --cert cert.pem --key key.pem")), "OK");
    assert_eq!(
        cloud.ok(&format!("{ping} --cert server.pem --key server-key.pem || echo refused")),
        "refused"
    );
}

#[test]
#[ignore = "needs root and moto: `cargo xtask test` provides for it"]
fn secrets_survive_a_rotation_and_the_take_over_of_the_only_manager() {
    let Some(cloud) = Cloud::start() else { return };
    let docker = test_kit::installed("docker-current").expect("the setup provides the Docker client");
    std::fs::create_dir(cloud.path("tools")).unwrap();
    std::fs::copy(docker, cloud.path("tools/docker")).unwrap();
    let flags = format!("--engine-opt cgroup-parent={} --cluster prod", cloud.cgroup());
    let create = format!("rmachine create -d amazonec2 --amazonec2-ami {} {flags}", cloud.image());
    cloud.ok(&format!("{create} a"));
    cloud.eventually("echo sesame | eval docker $(rmachine config a) secret create password -");
    cloud.ok("rmachine cluster backup prod prod.db");
    let first_ca = cloud.ok(CA_FILES);
    cloud.ok("eval docker $(rmachine config a) swarm ca --rotate --quiet");
    cloud.eventually("rmachine status --cluster prod");
    cloud.eventually("rmachine status --cluster prod | grep 'older than its CA'");
    let second_ca = cloud.ok(CA_FILES);
    assert_ne!(second_ca, first_ca);

    let output = cloud.ok(&format!(
        "rmachine -s second {ADOPT_A} --generic-take-over {flags} --cluster-address $(rmachine ip a) taken 2>&1"
    ));
    assert!(output.contains("/var/lib/rmachine-former-"), "{output}");
    cloud.ok(r#"rmachine ssh a "sudo sh -c 'cd /var/lib/rmachine-former-* && ls kv/member tls/ca-key.pem docker/ca.pem'""#);
    cloud.ok("! rmachine status --cluster prod && ! rmachine cluster restore -f prod prod.db");
    // Release 0.4.0 took hosts over without recording their owner.
    cloud.ok("rmachine ssh a sudo rm /opt/rmachine/owner; ! rmachine status --cluster prod");
    assert_eq!(cloud.ok(CA_FILES), second_ca);
    cloud.ok("rmachine -s second status --cluster prod");

    cloud.ok(&format!("rmachine rm -f a; {create} b; rmachine ssh b '{IMPORT_BUSYBOX}'"));
    let output = cloud.ok("rmachine cluster restore -f prod prod.db 2>&1");
    assert!(!output.contains("cannot be read") && output.contains("before-restore.db"), "{output}");
    cloud.eventually(
        "eval docker $(rmachine config b) service create -d --no-resolve-image --secret password box busybox sleep 600",
    );
    cloud
        .eventually("rmachine ssh b 'docker exec $(docker ps -q) busybox grep sesame /run/secrets/password'");

    let output = cloud.ok("rmachine cluster leave -f b; rmachine cluster join prod b 2>&1");
    assert!(output.contains("its former store is kept"), "{output}");
    cloud.ok(r#"rmachine ssh b "sudo sh -c 'ls /var/lib/rmachine-former-*/kv/member'""#);
}
