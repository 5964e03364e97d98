//! Restarts a container right after its program exits. The old run must be cleaned up before the new run starts, and
//! never afterwards.

use test_kit::equal;

use crate::killed::{eventually, set_up};

const ROUNDS: usize = 12;

#[test]
fn a_restart_keeps_the_new_program() {
    let Some(engine) = set_up(&["busybox", "nsenter"]) else { return };
    // Only SIGKILL ends this program, so the new start follows the exit closely.
    engine.must("docker run -d --name again busybox sleep 999");
    engine.must("docker run -d --name bare --network none busybox sleep 999");
    for round in 0..ROUNDS {
        for name in ["again", "bare"] {
            let before = engine.must(&format!("docker inspect -f '{{{{.State.Pid}}}}' {name}"));
            engine.must(&format!("docker restart -t 0 {name}"));
            std::thread::sleep(std::time::Duration::from_millis(100));
            let after =
                engine.must(&format!("docker inspect -f '{{{{.State.Status}}}} {{{{.State.Pid}}}}' {name}"));
            let pid = after.strip_prefix("running ");
            assert!(pid.is_some_and(|pid| pid != before), "round {round}, {name}: {after}");
        }
    }
}

/// Restarts a container with `wait` followed by `start`, as a supervisor does.
#[test]
fn a_start_after_wait_keeps_the_new_program() {
    let Some(engine) = set_up(&["busybox", "nsenter"]) else { return };
    engine.must("docker create --name job busybox sh -c '[ -e /ran ] && exec sleep 999; touch /ran; exit 3'");
    for round in 0..ROUNDS {
        let code =
            engine.must("docker start job >/dev/null && docker wait job && docker start job >/dev/null");
        assert_eq!(code, "3", "round {round}");
        std::thread::sleep(std::time::Duration::from_millis(100));
        assert_eq!(engine.must("docker inspect -f '{{.State.Status}}' job"), "running", "round {round}");
        engine.must("docker exec job rm /ran && docker kill job >/dev/null");
    }
}

#[test]
fn a_stalled_download_does_not_hide_a_restarted_server() {
    let Some(engine) = set_up(&["busybox", "nsenter"]) else { return };
    engine.must(
        "set -e; docker network create net
        docker run -d --name web --network net busybox sh -c 'echo up >/page; truncate -s 1G /large; exec httpd -f -h /'
        docker run -d --name client --network net busybox sleep 999",
    );
    // Check from inside the container, because any packet from the new server would teach the bridge which port now has
    // the server's address.
    let wait_for_server = || {
        eventually("it listens", || engine.shell("docker exec web netstat -ltn | grep :80").status.success());
    };
    wait_for_server();
    engine.must("docker exec -d client sh -c 'wget -qO- web/large | sleep 999'");
    let unsent = "docker exec web netstat -tn | awk '$3 + 0 > 100000'";
    eventually("the download stalls", || !engine.must(unsent).is_empty());
    engine.must("docker restart -t 0 web");
    wait_for_server();
    assert_eq!(engine.must("docker exec client wget -qO- web/page"), "up");
}

#[test]
fn a_slow_client_gets_all_that_an_ended_server_has_sent() {
    let Some(engine) = set_up(&["busybox", "nsenter"]) else { return };
    engine.must(
        "set -e; docker network create net
        docker run -d --name server --network net --sysctl net.ipv4.tcp_wmem='4096 4000000 4000000' busybox \\
            nc -l -p 80 -e head -c 1000000 /dev/zero
        docker run -d --name client --network net busybox sh -c 'mkfifo /go
            until nc server 80 -e sh -c \"cat /go; timeout 20 wc -c >&2\"; do sleep 0.1; done' ",
    );
    assert_eq!(engine.must("docker wait server"), "0");
    engine.must("docker exec -d client sh -c ': >/go'");
    eventually("all has arrived", || engine.must("docker logs client 2>&1").ends_with("1000000"));
}

#[test]
fn neighbours_learn_the_mac_address_of_a_successor() {
    let Some(engine) = set_up(&["busybox", "nsenter"]) else { return };
    engine.must(
        "set -e; export DOCKER_API_VERSION=1.44
        docker network create --subnet 10.9.0.0/24 --ipv6 --subnet fd09::/64 net
        docker run -d --name client --network net busybox sleep 999
        for mac in 02:00:00:00:00:01 02:00:00:00:00:02; do
            docker run -d --name server --network net --ip 10.9.0.9 --ip6 fd09::9 --mac-address $mac busybox sleep 999
            docker exec client sh -c 'ping -c 1 10.9.0.9 && ping -c 1 fd09::9'
            docker rm -f server
        done",
    );
}

#[test]
fn an_engine_that_stops_syncs_the_layers_of_its_last_build() {
    let Some(mut engine) = set_up(&["busybox", "nsenter"]) else { return };
    engine.must("printf 'FROM busybox\\nRUN touch /built' | DOCKER_BUILDKIT=0 docker build -t app -");
    engine.end_program();
    assert_eq!(engine.data_root().join("image/unsynced").read_dir().expect("it exists").count(), 0);
}

#[test]
fn a_sidecar_loses_the_interfaces_of_an_owner_that_ends() {
    let Some(mut engine) = set_up(&["busybox", "nsenter"]) else { return };
    engine.must(
        "set -e; docker network create second
        for name in restarted adopted crashed; do
            docker run -d --name $name busybox sleep 999
            docker run -d --name $name-side --network container:$name busybox sleep 999
            docker network connect second $name
        done",
    );
    let count = |owner: &str| format!("docker exec {owner}-side cat /proc/net/dev | grep eth | wc -l");
    engine.must("docker restart -t 0 restarted");
    assert_eq!(engine.must(&count("restarted")), "0");
    let pid = engine.must("docker inspect -f '{{.State.Pid}}' crashed");
    engine.kill();
    engine.must(&format!("kill -9 {pid}"));
    engine.start_again().expect("it starts");
    eventually("they are deleted", || equal!(engine.must(&count("crashed")), "0"));
    assert_eq!(engine.must(&count("adopted")), "2");
    engine.must("docker rm -f adopted");
    eventually("they are deleted", || equal!(engine.must(&count("adopted")), "0"));
}

#[test]
fn sidecars_that_refer_to_each_other_are_refused() {
    let Some(engine) = set_up(&["busybox", "nsenter"]) else { return };
    engine.must(
        "set -e; docker create --name side --network container:main busybox sleep 999
        docker run -d --name main busybox sleep 999
        docker start side
        docker rename main former",
    );
    let error =
        engine.must("! timeout -s KILL 30 docker run --name main --network container:side busybox true 2>&1");
    assert!(error.contains("form a cycle"), "{error}");
}
