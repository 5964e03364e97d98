//! Measures CPU time, which is steadier than wall time on a shared host.

/// The number of clock ticks per second. `/proc/PID/stat` reports CPU time in these ticks.
const TICKS: f64 = 100.0;

/// Returns the CPU seconds that these processes have used. Exited processes count as zero.
pub(crate) fn used_by(processes: &[u32]) -> f64 {
    processes.iter().filter_map(|id| ticks(*id)).sum::<u64>() as f64 / TICKS
}

fn ticks(process: u32) -> Option<u64> {
    let stat = std::fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
    // Skip the process name, which may contain any character. Of the remaining fields, the first is the state, the
    // twelfth is the user time and the thirteenth is the system time.
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    Some(fields.get(11)?.parse::<u64>().ok()? + fields.get(12)?.parse::<u64>().ok()?)
}
