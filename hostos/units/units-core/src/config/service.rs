//! Parses the `[Service]` section.

use std::collections::BTreeSet;
use std::time::Duration;

use unit_file::{ExecCommand, parse_exec};

use super::Section;
use super::exec::{ExecConfig, LogRate};
use super::isolation::Isolation;
use super::kill::KillConfig;
use super::resources::Resources;
use super::table::directives;
use crate::options::Options;

/// When a service counts as started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ServiceType {
    /// The service counts as started once its process is forked.
    #[default]
    Simple,
    /// The service counts as started once its program is executed.
    Exec,
    /// The service counts as started once its first process has exited and left a daemon.
    Forking,
    /// The service counts as started once its commands have exited.
    Oneshot,
    /// The service counts as started once it reports that it is ready.
    Notify,
    /// Like `Simple`, but the start waits until no other jobs are running.
    Idle,
}

impl ServiceType {
    pub(crate) const ALL: [Self; 6] =
        [Self::Simple, Self::Exec, Self::Forking, Self::Oneshot, Self::Notify, Self::Idle];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Simple => "simple",
            Self::Exec => "exec",
            Self::Forking => "forking",
            Self::Oneshot => "oneshot",
            Self::Notify => "notify",
            Self::Idle => "idle",
        }
    }
}

/// The policy for restarting a service automatically.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Restart {
    #[default]
    No,
    OnSuccess,
    OnFailure,
    OnAbnormal,
    OnWatchdog,
    OnAbort,
    Always,
}

impl Restart {
    fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|value| value.name() == text)
    }

    pub(crate) const ALL: [Self; 7] = [
        Self::No,
        Self::OnSuccess,
        Self::OnFailure,
        Self::OnAbnormal,
        Self::OnWatchdog,
        Self::OnAbort,
        Self::Always,
    ];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::No => "no",
            Self::OnSuccess => "on-success",
            Self::OnFailure => "on-failure",
            Self::OnAbnormal => "on-abnormal",
            Self::OnWatchdog => "on-watchdog",
            Self::OnAbort => "on-abort",
            Self::Always => "always",
        }
    }
}

/// Who may send notifications.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum NotifyAccess {
    #[default]
    None,
    Main,
    Exec,
    All,
}

/// What happens to a service when the OOM killer kills one of its processes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OomPolicy {
    /// The supervisor only logs a warning.
    Continue,
    /// The service is stopped and marked as failed.
    #[default]
    Stop,
    /// The kernel kills all processes of the service.
    Kill,
}

impl OomPolicy {
    fn parse(text: &str) -> Option<Self> {
        [Self::Continue, Self::Stop, Self::Kill].into_iter().find(|value| value.name() == text)
    }

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Continue => "continue",
            Self::Stop => "stop",
            Self::Kill => "kill",
        }
    }
}

/// A set of exit codes and signals.
#[derive(Clone, Debug, Default)]
pub(crate) struct ExitStatusSet {
    pub(crate) codes: BTreeSet<i32>,
    pub(crate) signals: BTreeSet<i32>,
}

/// The steps of a service that run commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    Condition,
    StartPre,
    Start,
    StartPost,
    Reload,
    Stop,
    StopPost,
}

impl Step {
    pub(crate) const ALL: [Self; 7] = [
        Self::Condition,
        Self::StartPre,
        Self::Start,
        Self::StartPost,
        Self::Reload,
        Self::Stop,
        Self::StopPost,
    ];

    pub(crate) const fn key(self) -> &'static str {
        match self {
            Self::Condition => "ExecCondition",
            Self::StartPre => "ExecStartPre",
            Self::Start => "ExecStart",
            Self::StartPost => "ExecStartPost",
            Self::Reload => "ExecReload",
            Self::Stop => "ExecStop",
            Self::StopPost => "ExecStopPost",
        }
    }
}

directives! {
    /// The settings of a service.
    #[derive(Clone, Debug)]
    pub struct ServiceConfig;
    fn read(section, key, options: &Options, commands: [Vec<ExecCommand>; 7]);

    "ExecCondition ExecStartPre ExecStart ExecStartPost ExecReload ExecStop ExecStopPost"
        => pub(crate) commands: [Vec<ExecCommand>; 7] = commands;
    "Type" => pub(crate) kind: ServiceType =
        service_type(section, !commands[Step::Start as usize].is_empty());
    "" => pub resources: Resources = Resources::parse(section);
    "RemainAfterExit" => pub(crate) remain_after_exit: bool = section.flag(key, false);
    "GuessMainPID" => pub(crate) guess_main_pid: bool = section.flag(key, true);
    "PIDFile" => pub pid_file: Option<String> = section.text(key).map(|path| below_runtime(path, options));
    "Restart" => pub(crate) restart: Restart = section.parsed(key, Restart::parse).unwrap_or_default();
    "RestartSec" => pub(crate) restart_after: Duration = section.span(key, Duration::from_millis(100));
    "TimeoutStartSec TimeoutSec" => pub(crate) timeout_start: Option<Duration> =
        timeout_start(section, kind, options);
    "TimeoutStopSec" => pub(crate) timeout_stop: Option<Duration> =
        timeout(section, key, Some(options.timeout_stop));
    "RuntimeMaxSec" => pub(crate) runtime_max: Option<Duration> = section.limit(key, None);
    "WatchdogSec" => pub(crate) watchdog: Option<Duration> = section.limit(key, None);
    "NotifyAccess" => pub(crate) notify_access: NotifyAccess = notify_access(section, kind);
    "OOMPolicy" => pub oom_policy: OomPolicy =
        section.parsed(key, OomPolicy::parse).unwrap_or(default_oom_policy(&resources));
    /// Whether `User=` and similar settings apply only to `ExecStart=`.
    "PermissionsStartOnly" => pub permissions_start_only: bool = section.flag(key, false);
    /// Whether the sockets passed to the program are non-blocking.
    "NonBlocking" => pub non_blocking: bool = section.flag(key, false);
    /// Additional socket units that pass their sockets to this service. The service also receives the sockets of the
    /// units that start it.
    "Sockets" => pub(crate) sockets: Vec<String> = section.names(key);
    /// Whether the unit sets its own stop timeout.
    "TimeoutStopSec TimeoutSec" => pub(crate) explicit_timeout_stop: bool = has_stop_timeout(section);
    "SuccessExitStatus" => pub(crate) success_status: ExitStatusSet = exit_statuses(section, key);
    "RestartPreventExitStatus" => pub(crate) restart_prevent: ExitStatusSet = exit_statuses(section, key);
    "RestartForceExitStatus" => pub(crate) restart_force: ExitStatusSet = exit_statuses(section, key);
    "" => pub exec: ExecConfig = ExecConfig::parse(section);
    "" => pub isolation: Isolation = Isolation::parse(section);
    "" => pub log_rate: LogRate = LogRate::parse(section);
    "" => pub(crate) kill: KillConfig = KillConfig::parse(section);
}

const FATAL: &str = "Unit configuration has fatal error, unit will not be started.";

impl ServiceConfig {
    pub(crate) fn commands(&self, step: Step) -> &[ExecCommand] {
        &self.commands[step as usize]
    }

    /// Parses the `[Service]` section.
    ///
    /// # Errors
    /// Fails if the settings make the unit impossible to start.
    pub(crate) fn parse(section: &Section<'_>, options: &Options) -> Result<Self, String> {
        let mut commands: [Vec<ExecCommand>; Step::ALL.len()] = Default::default();
        for step in Step::ALL {
            commands[step as usize] = read_commands(section, step.key())?;
        }
        let config = Self::read(section, options, commands);
        config.check(section).map(|()| config)
    }

    fn check(&self, section: &Section<'_>) -> Result<(), String> {
        if let Some(reason) = self.exec.fatal() {
            section.warnings.borrow_mut().push(format!("{}: {reason}", section.unit));
            return Err(FATAL.into());
        }
        let starts = self.commands(Step::Start).len();
        let oneshot = self.kind == ServiceType::Oneshot;
        if starts == 0 && self.commands(Step::Stop).is_empty() && !has_success_action(section) {
            return Err("Service has no ExecStart=, ExecStop=, or SuccessAction=. Refusing.".into());
        }
        if starts == 0 && !oneshot {
            return Err("Service has no ExecStart= setting, which is only allowed for Type=oneshot services. Refusing.".into());
        }
        if starts == 0 && !self.remain_after_exit && !has_success_action(section) {
            return Err("Service has no ExecStart= and no SuccessAction= settings and does not have RemainAfterExit=yes set. Refusing.".into());
        }
        if starts > 1 && !oneshot {
            return Err("Service has more than one ExecStart= setting, which is only allowed for Type=oneshot services. Refusing.".into());
        }
        if oneshot && matches!(self.restart, Restart::Always | Restart::OnSuccess) {
            return Err("Service has Restart= set to either always or on-success, which isn't allowed for Type=oneshot services. Refusing.".into());
        }
        Ok(())
    }
}

fn has_success_action(section: &Section<'_>) -> bool {
    section.file.last("Unit", "SuccessAction").is_some_and(|action| !action.is_empty() && action != "none")
}

fn below_runtime(path: String, options: &Options) -> String {
    if path.starts_with('/') { path } else { options.runtime_dir.join(path).display().to_string() }
}

/// Parses the commands of one `Exec…=` key.
///
/// # Errors
/// Fails if a command is invalid, unless that command's failure would be ignored.
fn read_commands(section: &Section<'_>, key: &str) -> Result<Vec<ExecCommand>, String> {
    let mut found = Vec::new();
    for value in section.file.values(section.name, key) {
        if value.is_empty() {
            found.clear();
            continue;
        }
        match parse_exec(value, &|text| section.expand(text)) {
            Ok(commands) => found.extend(commands),
            Err(error) if error.is_fatal => {
                section.note(key, value, &error.to_string());
                return Err(FATAL.into());
            }
            Err(error) => section.note(key, value, &format!("{error}, ignoring")),
        }
    }
    Ok(found)
}

/// Reads the start or stop timeout from `key` or `TimeoutSec=`, whichever comes last in the file.
fn timeout(section: &Section<'_>, key: &str, default: Option<Duration>) -> Option<Duration> {
    let last = section.file.assignments.iter().rfind(|a| {
        a.section == section.name && (a.key == key || a.key == "TimeoutSec") && !a.value.is_empty()
    });
    match last {
        Some(assignment) => section.limit(&assignment.key, default),
        None => default,
    }
}

fn timeout_start(section: &Section<'_>, kind: ServiceType, options: &Options) -> Option<Duration> {
    let default = (kind != ServiceType::Oneshot).then_some(options.timeout_start);
    timeout(section, "TimeoutStartSec", default)
}

fn notify_access(section: &Section<'_>, kind: ServiceType) -> NotifyAccess {
    let explicit = section.parsed("NotifyAccess", |text| match text {
        "none" => Some(NotifyAccess::None),
        "main" => Some(NotifyAccess::Main),
        "exec" => Some(NotifyAccess::Exec),
        "all" => Some(NotifyAccess::All),
        _ => None,
    });
    let watched = section.limit("WatchdogSec", None).is_some();
    match explicit.unwrap_or_default() {
        NotifyAccess::None if kind == ServiceType::Notify || watched => NotifyAccess::Main,
        access => access,
    }
}

fn exit_statuses(section: &Section<'_>, key: &str) -> ExitStatusSet {
    let mut set = ExitStatusSet::default();
    for word in section.words(key) {
        if let Ok(code) = word.parse::<u8>() {
            set.codes.insert(code.into());
        } else if let Some(signal) = unit_file::signal_from_name(&word) {
            set.signals.insert(signal);
        } else if let Some(code) = crate::exit::code_from_name(&word) {
            set.codes.insert(code);
        } else {
            section.warn(key, &word);
        }
    }
    set
}

fn service_type(section: &Section<'_>, has_start: bool) -> ServiceType {
    let by_name = |text: &str| ServiceType::ALL.into_iter().find(|kind| kind.name() == text);
    let explicit =
        section.parsed("Type", |text| if text == "dbus" { Some(ServiceType::Simple) } else { by_name(text) });
    explicit.unwrap_or(if has_start { ServiceType::Simple } else { ServiceType::Oneshot })
}

/// Returns the default OOM policy. It is `stop`, except that a service with a delegated cgroup gets `continue`, because
/// such a service manages its processes itself.
fn default_oom_policy(resources: &Resources) -> OomPolicy {
    if resources.delegate { OomPolicy::Continue } else { OomPolicy::Stop }
}

fn has_stop_timeout(section: &Section<'_>) -> bool {
    let stated = |a: &unit_file::Assignment| {
        a.section == section.name && matches!(a.key.as_str(), "TimeoutStopSec" | "TimeoutSec")
    };
    section.file.assignments.iter().rfind(|a| stated(a)).is_some_and(|a| !a.value.is_empty())
}
