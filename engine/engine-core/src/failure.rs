//! Translates runtime errors into Docker's messages, because clients derive their exit codes from those messages.

use engine_types::Error;

/// The runtime's message for a relative working directory.
pub const RELATIVE_CWD: &str = "Cwd must be an absolute path";

/// Why a start failed, and the exit code that the container gets for it.
#[derive(Debug)]
pub struct StartError {
    pub error: Error,
    pub exit_code: i32,
}

impl StartError {
    /// Converts the shim's report of a failed start. Code 126 means that the program cannot be executed, and 127 that
    /// it was not found.
    pub fn of_shim(code: i32, message: String) -> StartError {
        // The shim's protocol has only an exit code and a text, whose wording is that of runc.
        let cwd = message.strip_prefix("chdir to cwd (\"");
        if let Some(path) =
            cwd.and_then(|rest| rest.strip_suffix("\") set in config.json failed: not a directory"))
        {
            return Error::internal(format!("Cannot mkdir: {path} is not a directory")).into();
        }
        if is_about_user(&message) {
            return Error::internal(message).into();
        }
        // Docker clients before version 27 exit with 126 only if the message contains "permission denied".
        let denied = if message.ends_with(": is a directory") { ": permission denied" } else { "" };
        let message = format!(
            "failed to create shim task: OCI runtime create failed: runc create failed: unable to start container process: {message}{denied}: unknown"
        );
        match code {
            126 | 127 => StartError { error: Error::bad(message), exit_code: code },
            _ => Error::internal(message).into(),
        }
    }
}

/// Derives the exit code of a failed setup from the error message, as Docker does. For example, a missing device gives
/// 127.
impl From<Error> for StartError {
    fn from(error: Error) -> StartError {
        let has = |text: &str| error.message.contains(text);
        let exit_code = match () {
            () if has("no such file or directory") => 127,
            () if has("permission denied") || has("is a directory") || has("not a directory") => 126,
            () => 128,
        };
        StartError { error, exit_code }
    }
}

/// Converts the shim's report of a failed exec session.
pub fn of_exec(message: String) -> Error {
    if is_about_user(&message) {
        return Error::bad(message);
    }
    let stage = if message == RELATIVE_CWD { "" } else { "unable to start container process: " };
    Error::bad(format!("OCI runtime exec failed: exec failed: {stage}{message}: unknown"))
}

/// Whether a message reports an invalid user. Docker reports those as errors of the engine, not of the runtime.
fn is_about_user(message: &str) -> bool {
    ["unable to find user", "unable to find group", "uids and gids must be"]
        .iter()
        .any(|m| message.starts_with(m))
}

/// Returns the error for `--gpus` and other device requests, since the engine has no device drivers.
pub fn no_device_driver(request: &serde_json::Value) -> Error {
    let words = |list: &serde_json::Value| -> String {
        let words = list.as_array().into_iter().flatten().filter_map(|w| w.as_str());
        format!("[{}]", words.collect::<Vec<_>>().join(" "))
    };
    let lists = request["Capabilities"].as_array().into_iter().flatten();
    let capabilities = lists.map(words).collect::<Vec<_>>().join(" ");
    let driver = request["Driver"].as_str().unwrap_or_default();
    Error::internal(format!("could not select device driver {driver:?} with capabilities: [{capabilities}]"))
}
