//! `ps`, in the forms that scripts use: `ps`, `ps -e`, `ps -ef`, `ps aux` and `ps -p PID -o COLUMNS`.

use std::ffi::OsString;
use std::fs;
use std::io::Write as _;
use std::process::ExitCode;

use clap::Parser;

use super::table::{self, Process};

/// Show processes
#[derive(Debug, Parser)]
#[command(name = "ps", args_override_self = true)]
struct Call {
    /// Show all processes
    #[arg(short = 'e', visible_short_alias = 'A')]
    every: bool,
    /// Show all processes with a terminal
    #[arg(short = 'a')]
    terminal: bool,
    /// Show more columns
    #[arg(short = 'f')]
    full: bool,
    /// Print wide lines (always on)
    #[arg(short = 'w', action = clap::ArgAction::Count, hide = true)]
    wide: u8,
    /// Columns to print, each with an optional `=HEADING`
    #[arg(short = 'o', long = "format", value_name = "COLUMNS")]
    format: Vec<String>,
    /// Select by process id
    #[arg(short = 'p', long = "pid", value_name = "PIDS")]
    pids: Vec<String>,
    /// Select by parent process id
    #[arg(long, value_name = "PIDS")]
    ppid: Vec<String>,
    /// Select by process name
    #[arg(short = 'C', value_name = "NAMES")]
    names: Vec<String>,
    /// Select by user
    #[arg(short = 'u', short_alias = 'U', long = "user", value_name = "USERS")]
    users: Vec<String>,
    /// Sort by this column; prefix with `-` for descending order
    #[arg(long, value_name = "COLUMN", allow_hyphen_values = true)]
    sort: Option<String>,
    /// Do not print the header
    #[arg(long, visible_alias = "no-heading")]
    no_headers: bool,
    /// The same as -p
    #[arg(value_name = "PID", value_delimiter = ',')]
    operands: Vec<u32>,
}

/// The default columns of `ps`.
const SHORT: &[&str] = &["pid", "tty", "time", "comm=CMD"];
const FULL: &[&str] = &["user=UID", "pid", "ppid", "c", "start_time=STIME", "tty", "time", "args=CMD"];
const AUX: &[&str] =
    &["user", "pid", "%cpu", "%mem", "vsz", "rss", "tty", "stat", "start_time", "time", "args=COMMAND"];

pub(crate) fn run(mut args: Vec<OsString>) -> ExitCode {
    let bsd = bsd_letters(&mut args);
    let mut call = match Call::try_parse_from(args) {
        Ok(call) => call,
        Err(usage) => return crate::misused(&usage),
    };
    call.pids.extend(call.operands.iter().map(u32::to_string));
    let columns = match columns(&call, bsd.as_deref()) {
        Ok(columns) => columns,
        Err(unknown) => {
            let known: Vec<_> = COLUMNS.iter().map(|column| column.name).collect();
            let problem = format!("unknown column `{unknown}`; there are {}", known.join(" "));
            return crate::failed("ps", &problem);
        }
    };
    let mut shown: Vec<_> = table::all().into_iter().filter(|it| chosen(&call, bsd.as_deref(), it)).collect();
    if let Some(key) = &call.sort
        && sort(&mut shown, key).is_none()
    {
        return crate::failed("ps", &format!("cannot sort by `{key}`"));
    }
    let found = !shown.is_empty();
    print(&columns, &shown, call.no_headers);
    ExitCode::from(u8::from(!found))
}

fn sort(processes: &mut [Process], key: &str) -> Option<()> {
    let column = column(key.trim_start_matches(['-', '+']))?;
    processes.sort_by_cached_key(|process| {
        let text = (column.show)(process);
        // Numbers of one column have the same form, so the longer is the larger.
        (if column.right { text.len() } else { 0 }, text)
    });
    if key.starts_with('-') {
        processes.reverse();
    }
    Some(())
}

fn column(name: &str) -> Option<&'static Column> {
    let name = match name {
        "pcpu" => "%cpu",
        "pmem" => "%mem",
        name => name,
    };
    COLUMNS.iter().find(|column| column.name == name)
}

/// Removes and returns the first argument if it has no dash, as in `ps aux`.
fn bsd_letters(args: &mut Vec<OsString>) -> Option<String> {
    let word = args.get(1)?.to_str()?;
    let letters = !word.is_empty() && word.chars().all(|c| "axuefwlo".contains(c));
    // What people type for `ps aux`.
    let letters = (letters || word == "-aux").then(|| args.remove(1).to_string_lossy().into_owned())?;
    if letters.ends_with('o') {
        args.insert(1, "-o".into());
    }
    Some(letters)
}

fn chosen(call: &Call, bsd: Option<&str>, process: &Process) -> bool {
    let among =
        |lists: &[String], value: &str| lists.iter().any(|list| words(list).any(|word| word == value));
    let picks = [&call.pids, &call.ppid, &call.names, &call.users];
    if picks.iter().any(|pick| !pick.is_empty()) {
        let users = || call.users.iter().flat_map(|list| words(list)).filter_map(table::uid_of);
        return among(&call.pids, &process.pid.to_string())
            || among(&call.ppid, &process.parent.to_string())
            || among(&call.names, &process.name)
            || users().any(|uid| uid == process.uid);
    }
    if call.every || bsd.is_some_and(|letters| letters.contains('x')) {
        return true;
    }
    if call.terminal || bsd.is_some_and(|letters| letters.contains('a')) {
        return process.terminal != 0;
    }
    let own = table::read(nix::unistd::getpid().as_raw());
    own.is_some_and(|own| own.uid == process.uid && own.terminal == process.terminal)
}

fn words(list: &str) -> impl Iterator<Item = &str> {
    list.split([',', ' ']).filter(|word| !word.is_empty())
}

type Show = fn(&Process) -> String;

struct Column {
    name: &'static str,
    heading: &'static str,
    /// Whether the column is right-aligned, as numbers are.
    right: bool,
    show: Show,
}

const COLUMNS: &[Column] = &[
    Column {
        name: "%cpu",
        heading: "%CPU",
        right: true,
        show: |it| percent(it.ticks, age(it).max(1) * ticks_a_second()),
    },
    Column {
        name: "%mem",
        heading: "%MEM",
        right: true,
        show: |it| percent(it.resident, table::figure("/proc/meminfo", "MemTotal:")),
    },
    Column {
        name: "c",
        heading: "C",
        right: true,
        show: |it| (it.ticks / age(it).max(1)).min(99).to_string(),
    },
    Column { name: "args", heading: "COMMAND", right: false, show: Process::command },
    Column { name: "cmd", heading: "CMD", right: false, show: Process::command },
    Column { name: "comm", heading: "COMMAND", right: false, show: |it| it.name.clone() },
    Column { name: "command", heading: "COMMAND", right: false, show: Process::command },
    Column { name: "etime", heading: "ELAPSED", right: true, show: |it| span(age(it)) },
    Column { name: "etimes", heading: "ELAPSED", right: true, show: |it| age(it).to_string() },
    Column { name: "gid", heading: "GID", right: true, show: |it| it.gid.to_string() },
    Column { name: "group", heading: "GROUP", right: false, show: |it| table::name_of("/etc/group", it.gid) },
    Column { name: "ni", heading: "NI", right: true, show: |it| it.nice.to_string() },
    Column { name: "nlwp", heading: "NLWP", right: true, show: |it| it.threads.to_string() },
    Column { name: "pgid", heading: "PGID", right: true, show: |it| it.group.to_string() },
    Column { name: "pid", heading: "PID", right: true, show: |it| it.pid.to_string() },
    Column { name: "ppid", heading: "PPID", right: true, show: |it| it.parent.to_string() },
    Column { name: "rss", heading: "RSS", right: true, show: |it| it.resident.to_string() },
    Column { name: "sid", heading: "SID", right: true, show: |it| it.session.to_string() },
    Column { name: "s", heading: "S", right: false, show: |it| it.state.to_string() },
    Column { name: "start_time", heading: "START", right: false, show: start_time },
    Column { name: "stat", heading: "STAT", right: false, show: stat },
    Column { name: "state", heading: "S", right: false, show: |it| it.state.to_string() },
    Column { name: "time", heading: "TIME", right: true, show: |it| clock(it.ticks / ticks_a_second()) },
    Column { name: "tty", heading: "TTY", right: false, show: |it| terminal(it.terminal) },
    Column { name: "uid", heading: "UID", right: true, show: |it| it.uid.to_string() },
    Column { name: "user", heading: "USER", right: false, show: |it| table::name_of("/etc/passwd", it.uid) },
    Column { name: "vsz", heading: "VSZ", right: true, show: |it| (it.size / 1024).to_string() },
];

/// Returns the selected columns with their headings. If a column is unknown, returns its name as the error.
fn columns(call: &Call, bsd: Option<&str>) -> Result<Vec<(&'static Column, String)>, String> {
    let mut wanted: Vec<String> = Vec::new();
    for list in &call.format {
        for item in list.split(',') {
            // A heading may contain spaces, so it reaches to the next comma.
            let (names, heading) = item.split_at(item.find('=').unwrap_or(item.len()));
            let mut names: Vec<String> = words(names).map(ToOwned::to_owned).collect();
            if let Some(last) = names.last_mut() {
                last.push_str(heading);
            }
            wanted.extend(names);
        }
    }
    if wanted.is_empty() {
        let default = match bsd {
            Some(letters) if letters.contains('u') => AUX,
            _ if call.full || bsd.is_some_and(|letters| letters.contains('f')) => FULL,
            _ => SHORT,
        };
        wanted = default.iter().map(|name| (*name).to_owned()).collect();
    }
    wanted
        .iter()
        .map(|word| {
            let (name, heading) = word.split_once('=').map_or((word.as_str(), None), |(n, h)| (n, Some(h)));
            let column = column(name).ok_or(name)?;
            Ok((column, heading.unwrap_or(column.heading).to_owned()))
        })
        .collect::<Result<_, &str>>()
        .map_err(ToOwned::to_owned)
}

fn print(columns: &[(&Column, String)], shown: &[Process], no_headers: bool) {
    let rows: Vec<Vec<String>> = shown
        .iter()
        .map(|process| columns.iter().map(|(column, _)| (column.show)(process)).collect())
        .collect();
    let headings = !no_headers && columns.iter().any(|(_, heading)| !heading.is_empty());
    let widths: Vec<usize> = (0..columns.len())
        .map(|at| rows.iter().map(|row| row[at].len()).chain([columns[at].1.len()]).max().unwrap_or(0))
        .collect();
    let line = |cells: &[String]| {
        let mut text = String::new();
        for (at, cell) in cells.iter().enumerate() {
            let last = at + 1 == cells.len();
            text.push_str(&match (columns[at].0.right, last) {
                (true, _) => format!("{cell:>width$}", width = widths[at]),
                (false, true) => cell.clone(),
                (false, false) => format!("{cell:<width$}", width = widths[at]),
            });
            if !last {
                text.push(' ');
            }
        }
        text
    };
    let mut out = std::io::stdout().lock();
    if headings {
        let titles: Vec<_> = columns.iter().map(|(_, heading)| heading.clone()).collect();
        let _ = writeln!(out, "{}", line(&titles));
    }
    for row in &rows {
        if writeln!(out, "{}", line(row)).is_err() {
            break;
        }
    }
}

fn stat(process: &Process) -> String {
    let mut text = process.state.to_string();
    if process.nice < 0 {
        text.push('<');
    } else if process.nice > 0 {
        text.push('N');
    }
    if process.session == process.pid {
        text.push('s');
    }
    if process.threads > 1 {
        text.push('l');
    }
    text
}

/// Returns the clock ticks per second. The kernel always reports hundredths of a second to user space.
pub(super) fn ticks_a_second() -> u64 {
    100
}

fn age(process: &Process) -> u64 {
    let uptime = fs::read_to_string("/proc/uptime").unwrap_or_default();
    let seconds = uptime.split('.').next().and_then(|text| text.parse::<u64>().ok()).unwrap_or(0);
    seconds.saturating_sub(process.started / ticks_a_second())
}

fn start_time(process: &Process) -> String {
    let format = if age(process) < 86_400 { "%H:%M" } else { "%b%d" };
    table::local_time(table::boot_time() + process.started / ticks_a_second(), format)
}

fn percent(part: u64, whole: u64) -> String {
    let tenths = part * 1000 / whole.max(1);
    format!("{}.{}", tenths / 10, tenths % 10)
}

fn span(seconds: u64) -> String {
    let minutes = seconds / 60 % 60;
    let hours = seconds / 3600 % 24;
    let days = seconds / 86_400;
    match (days, hours) {
        (0, 0) => format!("{minutes:02}:{:02}", seconds % 60),
        (0, _) => format!("{hours:02}:{minutes:02}:{:02}", seconds % 60),
        _ => format!("{days}-{hours:02}:{minutes:02}:{:02}", seconds % 60),
    }
}

fn clock(seconds: u64) -> String {
    format!("{:02}:{:02}:{:02}", seconds / 3600, seconds / 60 % 60, seconds % 60)
}

/// Returns the name of a terminal device. Major number 4 is for consoles and serial lines, and 136 and above for
/// pseudo-terminals.
pub(super) fn terminal(device: u32) -> String {
    let major = (device >> 8) & 0xFFF;
    let minor = (device & 0xFF) | ((device >> 12) & 0xF_FF00);
    match major {
        0 => "?".to_owned(),
        4 if minor >= 64 => format!("ttyS{}", minor - 64),
        4 => format!("tty{minor}"),
        5 => "console".to_owned(),
        136..=143 => format!("pts/{}", minor + (major - 136) * 256),
        204 if (64..78).contains(&minor) => format!("ttyAMA{}", minor - 64),
        _ => format!("{major}:{minor}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(words: &[&str]) -> (Call, Option<String>) {
        let mut args: Vec<OsString> = words.iter().map(Into::into).collect();
        let bsd = bsd_letters(&mut args);
        (Call::try_parse_from(args).expect("it parses"), bsd)
    }

    #[test]
    fn the_usual_forms_are_understood() {
        for words in
            [&["ps"][..], &["ps", "aux"], &["ps", "-ef"], &["ps", "auxww"], &["ps", "-eo", "pid,comm"]]
        {
            let (call, bsd) = call(words);
            assert!(columns(&call, bsd.as_deref()).is_ok(), "{words:?}");
        }
    }

    #[test]
    fn columns_stand_where_scripts_count_them() {
        for (words, expected) in [
            (&["ps", "aux"][..], "USER PID %CPU %MEM VSZ RSS TTY STAT START TIME COMMAND"),
            (&["ps", "-ef"], "UID PID PPID C STIME TTY TIME CMD"),
            (&["ps", "axo", "pid,pmem"], "PID %MEM"),
            (&["ps", "-o", "pid=PID,comm=CMD"], "PID CMD"),
            (&["ps", "-o", "pid=Own ID"], "Own ID"),
            (&["ps", "-o", "pid=,comm"], " COMMAND"),
        ] {
            let (call, bsd) = call(words);
            let columns = columns(&call, bsd.as_deref()).expect("known columns");
            assert_eq!(
                columns.into_iter().map(|(_, heading)| heading).collect::<Vec<_>>().join(" "),
                expected
            );
        }
        let mut processes = [9, 100, 20].map(|resident| Process { resident, ..Process::default() });
        sort(&mut processes, "-rss").expect("a column");
        assert_eq!(processes.map(|process| process.resident), [100, 20, 9]);
    }

    #[test]
    fn empty_headings_leave_the_line_out() {
        let (call, bsd) = call(&["ps", "-p", "1", "-o", "pid=,comm="]);
        let columns = columns(&call, bsd.as_deref()).expect("known columns");
        assert_eq!(columns.len(), 2);
        assert!(columns.iter().all(|(_, heading)| heading.is_empty()));
    }

    #[test]
    fn times_read_as_ps_writes_them() {
        assert_eq!(span(59), "00:59");
        assert_eq!(span(90_061), "1-01:01:01");
        assert_eq!(clock(3_661), "01:01:01");
        assert_eq!(terminal((136 << 8) | 3), "pts/3");
        assert_eq!(terminal((4 << 8) | 64), "ttyS0");
    }
}
