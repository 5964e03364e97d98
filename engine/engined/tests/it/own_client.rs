//! Compares engine-cli with the stock client. engine-cli runs the golden script, and its output must match the recorded
//! transcript.

use std::fmt::Write as _;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use crate::engine::{self, Engine};
use crate::golden::{CLIENT, perform, run_all, wanted};

/// The subcommands that engine-cli lacks.
const ABSENT: [&str; 7] = ["builder", "manifest", "node", "plugin", "service", "stack", "swarm"];

/// The lines on which the two clients differ, each with the reason.
const DIFFERS: [(&str, &str); 4] = [
    ("docker version", "each names itself"),
    ("{{json .HostConfig}}", "the stock client leaves out what its types do not know"),
    ("docker network rm", "the stock client adds a line that only repeats the exit code"),
    ("docker cp /nosuch", "the stock client writes two slashes"),
];

/// Finds engine-cli beside the engine, where cargo puts a workspace's programs.
pub(crate) fn program() -> Option<PathBuf> {
    let program = Path::new(env!("CARGO_BIN_EXE_engined")).with_file_name("engine-cli");
    program.exists().then_some(program)
}

fn is_absent(line: &str) -> bool {
    let has = |subcommand: &&str| {
        line.contains(&format!("docker {subcommand} ")) || line.ends_with(&format!("docker {subcommand}"))
    };
    ABSENT.iter().any(has)
}

/// Removes the stock client's advice to use another builder, which does not apply to engine-cli.
fn without_advice(outcome: &str) -> String {
    const ADVICE: [&str; 5] = [
        "! DEPRECATED: The legacy builder",
        "!   BuildKit is currently disabled",
        "!   environment-variable.",
        "!   Install the buildx component",
        "!   https://docs.docker.com/go/buildx/",
    ];
    let mut kept = Vec::new();
    let mut advised = false;
    for line in outcome.trim_end().lines() {
        let is_advice = ADVICE.iter().any(|start| line.starts_with(start));
        // An empty line ends the advice.
        let ends = advised && line.trim_end() == "!";
        if !(is_advice || ends) {
            kept.push(line);
        }
        advised = is_advice;
    }
    kept.join("\n")
}

/// Normalises the order of JSON keys, which is not significant.
fn in_any_order(outcome: &str) -> String {
    let sorted = |line: &str| {
        let mut tokens: Vec<&str> = line.split(['{', '}', '[', ']', ',', ' ']).collect();
        tokens.sort_unstable();
        tokens.join(" ")
    };
    outcome
        .lines()
        .map(|line| if line.contains("{\"") { sorted(line) } else { line.to_owned() } + "\n")
        .collect()
}

/// Creates a directory in which `docker` is engine-cli. Returns `None` if engine-cli is not built.
pub(crate) fn programs() -> Option<tempfile::TempDir> {
    let directory = tempfile::tempdir().expect("a directory");
    let Some(program) = program() else {
        must_run::skip("engine-cli is not built: cargo build -p engine-cli");
        return None;
    };
    symlink(program, directory.path().join("docker")).expect("the directory is new");
    Some(directory)
}

/// An engine with busybox.
pub(crate) fn engine() -> Engine {
    let engine = Engine::start(Path::new(env!("CARGO_BIN_EXE_engined"))).expect("the engine starts");
    engine.import_busybox().expect("busybox is imported");
    engine
}

#[test]
fn the_own_client_prints_what_the_stock_client_prints() {
    if let Some(reason) = engine::missing() {
        return must_run::skip(reason);
    }
    let Some(directory) = programs() else { return };
    let engine = Path::new(env!("CARGO_BIN_EXE_engined"));
    let own = |engine: &Engine, line: &str| perform(engine, line, Some(directory.path()));
    let outcomes = run_all(engine, &CLIENT, &own, is_absent);
    let wanted = wanted(&CLIENT).into_iter().filter(|(line, _)| !is_absent(line));
    let mut wrong = String::new();
    for ((step, outcome), (_, wanted)) in outcomes.iter().zip(wanted) {
        let may_differ = DIFFERS.iter().any(|(start, _)| step.line.contains(start));
        let wanted = without_advice(&wanted);
        if in_any_order(&wanted) != in_any_order(outcome.trim_end()) && !may_differ {
            let _ = writeln!(wrong, "$ {}\n--- stock\n{wanted}\n--- own\n{outcome}", step.line);
        }
    }
    assert!(outcomes.len() >= 150, "only {} lines were tried", outcomes.len());
    assert!(wrong.is_empty(), "{wrong}");
}

#[test]
fn signals_to_the_client_reach_the_container() {
    if let Err(reason) = engine::needs(&["busybox"]) {
        return must_run::skip(&reason);
    }
    let Some(directory) = programs() else { return };
    let engine = engine();
    // What systemd does to a unit whose ExecStart is `docker run`.
    let unit = "docker run --name sig busybox sh -c 'trap \"echo got it; exit 3\" TERM; echo up; while :; do sleep 0.1; done' >out &
        for n in $(seq 100); do grep -q up out && break; sleep 0.1; done; kill -TERM $!; wait $!; echo \"[$?]\"; cat out";
    let unit = format!("cd {}; {unit}", engine.dir.path().display());
    let done = engine.shell_with(&unit, Some(directory.path()));
    assert_eq!(String::from_utf8_lossy(&done.stdout), "[3]\nup\ngot it\n");
}

#[test]
fn a_reader_that_has_had_enough_ends_the_client_quietly() {
    if let Err(reason) = engine::needs(&["busybox"]) {
        return must_run::skip(&reason);
    }
    let Some(directory) = programs() else { return };
    let engine = engine();
    engine.must("docker run --name long busybox seq 100000");
    for line in ["docker info | true", "docker logs long | head -n 1 >/dev/null", "docker --help | true"] {
        let done = engine.shell_with(line, Some(directory.path()));
        assert_eq!(String::from_utf8_lossy(&done.stderr), "", "{line}");
    }
}

#[test]
fn a_person_at_a_terminal_can_work_and_detach() {
    if let Err(reason) = engine::needs(&["busybox", "python3"]) {
        return must_run::skip(&reason);
    }
    let Some(directory) = programs() else { return };
    let engine = engine();
    let person = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/clients/at_a_terminal.py");
    let person = |rest: &str| {
        let line = format!("python3 {} {rest}", person.display());
        String::from_utf8_lossy(&engine.shell_with(&line, Some(directory.path())).stdout).into_owned()
    };
    let shown = person("'docker run -it --rm busybox sh' '#' 'stty size\\n' '30 100' 'exit 5\\n'");
    assert!(shown.contains("\n30 100\n") && shown.ends_with("[5]\n"), "{shown}");
    let shown = person("'docker run -it --name desk busybox sh' '#' '\\x10\\x11'");
    assert!(shown.ends_with("[0]\n"), "{shown}");
    assert_eq!(engine.must("docker inspect -f '{{.State.Running}}' desk"), "true");
    let shown = person("'docker exec -it desk sh -c \"tty; read x; exit \\$x\"' 'dev' '4\\n'");
    assert!(shown.contains("/dev/pts/") && shown.ends_with("[4]\n"), "{shown}");
    let shown = person("'docker attach desk' '' 'echo a$((1+1))b\\n' 'a2b' 'exit 6\\n'");
    assert!(shown.ends_with("[6]\n"), "{shown}");
}
