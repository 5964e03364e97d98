//! Measures the time from the start of a machine's kernel until every API responds, and compares it with the time that
//! the kernel needs to reach PID 1.
//!
//! The machine counts time by the instructions it executes (`-icount`), so that a busy host changes nothing. The
//! machine also never sleeps (`idle=poll`). A sleeping machine's clock leaps to its next timer, and the host would
//! determine how often that happens while the machine waits for its disk. The figures of several runs on a busy host
//! differ by less than 1%.
//!
//! Under emulation, code that runs for the first time costs far more than loops do. So before it serves, a daemon does
//! only what serving needs: it compiles no expression for a log filter, sets up no flags when there are none, and does
//! not sync what can be created again. To see where a start spends its time, boot with `--qemu-cmdline
//! "trace_event=raw_syscalls:sys_enter,raw_syscalls:sys_exit trace_buf_size=40M"` and read tracefs. Turn `tracing_on`
//! off first, or the read never ends.

use anyhow::{Result, bail};

use super::guest::Guest;

/// The maximum ratio of the time until ready to the time until PID 1 starts.
const LIMIT: f64 = 2.0;

/// A wrapper that makes QEMU count time in instructions, which requires a single thread.
const QEMU: &str = "#!/bin/sh
for word; do
  shift
  case $word in tcg,thread=multi) word=tcg,thread=single ;; esac
  set -- \"$@\" \"$word\"
done
exec qemu-system-x86_64 -icount shift=0,sleep=off \"$@\"
";

/// Boots one machine with all daemons, and prints the time of each stage.
pub(super) fn run(json: bool) -> Result<()> {
    let qemu = Guest::script("qemu-icount", QEMU)?;
    let flags =
        ["--qemu-program", &qemu.to_string_lossy(), "--qemu-cmdline", "idle=poll", "--timeout", "600"];
    let guest = Guest::create("boot", &["kv.service", "fleet.service"], &flags)?;
    let (stages, ready) = guest.stages()?;
    let init = stages.first().map_or(ready, |(_, at)| *at);
    let ratio = ready.as_secs_f64() / init.as_secs_f64();
    if json {
        let figures = serde_json::json!({
            "init_s": init.as_secs_f64(), "ready_s": ready.as_secs_f64(), "ready_per_init": ratio,
        });
        println!("{figures}");
    } else {
        for (stage, at) in &stages {
            println!("{:<12}{:>8.3} s", format!("{stage:?}").to_lowercase(), at.as_secs_f64());
        }
        println!("{:<12}{:>8.3} s, {ratio:.2} times init (limit {LIMIT:.1})", "ready", ready.as_secs_f64());
    }
    if ratio > LIMIT {
        bail!("the machine is ready at {ratio:.2} times the moment of PID 1, the limit is {LIMIT:.1}");
    }
    Ok(())
}
