//! Golden tests of every command: its arguments, its output on both streams, and its exit code.
//!
//! A script in `golden/` consists of lines `$ VARIABLE=… rmachine …`, each followed by its output. Each is a whole
//! shell line, so pipes work. Lines from stderr begin with `! `, and a non-zero exit code comes last as `[N]`.
//! `$ENGINE` is the address of an engine that answers, and appears in the output as ENGINE. Nothing answers at
//! 127.0.0.N:1. The store's directory appears as STORE, a time as TIME, and an empty line as `~`. `## ` begins a
//! comment.
//!
//! `UPDATE_GOLDEN=1` rewrites the scripts with the actual output. Review the diff before you commit it.

use std::fmt::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};

use machine_testbed::{HetznerMock, Mock};

use crate::engine::Engine;

#[test]
fn commands_print_what_the_scripts_say() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden");
    let mut wrong = Vec::new();
    for entry in std::fs::read_dir(&dir).expect("scripts") {
        let path = entry.expect("a script").path();
        let script = std::fs::read_to_string(&path).expect("a script");
        let played = play(&script);
        if played == script {
            continue;
        }
        if std::env::var_os("UPDATE_GOLDEN").is_some() {
            std::fs::write(&path, &played).expect("written");
        }
        wrong.push(format!("{}:\n{}", path.display(), difference(&script, &played)));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn the_published_schema_is_that_of_apply() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/cluster.schema.json");
    let printed = Command::new(env!("CARGO_BIN_EXE_rmachine")).args(["apply", "--schema"]).output().unwrap();
    assert!(printed.status.success(), "{printed:?}");
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(&path, &printed.stdout).unwrap();
    }
    assert!(std::fs::read(&path).unwrap() == printed.stdout, "UPDATE_GOLDEN=1 rewrites {}", path.display());
}

#[test]
fn the_cluster_files_of_the_reference_have_a_plan() {
    let page = include_str!("../../../../docs/reference/cluster-file.md");
    let files: Vec<_> = page.split("```").filter_map(|block| block.strip_prefix("yaml\n")).collect();
    assert!(!files.is_empty());
    // A dry run looks for the cluster at its provider.
    let hetzner = Mock::<HetznerMock>::start();
    let command = format!("HCLOUD_TOKEN=t HCLOUD_ENDPOINT={}/v1 rmachine apply --dry-run", hetzner.url);
    for file in files {
        let store = tempfile::tempdir().unwrap();
        std::fs::write(store.path().join("cluster.yaml"), file).unwrap();
        let mut output = String::new();
        run(store.path(), "ENGINE", &command, &mut output);
        assert!(output.starts_with("Plan for the new cluster"), "{file}{output}");
    }
}

/// Runs a script, and returns it with the actual output of its commands.
fn play(script: &str) -> String {
    let store = tempfile::tempdir().expect("a directory");
    let engine = Engine::start(store.path()).address.to_string();
    let mut out = String::new();
    for line in script.lines() {
        match line.strip_prefix("$ ") {
            Some(command) => {
                let _ = writeln!(out, "$ {command}");
                run(store.path(), &engine, command, &mut out);
            }
            // Comments stay; old output is replaced.
            None if line.starts_with("## ") => {
                let _ = writeln!(out, "{line}\n");
            }
            None => {}
        }
    }
    out
}

fn run(store: &Path, engine: &str, line: &str, out: &mut String) {
    let program = Path::new(env!("CARGO_BIN_EXE_rmachine"));
    let path = format!(
        "{}:{}",
        program.parent().expect("its directory").display(),
        std::env::var("PATH").unwrap_or_default()
    );
    let output = Command::new("sh")
        .args(["-c", line])
        .env_clear()
        .envs([("PATH", path.as_str()), ("USER", "ada"), ("HOME", "/nonexistent")])
        .env("MACHINE_STORAGE_PATH", store)
        .env("ENGINE", engine)
        .current_dir(store)
        .stdin(Stdio::null())
        .output()
        .expect("a shell");
    let text = |bytes: &[u8]| {
        let text = String::from_utf8_lossy(bytes).replace(&*store.to_string_lossy(), "STORE");
        let text = text.replace(engine, "ENGINE");
        text.lines().map(str::to_owned).collect::<Vec<_>>()
    };
    for line in text(&output.stdout) {
        // An empty line would end the output of this command in the script.
        let _ = writeln!(out, "{}", if line.is_empty() { "~" } else { line.as_str() });
    }
    for line in text(&output.stderr) {
        let _ = writeln!(out, "{}", format!("! {}", without_time(&line)).trim_end());
    }
    match output.status.code() {
        Some(0) => {}
        code => {
            let _ = writeln!(out, "[{}]", code.unwrap_or(-1));
        }
    }
}

/// Masks the elapsed time in a progress line such as `(m1)   0.02 s  ready`.
fn without_time(line: &str) -> String {
    let parts = line.strip_prefix('(').and_then(|rest| rest.split_once(") "));
    let parts = parts.and_then(|(name, rest)| Some((name, rest.split_once(" s  ")?)));
    match parts {
        Some((name, (time, text))) if time.trim().parse::<f64>().is_ok() => format!("({name}) TIME  {text}"),
        _ => line.to_owned(),
    }
}

/// Returns the first lines that differ.
fn difference(wanted: &str, found: &str) -> String {
    let wanted: Vec<_> = wanted.lines().collect();
    let found: Vec<_> = found.lines().collect();
    let at = wanted.iter().zip(&found).position(|(a, b)| a != b).unwrap_or(wanted.len().min(found.len()));
    let show = |lines: &[&str], mark: &str| {
        let from = at.saturating_sub(3).min(lines.len());
        let lines = lines[from..].iter().take(12).map(|line| format!("{mark} {line}\n"));
        lines.collect::<String>()
    };
    format!("line {}:\n{}{}", at + 1, show(&wanted, "-"), show(&found, "+"))
}
