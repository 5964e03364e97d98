//! The program `timedatectl`, for the machine's time and time zone.

use std::ffi::OsString;
use std::fs;
use std::process::ExitCode;

use clap::Parser;
use jiff::Timestamp;
use jiff::tz::TimeZone;

use crate::zone;

/// The file that the time client creates once it is synchronized with a server.
const SYNCHRONIZED: &str = "/run/systemd/timesync/synchronized";

const USAGE: &str = "timedatectl [OPTIONS] [status | show | set-timezone ZONE | list-timezones]";

/// Show the time, or set the time zone
#[derive(Debug, Parser)]
#[command(name = "timedatectl", override_usage = USAGE, args_override_self = true)]
struct Call {
    /// With `show`, print only these properties
    #[arg(short, long, value_name = "NAME", value_delimiter = ',')]
    property: Vec<String>,
    /// With `show`, print only the values
    #[arg(long)]
    value: bool,
    /// Ignored: there is no pager or prompt
    #[arg(long = "no-pager", alias = "no-ask-password")]
    _no_pager: bool,
    /// Ignored: `show` has no empty properties to include
    #[arg(short = 'a', long = "all")]
    _all: bool,
    #[arg(hide = true)]
    words: Vec<String>,
}

pub(crate) fn run(args: Vec<OsString>) -> ExitCode {
    let call = match Call::try_parse_from(args) {
        Ok(call) => call,
        Err(usage) => return crate::misused(&usage),
    };
    let words: Vec<&str> = call.words.iter().map(String::as_str).collect();
    let synchronized = if fs::metadata(SYNCHRONIZED).is_ok() { "yes" } else { "no" };
    match words.as_slice() {
        [] | ["status"] => {
            let now = Timestamp::now().as_second();
            let local = zone::of(None);
            let name = zone::local_name();
            let written = |format: &str, zone: &TimeZone| zone::strftime(format, now, zone);
            println!("               Local time: {}", written("%a %Y-%m-%d %H:%M:%S %Z", &local));
            println!("           Universal time: {}", written("%a %Y-%m-%d %H:%M:%S UTC", &TimeZone::UTC));
            println!("                 RTC time: {}", written("%a %Y-%m-%d %H:%M:%S", &TimeZone::UTC));
            println!("                Time zone: {name} ({})", written("%Z, %z", &local));
            println!("System clock synchronized: {synchronized}");
            println!("              NTP service: active");
            println!("          RTC in local TZ: no");
            ExitCode::SUCCESS
        }
        ["show"] => show(&call, synchronized),
        ["list-timezones"] => {
            zone::names().iter().for_each(|name| println!("{name}"));
            ExitCode::SUCCESS
        }
        ["set-timezone", name] => match zone::choose(name) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => {
                crate::failed("timedatectl", &format!("cannot set the time zone to `{name}`: {error}"))
            }
        },
        ["set-ntp", "true" | "yes" | "1" | "on"] => ExitCode::SUCCESS,
        [other, ..] => {
            let problem =
                format!("`{other}` is not here: the clock follows its time servers\nUsage: {USAGE}");
            crate::failed("timedatectl", &problem)
        }
    }
}

/// Prints properties for a command such as `show -p Timezone --value`.
fn show(call: &Call, synchronized: &str) -> ExitCode {
    let all = [
        ("Timezone", zone::local_name()),
        ("LocalRTC", "no".to_owned()),
        ("CanNTP", "yes".to_owned()),
        ("NTP", "yes".to_owned()),
        ("NTPSynchronized", synchronized.to_owned()),
    ];
    for (name, value) in
        all.iter().filter(|(name, _)| call.property.is_empty() || call.property.iter().any(|it| it == name))
    {
        if call.value { println!("{value}") } else { println!("{name}={value}") }
    }
    ExitCode::SUCCESS
}
