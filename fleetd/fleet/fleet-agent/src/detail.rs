//! Explains why a unit is not running, in a message that a user can act on. systemd and our supervisor both report a
//! result and how the main process ended.

use fleet_unit::UnitOptions;

/// What the service manager knows about a unit in addition to its states: since when it has been in its current state,
/// and why it is not running.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Detail {
    /// The time at which the unit entered its current state, in microseconds since 1970, or 0 if that time is unknown.
    pub since: u64,
    /// The reason why the unit is not running, or empty.
    pub reason: String,
}

impl Detail {
    /// Returns the detail for a unit that was started but has never left the state `inactive`.
    pub(crate) fn never_ran() -> Self {
        let reason = "a unit that it requires failed, or a condition in its [Unit] section is not met";
        Self { since: 0, reason: reason.to_owned() }
    }
}

/// How a service ended.
#[derive(Clone, Debug, Default)]
pub(crate) struct End {
    /// systemd's result, such as `success`, `exit-code` or `timeout`.
    pub(crate) result: String,
    /// How the main process ended, if it was started.
    pub(crate) main: Option<MainEnd>,
}

/// How a main process ended.
#[derive(Clone, Copy, Debug)]
pub(crate) enum MainEnd {
    Exited(i32),
    Killed(i32),
}

/// Exit status of a process whose program could not be executed, as systemd numbers it.
const EXEC: i32 = 203;
/// The other exit statuses of processes that failed before `exec`, each with its cause.
const BEFORE_EXEC: [(i32, &str); 5] = [
    (200, "its WorkingDirectory= cannot be entered"),
    (209, "its StandardOutput= cannot be opened"),
    (216, "its Group= does not exist"),
    (217, "its User= does not exist"),
    (226, "its file system namespace cannot be set up"),
];

impl End {
    /// Explains the failure, if there was one. `text` is the unit file, and `exists` checks whether a program exists.
    pub(crate) fn reason(&self, text: &str, exists: &dyn Fn(&str) -> bool) -> String {
        let plain = match self.result.as_str() {
            "" | "success" => return String::new(),
            "exit-code" | "signal" | "core-dump" => return self.of_process(text, exists),
            "timeout" => "it did not get ready, or did not stop, within its time limit",
            "watchdog" => "it gave no sign of life within WatchdogSec=",
            "start-limit-hit" => "it was started too often in a short time",
            "oom-kill" => "it ran out of memory",
            "protocol" => "it ended before it said that it was ready",
            "resources" => "what it needs to start could not be set up",
            "exec-condition" => "its ExecCondition= said no",
            other => other,
        };
        plain.to_owned()
    }

    fn of_process(&self, text: &str, exists: &dyn Fn(&str) -> bool) -> String {
        let (key, status) = match self.main {
            Some(MainEnd::Exited(EXEC)) => ("ExecStart", EXEC),
            Some(MainEnd::Exited(status)) if status != 0 => {
                let known = BEFORE_EXEC.iter().find(|(code, _)| *code == status);
                return known.map_or_else(
                    || format!("its process exited with status {status}"),
                    |(_, why)| format!("{why} ({status})"),
                );
            }
            Some(MainEnd::Killed(signal)) => {
                return format!(
                    "its process was killed by signal {signal} ({})",
                    unit_file::signal_name(signal)
                );
            }
            // A command other than the main one failed. It can be identified here only if its program is missing.
            None | Some(MainEnd::Exited(_)) => ("ExecStartPre", 0),
        };
        let programs = programs(text, key);
        match programs.iter().find(|program| !exists(program)) {
            Some(missing) => format!("{missing} does not exist ({EXEC})"),
            None if status == EXEC => {
                format!(
                    "{} cannot be executed ({EXEC})",
                    programs.first().map_or("its program", String::as_str)
                )
            }
            None if text.contains("Type=forking") => "one of its commands failed".to_owned(),
            None => "a command beside its ExecStart= failed".to_owned(),
        }
    }
}

/// Returns the programs that the setting `key` runs. A program is left out if it has no absolute path, or if the unit
/// ignores its failure.
fn programs(text: &str, key: &str) -> Vec<String> {
    let Ok(options) = UnitOptions::parse(text) else { return Vec::new() };
    let commands = options.values("Service", key);
    let commands = commands.filter_map(|value| unit_file::parse_exec(value, &|word| word.to_owned()).ok());
    let counted = commands.flatten().filter(|it| !it.ignore_failure && it.path.starts_with('/'));
    counted.map(|it| it.path).collect()
}

/// Returns whether the program exists. A path that cannot be inspected counts as existing.
pub(crate) fn program_exists(path: &str) -> bool {
    std::path::Path::new(path).try_exists().unwrap_or(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str =
        "[Service]\nExecStartPre=-/bin/gone\nExecStartPre=/bin/pull web\nExecStart=/usr/bin/dokcer run a\n";

    fn reason(result: &str, main: Option<MainEnd>, there: &[&str]) -> String {
        End { result: result.into(), main }.reason(TEXT, &|path| there.contains(&path))
    }

    #[test]
    fn a_missing_program_is_named() {
        let exec = Some(MainEnd::Exited(203));
        assert_eq!(reason("exit-code", exec, &["/bin/pull"]), "/usr/bin/dokcer does not exist (203)");
        assert_eq!(
            reason("exit-code", exec, &["/usr/bin/dokcer"]),
            "/usr/bin/dokcer cannot be executed (203)",
            "it is there, but no program"
        );
        assert_eq!(reason("exit-code", None, &["/usr/bin/dokcer"]), "/bin/pull does not exist (203)");
        assert_eq!(reason("exit-code", None, &["/bin/pull"]), "a command beside its ExecStart= failed");
    }

    #[test]
    fn how_a_process_ended_is_reported() {
        assert_eq!(
            reason("exit-code", Some(MainEnd::Exited(125)), &[]),
            "its process exited with status 125"
        );
        assert_eq!(reason("exit-code", Some(MainEnd::Exited(217)), &[]), "its User= does not exist (217)");
        assert_eq!(
            reason("signal", Some(MainEnd::Killed(9)), &[]),
            "its process was killed by signal 9 (KILL)"
        );
        assert_eq!(reason("success", Some(MainEnd::Exited(0)), &[]), "");
        assert!(reason("timeout", None, &[]).contains("time limit"));
        assert_eq!(reason("something-new", None, &[]), "something-new");
    }
}
