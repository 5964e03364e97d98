//! Tests that acknowledged changes survive any kind of engine exit, and a move of the data root.

use std::os::fd::OwnedFd;

use rustix::process::{Pid, PidfdFlags, PidfdGetfdFlags, pidfd_getfd, pidfd_open};
use test_kit::equal;

use crate::engine::Engine;
use crate::killed::set_up;

/// Returns a duplicate of the engine's lock file descriptor. This simulates a child process that still holds the
/// descriptor because the engine was killed while spawning that child.
fn inherited_lock(engine: &Engine) -> OwnedFd {
    let directory = format!("/proc/{}/fd", engine.pid());
    let is_lock =
        |path: &std::path::Path| std::fs::read_link(path).is_ok_and(|to| to.ends_with("engined.lock"));
    let descriptors = std::fs::read_dir(directory).expect("the engine runs").flatten();
    let lock = descriptors.map(|entry| entry.path()).find(|path| is_lock(path)).expect("it holds a lock");
    let number = lock.file_name().and_then(|name| name.to_str()?.parse().ok()).expect("a number");
    let pid = Pid::from_raw(i32::try_from(engine.pid()).expect("a pid fits")).expect("it runs");
    let process = pidfd_open(pid, PidfdFlags::empty()).expect("it is ours");
    pidfd_getfd(process, number, PidfdGetfdFlags::empty()).expect("it is ours")
}

#[test]
fn a_new_engine_finds_all_of_a_killed_one() {
    let Some(mut engine) = set_up(&["busybox", "nsenter"]) else { return };
    engine.must("docker run -d --name twice --restart on-failure:2 busybox sh -c 'echo run; exit 3'");
    engine.must("docker wait twice");
    let runs = "docker logs twice | wc -l";
    crate::killed::eventually("its tries are used up", || {
        equal!(engine.must("docker inspect -f '{{.RestartCount}} {{.State.Status}}' twice"), "2 exited")
    });
    engine.must("docker run --name keeper -v kept:/kept -v /unnamed busybox sh -c 'echo data | tee /kept/f /unnamed/f'");
    let path = "docker volume inspect -f '{{.Mountpoint}}' kept";
    let before = engine.must(path);
    let lock = inherited_lock(&engine);
    engine.kill();
    engine.move_data("moved").expect("it is ours");
    engine.start_again().expect("the lock went with its process");
    drop(lock);
    assert_eq!(engine.must(runs), "3", "it was started once more");
    assert_ne!(engine.must(path), before);
    assert_eq!(engine.must("docker start -a keeper"), "data");
    let mounted = engine.must("docker inspect -f '{{range .Mounts}}{{.Source}} {{end}}' keeper");
    assert!(
        mounted.split(' ').all(|source| source.starts_with(&engine.data_root().display().to_string())),
        "{mounted}"
    );
    engine.must("docker run --rm --volumes-from keeper busybox test -s /kept/f");
    second_engine_is_refused(&engine);
}

fn second_engine_is_refused(engine: &Engine) {
    let at = |name: &str| engine.dir.path().join(name).display().to_string();
    let second = std::process::Command::new(env!("CARGO_BIN_EXE_engined"))
        .args(["--data-root", &engine.data_root().display().to_string(), "--exec-root", &at("exec2")])
        .args([
            "--pidfile",
            &at("pid2"),
            "--config-file",
            &at("daemon.json"),
            "-H",
            &format!("unix://{}", at("sock2")),
        ])
        .output()
        .expect("it runs");
    let said = String::from_utf8_lossy(&second.stderr).into_owned();
    assert!(!second.status.success() && said.contains("another engine uses the data root"), "{said}");
}
