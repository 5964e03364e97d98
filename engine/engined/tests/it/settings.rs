//! Tests the effects of flags and daemon.json on containers, networks and the engine. The unit tests in `src/options`
//! check which flags are accepted.

use std::path::Path;
use std::process::Command;

use test_kit::{contains, equal};

use crate::engine::{self, Engine};
use crate::killed::eventually;

const FILE: &str = r#"{
    "labels": ["kind=test"],
    "dns": ["9.9.9.9"], "dns-opts": ["ndots:3"], "dns-search": ["example.test"],
    "default-ulimits": { "nofile": { "Name": "nofile", "Soft": 77, "Hard": 99 } },
    "log-opts": { "max-size": "5m" },
    "proxies": { "http-proxy": "http://user:secret@127.0.0.1:3128" },
    "default-address-pools": [{ "base": "10.77.0.0/16", "size": 24 }],
    "icc": false
}"#;

const FLAGS: &str = "--mtu 1400 --default-shm-size 8m --init --no-new-privileges --seccomp-profile unconfined \
    --ip 127.0.0.1 --fixed-cidr 172.30.7.0/24 --host-gateway-ip 10.9.8.7 --default-ipc-mode shareable \
    --default-network-opt bridge=com.docker.network.driver.mtu=1300 --metrics-addr 127.0.0.1:9323 \
    --oom-score-adjust 5 --default-cgroupns-mode private --experimental \
    --api-cors-header http://ui.test --node-generic-resource gpu=a --node-generic-resource ssd=2";

/// Shell commands, each with text that its output must contain.
const EFFECTS: &[(&str, &str)] = &[
    ("docker info -f '{{.Labels}}'", "[kind=test]"),
("docker info -f '{{json .GenericResources}}'", r#"[{"NamedResourceSpec":{"Kind":"gpu","Value":"a"}},{"DiscreteResourceSpec":{"Kind":"ssd","Value":2}}]"#),
    ("docker info -f '{{.HTTPProxy}}'", "http://xxxxx:xxxxx@127.0.0.1:3128"),
    ("docker info -f '{{.SecurityOptions}}'", "name=no-new-privileges"),
    ("docker version -f '{{.Server.Experimental}}'", "true"),
    (
        "printf 'FROM busybox\nRUN echo a >/a\nRUN rm /bin/nc; echo b >/b\n' | docker build -q --squash -t one - >/dev/null;
        docker image inspect -f '{{len .RootFS.Layers}}' one; docker run --rm one sh -c 'cat /a /b; ls /bin/nc || echo gone'",
        "2\na\nb\ngone",
    ),
    // Containers do not inherit the engine's OOM score adjustment.
    ("docker run --rm busybox cat /proc/self/oom_score_adj", "0"),
    ("docker run --rm busybox cat /sys/class/net/eth0/mtu", "1400"),
    ("docker run --rm busybox grep nameserver /etc/resolv.conf", "nameserver 9.9.9.9"),
    ("docker run --rm busybox grep search /etc/resolv.conf", "search example.test"),
    ("docker run --rm busybox grep options /etc/resolv.conf", "options ndots:3"),
    ("docker run --rm busybox sh -c 'echo $(ulimit -Sn) $(ulimit -Hn)'", "77 99"),
    ("docker run --rm busybox df -k /dev/shm | grep -o ' 8192 '", "8192"),
    ("docker run --rm busybox sh -c '[ $$ != 1 ] && echo below an init'", "below an init"),
    ("docker run --rm busybox grep NoNewPrivs /proc/self/status", "NoNewPrivs:\t1"),
    (
        "docker run --rm --security-opt no-new-privileges=false busybox grep NoNewPrivs /proc/self/status",
        "NoNewPrivs:\t0",
    ),
    ("docker run --rm busybox grep Seccomp: /proc/self/status", "Seccomp:\t0"),
    ("docker run -d --name main -p 8085:80 busybox sleep 999 && docker port main", "127.0.0.1:8085"),
    // `no-new-privileges` also applies to a program started with `exec`.
    ("docker exec main grep NoNewPrivs /proc/self/status", "NoNewPrivs:\t1"),
    ("docker inspect -f '{{.HostConfig.LogConfig.Config}}' main", "map[max-size:5m]"),
    (
        "docker create --name lo --log-opt max-file=5 busybox true >/dev/null; docker inspect -f '{{.HostConfig.LogConfig.Config}}' lo",
        "map[max-file:5 max-size:5m]",
    ),
    ("docker inspect -f '{{.HostConfig.Ulimits}}' main", "[nofile=77:99]"),
    ("docker inspect -f '{{.HostConfig.IpcMode}} {{.HostConfig.CgroupnsMode}}' main", "shareable private"),
    ("docker inspect -f '{{.NetworkSettings.IPAddress}}' main", "172.30.7."),
    (
        "docker run --rm busybox sh -c \"ping -c1 -W1 $(docker inspect -f '{{.NetworkSettings.IPAddress}}' main) || echo kept apart\"",
        "kept apart",
    ),
    ("docker run --rm --add-host up:host-gateway busybox grep up /etc/hosts", "10.9.8.7\tup"),
    ("docker network create net && docker network inspect -f '{{json .IPAM.Config}}' net", "10.77.0.0/24"),
    ("docker run --rm --network net busybox cat /sys/class/net/eth0/mtu", "1300"),
    (
        "docker network create -o com.docker.network.driver.mtu=1200 own && docker run --rm --network own busybox cat /sys/class/net/eth0/mtu",
        "1200",
    ),
];

#[test]
fn settings_have_their_effect() {
    if let Err(reason) = engine::needs(&["busybox", "nsenter"]) {
        return must_run::skip(&reason);
    }
    let flags: Vec<&str> = FLAGS.split_whitespace().collect();
    let engine = Engine::start_with(Path::new(env!("CARGO_BIN_EXE_engined")), &flags, FILE)
        .expect("the engine starts");
    engine.import_busybox().expect("busybox is imported");
    for (line, wanted) in EFFECTS {
        let got = engine.must(line);
        assert!(got.contains(wanted), "{line}\nwanted {wanted:?}, got {got:?}");
    }
    let score = std::fs::read_to_string(format!("/proc/{}/oom_score_adj", engine.pid())).expect("it runs");
    assert_eq!(score.trim(), "5");
    let answer = crate::wire::head(&engine, "/_ping");
    assert!(answer.contains("Access-Control-Allow-Origin: http://ui.test\r\n"), "{answer}");
    assert!(answer.contains("Docker-Experimental: true\r\n"), "{answer}");
    let page = engine.inside("busybox").args(["wget", "-qO-", "http://127.0.0.1:9323/metrics"]).output();
    let page = String::from_utf8_lossy(&page.expect("wget runs").stdout).into_owned();
    assert!(page.contains("engine_daemon_engine_info{") && page.contains("# TYPE "), "{page}");
}

#[test]
fn sighup_reads_the_settings_anew() {
    if let Err(reason) = engine::needs(&["nsenter"]) {
        return must_run::skip(&reason);
    }
    let engine = Engine::start_with(Path::new(env!("CARGO_BIN_EXE_engined")), &[], r#"{"labels": ["a=1"]}"#)
        .expect("the engine starts");
    let reload = |text: &str| {
        std::fs::write(engine.dir.path().join("daemon.json"), text).expect("it is ours");
        engine.must(&format!("kill -HUP {}", engine.pid()));
    };
    let shown = "docker info -f '{{.Labels}} {{.Debug}} {{.RegistryConfig.IndexConfigs}}'";
    assert!(crate::wire::head(&engine, "/_ping").contains("Builder-Version: 2\r\n"));
    reload(
        r#"{"labels": ["a=2"], "debug": true, "insecure-registries": ["reg.test:5000"], "features": {"buildkit": false}}"#,
    );
    eventually("the settings are there", || {
        let shown = engine.must(shown);
        shown.starts_with("[a=2] true") && shown.contains("reg.test:5000")
    });
    assert!(crate::wire::head(&engine, "/_ping").contains("Builder-Version: 1\r\n"));
    let reported = engine.must("docker events --since 0 --until $(date +%s.%N) --filter type=daemon");
    assert!(reported.contains("daemon reload") && reported.contains(r#"labels=["a=2"]"#), "{reported}");
    reload("{");
    eventually("the mistake is in the log", || contains(&engine.log(), "the settings stay as they are"));
    assert!(engine.must(shown).starts_with("[a=2] true"));
}

#[test]
fn containers_end_with_the_engine_where_they_shall() {
    if let Err(reason) = engine::needs(&["busybox", "nsenter"]) {
        return must_run::skip(&reason);
    }
    let mut engine =
        Engine::start_with(Path::new(env!("CARGO_BIN_EXE_engined")), &["--live-restore=false"], "{}")
            .expect("the engine starts");
    engine.import_busybox().expect("busybox is imported");
    engine.must("docker run -d --name plain --stop-timeout 1 busybox sleep 999");
    engine.must("docker run -d --name back --stop-timeout 1 --restart unless-stopped busybox sleep 999");
    // `linked` can start only after `back`, to which it is linked.
    engine
        .must("docker run -d --name linked --stop-timeout 1 --restart always --link back busybox sleep 999");
    let states = "docker inspect -f '{{.State.Status}}' plain back linked | xargs";
    engine.end_program();
    assert!(engine.log().lines().all(|line| !line.contains("did not end in time")));
    engine.start_again().expect("it starts again");
    eventually("the others are back", || equal!(engine.must(states), "exited running running"));
    // A killed engine cannot stop its containers, so the next engine stops them.
    engine.must("docker start plain");
    engine.kill();
    engine.start_again().expect("it starts again");
    eventually("the others are back again", || equal!(engine.must(states), "exited running running"));
}

/// Validation neither locks a data root nor opens a socket.
#[test]
fn settings_can_be_checked_without_starting() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("daemon.json");
    let check = |text: &str, flags: &[&str]| {
        std::fs::write(&file, text).expect("it is ours");
        let mut engined = Command::new(env!("CARGO_BIN_EXE_engined"));
        let done = engined
            .arg("--validate")
            .arg("--config-file")
            .arg(&file)
            .arg("--data-root")
            .arg(dir.path().join("root"))
            .args(flags)
            .output()
            .expect("it runs");
        (done.status.success(), String::from_utf8_lossy(&done.stderr).into_owned())
    };
    assert_eq!(check("{}", &["--icc=false"]), (true, "configuration OK\n".into()));
    let (good, said) = check(r#"{"userns-remap": "default"}"#, &[]);
    assert!(!good && said.lines().count() == 1 && said.contains("run containers with --user"), "{said}");
    assert!(!dir.path().join("root").exists());
}
