//! The reserved word `time`, and its `TIMEFORMAT`.

use std::time::{Duration, Instant};

use nix::sys::resource::UsageWho;
use shell_core::text::show;

use crate::sys::{fd, time};

pub(super) struct Stopwatch {
    started: Instant,
    user: Duration,
    system: Duration,
}

impl Stopwatch {
    pub(super) fn start() -> Self {
        let [own, children] = [UsageWho::RUSAGE_SELF, UsageWho::RUSAGE_CHILDREN].map(time::cpu);
        Self { started: Instant::now(), user: own[0] + children[0], system: own[1] + children[1] }
    }

    pub(super) fn report(&self, format: Option<&[u8]>, is_posix: bool) {
        let format = match format {
            _ if is_posix => "real %2R\nuser %2U\nsys %2S".into(),
            None => "\nreal\t%3lR\nuser\t%3lU\nsys\t%3lS".into(),
            Some([]) => return,
            Some(format) => show(format),
        };
        let now = Self::start();
        let times = [
            now.started - self.started,
            now.user.saturating_sub(self.user),
            now.system.saturating_sub(self.system),
        ];
        fd::report(
            fill(&format, times).unwrap_or_else(|| "TIMEFORMAT: invalid format character".to_owned()) + "\n",
        );
    }
}

fn fill(format: &str, [real, user, system]: [Duration; 3]) -> Option<String> {
    let mut out = String::new();
    let mut characters = format.chars().peekable();
    while let Some(character) = characters.next() {
        if character != '%' {
            out.push(character);
            continue;
        }
        let digits = characters
            .next_if(char::is_ascii_digit)
            .and_then(|digit| digit.to_digit(10))
            .map_or(3, |it| it.min(3));
        let style = if characters.next_if_eq(&'l').is_some() { minutes_and_seconds } else { seconds };
        out += &match characters.next() {
            Some('R') => style(real, digits),
            Some('U') => style(user, digits),
            Some('S') => style(system, digits),
            Some('P') => format!("{:.2}", (user + system).div_duration_f64(real) * 100.0),
            Some('%') | None => "%".to_owned(),
            Some(_) => return None,
        };
    }
    Some(out)
}

fn seconds(time: Duration, digits: u32) -> String {
    let fraction = format!(".{:03}", time.subsec_millis());
    format!("{}{}", time.as_secs(), fraction[..=digits as usize].trim_end_matches('.'))
}

pub(crate) fn minutes_and_seconds(time: Duration, digits: u32) -> String {
    let minutes = time.as_secs() / 60;
    format!("{minutes}m{}s", seconds(time - Duration::from_secs(minutes * 60), digits))
}
