//! Corrects the clock of a new machine that runs our image.
//!
//! Without a time server, a dead battery leaves the clock behind, and the machine rejects every new certificate. A
//! computer that ran Windows keeps local time, which may be ahead, and then issues certificates that others reject.

use std::time::UNIX_EPOCH;

use machine_core::driver::{DriverError, Event, Session};

use crate::Shell;

/// The tolerated offset in seconds: half of what `status` allows between two machines.
const TOLERANCE: i64 = 60;
/// The seconds by which a clock may be behind and safely accept a new certificate, which is backdated by an hour.
const CERTIFICATE_TOLERANCE: i64 = 1800;
/// The file that exists once the host has followed a time server.
const SYNCHRONIZED: &str = "/run/systemd/timesync/synchronized";

/// Sets the host's system and hardware clocks to this workstation's time, if they differ from it.
pub(crate) fn correct(shell: &Shell, session: &Session<'_>) -> Result<(), DriverError> {
    let warn = |text| session.observer.notice(Event::Warning(text));
    let sent = now();
    let output = shell.run("date +%s")?;
    let Some(shown) = output.lines().last().and_then(|line| line.trim().parse().ok()) else {
        warn(format!("its clock was not checked, because `date +%s` printed {output:?}"));
        return Ok(());
    };
    let Some(offset) = excess_offset(shown, sent, now()) else { return Ok(()) };
    let direction = if offset > 0 { "ahead of" } else { "behind" };
    let difference = format!("{} min {direction} this workstation's", (offset.abs() + 30) / 60);
    if !should_set(offset, shell.succeeds(&format!("test -e {SYNCHRONIZED}"))?) {
        warn(format!("its clock follows a time server, and is {difference}; check this workstation's clock"));
        return Ok(());
    }
    shell.root(&format!("date -s @{}", now()))?;
    warn(format!("its clock was {difference}, and is corrected"));
    if let Err(error) = shell.root("hostos save-clock") {
        tracing::debug!(?error, "hardware clock not written");
        let remedy = "give it a time server, or set the clock in its firmware to UTC";
        warn(format!("its hardware clock could not be set; {remedy}"));
    }
    Ok(())
}

fn now() -> i64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_secs().cast_signed()
}

/// Returns the seconds by which a clock is certainly ahead, if that is beyond the tolerance in either direction. The
/// clock had the value `shown` at some moment between `sent` and `received`.
fn excess_offset(shown: i64, sent: i64, received: i64) -> Option<i64> {
    let offset = shown.saturating_sub(shown.min(received).max(sent));
    (offset.abs() > TOLERANCE).then_some(offset)
}

/// A time server is more likely right than the workstation, so it is overruled only if the machine would otherwise
/// reject its own certificates.
fn should_set(offset: i64, is_synchronized: bool) -> bool {
    !is_synchronized || offset < -CERTIFICATE_TOLERANCE
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_is_wrong_in_either_direction_but_not_by_the_round_trip() {
        for (shown, expected) in [(10_200, None), (10_360, None), (17_500, Some(7200)), (2800, Some(-7200))] {
            assert_eq!(excess_offset(shown, 10_000, 10_300), expected, "{shown}");
        }
    }

    #[test]
    fn a_time_server_is_overruled_only_for_the_certificates() {
        assert!(should_set(7200, false) && should_set(-90, false) && should_set(-7200, true));
        assert!(!should_set(7200, true) && !should_set(-90, true));
    }
}
