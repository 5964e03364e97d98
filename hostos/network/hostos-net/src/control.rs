//! Implements `networkctl reload` and `reconfigure`, and the socket on which PID 1 receives these requests.
//!
//! A request is one line with the links to set up again. The reply is one line for each warning, and then `done`.

use std::ffi::OsString;
use std::io::{self, Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::process::ExitCode;
use std::time::Duration;

/// The path of the control socket. Only root may connect to it.
pub const CONTROL_SOCKET: &str = "/run/systemd/netif/control";

pub(crate) const DONE: &str = "done";

/// The timeout for a request and its reply.
pub(crate) const LIMIT: Duration = Duration::from_secs(60);

const USAGE: &str = "Usage: networkctl [list | status] [LINK...] | reload | reconfigure LINK...\n\n\
                     Shows the links, or applies the .network and .netdev files.";

/// Runs `networkctl`. The first argument is the program name.
pub fn networkctl(args: Vec<OsString>) -> ExitCode {
    let words: Vec<String> = args.iter().skip(1).map(|arg| arg.to_string_lossy().into_owned()).collect();
    match (words.first().map(String::as_str), words.len()) {
        (Some("reload"), 1) | (Some("reconfigure"), 2..) => {}
        (Some("-h" | "--help" | "help"), _) => {
            println!("{USAGE}");
            return ExitCode::SUCCESS;
        }
        _ => {
            eprintln!("{USAGE}");
            return ExitCode::from(2);
        }
    }
    match request(&words[1..].join(" ")) {
        Ok(reply) => {
            reply.lines().filter(|line| *line != DONE).for_each(|line| eprintln!("networkctl: {line}"));
            ExitCode::from(u8::from(reply.lines().last() != Some(DONE)))
        }
        Err(error) => {
            eprintln!("networkctl: {CONTROL_SOCKET}: {error}\nhint: run it as root");
            ExitCode::FAILURE
        }
    }
}

fn request(links: &str) -> io::Result<String> {
    let mut stream = UnixStream::connect(CONTROL_SOCKET)?;
    stream.set_read_timeout(Some(LIMIT))?;
    writeln!(stream, "{links}")?;
    let mut reply = String::new();
    stream.read_to_string(&mut reply)?;
    Ok(reply)
}
