//! The machine's side of the old scp protocol. Clients before OpenSSH 9.0 use it, as do later clients with `-O`. They
//! run `scp -t` here to upload files and `scp -f` to download them.
//!
//! Each record is answered by one byte: 0 for success, 1 for an error or 2 for a fatal error. A line of text follows an
//! error. `C0644 5 name` is a file of 5 bytes, `D0755 0 name` begins a directory, `E` ends it, and `T1700000000 0
//! 1700000000 0` has the times of the next entry.

mod sink;
mod source;

use std::ffi::OsString;
use std::io::{self, BufRead, Read, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;

/// Receive files from an scp client, or send files to it
#[derive(Debug, Parser)]
#[command(name = "scp", disable_version_flag = true)]
struct Options {
    /// Receive files from the client
    #[arg(short = 't', conflicts_with = "from")]
    to: bool,
    /// Send files to the client
    #[arg(short = 'f', required_unless_present = "to")]
    from: bool,
    /// Copy directories recursively
    #[arg(short = 'r')]
    recursive: bool,
    /// Keep times and modes
    #[arg(short = 'p')]
    preserve: bool,
    /// The target must be a directory
    #[arg(short = 'd')]
    directory: bool,
    /// Accepted for compatibility
    #[arg(short = 'v', action = clap::ArgAction::Count)]
    _verbose: u8,
    /// Accepted for compatibility
    #[arg(short = 'q')]
    _quiet: bool,
    /// Destination of received files, or the files to send
    #[arg(required = true, value_name = "PATH")]
    paths: Vec<PathBuf>,
}

/// Serves the client on stdin and stdout.
pub fn run(args: Vec<OsString>) -> ExitCode {
    let options = match Options::try_parse_from(args) {
        Ok(options) => options,
        Err(usage) => {
            let _ = usage.print();
            if usage.use_stderr() {
                eprintln!("hint: this machine has the server's side only: run scp on the other computer");
            }
            return ExitCode::from(if usage.use_stderr() { 2 } else { 0 });
        }
    };
    let mut peer = Peer { input: io::stdin().lock(), output: io::stdout().lock(), errors: 0 };
    let done = if options.from {
        source::send(&mut peer, &options.paths, options.recursive, options.preserve)
    } else {
        sink::take(&mut peer, &options)
    };
    match done {
        Ok(()) if peer.errors == 0 => ExitCode::SUCCESS,
        _ => ExitCode::FAILURE,
    }
}

/// The connection to the client, with a count of the errors that either side has reported.
struct Peer<R, W> {
    input: R,
    output: W,
    errors: usize,
}

impl<R: BufRead, W: Write> Peer<R, W> {
    fn send(&mut self, record: &[u8]) -> io::Result<()> {
        self.output.write_all(record)?;
        self.output.flush()
    }

    fn accept(&mut self) -> io::Result<()> {
        self.send(&[0])
    }

    /// Reports an error; the client goes on with the next file.
    fn complain(&mut self, what: &str, why: &dyn std::fmt::Display) -> io::Result<()> {
        self.errors += 1;
        let line = format!("\u{1}scp: {what}: {why}\n");
        self.send(line.as_bytes())
    }

    /// Whether the client has accepted the last record.
    fn accepted(&mut self) -> io::Result<bool> {
        let mut answer = [0];
        self.input.read_exact(&mut answer)?;
        match answer[0] {
            0 => Ok(true),
            code => {
                self.errors += 1;
                // Discard the error message, because the client has already printed it.
                self.line()?;
                if code == 1 { Ok(false) } else { Err(io::Error::other("the client has given up")) }
            }
        }
    }

    /// Reads a line, and returns it without the newline.
    fn line(&mut self) -> io::Result<Vec<u8>> {
        let mut line = Vec::new();
        self.input.by_ref().take(64 * 1024).read_until(b'\n', &mut line)?;
        match line.pop() {
            Some(b'\n') => Ok(line),
            _ => Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }
}
