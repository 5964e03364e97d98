//! `shutdown`: runs `systemctl poweroff`, `reboot` or `halt`, either immediately or from a transient timer.

use std::ffi::OsString;
use std::process::{Command, ExitCode, Stdio};

use clap::Parser;
use jiff::ZonedDateTime;

/// The name of the timer and service of a scheduled shutdown.
const UNIT: &str = "scheduled-shutdown";

/// Power off or restart the machine
#[derive(Debug, Parser)]
#[command(name = "shutdown", disable_help_flag = true)]
struct Call {
    /// Power off, which is the default
    #[arg(short = 'P', long, visible_short_alias = 'h')]
    poweroff: bool,
    /// Restart
    #[arg(short, long, conflicts_with_all = ["poweroff", "halt"])]
    reboot: bool,
    /// Stop without powering off
    #[arg(short = 'H', long)]
    halt: bool,
    /// Cancel a shutdown that is scheduled
    #[arg(short)]
    cancel: bool,
    /// Ignored: no message is ever written to terminals
    #[arg(long)]
    no_wall: bool,
    /// Print help
    #[arg(long, action = clap::ArgAction::Help)]
    help: Option<bool>,
    /// When to shut down: now, +MINUTES or HH:MM
    #[arg(default_value = "+1")]
    time: String,
    /// Reason to record in the journal
    message: Vec<String>,
}

pub(crate) fn run(args: Vec<OsString>) -> ExitCode {
    let call = match Call::try_parse_from(args) {
        Ok(call) => call,
        Err(usage) => return crate::misused(&usage),
    };
    let now = ZonedDateTime::now();
    let Some(delay) = delay(&call.time, &now).or(call.cancel.then_some(0)) else {
        return crate::failed(
            "shutdown",
            &format!("`{}` is not a valid time; use now, +MINUTES or HH:MM", call.time),
        );
    };
    let timer = format!("{UNIT}.timer");
    let action = if call.reboot {
        "reboot"
    } else if call.halt {
        "halt"
    } else {
        "poweroff"
    };
    let is_scheduled = execute(&["systemctl", "is-active", "--quiet", &timer]);
    let mut is_done = !is_scheduled || execute(&["systemctl", "stop", &timer]);
    if is_done && !call.cancel {
        let note = format!("{action} requested for {}. {}", call.time, call.message.join(" "));
        execute(&["logger", "-t", "shutdown", "--", note.trim_end()]);
        let on_active = format!("--on-active={delay}");
        let accuracy = "--timer-property=AccuracySec=1";
        is_done = match delay {
            0 => execute(&["systemctl", action]),
            _ => execute(&["systemd-run", "-qG", "-u", UNIT, &on_active, accuracy, "systemctl", action]),
        };
        if is_done && delay > 0 {
            let due = now.saturating_add(std::time::Duration::from_secs(delay));
            eprintln!("Scheduled {action} for {}, use 'shutdown -c' to cancel.", due.strftime("%a %F %T %Z"));
        }
    }
    ExitCode::from(u8::from(!is_done))
}

fn execute(words: &[&str]) -> bool {
    let status = Command::new(words[0]).args(&words[1..]).stdin(Stdio::null()).status();
    status
        .inspect_err(|error| eprintln!("shutdown: {}: {error}", words[0]))
        .is_ok_and(|status| status.success())
}

/// Returns the seconds until `time`, which is `now`, `HH:MM` or a number of minutes. Returns `None` if `time` is
/// invalid.
fn delay(time: &str, now: &ZonedDateTime) -> Option<u64> {
    let Some((hour, minute)) = time.split_once(':') else {
        return if time == "now" {
            Some(0)
        } else {
            time.parse::<u32>().ok().map(|minutes| u64::from(minutes) * 60)
        };
    };
    let today = now
        .with()
        .time(jiff::civil::Time::new(hour.parse().ok()?, minute.parse().ok()?, 0, 0).ok()?)
        .build()
        .ok()?;
    let due = if today > *now { today } else { today.tomorrow().ok()? };
    Some(now.duration_until(&due).as_secs_f64().ceil() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_of_day_that_has_passed_means_tomorrow() {
        let now = jiff::civil::date(2026, 1, 1)
            .at(12, 0, 0, 0)
            .to_zoned_datetime(jiff::tz::TimeZone::UTC)
            .expect("a time");
        let delays =
            ["now", "+0", "+5", "12:30", "11:00", "25:00", "soon", "-1"].map(|time| delay(time, &now));
        assert_eq!(delays, [Some(0), Some(0), Some(300), Some(1800), Some(23 * 3600), None, None, None]);
    }
}
