//! Gives Kubernetes' programs coarse timers on an emulated CPU.
//!
//! Go's runtime polls every 20 µs while any goroutine runs, and each context switch empties the emulator's TLB. Timer slack
//! halves the switches of a node. On a real CPU they are cheap, and the slack would only add latency.

use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;

use anyhow::{Context as _, Result};

/// One tick of Debian's kernel.
const SLACK_NANOSECONDS: u64 = 4_000_000;

/// The words that go before a program's command on this machine.
pub(crate) fn wrapper() -> Result<Vec<String>> {
    static IS_EMULATED: std::sync::LazyLock<bool> = std::sync::LazyLock::new(|| {
        std::fs::read_to_string("/proc/cpuinfo").is_ok_and(|text| text.contains("QEMU TCG"))
    });
    Ok(if *IS_EMULATED {
        vec![crate::install::own_program()?, "with-timer-slack".into(), "--".into()]
    } else {
        Vec::new()
    })
}

/// Becomes the program. Threads inherit the slack, so it must be set before the first of them starts.
pub(crate) fn exec(program: &OsString, arguments: &[OsString]) -> Result<()> {
    nix::sys::prctl::set_timerslack(SLACK_NANOSECONDS).context("could not set the timer slack")?;
    let error = std::process::Command::new(program).args(arguments).exec();
    Err(error).with_context(|| format!("could not run {}", program.display()))
}
