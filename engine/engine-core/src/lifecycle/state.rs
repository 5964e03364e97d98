//! Where a container is in its life cycle, and how that is stored.

use engine_api::container::Health;
use serde::{Deserialize, Serialize};

use crate::timestamp::Nanos;

/// The one place that says whether a container runs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Phase {
    /// Created, or exited.
    #[default]
    Stopped,
    /// Its network, cgroup and shim are being set up.
    Preparing {
        restarting: bool,
    },
    /// The process exists and is about to execute the program, which may still fail.
    Starting {
        pid: i32,
        previous_start: Nanos,
    },
    Running {
        pid: i32,
        paused: bool,
    },
    /// Waiting for the next attempt of its restart policy.
    Restarting,
    Removed,
}

/// Why a container is being stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StopReason {
    /// It stays down, with `unless-stopped` also after a restart of the engine.
    User,
    /// A start follows, so `--rm` does not apply.
    Restart,
    /// The engine ends; the next one applies the restart policy.
    Shutdown,
}

/// The phase of a container, and what is known of its last run.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(from = "Stored", into = "Stored")]
pub struct State {
    pub(super) phase: Phase,
    pub(super) removing: bool,
    /// The last run has ended, but still has its network and cgroup.
    pub(super) needs_cleanup: bool,
    pub(super) stopping: Option<StopReason>,
    /// The last signal requested for this run; nothing replaces SIGKILL.
    pub(super) signal: Option<i32>,
    /// How many runs have ended since the engine started.
    pub exits: u64,
    /// Kept during the next run, for waiters that wake late.
    pub last_exit_code: i32,
    pub oom_killed: bool,
    /// Why the last start failed.
    pub error: String,
    /// Why the last removal failed.
    pub removal_error: Option<String>,
    pub started_at: Nanos,
    pub finished_at: Nanos,
    pub health: Option<Health>,
}

impl State {
    /// Docker's name for it.
    pub fn status(&self) -> &'static str {
        match self.phase {
            Phase::Running { paused: true, .. } => "paused",
            Phase::Running { .. } | Phase::Starting { .. } => "running",
            Phase::Restarting | Phase::Preparing { restarting: true } => "restarting",
            _ if self.removing => "removing",
            _ if self.started_at == 0 => "created",
            _ => "exited",
        }
    }

    /// Its first process; 0 when there is none.
    pub fn pid(&self) -> i32 {
        match self.phase {
            Phase::Starting { pid, .. } | Phase::Running { pid, .. } => pid,
            _ => 0,
        }
    }

    /// It has a process, paused or not.
    pub fn is_alive(&self) -> bool {
        matches!(self.phase, Phase::Starting { .. } | Phase::Running { .. })
    }

    /// Docker's `Running`: alive, or between two attempts of its restart policy.
    pub fn is_running(&self) -> bool {
        self.is_alive() || self.is_restarting()
    }

    /// Its processes are frozen.
    pub fn is_paused(&self) -> bool {
        matches!(self.phase, Phase::Running { paused: true, .. })
    }

    /// It is between two attempts of its restart policy.
    pub fn is_restarting(&self) -> bool {
        matches!(self.phase, Phase::Restarting | Phase::Preparing { restarting: true })
    }

    /// It has been sent its stop signal, and has not ended yet.
    pub fn is_stopping(&self) -> bool {
        self.is_running() && self.stopping.is_some()
    }

    /// It neither runs nor is about to, so its files may be deleted.
    pub fn is_stopped(&self) -> bool {
        matches!(self.phase, Phase::Stopped | Phase::Removed)
    }

    /// Its removal has begun, and may be complete.
    pub fn is_removing(&self) -> bool {
        self.removing
    }

    /// Only clients that held it before still know of it.
    pub fn is_removed(&self) -> bool {
        self.phase == Phase::Removed
    }

    /// Docker's `ExitCode`: 0 while it is alive.
    pub fn exit_code(&self) -> i32 {
        if self.is_alive() { 0 } else { self.last_exit_code }
    }
}

/// The form on disk. Requests in progress are left out: they end with the engine that accepted them.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Stored {
    running: bool,
    paused: bool,
    restarting: bool,
    oom_killed: bool,
    pid: i32,
    exit_code: i32,
    error: String,
    started_at: Nanos,
    finished_at: Nanos,
    health: Option<Health>,
}

impl From<Stored> for State {
    fn from(stored: Stored) -> State {
        let phase = match stored {
            Stored { running: false, .. } => Phase::Stopped,
            Stored { restarting: true, .. } => Phase::Restarting,
            Stored { pid, paused, .. } => Phase::Running { pid, paused },
        };
        let Stored { oom_killed, exit_code, error, started_at, finished_at, health, .. } = stored;
        State {
            phase,
            last_exit_code: exit_code,
            oom_killed,
            error,
            started_at,
            finished_at,
            health,
            ..State::default()
        }
    }
}

impl From<State> for Stored {
    fn from(state: State) -> Stored {
        Stored {
            running: state.is_running(),
            paused: state.is_paused(),
            restarting: state.is_restarting(),
            pid: state.pid(),
            exit_code: state.exit_code(),
            oom_killed: state.oom_killed,
            error: state.error,
            started_at: state.started_at,
            finished_at: state.finished_at,
            health: state.health,
        }
    }
}
