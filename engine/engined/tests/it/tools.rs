//! Tests behaviour that provisioning tools, CI runners and monitoring tools rely on.

use std::path::Path;

use crate::engine::{self, Engine};

fn start() -> Option<Engine> {
    if let Err(reason) = engine::needs(&["busybox", "nsenter", "curl"]) {
        must_run::skip(&reason);
        return None;
    }
    let engine = Engine::start(Path::new(env!("CARGO_BIN_EXE_engined"))).unwrap();
    engine.import_busybox().unwrap();
    Some(engine)
}

#[test]
fn the_first_containers_have_the_priority_of_the_engine() {
    let Some(engine) = start() else { return };
    engine.must("docker network create first");
    let nice = "cut -d' ' -f19";
    assert_eq!(
        engine.must(&format!("docker run --rm --net first busybox {nice} /proc/self/stat")),
        engine.must(&format!("{nice} /proc/{}/stat", engine.pid()))
    );
}

#[test]
fn a_mount_at_var_run_does_not_hide_one_below_run() {
    let Some(engine) = start() else { return };
    engine.must(
        "docker run --name base -v app:/app busybox sh -ec 'mkdir -p /var /run; ln -s /run /var/run; echo here >/app/file'
         docker commit base linked",
    );
    assert_eq!(engine.must("docker run -v app:/run/app --tmpfs /var/run linked cat /run/app/file"), "here");
    engine.must("docker create --name stopped -v app:/run/app -v run:/var/run linked true");
    assert_eq!(engine.must("docker cp stopped:/run/app/file - | tar -xO"), "here");
}

#[test]
fn each_followed_line_and_progress_message_is_a_chunk_of_its_own() {
    let Some(engine) = start() else { return };
    let curl = format!("curl -s --raw --unix-socket {} http://localhost", engine.socket().display());
    engine.must("docker run --name two busybox seq 2");
    let chunk = |line| format!("a\r\n\x01\0\0\0\0\0\0\x02{line}\n\r\n");
    assert_eq!(
        engine.must(&format!("{curl}'/containers/two/logs?stdout=1&follow=1'")),
        chunk(1) + &chunk(2) + "0"
    );

    let context = tempfile::tempdir().unwrap();
    std::fs::write(context.path().join("Dockerfile"), "FROM busybox\nENV A=1\nENV B=2\n").unwrap();
    let pack = format!("tar -cC {} .", context.path().display());
    let progress =
        engine.must(&format!("{pack} | {curl}/build -H Content-Type:application/x-tar --data-binary @-"));
    assert!(
        progress.contains("Successfully built") && !progress.replace('\r', "").contains("}\n{"),
        "{progress}"
    );
}

#[test]
fn an_exec_session_whose_client_left_gets_its_exit_code() {
    let Some(engine) = start() else { return };
    engine.must(
        "docker run -d --name job busybox sleep 300
         docker exec job sh -c 'until [ -e /end ]; do echo line; sleep 0.02; done; sleep 0.2; exit 5' | head -1
         docker exec job touch /end",
    );
    let codes =
        "docker events --since 1 --until 0s -f event=exec_die --format {{.Actor.Attributes.exitCode}}";
    crate::killed::eventually("its end is reported", || engine.must(codes).lines().any(|code| code == "5"));
}

#[test]
fn the_list_of_containers_has_the_paths_of_their_volumes() {
    let Some(engine) = start() else { return };
    engine.must("docker create -v data:/data busybox true");
    let path = engine.must("docker volume inspect -f {{.Mountpoint}} data");
    let curl = format!("curl -s --unix-socket {} http://localhost", engine.socket().display());
    let list = engine.must(&format!("{curl}'/containers/json?all=1'"));
    assert!(list.contains(&format!("\"Source\":\"{path}\"")), "{list}");
}
