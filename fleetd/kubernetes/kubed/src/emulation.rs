//! Reduces the CPU cost of Kubernetes' programs on an emulated CPU.
//!
//! Go's runtime polls every 20 µs while any goroutine runs, and each context switch empties the emulator's TLB. A
//! larger timer slack halves a node's context switches. On a real CPU, context switches are cheap, and the slack would
//! only add latency.

use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::time::Duration;

use anyhow::{Context as _, Result};

/// The timer slack on a machine with several CPUs. It equals one tick of Debian's kernel. It is shorter than the
/// single-CPU slack, because on several CPUs, Go's scheduler sleeps while it steals work from another thread, and the
/// slack prolongs each such sleep.
const SLACK_NANOSECONDS: u64 = 4_000_000;
/// The timer slack on a machine with one CPU. It is long enough to merge the wake-ups of the hundreds of tickers in an
/// idle control plane.
const SINGLE_CPU_SLACK_NANOSECONDS: u64 = 40_000_000;

/// The extra lines for a unit's `[Service]` section under emulation. They turn off Go's use of vector and AES
/// instructions, which take longer to emulate than plain code. They also lower the program's priority, because kv needs
/// a larger share of the CPU than on hardware.
pub(crate) const SERVICE: &str = "Environment=GODEBUG=cpu.all=off\nNice=10\n";

pub(crate) fn is_emulated() -> bool {
    static IS_EMULATED: std::sync::LazyLock<bool> = std::sync::LazyLock::new(|| {
        std::fs::read_to_string("/proc/cpuinfo").is_ok_and(|text| text.contains("QEMU TCG"))
    });
    *IS_EMULATED
}

/// Returns the pause between two polls on this machine. `usual` is the pause on real hardware.
pub(crate) fn pause(usual: Duration) -> Duration {
    if is_emulated() { usual * 2 } else { usual }
}

/// Returns the command prefix that runs a program with a larger timer slack. The prefix is empty unless the CPU is
/// emulated.
pub(crate) fn wrapper() -> Result<Vec<String>> {
    Ok(if is_emulated() {
        vec![crate::install::own_program()?, "with-timer-slack".into(), "--".into()]
    } else {
        Vec::new()
    })
}

/// Sets the timer slack and executes the program. Threads inherit the slack, so it must be set before the first thread
/// starts.
pub(crate) fn exec(program: &OsString, arguments: &[OsString]) -> Result<()> {
    let has_one_cpu = std::thread::available_parallelism().is_ok_and(|cpus| cpus.get() == 1);
    let slack = if has_one_cpu { SINGLE_CPU_SLACK_NANOSECONDS } else { SLACK_NANOSECONDS };
    nix::sys::prctl::set_timerslack(slack).context("could not set the timer slack")?;
    let error = std::process::Command::new(program).args(arguments).exec();
    Err(error).with_context(|| format!("could not run {}", program.display()))
}
