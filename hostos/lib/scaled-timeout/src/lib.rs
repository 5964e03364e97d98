//! Lets the user's `--timeout` lengthen the fixed timeouts inside a command or a boot.
//!
//! The fixed timeouts suit a computer that is fast enough for [`DEFAULT`]. If a user allows five times as much, each
//! request and each step gets five times as long. The timeouts keep their proportions: a request to a dead member still
//! times out long before the enclosing step does, so the step can try the next member.
//!
//! The setting is global to the process, like its log level. rmachine takes it from the command line, and passes it to
//! the boot of a local machine. A cluster's daemons never set it, because their timeouts decide when a machine counts
//! as lost.

use std::sync::OnceLock;
use std::time::Duration;

/// The default of `--timeout`.
pub const DEFAULT: Duration = Duration::from_secs(120);

/// The name of the entry in QEMU's fw_cfg that holds the [`raised`] timeout, in seconds.
pub const FW_CFG: &str = "opt/org.rmachine/timeout";

/// The upper bound of the timeout, which keeps deadlines from overflowing.
const LONGEST: Duration = Duration::from_secs(30 * 24 * 3600);

static TIMEOUT: OnceLock<Duration> = OnceLock::new();

/// Sets the user's timeout. Only the first call counts.
pub fn set(timeout: Duration) {
    TIMEOUT.get_or_init(|| timeout.min(LONGEST));
}

/// Adopts the timeout of the command that started this machine, if the user raised that timeout.
pub fn set_from_firmware() {
    let text = std::fs::read_to_string(format!("/sys/firmware/qemu_fw_cfg/by_name/{FW_CFG}/raw"));
    if let Ok(seconds) = text.unwrap_or_default().parse() {
        set(Duration::from_secs(seconds));
    }
}

/// The user's timeout, if it is above the default.
#[must_use]
pub fn raised() -> Option<Duration> {
    TIMEOUT.get().copied().filter(|timeout| *timeout > DEFAULT)
}

/// Scales a fixed timeout in proportion to the user's timeout. The result is never less than `usual`, and scaling never
/// raises it above the user's timeout.
#[must_use]
pub fn scaled(usual: Duration) -> Duration {
    raised().map_or(usual, |timeout| scale(usual, timeout))
}

fn scale(usual: Duration, timeout: Duration) -> Duration {
    let share = usual.min(DEFAULT).as_millis() * timeout.as_millis() / DEFAULT.as_millis();
    usual.max(Duration::from_millis(share as u64))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_grow_in_proportion_up_to_the_users_and_never_shrink() {
        let with = |timeout| {
            [4, 120, 180, 1800]
                .map(|usual| scale(Duration::from_secs(usual), Duration::from_secs(timeout)).as_secs())
        };
        assert_eq!(with(900), [30, 900, 900, 1800]);
        assert_eq!(with(120), [4, 120, 180, 1800]);
        assert_eq!(with(1), [4, 120, 180, 1800]);
    }

    #[test]
    fn an_endless_timeout_still_gives_a_deadline() {
        assert_eq!(scaled(DEFAULT), DEFAULT);
        set(Duration::MAX);
        assert_eq!(scaled(DEFAULT), LONGEST);
    }
}
