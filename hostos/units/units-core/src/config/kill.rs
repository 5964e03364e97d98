//! How processes are stopped: `KillMode=` and signals.

use super::table::directives;

/// The processes that receive the stop signal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum KillMode {
    /// All processes of the unit.
    #[default]
    ControlGroup,
    /// The main process gets the stop signal, and all processes later get SIGKILL.
    Mixed,
    /// Only the main process.
    Process,
    /// No process.
    None,
}

impl KillMode {
    fn parse(text: &str) -> Option<Self> {
        [Self::ControlGroup, Self::Mixed, Self::Process, Self::None]
            .into_iter()
            .find(|value| value.name() == text)
    }

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::ControlGroup => "control-group",
            Self::Mixed => "mixed",
            Self::Process => "process",
            Self::None => "none",
        }
    }
}

directives! {
    #[derive(Clone, Copy, Debug)]
    pub(crate) struct KillConfig;
    pub(crate) fn parse(section, key);

    "KillMode" => pub(crate) mode: KillMode = section.parsed(key, KillMode::parse).unwrap_or_default();
    "KillSignal" => pub(crate) signal: i32 =
        section.parsed(key, unit_file::signal_from_name).unwrap_or(libc::SIGTERM);
    "RestartKillSignal" => pub(crate) restart_signal: i32 =
        section.parsed(key, unit_file::signal_from_name).unwrap_or(signal);
    "FinalKillSignal" => pub(crate) final_signal: i32 =
        section.parsed(key, unit_file::signal_from_name).unwrap_or(libc::SIGKILL);
    "WatchdogSignal" => pub(crate) watchdog_signal: i32 =
        section.parsed(key, unit_file::signal_from_name).unwrap_or(libc::SIGABRT);
    "SendSIGKILL" => pub(crate) send_sigkill: bool = section.flag(key, true);
    "SendSIGHUP" => pub(crate) send_sighup: bool = section.flag(key, false);
}
