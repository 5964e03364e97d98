//! The settings for the execution environment of a unit's processes.

use std::path::{Path, PathBuf};
use std::time::Duration;

use unit_file::{TimeSpan, parse_bool, parse_size, parse_span};

use super::Section;
use super::confinement::Confinement;
use super::credentials::Credentials;
use super::sandbox::{Sandbox, sandbox};
use super::table::directives;
use crate::options::Options;

/// Where standard input comes from.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Input {
    #[default]
    Null,
    Tty,
    Data(Vec<u8>),
    File(PathBuf),
    Socket,
}

/// Where standard output or error goes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Output {
    /// Standard error goes to the same place as standard output. Standard output goes to standard input's terminal or
    /// socket, if there is one.
    Inherit,
    Null,
    #[default]
    Journal,
    JournalAndConsole,
    Kmsg,
    Tty,
    File(PathBuf),
    Append(PathBuf),
    Truncate(PathBuf),
    Socket,
}

impl Output {
    fn parse(text: &str) -> Option<Self> {
        Some(match text {
            "inherit" => Self::Inherit,
            "null" => Self::Null,
            "journal" | "syslog" => Self::Journal,
            "journal+console" | "syslog+console" => Self::JournalAndConsole,
            "kmsg" => Self::Kmsg,
            "kmsg+console" => Self::JournalAndConsole,
            "tty" => Self::Tty,
            "socket" => Self::Socket,
            _ => {
                let (kind, path) = text.split_once(':')?;
                let path = PathBuf::from(path).is_absolute().then(|| PathBuf::from(path))?;
                match kind {
                    "file" => Self::File(path),
                    "append" => Self::Append(path),
                    "truncate" => Self::Truncate(path),
                    _ => return None,
                }
            }
        })
    }
}

/// The directories of one setting such as `RuntimeDirectory=`.
#[derive(Clone, Debug, Default)]
pub struct Directories {
    /// The directory names, relative to the setting's base directory.
    pub names: Vec<String>,
    /// The permission bits of the directories.
    pub mode: u32,
}

directives! {
    /// How the processes of a service run.
    #[derive(Clone, Debug, Default)]
    pub struct ExecConfig;
    pub(crate) fn parse(section, key);

    "User" => pub user: Option<String> = section.text(key);
    "Group" => pub group: Option<String> = section.text(key);
    "SupplementaryGroups" => pub supplementary_groups: Vec<String> = section.words(key);
    "DynamicUser" => pub dynamic_user: bool = section.flag(key, false);
    /// The directory and whether it may be missing; `~` is the user's home.
    "WorkingDirectory" => pub working_directory: Option<(String, bool)> =
        section.parsed(key, working_directory);
    "RootDirectory" => pub root_directory: Option<PathBuf> = section.text(key).map(PathBuf::from);
    "Environment" => pub environment: Vec<(String, String)> = environment(section);
    /// The path of each environment file, and whether the file may be missing.
    "EnvironmentFile" => pub environment_files: Vec<(String, bool)> = environment_files(section);
    "PassEnvironment" => pub pass_environment: Vec<String> =
        section.parsed_words(key, |name| unit_file::valid_variable_name(name).then(|| name.to_owned()));
    /// Where programs without a path are looked for.
    "ExecSearchPath" => pub search_path: Vec<String> = section.parsed_words(key, search_path).concat();
    "UnsetEnvironment" => pub unset_environment: Vec<String> = section.words(key);
    "UMask" => pub umask: u32 = section.parsed(key, octal).unwrap_or(0o022);
    "Nice" => pub nice: Option<i32> = section.parsed(key, |text| within(text, -20, 19));
    "OOMScoreAdjust" => pub oom_score_adjust: Option<i32> =
        section.parsed(key, |text| within(text, -1000, 1000));
    "IOSchedulingClass IOSchedulingPriority" => pub io_priority: Option<i32> = io_priority(section);
    "CPUAffinity" => pub cpus: Vec<usize> = cpus(section);
    /// The CPU scheduling policy, including the reset-on-fork flag, and the priority.
    "CPUSchedulingPolicy CPUSchedulingPriority CPUSchedulingResetOnFork"
        => pub scheduler: Option<(i32, i32)> = scheduler(section);
    "LoadCredential SetCredential" => pub credentials: Credentials = Credentials::parse(section);
    "LimitCPU LimitFSIZE LimitDATA LimitSTACK LimitCORE LimitRSS LimitNOFILE LimitAS LimitNPROC \
     LimitMEMLOCK LimitLOCKS LimitSIGPENDING LimitMSGQUEUE LimitNICE LimitRTPRIO LimitRTTIME"
        => pub limits: Vec<(u32, u64, u64)> = limits(section);
    "StandardInput StandardInputText" => pub input: Input = input(section);
    "StandardOutput" => pub output: Output = section.parsed(key, Output::parse).unwrap_or_else(|| default_output(section));
    "StandardError" => pub error: Output = section.parsed(key, Output::parse).unwrap_or(Output::Inherit);
    "TTYPath" => pub tty: PathBuf = section.text(key).map_or_else(|| "/dev/console".into(), PathBuf::from);
    "SyslogIdentifier" => pub identifier: Option<String> = section.text(key);
    "SyslogLevel" => pub log_level: u8 = section.parsed(key, level).unwrap_or(6);
    /// The least important log level that is kept.
    "LogLevelMax" => pub log_level_max: u8 = section.parsed(key, level).unwrap_or(7);
    /// Whether a prefix such as `<3>` sets the log level of a line.
    "SyslogLevelPrefix" => pub log_level_prefix: bool = section.flag(key, true);
    "IgnoreSIGPIPE" => pub ignore_sigpipe: bool = section.flag(key, true);
    "NoNewPrivileges" => pub no_new_privileges: bool = section.flag(key, false);
    "CapabilityBoundingSet" => pub bounding_set: Option<u64> = super::capability::parse_set(section, key);
    "AmbientCapabilities" => pub ambient: u64 = super::capability::parse_set(section, key).unwrap_or(0);
    "" => pub sandbox: Sandbox = sandbox(section);
    "" => pub confinement: Confinement = Confinement::parse(section);
    "RuntimeDirectory RuntimeDirectoryMode" => pub runtime: Directories =
        directories(section, "RuntimeDirectory");
    "StateDirectory StateDirectoryMode" => pub state: Directories = directories(section, "StateDirectory");
    "CacheDirectory CacheDirectoryMode" => pub cache: Directories = directories(section, "CacheDirectory");
    "LogsDirectory LogsDirectoryMode" => pub logs: Directories = directories(section, "LogsDirectory");
    "ConfigurationDirectory ConfigurationDirectoryMode" => pub configuration: Directories =
        directories(section, "ConfigurationDirectory");
    "RuntimeDirectoryPreserve" => pub keep_runtime: bool = section.parsed(key, kept).unwrap_or(false);
}

directives! {
    /// The rate limit for a service's journal messages. Unset values come from `journald.conf`.
    #[derive(Clone, Copy, Debug, Default)]
    #[non_exhaustive]
    pub struct LogRate;
    pub(crate) fn parse(section, key);

    "LogRateLimitIntervalSec" => pub interval: Option<Duration> = section.parsed(key, finite_span);
    "LogRateLimitBurst" => pub burst: Option<u32> = section.parsed(key, |text| text.parse().ok());
}

fn finite_span(text: &str) -> Option<Duration> {
    match parse_span(text, Duration::from_secs(1))? {
        TimeSpan::Finite(span) => Some(span),
        TimeSpan::Infinite => None,
    }
}

const LIMITS: [(&str, u32); 16] = [
    ("LimitCPU", libc::RLIMIT_CPU),
    ("LimitFSIZE", libc::RLIMIT_FSIZE),
    ("LimitDATA", libc::RLIMIT_DATA),
    ("LimitSTACK", libc::RLIMIT_STACK),
    ("LimitCORE", libc::RLIMIT_CORE),
    ("LimitRSS", libc::RLIMIT_RSS),
    ("LimitNOFILE", libc::RLIMIT_NOFILE),
    ("LimitAS", libc::RLIMIT_AS),
    ("LimitNPROC", libc::RLIMIT_NPROC),
    ("LimitMEMLOCK", libc::RLIMIT_MEMLOCK),
    ("LimitLOCKS", libc::RLIMIT_LOCKS),
    ("LimitSIGPENDING", libc::RLIMIT_SIGPENDING),
    ("LimitMSGQUEUE", libc::RLIMIT_MSGQUEUE),
    ("LimitNICE", libc::RLIMIT_NICE),
    ("LimitRTPRIO", libc::RLIMIT_RTPRIO),
    ("LimitRTTIME", libc::RLIMIT_RTTIME),
];

/// Normalizes a relative path. Returns `None` if the path would leave its base directory.
fn inside(name: &str) -> Option<String> {
    let parts: Vec<_> = name.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
    let leaves = name.starts_with('/') || parts.contains(&"..");
    (!leaves && !parts.is_empty()).then(|| parts.join("/"))
}

/// Parses `WorkingDirectory=` into the path and whether it may be missing (prefix `-`). A relative path with that
/// prefix gives `None`. A relative path without the prefix is returned, so that [`ExecConfig::fatal`] can report it.
fn working_directory(text: &str) -> Option<(String, bool)> {
    let (path, missing) = optional(text);
    let known = path.starts_with('/') || path == "~";
    (known || !missing).then_some((path, missing))
}

fn environment_files(section: &Section<'_>) -> Vec<(String, bool)> {
    let mut found = Vec::new();
    for text in section.list("EnvironmentFile") {
        let (path, missing) = optional(&text);
        if path.starts_with('/') {
            found.push((path, missing));
        } else {
            section.warn("EnvironmentFile", &text);
        }
    }
    found
}

fn kept(text: &str) -> Option<bool> {
    if text == "restart" { Some(true) } else { parse_bool(text) }
}

impl ExecConfig {
    /// Returns the unit's runtime, state, cache, logs and configuration directories. Each kind comes with its base
    /// directory and the environment variable that lists it, such as `STATE_DIRECTORY`.
    pub fn directories<'a>(&'a self, options: &'a Options) -> [(&'a Directories, &'a Path, &'static str); 5] {
        [
            (&self.runtime, &options.runtime_dir, "RUNTIME_DIRECTORY"),
            (&self.state, &options.state_dir, "STATE_DIRECTORY"),
            (&self.cache, &options.cache_dir, "CACHE_DIRECTORY"),
            (&self.logs, &options.logs_dir, "LOGS_DIRECTORY"),
            (&self.configuration, &options.config_dir, "CONFIGURATION_DIRECTORY"),
        ]
    }

    /// Returns the error for an invalid setting that must prevent the start instead of being ignored.
    pub(crate) fn fatal(&self) -> Option<String> {
        let names = [&self.user, &self.group].into_iter().flatten();
        if let Some(name) = names.into_iter().find(|name| !could_be_a_name(name)) {
            return Some(format!("Invalid user/group name or numeric ID: {name}"));
        }
        let working = self.working_directory.as_ref().map(|(path, _)| path.as_str());
        if let Some(path) = working.filter(|path| !path.starts_with('/') && *path != "~") {
            return Some(format!("WorkingDirectory= path is not absolute: {path}"));
        }
        let root = self.root_directory.as_ref().filter(|path| !path.is_absolute());
        root.map(|path| format!("RootDirectory= path is not absolute: {}", path.display()))
    }
}

/// Returns whether `name` is a valid user or group name under systemd's relaxed rules.
fn could_be_a_name(name: &str) -> bool {
    let odd = |c: char| c.is_control() || matches!(c, ':' | '/');
    !matches!(name, "." | "..") && !name.contains(odd) && name.trim() == name
}

/// Strips a leading `-`, and returns whether it was present.
pub(super) fn optional(text: &str) -> (String, bool) {
    text.strip_prefix('-').map_or((text.to_owned(), false), |rest| (rest.to_owned(), true))
}

/// Parses `Environment=`. Specifiers are expanded in each assignment separately, so a value cannot break out of its
/// quotes.
fn environment(section: &Section<'_>) -> Vec<(String, String)> {
    let mut found: Vec<(String, String)> = Vec::new();
    for value in section.file.list(section.name, "Environment") {
        let Ok(words) = unit_file::split_words(value) else {
            section.warn("Environment", value);
            continue;
        };
        for word in words {
            match word.split_once('=').filter(|(name, _)| unit_file::valid_variable_name(name)) {
                Some((name, value)) => {
                    found.retain(|(known, _)| known != name);
                    found.push((name.to_owned(), section.expand(value)));
                }
                None => section.warn("Environment", &word),
            }
        }
    }
    found
}

fn input(section: &Section<'_>) -> Input {
    let data = section.list("StandardInputText");
    let read = |text: &str| match text {
        "null" => Some(Input::Null),
        "tty" | "tty-force" | "tty-fail" => Some(Input::Tty),
        "socket" => Some(Input::Socket),
        "data" => Some(Input::Data(data.iter().flat_map(|line| format!("{line}\n").into_bytes()).collect())),
        _ => text.strip_prefix("file:").map(|path| Input::File(path.into())),
    };
    let default = if data.is_empty() { "null" } else { "data" };
    section.parsed("StandardInput", read).or_else(|| read(default)).unwrap_or_default()
}

/// Returns the default output. If the input is a terminal or a socket, the output goes there too.
fn default_output(section: &Section<'_>) -> Output {
    match section.text("StandardInput").as_deref() {
        Some("socket" | "tty" | "tty-force" | "tty-fail") => Output::Inherit,
        _ => Output::Journal,
    }
}

fn level(text: &str) -> Option<u8> {
    const NAMES: [&str; 8] = ["emerg", "alert", "crit", "err", "warning", "notice", "info", "debug"];
    let by_name = NAMES.iter().position(|name| *name == text).and_then(|index| u8::try_from(index).ok());
    by_name.or_else(|| text.parse().ok().filter(|level| *level < 8))
}

fn io_priority(section: &Section<'_>) -> Option<i32> {
    let class = section.parsed("IOSchedulingClass", |text| match text {
        "none" | "0" => Some(0),
        "realtime" | "1" => Some(1),
        "best-effort" | "2" => Some(2),
        "idle" | "3" => Some(3),
        _ => None,
    });
    let level = section.parsed("IOSchedulingPriority", |text| {
        text.parse::<i32>().ok().filter(|level| (0..8).contains(level))
    });
    (class.is_some() || level.is_some()).then(|| (class.unwrap_or(2) << 13) | level.unwrap_or(4))
}

/// Parses a list of CPU numbers and ranges.
fn cpus(section: &Section<'_>) -> Vec<usize> {
    let range = |word: &str| {
        let (from, to) = word.split_once('-').unwrap_or((word, word));
        let from: usize = from.parse().ok()?;
        let to: usize = to.parse().ok()?;
        (from <= to && to < 1024).then_some(from..=to)
    };
    let mut found = Vec::new();
    for word in
        section.words("CPUAffinity").iter().flat_map(|word| word.split(',')).filter(|word| !word.is_empty())
    {
        match range(word) {
            Some(range) => found.extend(range),
            None => section.warn("CPUAffinity", word),
        }
    }
    found
}

fn scheduler(section: &Section<'_>) -> Option<(i32, i32)> {
    let policy = section.parsed("CPUSchedulingPolicy", |text| match text {
        "other" => Some(libc::SCHED_OTHER),
        "batch" => Some(libc::SCHED_BATCH),
        "idle" => Some(libc::SCHED_IDLE),
        "fifo" => Some(libc::SCHED_FIFO),
        "rr" => Some(libc::SCHED_RR),
        _ => None,
    });
    let priority = section.parsed("CPUSchedulingPriority", |text| {
        text.parse::<i32>().ok().filter(|priority| (1..=99).contains(priority))
    });
    let reset = section.flag("CPUSchedulingResetOnFork", false);
    let policy = policy.or((priority.is_some() || reset).then_some(libc::SCHED_OTHER))?;
    // Only the two real-time policies know priorities, and need one.
    let priority =
        if matches!(policy, libc::SCHED_FIFO | libc::SCHED_RR) { priority.unwrap_or(1) } else { 0 };
    Some((policy | if reset { libc::SCHED_RESET_ON_FORK } else { 0 }, priority))
}

/// Parses a soft or hard limit in the resource's unit: seconds, microseconds, bytes or a count.
fn limit(resource: u32, text: &str) -> Option<u64> {
    let micros = |unit| match parse_span(text, unit)? {
        TimeSpan::Finite(span) => u64::try_from(span.as_micros()).ok(),
        TimeSpan::Infinite => Some(libc::RLIM_INFINITY),
    };
    let signed = |digits: &str| digits.parse::<u64>().ok();
    match resource {
        _ if text == "infinity" => Some(libc::RLIM_INFINITY),
        libc::RLIMIT_CPU => micros(Duration::from_secs(1)).map(|micros| micros.div_ceil(1_000_000)),
        libc::RLIMIT_RTTIME => micros(Duration::from_micros(1)),
        // A value with a sign is a nice level. Any other value uses the kernel's scale: 1 for level 19, 40 for -20.
        libc::RLIMIT_NICE => match (text.strip_prefix('+'), text.strip_prefix('-')) {
            (Some(level), _) => signed(level).filter(|level| *level < 20).map(|level| 20 - level),
            (_, Some(level)) => signed(level).filter(|level| *level <= 20).map(|level| 20 + level),
            _ => signed(text).filter(|value| *value <= 40),
        },
        libc::RLIMIT_NOFILE
        | libc::RLIMIT_NPROC
        | libc::RLIMIT_LOCKS
        | libc::RLIMIT_SIGPENDING
        | libc::RLIMIT_RTPRIO => text.parse().ok(),
        _ => parse_size(text),
    }
}

fn limits(section: &Section<'_>) -> Vec<(u32, u64, u64)> {
    let mut found = Vec::new();
    for (key, resource) in LIMITS {
        let one = |text: &str| limit(resource, text);
        let both = |text: &str| match text.split_once(':') {
            Some((soft, hard)) => one(soft).zip(one(hard)).filter(|(soft, hard)| soft <= hard),
            None => one(text).map(|limit| (limit, limit)),
        };
        found.extend(section.parsed(key, both).map(|(soft, hard)| (resource, soft, hard)));
    }
    found
}

fn directories(section: &Section<'_>, key: &str) -> Directories {
    let mut names = Vec::new();
    for name in section.parsed_words(key, inside) {
        if !names.contains(&name) {
            names.push(name);
        }
    }
    Directories { names, mode: section.parsed(&format!("{key}Mode"), octal).unwrap_or(0o755) }
}

fn search_path(text: &str) -> Option<Vec<String>> {
    text.starts_with('/').then(|| text.split(':').map(str::to_owned).collect())
}

/// Parses an octal file mode.
pub(super) fn octal(text: &str) -> Option<u32> {
    u32::from_str_radix(text, 8).ok().filter(|mode| *mode <= 0o7777)
}

fn within(text: &str, low: i32, high: i32) -> Option<i32> {
    text.parse().ok().filter(|value| (low..=high).contains(value))
}
