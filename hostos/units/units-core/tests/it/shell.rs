//! The fake host's processes. They interpret the few shell commands that the recorded cases use, at one command per
//! millisecond, and panic on any other command.

use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};
use std::time::Duration;

use units_core::exit::Exit;
use units_core::host::Launch;
use units_core::{Moment, UnitId, exit};

use crate::fake::{Fake, Notice};

const TICK: Duration = Duration::from_millis(1);
/// The body of every `while` loop in the recorded cases.
const LOOP_BODY: &str = "; do sleep 0.05; done";

pub(crate) struct Process {
    unit: Option<UnitId>,
    pub(crate) cgroup: Option<PathBuf>,
    pub(crate) wakes: Moment,
    commands: VecDeque<String>,
    traps: BTreeMap<i32, String>,
}

impl Fake {
    /// Returns the script that simulates a command's process. The fake host has no users and no files under `/no`, so a
    /// command with `User=` or with a program under `/no` exits with an error.
    pub(crate) fn script(&self, launch: &Launch<'_>) -> Result<String, String> {
        let exec = &launch.config.exec;
        let missing =
            |(path, optional): &(String, bool)| !optional && !self.files.contains_key(Path::new(path));
        let variables: BTreeMap<_, _> = launch.variables().into_iter().collect();
        let argv = unit_file::expand_arguments(launch.command, &|name| variables.get(name).cloned());
        Ok(match argv[0].as_str() {
            _ if exec.environment_files.iter().any(missing) => return Err("no environment file".into()),
            _ if exec.user.is_some() => format!("exit {}", exit::USER),
            _ if exec.working_directory.iter().any(missing) => format!("exit {}", exit::CHDIR),
            program if program.starts_with("/no/") => format!("exit {}", exit::EXEC),
            "/bin/sh" => variables
                .iter()
                .fold(argv[2].clone(), |script, (name, value)| script.replace(&format!("${name}"), value)),
            _ => argv.join(" "),
        })
    }

    pub(crate) fn start_process(
        &mut self,
        unit: Option<UnitId>,
        cgroup: Option<PathBuf>,
        script: &str,
    ) -> i32 {
        self.last_pid += 1;
        let process = Process {
            unit,
            cgroup,
            wakes: self.now.after(TICK),
            commands: split(script),
            traps: BTreeMap::new(),
        };
        self.processes.insert(self.last_pid, process);
        self.last_pid
    }

    pub(crate) fn signal(&mut self, pid: i32, signal: i32) -> bool {
        let Some(process) = self.processes.get_mut(&pid) else {
            // A zombie takes signals too.
            return self
                .notices
                .iter()
                .any(|notice| matches!(notice, Notice::Exited(other, _) if *other == pid));
        };
        match process.traps.get(&signal) {
            Some(trap) => {
                process.commands = split(trap).into_iter().chain(process.commands.drain(..)).collect()
            }
            None if signal == 0 || signal == libc::SIGCONT => {}
            None => self.end_process(pid, Exit::Signal(signal)),
        }
        true
    }

    pub(crate) fn end_process(&mut self, pid: i32, exit: Exit) {
        let process = self.processes.remove(&pid).unwrap();
        self.notices.push_back(Notice::Exited(pid, exit));
        self.notices.extend(process.unit.map(Notice::Cgroup));
    }

    /// Runs the next command of a process.
    pub(crate) fn resume(&mut self, pid: i32) {
        let process = self.processes.get_mut(&pid).unwrap();
        process.wakes = self.now.after(TICK);
        let Some(command) = process.commands.pop_front() else { return self.end_process(pid, Exit::Code(0)) };
        let command = command.replace("$$", &pid.to_string());
        let argv: Vec<_> =
            command.trim_start_matches("exec ").trim_start_matches("/bin/").split_whitespace().collect();
        let signal = |name: &str| name.parse().ok().or_else(|| unit_file::signal_from_name(name)).unwrap();
        match argv[..] {
            [.., "&"] => {
                let child = (self.last_pid + 1).to_string();
                process.commands.iter_mut().for_each(|later| *later = later.replace("$!", &child));
                let unit = process.unit;
                let cgroup = process.cgroup.clone();
                self.start_process(unit, cgroup, command.trim_matches(['(', ')', ' ', '&']));
            }
            ["true"] => {}
            ["false"] => self.end_process(pid, Exit::Code(1)),
            ["exit", code] => self.end_process(pid, Exit::Code(code.parse().unwrap())),
            ["sleep", seconds] => {
                process.wakes = self.now.after(Duration::from_secs_f64(seconds.parse().unwrap()))
            }
            ["while", "[", "!", "-e", path, "]"] if self.files.contains_key(Path::new(path)) => {}
            ["while", ..] => {
                process.wakes = self.now.after(50 * TICK);
                process.commands.push_front(command);
            }
            ["trap", ..] => {
                let parts: Vec<_> = command.split('"').collect();
                process
                    .traps
                    .extend(parts[2].split_whitespace().map(|name| (signal(name), parts[1].to_owned())));
            }
            ["kill", target] => drop(self.signal(target.parse().unwrap(), libc::SIGTERM)),
            ["kill", flag, target] => drop(self.signal(target.parse().unwrap(), signal(&flag[1..]))),
            ["touch", path] => self.write(Path::new(path), ""),
            ["echo", text, ">", path] => self.write(Path::new(path), text),
            ["echo", text, ">>", path] => {
                self.files.entry(path.into()).or_default().push_str(&format!("{text}\n"));
            }
            ["rm", path] => drop(self.files.remove(Path::new(path))),
            ["systemd-notify", ..] => {
                let message =
                    argv[1..].join("\n").replace("--ready", "READY=1").replace("--status", "STATUS");
                self.notices.push_back(Notice::Notified(process.unit.unwrap(), pid, message));
            }
            [say, ..] if say.ends_with("/say") => {
                let log = self.files.entry(Path::new(say).with_file_name("log")).or_default();
                log.push_str(&(argv[1..].join(" ") + "\n"));
            }
            _ => panic!("the fake shell does not know `{command}`"),
        }
    }
}

/// Splits at `;` and after `&`, except in quotes and parentheses.
fn split(script: &str) -> VecDeque<String> {
    let mut quoted = false;
    let mut nested = false;
    let ends_command = |c| {
        quoted ^= c == '"';
        nested ^= matches!(c, '(' | ')');
        matches!(c, ';' | '&') && !quoted && !nested
    };
    script
        .replace(LOOP_BODY, "")
        .split_inclusive(ends_command)
        .map(|command| command.trim_matches([' ', ';']).to_owned())
        .collect()
}
