//! `who`. The machine has no utmp, so logins are found among the processes. To count as a login, a session must have
//! one of the host's terminals. In addition, either that terminal must be a pseudo-terminal, or the session's leader
//! must be a login shell.

use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::process::ExitCode;

use clap::Parser;

use super::ps::{terminal, ticks_a_second};
use super::table::{self, Process};
use crate::accounts::PASSWD;

const TIME: &str = "%Y-%m-%d %H:%M";

/// Show who is logged in
#[derive(Debug, Parser)]
#[command(name = "who")]
struct Call {
    /// Print the time of the last boot instead
    #[arg(short, long)]
    boot: bool,
    /// Print headings
    #[arg(short = 'H', long)]
    heading: bool,
    /// Show only the login on this terminal
    #[arg(short)]
    mine: bool,
    /// Print only the user names and the number of users
    #[arg(short = 'q', long)]
    count: bool,
    /// `am i` is the same as -m
    #[arg(num_args = 2)]
    words: Vec<String>,
}

pub(crate) fn run(args: Vec<OsString>) -> ExitCode {
    crate::with_options(args, |call: Call| {
        if call.boot {
            println!("         system boot  {}", table::local_time(table::boot_time(), TIME));
            return Ok(0);
        }
        let mut logins: Vec<_> = table::all().into_iter().filter(is_login).collect();
        if call.mine || !call.words.is_empty() {
            let own = fs::metadata("/proc/self/fd/0").map_or(0, |input| input.rdev());
            logins.retain(|login| u64::from(login.terminal) == own);
        }
        let names: Vec<_> = logins.iter().map(|login| table::name_of(PASSWD, login.uid)).collect();
        if call.count {
            println!("{}\n# users={}", names.join(" "), names.len());
            return Ok(0);
        }
        if call.heading {
            println!("NAME     LINE         TIME             COMMENT");
        }
        for (name, login) in names.iter().zip(&logins) {
            let since = table::local_time(table::boot_time() + login.started / ticks_a_second(), TIME);
            println!("{name:8} {:12} {since}{}", terminal(login.terminal), origin(login).unwrap_or_default());
        }
        Ok(0)
    })
}

/// Returns whether a process counts as a login. It must lead a session with a terminal. It must also be a login shell,
/// or have a pseudo-terminal, as under `ssh -t`. Processes in containers do not count. They are recognized by having a
/// second PID, in their own namespace.
fn is_login(process: &Process) -> bool {
    if process.terminal == 0 || process.pid != process.session {
        return false;
    }
    let status = fs::read_to_string(format!("/proc/{}/status", process.pid)).unwrap_or_default();
    let is_contained = status.lines().any(|line| line.starts_with("NSpid:") && line.split('\t').count() > 2);
    !is_contained && (process.command().starts_with('-') || terminal(process.terminal).starts_with("pts/"))
}

/// Returns the remote address of a login. Only root can read the address for other users.
fn origin(login: &Process) -> Option<String> {
    let variables = fs::read_to_string(format!("/proc/{}/environ", login.pid)).ok()?;
    let client = variables.split('\0').find_map(|variable| variable.strip_prefix("SSH_CLIENT="))?;
    Some(format!(" ({})", client.split(' ').next()?))
}
