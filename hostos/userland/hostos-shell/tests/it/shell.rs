//! Checks that scripts give the same standard output and exit status under our shell and bash. Both use the
//! workstation's programs, so only the shells differ.

use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

pub(crate) const OURS: &str = env!("CARGO_BIN_EXE_hostos-shell");

const LIMIT: Duration = Duration::from_secs(30);

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Run {
    pub(crate) code: Option<i32>,
    signal: Option<i32>,
    /// The standard output, with everything but printable ASCII escaped.
    pub(crate) stdout: String,
}

/// Runs a text in an empty directory, which `$T` names. `$SH` is the shell itself.
pub(crate) fn run(shell: &str, text: &str) -> Run {
    let place = tempfile::tempdir().expect("a directory");
    let out = std::fs::File::create(place.path().join(".out")).expect("a file");
    let mut child = Command::new(shell)
        .arg0("bash")
        .args(["-c", text])
        .env_clear()
        .envs([("PATH", "/usr/bin:/bin"), ("HOME", "/"), ("LC_ALL", "C"), ("SH", shell)])
        .env("T", place.path())
        .current_dir(place.path())
        .stdin(Stdio::null())
        .stdout(out)
        .stderr(Stdio::null())
        .spawn()
        .expect("the shell starts");
    let began = Instant::now();
    while child.try_wait().expect("it is our child").is_none() && began.elapsed() < LIMIT {
        std::thread::sleep(Duration::from_millis(1));
    }
    child.kill().expect("it is our child");
    let status = child.wait().expect("it is our child");
    let stdout = std::fs::read(place.path().join(".out")).unwrap_or_default().escape_ascii().to_string();
    Run {
        code: status.code(),
        signal: status.signal(),
        stdout: stdout.replace(&place.path().display().to_string(), "$T"),
    }
}

pub(crate) fn assert_same_as_bash(scripts: impl Iterator<Item = String>) {
    let difference = |text: String| {
        let [ours, theirs] = [OURS, "/bin/bash"].map(|shell| run(shell, &text));
        (ours != theirs).then(|| format!("{text}\n  ours   {ours:?}\n  theirs {theirs:?}"))
    };
    let differences: Vec<String> = scripts.filter_map(difference).take(20).collect();
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

/// Checks that the scripts in `idioms.txt` behave as in bash. Each line of the file is one script. In scripts with
/// here-documents, `\n` stands for a line break.
#[test]
fn idioms_of_units_mean_what_they_mean_in_bash() {
    let lines = include_str!("idioms.txt").lines().filter(|line| !line.is_empty() && !line.starts_with("# "));
    assert_same_as_bash(
        lines.map(|line| if line.contains("\\nEND") { line.replace("\\n", "\n") } else { line.to_owned() }),
    );
}

/// Checks that the scripts in `scripts.txt` behave as in bash. Each paragraph of the file is one script.
#[test]
fn scripts_mean_what_they_mean_in_bash() {
    assert_same_as_bash(include_str!("scripts.txt").split("\n\n").map(str::to_owned));
}
