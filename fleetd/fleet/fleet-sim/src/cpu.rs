//! What a step costs in CPU time: steadier than the clock while others use the same processors.

/// Ticks in a second, as Linux counts them for programs.
const TICKS: f64 = 100.0;

/// CPU time that processes have used so far, in seconds; those that are gone count nothing.
pub(crate) fn used_by(processes: &[u32]) -> f64 {
    processes.iter().filter_map(|id| ticks(*id)).sum::<u64>() as f64 / TICKS
}

fn ticks(process: u32) -> Option<u64> {
    let stat = std::fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
    // After the name, which may hold anything: the state is the first, time in programs and in the kernel are the
    // twelfth and the thirteenth.
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    Some(fields.get(11)?.parse::<u64>().ok()? + fields.get(12)?.parse::<u64>().ok()?)
}
