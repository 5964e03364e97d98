//! The protocol between the unit supervisor and its clients (`systemctl`, `journalctl`, fleetd): JSON lines on the Unix
//! socket [`SOCKET`]. Every user may query; only root and administrators may make changes.
//!
//! A client writes one [`Request`] a line; the supervisor answers each with one [`Answer`] of the same `id`, in any
//! order. Once a client has sent [`Method::Subscribe`], it may receive an [`Answer::Event`] at any time. Events carry
//! no `id`. Both sides ignore unknown fields. An unknown method is answered with an error of kind
//! [`ErrorKind::BadRequest`]. A line has at most [`LONGEST_LINE`] bytes.
//!
//! ```text
//! > {"id":1,"method":"start","units":["web.service"],"wait":true}
//! < {"id":1,"jobs":[{"unit":"web.service","result":"done"}]}
//! > {"id":2,"method":"status","units":["web.service"]}
//! < {"id":2,"units":[{"name":"web.service","load":"loaded","active":"active","sub":"running",…}]}
//! > {"id":3,"method":"subscribe"}
//! < {"id":3,"ok":true}
//! < {"event":{"name":"web.service","load":"loaded","active":"failed","sub":"failed",…}}
//! ```
//!
//! The blocking [`Client`] needs no async runtime. An async client can read and write the same types.

mod client;

pub use client::{Client, ClientError};

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Where the supervisor of a machine listens.
pub const SOCKET: &str = "/run/units.sock";

/// A `[Unit]` key that makes the supervisor remove a submitted file after the unit has run. Its value lists the states
/// that trigger the removal, either `inactive` or `inactive failed`.
pub const TRANSIENT_KEY: &str = "X-RemoveWhen";

/// Longest line either side accepts, in bytes.
pub const LONGEST_LINE: usize = 4 * 1024 * 1024;

/// The words `could not read`, which follow the file name and line number in a warning about an invalid setting. They
/// must not change: the protocol carries warnings as plain text, so clients recognise such a warning by this prefix.
pub const INVALID_SETTING_PREFIX: &str = "could not read";

/// A request from a client, sent as one line.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// An ID that the client chooses and the answer repeats.
    pub id: u64,
    /// The requested operation.
    #[serde(flatten)]
    pub method: Method,
}

/// What happens when new jobs conflict with jobs that are already queued.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum JobMode {
    /// New jobs replace the queued jobs that they conflict with.
    #[default]
    Replace,
    /// The request fails if it conflicts with a queued job.
    Fail,
    /// Like `Replace`, but also stops every unit that the requested unit does not need.
    Isolate,
    /// Queues no jobs for dependencies, but respects their ordering.
    IgnoreDependencies,
}

/// What a client requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "method", rename_all = "kebab-case")]
pub enum Method {
    /// Checks that the supervisor is running. The answer sets `ok`.
    Ping,
    /// Queues jobs that start the units. The answer lists these jobs in its `jobs` field. If `wait` is set, the
    /// supervisor answers only after the jobs have ended.
    Start(JobRequest),
    /// Queues jobs that stop the units. The answer lists these jobs in its `jobs` field. If `wait` is set, the
    /// supervisor answers only after the jobs have ended.
    Stop(JobRequest),
    /// Stops and then starts units. Units that are not running are started.
    Restart(JobRequest),
    /// Restarts only the units that are running.
    TryRestart(JobRequest),
    /// Runs `ExecReload=`.
    Reload(JobRequest),
    /// Reloads the units that support reloading, and restarts the others.
    ReloadOrRestart(JobRequest),
    /// Sends a signal to the processes of units. The answer sets `ok`.
    Kill {
        /// The names of the units to signal.
        units: Vec<String>,
        /// Number of the signal.
        signal: i32,
        /// The processes to signal: `main`, `control` or `all`.
        #[serde(default = "all")]
        whom: String,
    },
    /// Resets the failed state and the start counters of units. The answer sets `ok`.
    ResetFailed {
        /// The names of the units to reset. An empty list means all units.
        #[serde(default)]
        units: Vec<String>,
    },
    /// Writes a unit file under `/run` and loads it. Running processes are not affected. The answer sets `ok`.
    Submit {
        /// Unit name.
        unit: String,
        /// Text of the file.
        text: String,
    },
    /// Removes a unit file that [`Method::Submit`] wrote. If the unit is running, it stays loaded until it is stopped.
    /// The answer sets `ok`.
    Remove {
        /// Unit name.
        unit: String,
    },
    /// Queries the states of units, loading them if necessary. The result is in the answer's `units` field.
    Status {
        /// Unit names; globs match loaded units.
        units: Vec<String>,
    },
    /// Lists the states of all loaded units. The result is in the answer's `units` field.
    List,
    /// Queries the properties of one unit under systemd's names. The result is in the answer's `properties` field.
    Show {
        /// The unit name, or an empty string for the supervisor's own properties.
        unit: String,
    },
    /// Gets the path and text of a unit's file and drop-ins. The result is in the answer's `files` field.
    Cat {
        /// Unit name.
        unit: String,
    },
    /// Lists the available unit files and whether they are enabled. The result is in the answer's `unit_files` field.
    ListFiles,
    /// Lists the queued jobs. The result is in the answer's `jobs` field.
    ListJobs,
    /// Lists the timers. The result is in the answer's `timers` field.
    ListTimers,
    /// Makes the links of `[Install]`. The result is in the answer's `changes` field.
    Enable(InstallRequest),
    /// Removes the links of `[Install]`. The result is in the answer's `changes` field.
    Disable(InstallRequest),
    /// Masks units by linking them to `/dev/null`. The result is in the answer's `changes` field.
    Mask(InstallRequest),
    /// Undoes [`Method::Mask`]. The result is in the answer's `changes` field.
    Unmask(InstallRequest),
    /// Reads all unit files again. The answer sets `ok`.
    DaemonReload,
    /// Sets variables in the environment of units. The answer sets `ok`.
    SetEnvironment {
        /// Variables to set.
        set: BTreeMap<String, String>,
        /// The variables to unset.
        #[serde(default)]
        unset: Vec<String>,
    },
    /// Gets the environment that is passed to units. The result is in the answer's `properties` field.
    ShowEnvironment,
    /// Subscribes the client to an event for each later change. The answer sets `ok`.
    Subscribe,
    /// Stops all units and then performs `poweroff`, `reboot`, `halt`, `kexec` or `exit`. The answer sets `ok`.
    Shutdown {
        /// The action to take after all units have stopped.
        action: ShutdownAction,
        /// The reason, for the log.
        #[serde(default)]
        reason: String,
    },
}

fn all() -> String {
    "all".into()
}

/// Units and how to queue jobs for them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobRequest {
    /// The unit names. Except in a start request, a glob matches loaded units.
    pub units: Vec<String>,
    /// What to do if the new jobs conflict with queued jobs.
    #[serde(default)]
    pub mode: JobMode,
    /// Answer only when the jobs have ended.
    #[serde(default)]
    pub wait: bool,
}

/// The unit files to enable, disable, mask or unmask.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstallRequest {
    /// Unit names.
    pub units: Vec<String>,
    /// Whether the change lasts only until the next boot.
    #[serde(default)]
    pub runtime: bool,
}

/// The action to take after all units have stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ShutdownAction {
    /// Power off.
    Poweroff,
    /// Boot again.
    Reboot,
    /// Halt the CPU.
    Halt,
    /// Start the loaded kernel.
    Kexec,
    /// Only end the supervisor.
    Exit,
}

/// A response or event from the supervisor, sent as one line.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    /// The ID of the request, or 0 for an event.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub id: u64,
    /// The error, if the request failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<WireError>,
    /// True if the request succeeded and is of a kind that returns no data.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ok: bool,
    /// States of units.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub units: Option<Vec<UnitState>>,
    /// The jobs that were queued or listed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub jobs: Option<Vec<JobState>>,
    /// The requested properties or environment variables, by name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub properties: Option<BTreeMap<String, String>>,
    /// The unit's file and its drop-ins.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub files: Option<Vec<FileText>>,
    /// The unit files on disk, with their states.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unit_files: Option<Vec<UnitFileState>>,
    /// The states of the timers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timers: Option<Vec<TimerState>>,
    /// Lines that say what was changed on disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changes: Option<Vec<String>>,
    /// The new state of a unit that changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub event: Option<UnitState>,
}

fn is_zero(id: &u64) -> bool {
    *id == 0
}

/// Why a request failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct WireError {
    /// The kind of error, which is stable.
    pub kind: ErrorKind,
    /// A one-sentence description of the error.
    pub message: String,
}

/// Kinds of errors.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ErrorKind {
    /// The line is not a request.
    BadRequest,
    /// No such unit.
    NotFound,
    /// The unit is masked.
    Masked,
    /// The unit's file cannot be used.
    BadUnit,
    /// The jobs conflict with each other or with queued jobs.
    Conflict,
    /// A name is not a valid unit name, or it names a template where an instance is needed.
    BadName,
    /// The unit does not support the operation, such as a reload without `ExecReload=`.
    NotApplicable,
    /// The machine is shutting down.
    ShuttingDown,
    /// Reading or writing files failed.
    Io,
    /// The client lacks permission for the request.
    AccessDenied,
    /// A kind this version does not know.
    #[serde(other)]
    Other,
}

/// The state of one unit, in systemd's terms.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UnitState {
    /// The full name of the unit.
    pub name: String,
    /// The value of `Description=`, or else the unit's name.
    pub description: String,
    /// The load state: `loaded`, `not-found`, `bad-setting`, `error` or `masked`.
    pub load: String,
    /// The active state: `active`, `reloading`, `inactive`, `failed`, `activating` or `deactivating`.
    pub active: String,
    /// The sub-state, such as `running`, `exited`, `dead` or `auto-restart`.
    pub sub: String,
    /// Type of a queued job, or empty.
    pub job: String,
    /// The unit's result, such as `success`, `exit-code`, `signal`, `timeout` or `start-limit-hit`.
    pub result: String,
    /// Process id of the main process, or 0.
    pub main_pid: i32,
    /// Exit status of the last main process: a code, or the number of the signal.
    pub exit_status: i32,
    /// How the main process ended: `exited`, `killed`, `dumped`, or empty.
    pub exit_code: String,
    /// The number of automatic restarts.
    pub restarts: u32,
    /// The path of the unit file, or empty.
    pub fragment: String,
    /// The state of the unit file, such as `enabled`, `disabled`, `static` or `masked`. May be empty.
    pub file_state: String,
    /// Microseconds since 1970 at which `active` last changed; 0 if never.
    pub changed: u64,
    /// The invocation ID: 32 hexadecimal digits that change with each start. May be empty.
    pub invocation: String,
    /// Warnings about settings that have no effect, each with its file and line.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// The state of a queued or finished job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct JobState {
    /// The ID of the job.
    pub job: u32,
    /// The name of the job's unit.
    pub unit: String,
    /// The job type, such as `start`, `stop`, `restart` or `reload`.
    pub kind: String,
    /// The job's state: `waiting` or `running`. Empty once the job has ended.
    pub state: String,
    /// The job's result: `done`, `canceled`, `timeout`, `failed`, `dependency`, `skipped`, `invalid` or `assert`. Empty
    /// while the job is queued.
    pub result: String,
}

/// A file and its text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileText {
    /// Absolute path.
    pub path: String,
    /// The contents of the file.
    pub text: String,
}

/// A unit file on disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnitFileState {
    /// Unit name.
    pub name: String,
    /// The file's state: `enabled`, `enabled-runtime`, `disabled`, `static`, `indirect`, `masked`, `masked-runtime` or
    /// `alias`.
    pub state: String,
    /// The state that the presets specify: `enabled`, `disabled`, or empty.
    pub preset: String,
}

/// The state of a timer unit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TimerState {
    /// Name of the timer.
    pub unit: String,
    /// The unit that the timer starts.
    pub activates: String,
    /// The time at which the timer next elapses, in microseconds since 1970, or 0 if there is none.
    pub next: u64,
    /// The time at which the timer last elapsed, in microseconds since 1970, or 0 if it never did.
    pub last: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shapes_on_the_wire_stay() {
        let line = r#"{"id":1,"method":"start","units":["web.service"],"mode":"replace","wait":true}"#;
        let request: Request = serde_json::from_str(line).expect("a request");
        assert_eq!(serde_json::to_string(&request).expect("plain"), line);
        let short: Request =
            serde_json::from_str(r#"{"id":2,"method":"stop","units":["a"]}"#).expect("defaults");
        assert!(matches!(short.method, Method::Stop(JobRequest { wait: false, .. })));
        let answer = Answer { id: 3, ok: true, ..Answer::default() };
        assert_eq!(serde_json::to_string(&answer).expect("plain"), r#"{"id":3,"ok":true}"#);
        let future: WireError = serde_json::from_str(r#"{"kind":"new","message":"m"}"#).expect("known shape");
        assert_eq!(future.kind, ErrorKind::Other);
    }
}
