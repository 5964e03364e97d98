//! The life cycle state of a container, and its stored format.

use engine_api::container::Health;
use serde::{Deserialize, Serialize};

use crate::timestamp::Nanos;

/// The single source of truth for whether a container runs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Phase {
    /// The container has never started, or has exited.
    #[default]
    Stopped,
    /// The container's network, cgroup and shim are being set up.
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
    /// The container is waiting for the next attempt of its restart policy.
    Restarting,
    Removed,
}

/// Why a container is being stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StopReason {
    /// A user stopped the container. With `unless-stopped`, it stays down even after the engine restarts.
    User,
    /// The container is being restarted, so `--rm` does not apply.
    Restart,
    /// The engine is shutting down. The restart policy applies when the engine starts again.
    Shutdown,
}

/// The phase of a container, and what is known of its last run.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(from = "Stored", into = "Stored")]
pub struct State {
    pub(super) phase: Phase,
    pub(super) removing: bool,
    /// Whether the last run has ended but still holds its network and cgroup.
    pub(super) needs_cleanup: bool,
    pub(super) stopping: Option<StopReason>,
    /// The last signal requested for this run. A requested SIGKILL is never replaced by a later signal.
    pub(super) signal: Option<i32>,
    /// The number of times that the restart policy's delay has been doubled. A long run resets this count.
    pub(super) doublings: u32,
    /// How many runs have ended since the engine started.
    pub exits: u64,
    /// The exit code of the last run. It is kept during the next run, for waiters that wake late.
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
    /// Returns Docker's name for the state.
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

    /// Returns the PID of the container's first process, or 0 if there is none.
    pub fn pid(&self) -> i32 {
        match self.phase {
            Phase::Starting { pid, .. } | Phase::Running { pid, .. } => pid,
            _ => 0,
        }
    }

    /// Whether the container has a process, paused or not.
    pub fn is_alive(&self) -> bool {
        matches!(self.phase, Phase::Starting { .. } | Phase::Running { .. })
    }

    /// Whether Docker would report `Running`: the container is alive, or is waiting to be restarted.
    pub fn is_running(&self) -> bool {
        self.is_alive() || self.is_restarting()
    }

    /// Whether the container's processes are frozen.
    pub fn is_paused(&self) -> bool {
        matches!(self.phase, Phase::Running { paused: true, .. })
    }

    /// Whether the container is between two attempts of its restart policy.
    pub fn is_restarting(&self) -> bool {
        matches!(self.phase, Phase::Restarting | Phase::Preparing { restarting: true })
    }

    /// Whether the container has been sent its stop signal and has not exited yet.
    pub fn is_stopping(&self) -> bool {
        self.is_running() && self.stopping.is_some()
    }

    /// Whether the container is neither running nor about to run, so that its files may be deleted.
    pub fn is_stopped(&self) -> bool {
        matches!(self.phase, Phase::Stopped | Phase::Removed)
    }

    /// Whether the container's removal has begun. It may already be complete.
    pub fn is_removing(&self) -> bool {
        self.removing
    }

    /// Whether the removal is complete. A removed container is visible only to callers that already held a reference to
    /// it.
    pub fn is_removed(&self) -> bool {
        self.phase == Phase::Removed
    }

    /// Returns Docker's `ExitCode`, which is 0 while the container is alive.
    pub fn exit_code(&self) -> i32 {
        if self.is_alive() { 0 } else { self.last_exit_code }
    }
}

/// The on-disk form of the state. Requests in progress are omitted, because they end with the engine process that
/// accepted them.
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
