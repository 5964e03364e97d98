//! The protocol between engine and shim, spoken over `shim.sock` in the state directory.
//!
//! A message is one byte of kind, four bytes of length (little endian) and the
//! payload. A connection starts with [`Kind::Request`]s, each answered by one
//! [`Kind::Reply`]. After `Attach` or an attached `Exec` is answered, the
//! connection carries that session's stream until its [`Kind::Exit`].

use serde::{Deserialize, Serialize};

use crate::spec::ExecSpec;

/// Longest payload either side accepts.
pub const MAX_PAYLOAD: usize = 4 * 1024 * 1024;
/// The size of the header before each payload.
pub const HEADER: usize = 5;

/// The type of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Kind {
    Request = 1,
    Reply = 2,
    /// Bytes for the program's stdin.
    Stdin = 10,
    /// The program's output; a terminal's output is all `Stdout`.
    Stdout = 11,
    Stderr = 12,
    /// The client will send no more stdin.
    StdinEof = 13,
    /// The last message of a stream, which reports the session's [`Exit`].
    Exit = 14,
}

impl Kind {
    #[must_use]
    pub fn from_byte(byte: u8) -> Option<Self> {
        Some(match byte {
            1 => Self::Request,
            2 => Self::Reply,
            10 => Self::Stdin,
            11 => Self::Stdout,
            12 => Self::Stderr,
            13 => Self::StdinEof,
            14 => Self::Exit,
            _ => return None,
        })
    }
}

/// Encodes the header of a message with `len` payload bytes.
#[must_use]
pub fn header(kind: Kind, len: usize) -> [u8; HEADER] {
    let len = u32::try_from(len).unwrap_or(u32::MAX).to_le_bytes();
    [kind as u8, len[0], len[1], len[2], len[3]]
}

/// Encodes a message with its header.
#[must_use]
pub fn message(kind: Kind, payload: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(HEADER + payload.len());
    out.extend_from_slice(&header(kind, payload.len()));
    out.extend_from_slice(payload);
    out
}

/// Parses a header into the message's kind and payload length.
pub fn parse_header(bytes: [u8; HEADER]) -> Result<(Kind, usize), String> {
    let kind = Kind::from_byte(bytes[0]).ok_or_else(|| format!("unknown message kind {}", bytes[0]))?;
    let len = u32::from_le_bytes([bytes[1], bytes[2], bytes[3], bytes[4]]) as usize;
    if len > MAX_PAYLOAD {
        return Err(format!("message of {len} bytes is longer than {MAX_PAYLOAD}"));
    }
    Ok((kind, len))
}

/// What a client may request.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "op", rename_all = "snake_case")]
pub enum Request {
    /// Runs the prepared program. The reply is sent once the exec has succeeded or failed.
    Start,
    /// Query the container's state.
    State,
    /// Wait until the container has exited.
    Wait,
    /// Turn this connection into the container's (or an exec session's) stream.
    Attach {
        exec: Option<String>,
        stdin: bool,
        stdout: bool,
        stderr: bool,
    },
    /// Runs an additional process in the container. If any stream is requested, the connection carries that process's
    /// streams after the reply.
    Exec {
        spec: Box<ExecSpec>,
        stdin: bool,
        stdout: bool,
        stderr: bool,
    },
    /// Query the state of a running or finished exec session.
    ExecState {
        id: String,
    },
    Resize {
        exec: Option<String>,
        rows: u16,
        columns: u16,
    },
    /// Send a signal to the process of the container or of an exec session.
    Signal {
        exec: Option<String>,
        signal: i32,
    },
    /// Start a new log file now (after the old one was moved).
    ReopenLog,
    /// End a container that was prepared but never started.
    Abandon,
}

/// The shim's reply to a request.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "is", rename_all = "snake_case")]
pub enum Reply {
    /// Reports that the container is set up. This is the first message on the connection that the shim was spawned
    /// with.
    Prepared {
        pid: i32,
        warnings: Vec<String>,
    },
    Started {
        pid: i32,
    },
    Done,
    State {
        pid: i32,
        running: bool,
        exit: Option<Exit>,
    },
    Exited {
        exit: Exit,
    },
    /// Set-up or exec failed; `code` is the exit code Docker reports for it
    /// (126, 127, or 128 for anything else).
    Failed {
        code: i32,
        message: String,
    },
}

/// How a process ended.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exit {
    /// The exit code from 0 to 255. A process killed by signal n has 128+n.
    pub code: i32,
    /// The signal that killed the process.
    #[serde(default)]
    pub signal: Option<i32>,
    #[serde(default)]
    pub oom_killed: bool,
    /// The exit time in nanoseconds since 1970.
    pub finished_at: i64,
    /// The error message, if the program never ran.
    #[serde(default)]
    pub error: Option<String>,
}

/// The file the exit is written to, in the state directory.
pub const STATUS_FILE: &str = "exit.json";
/// The file in which the shim stores [`Started`] once the container has started.
pub const STARTED_FILE: &str = "started.json";
pub const SPEC_FILE: &str = "spec.json";
pub const SOCKET_FILE: &str = "shim.sock";

/// Returns the name of the environment variable, such as `SECRET_0`, in which the shim receives one of the program's
/// secrets. The variable's value is the secret in the form `NAME=VALUE`. Secrets are numbered from 0.
#[must_use]
pub fn secret_variable(number: usize) -> String {
    format!("SECRET_{number}")
}

/// The record that a shim writes once its program runs.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Started {
    /// The PID of the container's first process, in the host's PID namespace.
    pub pid: i32,
    /// The process's start time (field 22 of `/proc/PID/stat`), which reveals a reused PID.
    pub pid_start: u64,
    pub shim_pid: i32,
    pub started_at: i64,
}
