//! Tests `cluster rotate` by checking what curl and OpenSSH can still do with a copy of the old storage path.

use super::IMPORT_BUSYBOX;
use super::interruptions::Cut;
use super::rig::Cloud;

pub(super) const ALL_PORTS: &str = "22 2376 2379 49153";

/// Tries the keys from the storage path `path` on a machine's ports, and returns the ports that accept them. The
/// clients do not verify the server.
pub(super) fn open_ports(cloud: &Cloud, path: &str, machine: &str) -> String {
    cloud.ok(&format!(
        r#"host=$(rmachine ip {machine}); cd {path}
        try() {{ if curl -fsko /dev/null -m 20 --cert $1/cert.pem --key $1/key.pem https://$host:$2$3; then printf '%s ' $2; fi; }}
        ssh -F /dev/null -o BatchMode=yes -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null \
            -i machines/{machine}/id_ed25519 ubuntu@$host 'printf "22 "' || true
        try machines/{machine} 2376 /_ping; try clusters/prod 2379 /version; try clusters/prod 49153 /fleet/v1/machines"#
    ))
}

/// Starts a client that holds a connection open, and creates the file `NAME.ended` when the connection is lost.
fn hold(cloud: &Cloud, name: &str, command: &str) {
    cloud.ok(&format!("({command} || true; touch {name}.ended) > {name}.log 2>&1 &"));
    cloud.eventually(&format!("grep -E '^(open|< HTTP.* 200)' {name}.log"));
}

#[test]
#[ignore = "needs root and moto: `cargo xtask test` provides for it"]
fn an_interrupted_rotation_locks_a_copy_out_and_keeps_services_and_backups() {
    let Some(cloud) = Cloud::start() else { return };
    let flags = format!("--amazonec2-ami {} --engine-opt cgroup-parent={}", cloud.image(), cloud.cgroup());
    cloud.ok(&format!("rmachine create -d amazonec2 {flags} --cluster prod --managers 1 a w"));
    cloud.ok(&format!("rmachine ssh w '{IMPORT_BUSYBOX}'"));
    cloud.eventually("rmachine ssh a 'echo sesame | docker secret create password -'");
    let run_service = |name: &str| {
        cloud.eventually(&format!(
            "rmachine ssh a docker service create -d --no-resolve-image --name {name} --constraint node.role==worker \
             --secret password box busybox sleep 900"
        ));
        cloud.eventually(&format!(
            "rmachine ssh w 'docker exec $(docker ps -qf name={name}) busybox grep sesame /run/secrets/password'"
        ));
    };
    run_service("before");
    let process = "rmachine ssh w pgrep -x busybox";
    let pid = cloud.ok(process);
    cloud.ok("rmachine cluster backup prod prod.db; cp -a .rmachine stolen");
    let data_key = |backup: &str| cloud.ok(&format!("grep -ao 'SWMKEY-1-[A-Za-z0-9+/]*' {backup}"));
    let sealed = "rmachine kvctl get --prefix /_rmachine/swarm/data/ | cksum";
    let sealed_before = cloud.ok(sealed);
    cloud.prints("! rmachine cluster rotate prod", "to go ahead");
    assert_eq!(open_ports(&cloud, "stolen", "a"), ALL_PORTS);

    hold(&cloud, "ssh", "rmachine -s stolen ssh w 'echo open; sleep 900'");
    let interrupt = |step| assert!(cloud.interrupt("cluster rotate -f prod", Cut::kill_at(step)));
    for step in ["\"login-key-", "done-engines-ca", "done-engine-"] {
        interrupt(step);
    }
    let curl = "curl -skvN --cert stolen/clusters/prod/cert.pem --key stolen/clusters/prod/key.pem https://$(rmachine ip a)";
    hold(&cloud, "events", &format!("{curl}:49153/events"));
    hold(&cloud, "watch", &format!(r#"{curl}:2379/v3/watch -d '{{"create_request":{{"key":"YQ=="}}}}'"#));
    cloud.ok("! ls *.ended");
    interrupt("replacing its CA");
    cloud.prints("rmachine cluster rotate prod", "continuing its rotation");
    cloud.eventually("ls ssh.ended events.ended watch.ended");
    cloud.ok("! rmachine -s stolen status --cluster prod");
    assert_eq!(["a", "w"].map(|machine| open_ports(&cloud, "stolen", machine)), ["", ""]);
    assert_eq!(open_ports(&cloud, ".rmachine", "a"), ALL_PORTS);
    assert_eq!(cloud.ok(process), pid);
    cloud.ok("rmachine cluster backup prod later.db");
    assert_ne!(data_key("later.db"), data_key("prod.db"));
    assert_ne!(cloud.ok(sealed), sealed_before);
    cloud.prints("! rmachine kvctl get --rev 2 key", "compacted");
    run_service("resealed");

    // Another workstation would not have the former CA.
    let output =
        cloud.ok("rm -r .rmachine/clusters/prod/former-cas; rmachine cluster restore -f prod prod.db 2>&1");
    assert!(!output.contains("cannot be read"), "{output}");
    run_service("after");
    assert_eq!(open_ports(&cloud, "stolen", "a"), "");
}

#[test]
#[ignore = "needs root and moto: `cargo xtask test` provides for it"]
fn a_host_that_is_removed_after_a_rotation_can_be_adopted_again() {
    let Some(cloud) = Cloud::start() else { return };
    super::moves::start_hosts(&cloud, &[("a", 1)]);
    let adopt = format!(
        "rmachine create -d generic --generic-ip-address 10.7.0.1 --generic-ssh-user core --engine-opt cgroup-parent={}",
        cloud.cgroup()
    );
    cloud.ok(&format!("{adopt} --generic-ssh-key key a; rmachine rm -y a; test ! -e .rmachine/kept-keys"));
    cloud.ok(&format!("{adopt} --generic-ssh-key key --cluster prod a; rmachine cluster rotate -f prod"));
    cloud.prints("rmachine rm -y a", "kept-keys/a-");
    cloud.ok(&format!("{adopt} --generic-ssh-key .rmachine/kept-keys/a-* a"));
}
