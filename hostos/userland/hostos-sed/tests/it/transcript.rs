//! Replays shell commands, and compares their output and exit code with those recorded from GNU's program.
//! `hostos-awk` uses this file too.
//!
//! In a transcript `$ ` starts a command, `> ` a line of its output, and `? ` an exit code other than 0. To add a case,
//! write its command and run the test with `TEXT_RECORD=/path/to/gnu/program`.

use std::path::Path;
use std::process::{Command, Output, Stdio};

/// The program under test.
pub(crate) struct Program {
    pub(crate) name: &'static str,
    pub(crate) path: &'static str,
}

impl Program {
    pub(crate) fn replay(&self, file: &str) {
        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join(file);
        let recorded = std::fs::read_to_string(&file).expect("the transcript");
        let reference = std::env::var("TEXT_RECORD").ok();
        let mut replayed = String::new();
        for line in recorded.lines().filter(|line| !line.starts_with(['>', '?'])) {
            replayed += &format!("{line}\n");
            if let Some(command) = line.strip_prefix("$ ") {
                replayed += &written(&self.run(reference.as_deref().unwrap_or(self.path), command));
            }
        }
        if reference.is_some() {
            return std::fs::write(&file, replayed).expect("the transcript is writable");
        }
        let cases = recorded.split("\n$ ").zip(replayed.split("\n$ "));
        let differences = cases.filter(|(a, b)| a != b).map(|(a, b)| format!("recorded: {a}\nours: {b}\n\n"));
        assert!(recorded == replayed, "{}", differences.collect::<String>());
    }

    /// Asserts that each command fails, prints no output, and has the given text in its error message.
    pub(crate) fn refuses(&self, cases: &[(&str, &str)]) {
        for (command, message) in cases {
            let output = self.run(self.path, command);
            let stderr = String::from_utf8_lossy(&output.stderr);
            assert!(!output.status.success() && output.stdout.is_empty(), "{command}: {output:?}");
            assert!(stderr.contains(message), "{command}: {stderr}");
        }
    }

    /// Runs `command` in an empty directory, with the program's name resolving to `path`.
    fn run(&self, path: &str, command: &str) -> Output {
        let bin = tempfile::tempdir().expect("a directory");
        let directory = tempfile::tempdir().expect("a directory");
        std::os::unix::fs::symlink(path, bin.path().join(self.name)).expect("a link");
        Command::new("timeout")
            .args(["60", "sh", "-c", command])
            .env_clear()
            .envs([("LANG", "C.UTF-8"), ("PATH", &format!("{}:/usr/bin:/bin", bin.path().display()))])
            .current_dir(directory.path())
            .stdin(Stdio::null())
            .output()
            .expect("the shell runs")
    }
}

fn written(output: &Output) -> String {
    let mut text = String::new();
    for line in output.stdout.split_inclusive(|byte| *byte == b'\n') {
        let (line, end) = line.strip_suffix(b"\n").map_or((line, "<no newline>"), |line| (line, ""));
        let plain = str::from_utf8(line).ok().filter(|line| !line.contains(char::is_control));
        let line = plain.map_or_else(|| line.escape_ascii().to_string(), str::to_owned);
        text += &format!(">{}{line}{end}\n", if line.is_empty() { "" } else { " " });
    }
    if !output.status.success() {
        text += &format!("? {}\n", output.status.code().unwrap_or(-1));
    }
    text
}
