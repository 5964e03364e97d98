//! Corrects how uutils' `kill` and `timeout` treat signals.

use std::ffi::OsString;
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, killpg};
use uucore::signals::signal_by_name_or_value;

const TIMED_OUT: i32 = 124;

/// Runs `kill`. A signal argument such as `-hup` is first converted to upper case, because uutils would read the
/// lower-case form as a group of options.
pub(crate) fn kill(args: std::vec::IntoIter<OsString>) -> i32 {
    let mut args: Vec<OsString> = args.collect();
    if let Some(first) = args.get_mut(1) {
        let upper = first.to_string_lossy().to_ascii_uppercase();
        if upper.strip_prefix('-').and_then(signal_by_name_or_value).is_some() {
            *first = upper.into();
        }
    }
    uu_kill::uumain(args.into_iter())
}

/// Runs `timeout`, and corrects its handling of `-s KILL`. On its own, uutils leaves the command's children running and
/// returns the same exit code as for any other signal.
pub(crate) fn timeout(args: std::vec::IntoIter<OsString>) -> i32 {
    let matches = uu_timeout::uu_app().try_get_matches_from(args.clone());
    let started = Instant::now();
    let code = uu_timeout::uumain(args);
    let Ok(matches) = matches else { return code };
    let has_killed = kills_after(&matches).is_some_and(|limit| started.elapsed() >= limit);
    if !has_killed || ![TIMED_OUT, libc::SIGKILL, 128 + libc::SIGKILL].contains(&code) {
        return code;
    }
    if !matches.get_flag(uu_timeout::options::FOREGROUND) {
        // As in GNU timeout, the signal kills this process too. The call fails only if this process is not a group
        // leader.
        let _ = killpg(nix::unistd::getpid(), Signal::SIGKILL);
    }
    128 + libc::SIGKILL
}

/// Returns the time limit if there is one and the signal to send is KILL.
fn kills_after(matches: &clap::ArgMatches) -> Option<Duration> {
    let signal = signal_by_name_or_value(matches.get_one::<String>(uu_timeout::options::SIGNAL)?)?;
    let limit = matches.get_one::<String>(uu_timeout::options::DURATION)?;
    let limit = uucore::parser::parse_time::from_str(limit, true).ok()?;
    (signal == Signal::SIGKILL as usize && !limit.is_zero()).then_some(limit)
}
