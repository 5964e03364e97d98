//! Exit statuses of processes, including the exit codes that mean a program could not be started.

use crate::config::service::ExitStatusSet;

/// How a process ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// The process exited with this code.
    Code(i32),
    /// The process was killed by this signal.
    Signal(i32),
    /// The process was killed by this signal and dumped core.
    Dumped(i32),
}

impl Exit {
    /// Returns whether this exit counts as success: exit code 0, or a code or signal listed in `also`. For a `daemon`,
    /// termination by SIGHUP, SIGINT, SIGTERM or SIGPIPE counts too.
    pub(crate) fn is_clean(self, daemon: bool, also: &ExitStatusSet) -> bool {
        match self {
            Self::Code(code) => code == 0 || also.codes.contains(&code),
            Self::Signal(signal) => {
                let usual = [libc::SIGHUP, libc::SIGINT, libc::SIGTERM, libc::SIGPIPE];
                (daemon && usual.contains(&signal)) || also.signals.contains(&signal)
            }
            Self::Dumped(_) => false,
        }
    }

    pub(crate) fn is_in(self, set: &ExitStatusSet) -> bool {
        match self {
            Self::Code(code) => set.codes.contains(&code),
            Self::Signal(signal) | Self::Dumped(signal) => set.signals.contains(&signal),
        }
    }

    /// Returns `exited`, `killed` or `dumped`.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Code(_) => "exited",
            Self::Signal(_) => "killed",
            Self::Dumped(_) => "dumped",
        }
    }

    /// Returns the exit code or the signal number.
    pub(crate) const fn status(self) -> i32 {
        match self {
            Self::Code(number) | Self::Signal(number) | Self::Dumped(number) => number,
        }
    }

    /// Formats the exit for messages, such as `status=203/EXEC` or `status=9/KILL`.
    pub fn describe(self) -> String {
        let label = match self {
            Self::Code(code) => code_name(code).map_or_else(|| "n/a".into(), str::to_owned),
            Self::Signal(signal) | Self::Dumped(signal) => unit_file::signal_name(signal),
        };
        format!("code={}, status={}/{label}", self.name(), self.status())
    }
}

/// The exit code of a child that could not change its directory. The constants below are the exit codes for the child's
/// other setup failures.
pub const CHDIR: i32 = 200;
pub const NICE: i32 = 201;
pub const FDS: i32 = 202;
pub const EXEC: i32 = 203;
pub const LIMITS: i32 = 205;
pub const OOM_ADJUST: i32 = 206;
pub const STDIN: i32 = 208;
pub const STDOUT: i32 = 209;
pub const CHROOT: i32 = 210;
pub const SETSCHEDULER: i32 = 214;
pub const CPUAFFINITY: i32 = 215;
pub const CAPABILITIES: i32 = 218;
pub const CGROUP: i32 = 219;
pub const GROUP: i32 = 216;
pub const USER: i32 = 217;
pub const NETWORK: i32 = 225;
pub const NAMESPACE: i32 = 226;
pub const NO_NEW_PRIVILEGES: i32 = 227;
pub const SECCOMP: i32 = 228;
pub const RUNTIME_DIRECTORY: i32 = 233;
pub const CREDENTIALS: i32 = 243;

/// The names of exit codes, as `systemd-analyze exit-status` lists them.
const NAMES: [(i32, &str); 67] = [
    (0, "SUCCESS"),
    (1, "FAILURE"),
    (2, "INVALIDARGUMENT"),
    (3, "NOTIMPLEMENTED"),
    (4, "NOPERMISSION"),
    (5, "NOTINSTALLED"),
    (6, "NOTCONFIGURED"),
    (7, "NOTRUNNING"),
    (64, "USAGE"),
    (65, "DATAERR"),
    (66, "NOINPUT"),
    (67, "NOUSER"),
    (68, "NOHOST"),
    (69, "UNAVAILABLE"),
    (70, "SOFTWARE"),
    (71, "OSERR"),
    (72, "OSFILE"),
    (73, "CANTCREAT"),
    (74, "IOERR"),
    (75, "TEMPFAIL"),
    (76, "PROTOCOL"),
    (77, "NOPERM"),
    (78, "CONFIG"),
    (200, "CHDIR"),
    (201, "NICE"),
    (202, "FDS"),
    (203, "EXEC"),
    (204, "MEMORY"),
    (205, "LIMITS"),
    (206, "OOM_ADJUST"),
    (207, "SIGNAL_MASK"),
    (208, "STDIN"),
    (209, "STDOUT"),
    (210, "CHROOT"),
    (211, "IOPRIO"),
    (212, "TIMERSLACK"),
    (213, "SECUREBITS"),
    (214, "SETSCHEDULER"),
    (215, "CPUAFFINITY"),
    (216, "GROUP"),
    (217, "USER"),
    (218, "CAPABILITIES"),
    (219, "CGROUP"),
    (220, "SETSID"),
    (221, "CONFIRM"),
    (222, "STDERR"),
    (224, "PAM"),
    (225, "NETWORK"),
    (226, "NAMESPACE"),
    (227, "NO_NEW_PRIVILEGES"),
    (228, "SECCOMP"),
    (229, "SELINUX_CONTEXT"),
    (230, "PERSONALITY"),
    (231, "APPARMOR"),
    (232, "ADDRESS_FAMILIES"),
    (233, "RUNTIME_DIRECTORY"),
    (235, "CHOWN"),
    (236, "SMACK_PROCESS_LABEL"),
    (237, "KEYRING"),
    (238, "STATE_DIRECTORY"),
    (239, "CACHE_DIRECTORY"),
    (240, "LOGS_DIRECTORY"),
    (241, "CONFIGURATION_DIRECTORY"),
    (242, "NUMA_POLICY"),
    (243, "CREDENTIALS"),
    (244, "BPF"),
    (255, "EXCEPTION"),
];

fn code_name(code: i32) -> Option<&'static str> {
    NAMES.iter().find(|(known, _)| *known == code).map(|(_, name)| *name)
}

/// Returns the exit code for a name such as `TEMPFAIL`.
pub(crate) fn code_from_name(name: &str) -> Option<i32> {
    NAMES.iter().find(|(_, known)| *known == name).map(|(code, _)| *code)
}
