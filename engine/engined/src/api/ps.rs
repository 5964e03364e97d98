//! `docker top`: a container's processes, as ps lists them.

use engine_core::{Error, Result, timestamp};
use engine_daemon::Container;
use engine_host::{clock, host};
use serde_json::{Value, json};

/// Lists a container's processes. Blocking.
pub(super) fn list(container: &Container, args: &str) -> Result<Value> {
    let pids = container.pids()?;
    let (titles, rows): (&[&str], Vec<Vec<String>>) = match args {
        "" | "-ef" => (
            &["UID", "PID", "PPID", "C", "STIME", "TTY", "TIME", "CMD"],
            pids.iter().filter_map(|p| Process::read(*p)).map(|p| p.full()).collect(),
        ),
        "aux" | "-aux" => (
            &["USER", "PID", "%CPU", "%MEM", "VSZ", "RSS", "TTY", "STAT", "START", "TIME", "COMMAND"],
            pids.iter().filter_map(|p| Process::read(*p)).map(|p| p.aux()).collect(),
        ),
        _ => return run_ps(args, &pids),
    };
    Ok(json!({ "Processes": rows, "Titles": titles }))
}

/// Runs the host's `ps`, and fails if the host has none. This is the fallback for arguments that the engine does not
/// implement itself.
fn run_ps(args: &str, pids: &[i32]) -> Result<Value> {
    // Another column titled PID would be mistaken for the real PID column.
    let renamed =
        args.split_whitespace().find_map(|word| word.split_once('=').filter(|(_, t)| t.starts_with("PID")));
    if let Some((column, title)) = renamed.filter(|(column, _)| *column != "pid") {
        return Err(Error::internal(format!("specifying \"{column}={title}\" is not allowed")));
    }
    let list: Vec<String> = pids.iter().map(i32::to_string).collect();
    let ps = |chosen: Option<String>| {
        let output = std::process::Command::new("ps").args(args.split_whitespace()).args(chosen).output();
        output.map_err(|_| Error::bad("this host has no ps: use -ef or aux"))
    };
    let mut output = ps(Some(format!("-q{}", list.join(","))))?;
    if !output.status.success() {
        // Some arguments conflict with `-q`, so retry without it.
        output = ps(None)?;
    }
    if !output.status.success() {
        let text = String::from_utf8_lossy(&output.stderr);
        let first = text.trim().lines().next().unwrap_or_default();
        return Err(Error::internal(format!("ps: {first}")));
    }
    let text = String::from_utf8_lossy(&output.stdout);
    let mut lines = text.lines();
    let titles: Vec<&str> = lines.next().unwrap_or_default().split_whitespace().collect();
    let pid_column = titles
        .iter()
        .position(|t| *t == "PID")
        .ok_or_else(|| Error::internal("Couldn't find PID field in ps output"))?;
    let rows: Vec<Vec<String>> = lines
        .filter_map(|line| {
            let words: Vec<&str> = line.split_whitespace().collect();
            let pid = words.get(pid_column)?.parse().ok()?;
            pids.contains(&pid).then(|| {
                let (head, tail) = words.split_at(titles.len().min(words.len()) - 1);
                head.iter().map(|w| (*w).to_owned()).chain([tail.join(" ")]).collect()
            })
        })
        .collect();
    Ok(json!({ "Processes": rows, "Titles": titles }))
}

/// What ps shows of a process.
struct Process {
    user: String,
    pid: i32,
    stat: Vec<String>,
    command: String,
}

const TICKS: u64 = 100;

impl Process {
    fn read(pid: i32) -> Option<Process> {
        use std::os::unix::fs::MetadataExt;
        let dir = format!("/proc/{pid}");
        let uid = std::fs::metadata(&dir).ok()?.uid();
        let stat = std::fs::read_to_string(format!("{dir}/stat")).ok()?;
        let (before, after) = stat.rsplit_once(')')?;
        let name = before.split_once('(')?.1;
        let raw = std::fs::read(format!("{dir}/cmdline")).ok()?;
        let words: Vec<String> = raw
            .split(|b| *b == 0)
            .filter(|w| !w.is_empty())
            .map(|w| String::from_utf8_lossy(w).into_owned())
            .collect();
        let command = if words.is_empty() { format!("[{name}]") } else { words.join(" ") };
        let fields = after.split_whitespace().map(str::to_owned).collect();
        Some(Process { user: user_name(uid), pid, stat: fields, command })
    }

    /// Returns field `n` of `/proc/PID/stat`, counting from 1 as the manual does.
    fn number(&self, n: usize) -> u64 {
        self.stat.get(n - 3).and_then(|f| f.parse().ok()).unwrap_or(0)
    }

    fn seconds(&self) -> u64 {
        (self.number(14) + self.number(15)) / TICKS
    }

    fn age(&self) -> u64 {
        let uptime = std::fs::read_to_string("/proc/uptime").unwrap_or_default();
        let up: f64 = uptime.split_whitespace().next().and_then(|u| u.parse().ok()).unwrap_or(0.0);
        (up as u64).saturating_sub(self.number(22) / TICKS)
    }

    fn started(&self) -> String {
        let at = clock::now() - i64::try_from(self.age()).unwrap_or(0) * 1_000_000_000;
        timestamp::rfc3339(at).get(11..16).unwrap_or_default().to_owned()
    }

    fn terminal(&self) -> String {
        match self.number(7) {
            0 => "?".into(),
            n if (n >> 8) & 0xfff == 136 => format!("pts/{}", n & 0xff),
            n => format!("tty{}", n & 0xff),
        }
    }

    fn full(self) -> Vec<String> {
        let seconds = self.seconds();
        let busy = (seconds * 100).checked_div(self.age()).unwrap_or(0).min(99);
        let time = format!("{:02}:{:02}:{:02}", seconds / 3600, seconds / 60 % 60, seconds % 60);
        let ppid = self.number(4).to_string();
        let started = self.started();
        let terminal = self.terminal();
        vec![self.user, self.pid.to_string(), ppid, busy.to_string(), started, terminal, time, self.command]
    }

    fn aux(self) -> Vec<String> {
        let seconds = self.seconds();
        let busy = (seconds * 100).checked_div(self.age()).unwrap_or(0);
        let resident = self.number(24) * 4;
        let share = resident as f64 * 1024.0 * 100.0 / host::memory_total().max(1) as f64;
        let state = self.stat.first().cloned().unwrap_or_default();
        let started = self.started();
        let terminal = self.terminal();
        let time = format!("{}:{:02}", seconds / 60, seconds % 60);
        let virt = (self.number(23) / 1024).to_string();
        let shown = [
            format!("{busy}.0"),
            format!("{share:.1}"),
            virt,
            resident.to_string(),
            terminal,
            state,
            started,
            time,
        ];
        [self.user, self.pid.to_string()].into_iter().chain(shown).chain([self.command]).collect()
    }
}

/// Returns the name of a UID on the host, or the number if it has no name.
fn user_name(uid: u32) -> String {
    let text = std::fs::read_to_string("/etc/passwd").unwrap_or_default();
    passwd_file::name(&text, uid).map_or_else(|| uid.to_string(), str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_process_is_listed() {
        let own = Process::read(i32::try_from(std::process::id()).unwrap()).unwrap();
        let row = own.full();
        assert_eq!((row.len(), row[1].as_str()), (8, std::process::id().to_string().as_str()));
        assert!(row[4].len() == 5 && !row[7].is_empty());
    }
}
