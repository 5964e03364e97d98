//! `hostos-guest-agent`: answers a hypervisor in the protocol of QEMU's guest agent.
//!
//! A request is a JSON object on a virtio port, `{"execute": NAME, "arguments": {…}}`, with or without a line end. The
//! response is one line with `return` or `error`. The port outlives its clients, so it may hold data from an earlier
//! client. A new client therefore first sends the byte 0xFF, which discards any partial request. It then skips
//! responses until `guest-sync` echoes the number that the client sent.
//!
//! The agent is a separate process that writes no file, because it has to answer while `/var` is frozen. It has no
//! commands that run programs, access files or change logins.

mod commands;
mod filesystems;
mod host;

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use serde_json::Value;

use self::commands::Agent;
use crate::report::{PORTS, find_port};

const PORT_NAME: &str = "org.qemu.guest_agent.0";
/// The byte that resynchronises the stream. It occurs in no JSON text.
const DELIMITER: u8 = 0xFF;
const MAX_REQUEST: usize = 256 << 10;
/// The pause between reads of the port, which return immediately while no client is connected.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The unit to start, if the hypervisor expects an agent.
pub(crate) fn unit() -> Option<&'static str> {
    port().is_some().then_some("qemu-guest-agent.service")
}

fn port() -> Option<PathBuf> {
    find_port(Path::new(PORTS), PORT_NAME)
}

/// Serves the hypervisor for as long as its port exists.
pub fn guest_agent(args: Vec<OsString>) -> ExitCode {
    if args.len() > 1 {
        eprintln!("Usage: hostos-guest-agent\nqemu-guest-agent.service runs it; it has no options");
        return ExitCode::from(2);
    }
    let Some(port) = port() else {
        eprintln!("nothing to do: this machine has no virtio port {PORT_NAME}");
        return ExitCode::SUCCESS;
    };
    let Err(error) = serve(&port);
    eprintln!("error: cannot use {}: {error}", port.display());
    ExitCode::FAILURE
}

fn serve(path: &Path) -> io::Result<std::convert::Infallible> {
    let mut port = File::options().read(true).write(true).open(path)?;
    let mut agent = Agent::default();
    let mut pending = Vec::new();
    let mut buffer = [0; 4096];
    loop {
        let length = port.read(&mut buffer)?;
        if length == 0 {
            pending.clear();
            std::thread::sleep(POLL_INTERVAL);
        }
        pending.extend_from_slice(&buffer[..length]);
        while let Some(request) = take_request(&mut pending) {
            port.write_all(&agent.respond(&request))?;
        }
    }
}

/// Removes the first complete request from `pending` and returns it. Input that is invalid or too long is returned as
/// `null`, which the agent answers with an error.
fn take_request(pending: &mut Vec<u8>) -> Option<Value> {
    if let Some(delimiter) = pending.iter().rposition(|byte| *byte == DELIMITER) {
        pending.drain(..=delimiter);
    }
    let mut values = serde_json::Deserializer::from_slice(pending).into_iter();
    let (request, length) = match values.next() {
        None => (None, pending.len()),
        Some(Ok(request)) => (Some(request), values.byte_offset()),
        Some(Err(error)) if error.is_eof() && pending.len() <= MAX_REQUEST => (None, 0),
        Some(Err(_)) => (Some(Value::Null), pending.len()),
    };
    pending.drain(..length);
    request
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn requests(input: &[u8], piece: usize) -> Vec<Value> {
        let mut pending = Vec::new();
        let mut found = Vec::new();
        for bytes in input.chunks(piece) {
            pending.extend_from_slice(bytes);
            found.extend(std::iter::from_fn(|| take_request(&mut pending)));
        }
        found
    }

    #[test]
    fn requests_are_found_however_they_are_split() {
        let input = b"{\"half\": \"of\xFF{\"a\": -12}{\"b\": \"}\"}\n";
        for piece in 1..=input.len() {
            assert_eq!(requests(input, piece), [json!({ "a": -12 }), json!({ "b": "}" })]);
        }
    }

    #[test]
    fn invalid_and_endless_input_is_dropped() {
        assert_eq!(requests(b"}}{}", 2), [Value::Null, json!({})]);
        let endless = format!("\"{}", "a".repeat(MAX_REQUEST));
        assert_eq!(requests(endless.as_bytes(), MAX_REQUEST), [Value::Null]);
    }
}
