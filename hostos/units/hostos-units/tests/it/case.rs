//! A test case: unit files, and a script of actions and observations.
//!
//! ```text
//! == unit a.service
//! [Service]
//! ExecStart=@SAY@ hello
//! == run
//! start a.service
//! state a.service
//! log
//! ```
//!
//! `@D@` stands for the case's directory, which is the same for both supervisors. `@SAY@` is a program in that
//! directory that appends its arguments to the log. Script commands such as `start stop restart reload try-restart
//! reload-or-restart reset-failed kill` run systemctl and print its exit code. The other commands are `state UNIT…`,
//! `exit UNIT`, `restarts UNIT`, `log`, `wait UNIT SUB`, `sleep MS`, `touch`, `rm` and `write`.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The directory of the test cases. The path goes through `../hostos-units`, so that it is also valid in the tests of
/// units-core, which include this file.
const CASES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../hostos-units/tests/it/cases");

/// The system that a script runs against: systemd, our supervisor, or its core on a fake host.
pub(crate) trait Subject {
    /// Runs `systemctl` and returns its exit code.
    fn systemctl(&mut self, arguments: &[&str]) -> i32;
    fn property(&mut self, unit: &str, key: &str) -> String;
    fn sleep(&mut self, span: Duration);
    /// Reads a file. Returns an empty string if the file is missing.
    fn read(&self, path: &Path) -> String;
    fn write(&mut self, path: &Path, text: &str);
    fn remove(&mut self, path: &Path);
}

pub(crate) struct Case {
    pub(crate) name: String,
    pub(crate) units: Vec<(String, String)>,
    script: Vec<String>,
}

impl Case {
    pub(crate) fn all() -> Vec<Self> {
        let mut found: Vec<_> = fs::read_dir(CASES)
            .expect("the directory of cases")
            .flatten()
            .filter(|entry| entry.path().extension().is_some_and(|extension| extension == "case"))
            .map(|entry| Self::parse(&entry.path()))
            .collect();
        found.sort_by(|a, b| a.name.cmp(&b.name));
        found
    }

    fn parse(path: &Path) -> Self {
        let text = fs::read_to_string(path).expect("a case is readable");
        let name = path.file_stem().expect("has a name").to_string_lossy().into_owned();
        let mut case = Self { name, units: Vec::new(), script: Vec::new() };
        let mut in_script = false;
        for line in case.fill_in(&text).lines() {
            if let Some(unit) = line.strip_prefix("== unit ") {
                case.units.push((unit.to_owned(), String::new()));
            } else if line == "== run" {
                in_script = true;
            } else if in_script {
                if !line.trim().is_empty() && !line.starts_with('#') {
                    case.script.push(line.to_owned());
                }
            } else if let Some((_, text)) = case.units.last_mut() {
                text.push_str(line);
                text.push('\n');
            }
        }
        case
    }

    pub(crate) fn dir(&self) -> PathBuf {
        PathBuf::from("/tmp/units-cases").join(&self.name)
    }

    fn fill_in(&self, text: &str) -> String {
        let dir = self.dir().display().to_string();
        text.replace("@SAY@", &format!("{dir}/say")).replace("@D@", &dir)
    }

    /// Runs the script and returns one line for each observation.
    pub(crate) fn play(&self, subject: &mut impl Subject) -> Vec<String> {
        let mut seen = Vec::new();
        for line in &self.script {
            self.step(subject, line, &mut seen);
        }
        seen
    }

    /// Returns the path of the file that records systemd's behaviour.
    pub(crate) fn recording(&self) -> PathBuf {
        Path::new(CASES).join(format!("{}.expected", self.name))
    }

    /// Returns the differences from systemd that `differences.txt` does not list, and the listed differences that no
    /// longer occur.
    pub(crate) fn check(&self, seen: &[String]) -> Vec<String> {
        let recorded = fs::read_to_string(self.recording()).expect("the case was recorded");
        let recorded: Vec<_> = recorded.lines().collect();
        let difference = |index: usize| {
            let theirs = *recorded.get(index).unwrap_or(&"-");
            let ours = seen.get(index).map_or("-", String::as_str);
            (theirs != ours).then(|| format!("{}:{}: systemd: {theirs} | ours: {ours}", self.name, index + 1))
        };
        let found: BTreeSet<_> = (0..recorded.len().max(seen.len())).filter_map(difference).collect();
        let own = |line: &&str| line.split(':').next() == Some(&self.name);
        let listed: BTreeSet<_> =
            include_str!("cases/differences.txt").lines().filter(own).map(str::to_owned).collect();
        let unknown = found.difference(&listed).map(|line| format!("not listed: {line}"));
        unknown.chain(listed.difference(&found).map(|line| format!("no longer so: {line}"))).collect()
    }

    fn step(&self, subject: &mut impl Subject, line: &str, seen: &mut Vec<String>) {
        let words: Vec<&str> = line.split_whitespace().collect();
        let path = |index: usize| PathBuf::from(words[index]);
        match words[0] {
            "state" => {
                for unit in &words[1..] {
                    let properties = ["LoadState", "ActiveState", "SubState", "Result"]
                        .map(|key| subject.property(unit, key));
                    seen.push(format!("{unit} {}", properties.join(" ")));
                }
            }
            "exit" => {
                let properties =
                    ["ExecMainCode", "ExecMainStatus"].map(|key| subject.property(words[1], key));
                seen.push(format!("{} exit {}", words[1], properties.join(" ")));
            }
            "restarts" => {
                seen.push(format!("{} restarts {}", words[1], subject.property(words[1], "NRestarts")))
            }
            "get" => seen.push(format!("{} {}={}", words[1], words[2], subject.property(words[1], words[2]))),
            "log" => {
                let log = subject.read(&self.dir().join("log"));
                seen.extend(log.lines().map(|line| format!("log {line}")));
                subject.write(&self.dir().join("log"), "");
            }
            "wait" => seen.push(wait(subject, words[1], words[2])),
            "sleep" => subject.sleep(Duration::from_millis(words[1].parse().expect("milliseconds"))),
            "touch" => subject.write(&path(1), ""),
            "write" => subject.write(&path(1), &words[2..].join(" ")),
            "rm" => subject.remove(&path(1)),
            _ => {
                let code = subject.systemctl(&words);
                seen.push(format!("{line} -> {code}").replace(&self.dir().display().to_string(), "@D@"));
            }
        }
    }
}

fn wait(subject: &mut impl Subject, unit: &str, wanted: &str) -> String {
    for _ in 0..400 {
        if subject.property(unit, "SubState") == wanted {
            return format!("{unit} reached {wanted}");
        }
        subject.sleep(Duration::from_millis(20));
    }
    format!("{unit} never reached {wanted}, it is {}", subject.property(unit, "SubState"))
}
