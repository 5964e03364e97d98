//! `top` shows the current CPU and memory use of processes. The key `q` quits, and `-b` prints output for scripts.

use std::collections::HashMap;
use std::ffi::OsString;
use std::fmt::Write as _;
use std::fs;
use std::io::{self, IsTerminal as _, Read as _, Write as _};
use std::os::fd::AsFd as _;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Parser;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::termios::{LocalFlags, SetArg, Termios, tcgetattr, tcsetattr};

use super::table::{self, Process};

/// Show processes by CPU usage
#[derive(Debug, Parser)]
#[command(name = "top", disable_version_flag = true)]
struct Call {
    /// Print one table after the other, for scripts
    #[arg(short = 'b')]
    batch: bool,
    /// Stop after COUNT updates
    #[arg(short = 'n', value_name = "COUNT")]
    count: Option<u64>,
    /// Seconds between updates
    #[arg(short = 'd', value_name = "SECONDS", default_value_t = 3.0)]
    delay: f64,
    /// Show only these processes
    #[arg(short = 'p', value_name = "PIDS", value_delimiter = ',')]
    pids: Vec<i32>,
    /// Show only the processes of this user
    #[arg(short = 'u', value_name = "USER")]
    user: Option<String>,
}

/// Ticks of the kernel's clock in a second, as /proc counts them.
const TICKS: f64 = 100.0;
const USUAL_ROWS: usize = 24;

pub(crate) fn run(args: Vec<OsString>) -> ExitCode {
    let call = match Call::try_parse_from(args) {
        Ok(call) => call,
        Err(usage) => return crate::misused(&usage),
    };
    let Ok(delay) = Duration::try_from_secs_f64(call.delay) else {
        return crate::failed("top", "-d wants seconds from 0");
    };
    let keys = if call.batch || !io::stdin().is_terminal() { None } else { Keys::read() };
    if !call.batch && keys.is_none() {
        return crate::failed("top", "there is no terminal: use -b");
    }
    let mut before = HashMap::new();
    let mut since = None;
    let mut tables = 0;
    loop {
        let now = Instant::now();
        let processes = table::all();
        let passed = since.map_or_else(uptime, |since| now.duration_since(since).as_secs_f64());
        let rows = rows(&call, &processes, &before, passed);
        let text = format!("{}{}", head(&processes), rows);
        let shown = if keys.is_some() { on_screen(&text) } else { format!("{text}\n") };
        if io::stdout().write_all(shown.as_bytes()).and_then(|()| io::stdout().flush()).is_err() {
            return ExitCode::SUCCESS;
        }
        tables += 1;
        if call.count == Some(tables) {
            return ExitCode::SUCCESS;
        }
        before = processes.iter().map(|process| (process.pid, process.ticks)).collect();
        since = Some(now);
        match &keys {
            Some(keys) if keys.is_end(delay) => return ExitCode::SUCCESS,
            Some(_) => {}
            None => std::thread::sleep(delay),
        }
    }
}

fn uptime() -> f64 {
    let text = fs::read_to_string("/proc/uptime").unwrap_or_default();
    text.split(' ').next().and_then(|seconds| seconds.parse().ok()).unwrap_or(1.0)
}

fn head(processes: &[Process]) -> String {
    let load = fs::read_to_string("/proc/loadavg").unwrap_or_default();
    let load: Vec<&str> = load.split(' ').take(3).collect();
    let memory = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let mib = |name: &str| {
        let line = memory.lines().find(|line| line.split(':').next() == Some(name));
        line.and_then(|line| line.split_whitespace().nth(1)?.parse::<f64>().ok()).unwrap_or(0.0) / 1024.0
    };
    let state = |states: &str| processes.iter().filter(|process| states.contains(process.state)).count();
    let minutes = uptime() / 60.0;
    format!(
        "top - up {:.0} min, load average: {}\nTasks: {} total, {} running, {} sleeping, {} stopped, {} zombie\n\
         MiB Mem: {:.1} total, {:.1} free, {:.1} available\n\n",
        minutes.floor(),
        load.join(", "),
        processes.len(),
        state("R"),
        state("SDI"),
        state("Tt"),
        state("Z"),
        mib("MemTotal"),
        mib("MemFree"),
        mib("MemAvailable")
    )
}

/// Formats the process rows. `before` holds each process's CPU ticks from `passed` seconds ago.
fn rows(call: &Call, processes: &[Process], before: &HashMap<i32, u64>, passed: f64) -> String {
    let uid = call.user.as_ref().map(|user| table::uid_of(user));
    let wanted = |process: &&Process| {
        (call.pids.is_empty() || call.pids.contains(&process.pid))
            && uid.is_none_or(|uid| uid == Some(process.uid))
    };
    let share = |process: &Process| {
        let ticks = process.ticks.saturating_sub(before.get(&process.pid).copied().unwrap_or(0));
        ticks as f64 / TICKS / passed.max(0.01) * 100.0
    };
    let mut chosen: Vec<(f64, &Process)> =
        processes.iter().filter(wanted).map(|it| (share(it), it)).collect();
    chosen.sort_by(|(a, one), (b, other)| b.total_cmp(a).then(one.pid.cmp(&other.pid)));
    let mut text = format!(
        "{:>7} {:<9}{:>3} {:>8} {:>8} S {:>5} {:>9} COMMAND\n",
        "PID", "USER", "NI", "VIRT", "RES", "%CPU", "TIME+"
    );
    for (share, process) in chosen {
        let hundredths = process.ticks;
        let _ = writeln!(
            text,
            "{:>7} {:<9}{:>3} {:>8} {:>8} {} {share:>5.1} {:>9} {}",
            process.pid,
            table::name_of("/etc/passwd", process.uid),
            process.nice,
            process.size / 1024,
            process.resident,
            process.state,
            format!("{}:{:02}.{:02}", hundredths / 6000, hundredths / 100 % 60, hundredths % 100),
            process.name
        );
    }
    text
}

/// Crops text to the terminal's size, and positions it at the top left corner.
fn on_screen(text: &str) -> String {
    let size = terminal_size::terminal_size();
    let (columns, rows) = size.map_or((80, USUAL_ROWS), |(width, height)| (width.0.into(), height.0.into()));
    let lines = text.lines().take(rows).map(|line| line.chars().take(columns).collect::<String>());
    format!("\x1b[H\x1b[2J{}", lines.collect::<Vec<_>>().join("\r\n"))
}

/// Reads keys without waiting for Enter. Dropping this value restores the terminal's settings.
struct Keys {
    original_settings: Termios,
}

impl Keys {
    fn read() -> Option<Self> {
        let before = tcgetattr(io::stdin()).ok()?;
        let mut settings = before.clone();
        settings.local_flags.remove(LocalFlags::ICANON | LocalFlags::ECHO);
        tcsetattr(io::stdin(), SetArg::TCSANOW, &settings).ok()?;
        Some(Self { original_settings: before })
    }

    /// Waits up to `delay` for a key, and returns whether `q` was pressed. Any other key ends the wait, so that the
    /// next table appears at once.
    fn is_end(&self, delay: Duration) -> bool {
        let stdin = io::stdin();
        let limit = PollTimeout::try_from(delay).unwrap_or(PollTimeout::MAX);
        let mut key = [0];
        match poll(&mut [PollFd::new(stdin.as_fd(), PollFlags::POLLIN)], limit) {
            Ok(0) | Err(_) => false,
            Ok(_) => !matches!(stdin.lock().read(&mut key), Ok(1)) || matches!(key[0], b'q' | b'Q'),
        }
    }
}

impl Drop for Keys {
    fn drop(&mut self) {
        let _ = tcsetattr(io::stdin(), SetArg::TCSANOW, &self.original_settings);
        println!();
    }
}
