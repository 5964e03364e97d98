//! Starts a new driver process and sends it a single JSON-RPC 2.0 request. Each message is one line.

use std::time::{Duration, Instant};

use machine_cloud::Call;
use machine_core::driver::DriverError;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::lookup::Program;
use crate::process::Process;

const METHOD_NOT_FOUND: i64 = -32601;

/// A response, or a notification.
#[derive(Deserialize)]
struct Message {
    jsonrpc: String,
    id: Option<u64>,
    method: Option<String>,
    #[serde(default)]
    params: Value,
    #[serde(default)]
    result: Value,
    error: Option<ErrorObject>,
}

#[derive(Deserialize)]
struct ErrorObject {
    code: i64,
    message: String,
    #[serde(default)]
    data: Value,
}

pub(super) fn request<T: DeserializeOwned>(
    program: Program,
    call: &Call<'_>,
    method: &str,
    params: &Value,
    limit: Duration,
) -> Result<T, DriverError> {
    let request = json!({ "jsonrpc": "2.0", "id": 1, "method": method, "params": params });
    let mut process = Process::start(program, &[], format!("{request}\n"))?;
    let start = Instant::now();
    loop {
        let line = process.read_line(call.cancel, method, start, limit)?;
        match serde_json::from_str(&line).ok().filter(|message: &Message| message.jsonrpc == "2.0") {
            Some(Message { method: Some(notification), params, .. }) => {
                if notification == "log" {
                    call.step(params["message"].as_str().unwrap_or_default());
                }
            }
            Some(Message { error: Some(error), .. }) => return Err(driver_error(program, method, &error)),
            Some(Message { id: Some(1), result, .. }) => {
                process.wait_for_exit();
                let invalid =
                    |error| process.error(&format!("returned an invalid result of {method}: {error}"));
                return serde_json::from_value(result).map_err(invalid);
            }
            _ => {
                let error = process
                    .error(&format!("answered {method} with `{line:.80}`, which is not a JSON-RPC response"));
                return Err(error.hint("a driver must print everything else to stderr"));
            }
        }
    }
}

fn driver_error(program: Program, method: &str, error: &ErrorObject) -> DriverError {
    if error.code == METHOD_NOT_FOUND {
        return DriverError::unsupported(program.name, &format!("method `{method}`"));
    }
    DriverError::failed(format!("{}: {method}: {}", program.name, error.message))
        .hint(error.data["hint"].as_str().unwrap_or_default())
}
