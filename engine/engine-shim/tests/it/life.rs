//! Tests the container life cycle from prepare to exit, including streams, exit codes, exec, terminals and adoption.

use std::time::{Duration, Instant};

use engine_runtime::spec::{ExecSpec, Process, Stdin};
use engine_runtime::{Adopted, Chunk, RuntimeError, Streams};

use crate::rig::{collect, new_runtime, rig};

fn start_error(error: RuntimeError) -> (i32, String) {
    match error {
        RuntimeError::Start { code, message } => (code, message),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn output_and_exit_code_come_back() {
    let Some(rig) = rig() else { return };
    let outcome = rig.run(rig.shell("echo out; echo err >&2; exit 3")).await.unwrap();
    assert_eq!((outcome.out().as_str(), outcome.err().as_str(), outcome.exit.code), ("out\n", "err\n", 3));
    let outcome = rig.run(rig.shell("kill -TERM $$; sleep 9 & wait")).await.unwrap();
    // Process 1 ignores signals it has no handler for, from inside too.
    assert_eq!(outcome.exit.code, 0, "{outcome:?}");
}

#[tokio::test]
async fn no_byte_of_a_short_program_is_lost() {
    let Some(rig) = rig() else { return };
    for round in 0..20 {
        let outcome = rig.run(rig.shell("seq 1 20000")).await.unwrap();
        assert_eq!(outcome.stdout.len(), 108_894, "round {round}");
        assert!(outcome.out().ends_with("19999\n20000\n"));
    }
}

#[tokio::test]
async fn what_cannot_run_is_reported_in_dockers_words() {
    let Some(rig) = rig() else { return };
    let fail = async |spec| start_error(rig.run(spec).await.unwrap_err());
    assert_eq!(
        fail(rig.spec(&["nosuch"])).await,
        (127, "exec: \"nosuch\": executable file not found in $PATH".into())
    );
    assert_eq!(
        fail(rig.spec(&["/nosuch"])).await,
        (127, "exec: \"/nosuch\": stat /nosuch: no such file or directory".into())
    );
    assert_eq!(fail(rig.spec(&["/etc"])).await, (126, "exec: \"/etc\": is a directory".into()));
    assert_eq!(
        fail(rig.spec(&["/etc/passwd"])).await,
        (126, "exec: \"/etc/passwd\": permission denied".into())
    );
    let mut spec = rig.spec(&["true"]);
    spec.process.user = "nosuch".into();
    assert_eq!(fail(spec).await.1, "unable to find user nosuch: no matching entries in passwd file");
    let mut spec = rig.spec(&["true"]);
    spec.process.cwd = "/etc/passwd".into();
    assert_eq!(
        fail(spec).await.1,
        "chdir to cwd (\"/etc/passwd\") set in config.json failed: not a directory"
    );
}

#[tokio::test]
async fn the_container_is_what_was_requested() {
    let Some(rig) = rig() else { return };
    let mut spec =
        rig.shell("id -u; id -g; id -G; echo $HOME; pwd; hostname; echo $$; ls /proc/self/fd | wc -l; umask");
    spec.process.user = "web".into();
    spec.process.cwd = "/made/by/us".into();
    let outcome = rig.run(spec).await.unwrap();
    // `ls` itself holds a fourth descriptor on the directory.
    assert_eq!(
        outcome.out(),
        "33\n33\n33 29\n/var/www\n/made/by/us\ntesthost\n1\n4\n0022\n",
        "{}",
        outcome.err()
    );
}

#[tokio::test]
async fn capabilities_and_privileges_are_dockers() {
    let Some(rig) = rig() else { return };
    let script = "grep -E '^(Cap|NoNewPrivs|Seccomp:)' /proc/self/status | tr -d '\\t' | tr '\\n' ' '";
    let root = rig.run(rig.shell(script)).await.unwrap().out();
    assert_eq!(
        root.trim(),
        "CapInh:0000000000000000 CapPrm:00000000a80425fb CapEff:00000000a80425fb CapBnd:00000000a80425fb \
         CapAmb:0000000000000000 NoNewPrivs:0 Seccomp:2"
    );
    let mut spec = rig.shell(script);
    spec.process.user = "1000".into();
    spec.process.no_new_privileges = true;
    let user = rig.run(spec).await.unwrap().out();
    assert!(
        user.contains("CapPrm:0000000000000000 CapEff:0000000000000000 CapBnd:00000000a80425fb"),
        "{user}"
    );
    assert!(user.contains("NoNewPrivs:1"), "{user}");
}

#[tokio::test]
async fn stdin_reaches_the_program_and_its_end_ends_it() {
    let Some(rig) = rig() else { return };
    let mut spec = rig.spec(&["md5sum"]);
    spec.stdin = Stdin::Once;
    let container = rig.prepare(&mut spec).await.unwrap();
    let mut stream = container.attach(Streams::ALL).await.unwrap();
    container.start().await.unwrap();
    let bytes = vec![b'x'; 3_000_000];
    stream.input.write(&bytes).await.unwrap();
    stream.input.finish().await.unwrap();
    let outcome = collect(&mut stream.output).await;
    assert_eq!(outcome.out(), "8e32e22642bddc89698e25a4e9bf528b  -\n");
    rig.runtime.remove(container.id()).await.unwrap();
}

#[tokio::test]
async fn a_terminal_echoes_and_resizes() {
    let Some(rig) = rig() else { return };
    let mut spec =
        rig.shell("stty size; read line; stty size; tty; echo got $line; ls -l /dev/console | cut -c1");
    spec.process.tty = true;
    spec.process.console_size = Some((24, 80));
    spec.stdin = Stdin::Open;
    let container = rig.prepare(&mut spec).await.unwrap();
    let mut stream = container.attach(Streams::ALL).await.unwrap();
    container.start().await.unwrap();
    let Chunk::Stdout(first) = stream.output.next().await.unwrap() else { panic!("no output") };
    assert_eq!(String::from_utf8_lossy(&first), "24 80\r\n");
    container.resize(None, 30, 100).await.unwrap();
    stream.input.write(b"hello\n").await.unwrap();
    let outcome = collect(&mut stream.output).await;
    assert_eq!(outcome.out(), "hello\r\n30 100\r\n/dev/pts/0\r\ngot hello\r\nc\r\n");
    assert_eq!(outcome.exit.code, 0);
    rig.runtime.remove(container.id()).await.unwrap();
}

#[tokio::test]
async fn exec_runs_beside_and_reports_its_own_end() {
    let Some(rig) = rig() else { return };
    let mut spec = rig.spec(&["sleep", "100"]);
    let process = spec.process.clone();
    let container = rig.prepare(&mut spec).await.unwrap();
    container.start().await.unwrap();
    let exec = |id: &str, args: &[&str]| ExecSpec {
        id: id.into(),
        process: Process { args: args.iter().map(ToString::to_string).collect(), ..process.clone() },
        stdin: false,
    };
    let (pid, stream) = container
        .exec(exec("a", &["sh", "-c", "echo $$; cat /proc/1/comm; exit 7"]), Streams::OUTPUT)
        .await
        .unwrap();
    assert!(pid > 0);
    let outcome = collect(&mut stream.unwrap().output).await;
    assert!(outcome.out().ends_with("sleep\n"), "{outcome:?}");
    assert_eq!(outcome.exit.code, 7);
    assert_eq!(container.exec_state("a").await.unwrap().unwrap().code, 7);
    let error = container.exec(exec("b", &["nosuch"]), Streams::OUTPUT).await.unwrap_err();
    assert_eq!(start_error(error), (127, "exec: \"nosuch\": executable file not found in $PATH".into()));
    let mut terminal = exec("c", &["sh", "-c", "tty; stty size"]);
    terminal.process.tty = true;
    terminal.process.console_size = Some((10, 20));
    let (_, stream) = container.exec(terminal, Streams::OUTPUT).await.unwrap();
    assert_eq!(collect(&mut stream.unwrap().output).await.out(), "/dev/pts/0\r\n10 20\r\n");
    let (_, stream) = container.exec(exec("d", &["sleep", "50"]), Streams::OUTPUT).await.unwrap();
    container.signal(Some("d"), libc::SIGKILL).await.unwrap();
    assert_eq!(collect(&mut stream.unwrap().output).await.exit.code, 137);
    container.signal(None, libc::SIGKILL).await.unwrap();
    assert_eq!(container.wait().await.code, 137);
    rig.runtime.remove(container.id()).await.unwrap();
}

#[tokio::test]
async fn a_new_engine_takes_over_running_and_ended_containers() {
    let Some(rig) = rig() else { return };
    let mut running = rig.shell("trap 'echo bye; exit 5' TERM; echo up; while :; do sleep 0.01; done");
    let mut ending = rig.shell("sleep 0.2; exit 9");
    let mut waiting = rig.spec(&["true"]);
    for spec in [&mut running, &mut ending] {
        rig.prepare(spec).await.unwrap().start().await.unwrap();
    }
    rig.prepare(&mut waiting).await.unwrap();
    // All of the old engine's connections are closed by now. A new engine then finds the containers.
    tokio::time::sleep(Duration::from_millis(400)).await;
    let second = new_runtime(rig.dir.path(), &rig.parent);
    assert_eq!(second.list().unwrap().len(), 3);
    let has_ended = async || matches!(second.adopt(&ending.id).await, Ok(Adopted::Exited(_)));
    test_kit::Wait::up_to(Duration::from_secs(30)).until_async("the short one ends", has_ended).await;
    let Adopted::Exited(exit) = second.adopt(&ending.id).await.unwrap() else { panic!("not ended") };
    assert_eq!(exit.code, 9);
    let Adopted::Prepared(prepared) = second.adopt(&waiting.id).await.unwrap() else {
        panic!("not prepared")
    };
    prepared.start().await.unwrap();
    assert_eq!(prepared.wait().await.code, 0);
    let Adopted::Running(container) = second.adopt(&running.id).await.unwrap() else { panic!("not running") };
    assert!(second.started(&running.id).unwrap().pid == container.pid());
    let mut stream = container.attach(Streams::OUTPUT).await.unwrap();
    container.signal(None, libc::SIGTERM).await.unwrap();
    assert_eq!(collect(&mut stream.output).await.out(), "bye\n");
    assert_eq!(container.wait().await.code, 5);
    for id in [&running.id, &ending.id, &waiting.id] {
        second.remove(id).await.unwrap();
    }
    assert!(second.list().unwrap().is_empty());
}

#[tokio::test]
async fn a_shim_stays_until_its_exit_is_stored_or_collected() {
    let Some(rig) = rig() else { return };
    let exit_file = |id: &str| rig.path("state").join(id).join(engine_shim::wire::STATUS_FILE);
    let mut stored = rig.shell("exit 9");
    let mut collected = rig.shell("exit 9");
    let mut shims = Vec::new();
    for spec in [&mut stored, &mut collected] {
        let container = rig.prepare(spec).await.unwrap();
        std::fs::create_dir(exit_file(&spec.id)).unwrap();
        container.start().await.unwrap();
        container.wait().await;
        shims.push(rig.runtime.started(&spec.id).unwrap().shim_pid);
    }
    let adopted_code = async |id: &str| match rig.runtime.adopt(id).await.unwrap() {
        Adopted::Exited(exit) => exit.code,
        other => panic!("{other:?}"),
    };
    assert_eq!(adopted_code(&collected.id).await, 9);
    rig.runtime.remove(&collected.id).await.unwrap();
    std::fs::remove_dir(exit_file(&stored.id)).unwrap();
    let have_ended = async || shims.iter().all(|pid| engine_shim::status::start_of(*pid).is_none());
    test_kit::Wait::up_to(Duration::from_secs(30)).until_async("the shims end", have_ended).await;
    assert_eq!(adopted_code(&stored.id).await, 9);
    rig.runtime.remove(&stored.id).await.unwrap();
}

#[tokio::test]
async fn a_killed_shim_takes_its_container_along() {
    let Some(rig) = rig() else { return };
    let mut spec = rig.spec(&["sleep", "100"]);
    let container = rig.prepare(&mut spec).await.unwrap();
    container.start().await.unwrap();
    let shim = rig.runtime.started(&spec.id).unwrap().shim_pid;
    engine_shim::sys::kill(shim, libc::SIGKILL).unwrap();
    let exit = tokio::time::timeout(Duration::from_secs(5), container.wait()).await.unwrap();
    assert_eq!((exit.code, exit.error.as_deref()), (137, Some("the container's shim was killed")));
    let deadline = Instant::now() + Duration::from_secs(5);
    while !container.pids().unwrap().is_empty() {
        assert!(Instant::now() < deadline);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    rig.runtime.remove(&spec.id).await.unwrap();
}

/// The init process must not look special, because cron jobs write to the log through `/proc/1`, and scripts read the
/// container's environment there.
#[tokio::test]
async fn an_init_looks_like_any_program_of_the_container() {
    let Some(rig) = rig() else { return };
    let script = "echo to the log > /proc/1/fd/1; tr '\\0' ' ' < /proc/1/cmdline; grep -zc ^A=1 /proc/1/environ; \
                  cat /proc/1/comm; ls /proc/1/fd | wc -l; readlink /proc/1/cwd";
    for user in ["", "web"] {
        let mut spec = rig.spec(&["sh", "-c", script]);
        spec.init = true;
        spec.process.user = user.into();
        spec.process.env.push("A=1".into());
        let outcome = rig.run(spec).await.unwrap();
        let shown = format!("to the log\ndocker-init -- sh -c {script} 1\ndocker-init\n3\n/\n");
        assert_eq!(outcome.out(), shown, "{user}: {}", outcome.err());
    }
}

#[tokio::test]
async fn init_reaps_passes_signals_on_and_ends_with_its_program() {
    let Some(rig) = rig() else { return };
    let script = "trap 'exit 4' TERM; (sleep 0.1 &); cat /proc/1/comm; echo $$; sleep 0.3; \
                  grep -c Z /proc/[0-9]*/stat | grep -v ':0' | wc -l; echo ready; while :; do sleep 0.01; done";
    let mut spec = rig.shell(script);
    spec.init = true;
    let container = rig.prepare(&mut spec).await.unwrap();
    let mut stream = container.attach(Streams::OUTPUT).await.unwrap();
    container.start().await.unwrap();
    let mut seen = Vec::new();
    while !seen.ends_with(b"ready\n") {
        let Chunk::Stdout(bytes) = stream.output.next().await.unwrap() else { panic!("ended early") };
        seen.extend(bytes);
    }
    let seen = String::from_utf8(seen).unwrap();
    assert!(seen.starts_with("docker-init\n2\n"), "{seen}");
    container.signal(None, libc::SIGTERM).await.unwrap();
    assert_eq!(container.wait().await.code, 4);
    rig.runtime.remove(&spec.id).await.unwrap();
    let mut spec = rig.spec(&["nosuch"]);
    spec.init = true;
    assert_eq!(start_error(rig.run(spec).await.unwrap_err()).0, 127);
}

#[tokio::test]
async fn two_clients_see_the_same_and_a_slow_one_holds_nothing_back_for_ever() {
    let Some(rig) = rig() else { return };
    let mut spec = rig.shell("head -c 8000000 /dev/zero | tr '\\0' 'a'");
    let container = rig.prepare(&mut spec).await.unwrap();
    let mut first = container.attach(Streams::OUTPUT).await.unwrap();
    let mut second = container.attach(Streams::OUTPUT).await.unwrap();
    let never_read = container.attach(Streams::OUTPUT).await.unwrap();
    container.start().await.unwrap();
    tokio::time::sleep(Duration::from_millis(100)).await;
    drop(never_read);
    let (one, two) = tokio::join!(collect(&mut first.output), collect(&mut second.output));
    assert_eq!((one.stdout.len(), two.stdout.len()), (8_000_000, 8_000_000));
    rig.runtime.remove(container.id()).await.unwrap();
}

#[tokio::test]
async fn many_cycles_leave_nothing() {
    let Some(rig) = rig() else { return };
    let descriptors = || std::fs::read_dir("/proc/self/fd").unwrap().count();
    // Other tests mount things too.
    let place = rig.dir.path().display().to_string();
    let mounts = || std::fs::read_to_string("/proc/self/mountinfo").unwrap().matches(&place).count();
    rig.run(rig.spec(&["true"])).await.unwrap();
    let before = (descriptors(), mounts());
    for _ in 0..60 {
        rig.run(rig.spec(&["true"])).await.unwrap();
    }
    let deadline = Instant::now() + Duration::from_secs(5);
    // A lower count is not a leak: the first container's clean-up may have been unfinished when `before` was taken.
    while descriptors() > before.0 || mounts() > before.1 {
        assert!(Instant::now() < deadline, "{:?} {before:?}", (descriptors(), mounts()));
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert!(rig.runtime.list().unwrap().is_empty());
}

#[tokio::test]
async fn a_container_and_its_exec_sessions_share_a_keyring_of_their_own() {
    let Some(rig) = rig() else { return };
    let mut spec = rig.spec(&["sleep", "100"]);
    // The ID must be unique, and other tests' containers have the same default IDs.
    spec.id = format!("keys-{}-end", std::process::id());
    spec.masked_paths.clear();
    // This user sees only the keys that the process possesses.
    spec.process.user = "web".into();
    let container = rig.prepare(&mut spec).await.unwrap();
    container.start().await.unwrap();
    let serials = |keys: String| -> Vec<String> {
        keys.lines().filter(|line| line.contains(&spec.id)).map(|line| line[..8].to_owned()).collect()
    };
    let of_container = serials(std::fs::read_to_string("/proc/keys").unwrap());
    let process = Process { args: vec!["cat".into(), "/proc/keys".into()], ..spec.process.clone() };
    let exec = ExecSpec { id: "a".into(), process, stdin: false };
    let (_, stream) = container.exec(exec, Streams::OUTPUT).await.unwrap();
    let of_exec = serials(collect(&mut stream.unwrap().output).await.out());
    container.signal(None, libc::SIGKILL).await.unwrap();
    container.wait().await;
    rig.runtime.remove(container.id()).await.unwrap();
    assert_eq!(of_container.len(), 1);
    assert_eq!(of_exec, of_container);
}

#[tokio::test]
async fn a_terminal_can_be_closed_and_opened_again() {
    let Some(rig) = rig() else { return };
    let mut spec = rig.shell("exec </dev/null >/dev/null 2>&1; sleep 0.2; echo again >/dev/console");
    spec.process.tty = true;
    assert_eq!(rig.run(spec).await.unwrap().out(), "again\r\n");
}

#[tokio::test]
async fn init_runs_a_script_without_an_interpreter_line() {
    let Some(rig) = rig() else { return };
    let script = rig.path("lower/bin/plain");
    std::fs::write(&script, "echo $0 $1").unwrap();
    std::fs::set_permissions(script, std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();
    let mut spec = rig.spec(&["plain", "word"]);
    spec.init = true;
    assert_eq!(rig.run(spec).await.unwrap().out(), "/bin/plain word\n");
}
