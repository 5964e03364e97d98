//! Tests the engine of a local machine. A script simulates rmachine's background process that forwards ports, and a
//! second loopback address simulates the workstation.

use std::path::Path;
use std::time::Duration;

use test_kit::{Daemon, Wait};

use crate::engine::{Engine, needs};

/// A script that simulates the background process. It logs each status, and refuses to forward the ports 7001 and 7100.
const COMPANION: &str = r#"
import json, os, subprocess
def post(path):
    return ["curl", "-sNX", "POST", "--unix-socket", os.environ["HOME"] + "/sock", "http://e/_node/workstation" + path]
for line in subprocess.Popen(post(""), stdout=subprocess.PIPE).stdout:
    open(os.environ["HOME"] + "/status", "ab", 0).write(line)
    for number, claim in json.loads(line)["Claims"].items():
        taken = [7001, 7100]
        conflict = "it is taken" if any(port["PublicPort"] in taken for port in claim["Ports"]) else None
        answer = {"Claim": int(number), "Conflict": conflict, "Taken": taken}
        subprocess.run(post("/answers") + ["-d", json.dumps([answer])])
"#;
const RUN: &str = "docker run -d --stop-signal KILL";

fn local_machine() -> Option<Engine> {
    if let Err(reason) = needs(&["busybox", "curl", "docker-registry", "python3"]) {
        must_run::skip(reason);
        return None;
    }
    let program = Path::new(env!("CARGO_BIN_EXE_engined"));
    let engine = Engine::start_with(program, &["--label=provider=qemu"], "{}").unwrap();
    engine.mounted("mount -t tmpfs run /run && mkdir /run/hostos");
    engine.import_busybox().unwrap();
    Some(engine)
}

/// Starts a background program in the engine's network namespace. The program is killed if the test dies.
fn spawn(engine: &Engine, words: &[&str]) -> Daemon {
    let mut command = engine.inside("setpriv");
    Daemon::spawn(command.arg("--pdeathsig=KILL").args(words).current_dir(engine.dir.path())).unwrap()
}

fn eventually(engine: &Engine, line: &str) {
    Wait::up_to(Duration::from_secs(30)).every_ms(50).until(line, || engine.shell(line).status.success());
}

#[test]
fn no_container_keeps_a_port_that_the_workstation_refuses() {
    let Some(engine) = local_machine() else { return };
    for (name, port) in [("free", "7000"), ("taken", "7001"), ("chosen", "7100-7101")] {
        engine.must(&format!("{RUN} --restart unless-stopped --name {name} -p {port}:80 busybox sleep 99"));
    }
    let started = || engine.must("docker inspect -f '{{.State.StartedAt}}' free");
    let before = started();
    let _companion = spawn(&engine, &["python3", "-c", COMPANION]);
    let stopped = engine.must("curl -s --unix-socket ~/sock http://e/_node/workstation/review");
    assert_eq!(stopped, r#"{"taken":"it is taken"}"#);
    let state = "docker port taken; docker inspect -f '{{.State.Status}}: {{.State.Error}}' taken";
    assert_eq!(engine.must(state), "exited: it is taken");
    assert!(engine.must("docker port chosen").contains(":7101"));
    assert_eq!(started(), before);
    assert!(engine.must("! docker run --rm -p 7001:80 busybox true 2>&1").contains("it is taken"));
    engine.must("docker run --rm -p 7002:80 busybox true");
}

#[test]
fn a_start_whose_claim_got_no_answer_is_reviewed() {
    let Some(engine) = local_machine() else { return };
    let skips_first = COMPANION.replace("subprocess.run(", "if int(number) > 0: subprocess.run(");
    let _companion = spawn(&engine, &["python3", "-c", &skips_first]);
    eventually(&engine, "test -s ~/status");
    engine.must(&format!("{RUN} --name late -p 7001:80 busybox sleep 99"));
    eventually(&engine, "docker inspect -f '{{.State.Error}}' late | grep 'it is taken'");
}

#[test]
fn the_companion_learns_what_a_container_in_the_hosts_network_listens_on() {
    let Some(engine) = local_machine() else { return };
    let _companion = spawn(&engine, &["python3", "-c", COMPANION]);
    engine.must(&format!(
        "{RUN} -p 7000:80 busybox httpd -f; {RUN} --name web --network host busybox sleep 99"
    ));
    engine.must("docker exec web httpd -p 8123");
    let reports =
        |list: &str| eventually(&engine, &format!("tail -1 ~/status | grep -F '\"Listeners\":{list}'"));
    reports(r#"[{"Names":["web"],"Ports":[{"Type":"tcp","IP":"0.0.0.0","PublicPort":8123}]}]"#);
    engine.must("docker kill web");
    reports("[]");
}

#[test]
fn a_registry_on_localhost_may_be_the_workstations() {
    let Some(engine) = local_machine() else { return };
    engine.mounted("echo 127.0.0.2 host.docker.internal > /run/hostos/hosts");
    engine.must(
        "echo '{version: 0.1, storage: {inmemory: {}}, http: {addr: \"127.0.0.2:5001\"}}' > ~/registry.yml",
    );
    let _registry = spawn(&engine, &["docker-registry", "serve", "registry.yml"]);
    for image in ["127.0.0.1:5001/a", "localhost:5001/b", "k3d.localhost:5001/c"] {
        eventually(&engine, &format!("docker tag busybox {image} && docker push {image}"));
        engine.must(&format!("docker rmi {image} && docker pull {image}"));
    }
    assert!(engine.must("! docker pull localhost:5002/a 2>&1").contains("connection refused"));
}

#[test]
fn an_unshared_bind_is_a_warning_once_a_container_has_the_socket() {
    let Some(engine) = local_machine() else { return };
    let is_warned = || engine.must("docker create -v ~/project:/p busybox 2>&1").contains("is not shared");
    assert!(!is_warned());
    engine.must(&format!("ln ~/sock ~/docker.sock; {RUN} -v ~/docker.sock:/s busybox sleep 99"));
    assert!(is_warned());
}
