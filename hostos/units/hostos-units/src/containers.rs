//! Finds the containers to signal at shutdown. Containers outlive the engine and belong to no unit.

use std::fs;

/// Returns the init processes of other PID namespaces, but only those that have a handler for SIGTERM. The kernel drops
/// the signal for an init process without a handler, so waiting for such a process is useless.
pub(crate) fn that_can_stop() -> Vec<i32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.filter(|pid| {
        let status = fs::read_to_string(format!("/proc/{pid}/status"));
        status.is_ok_and(|status| is_first(&status) && handles(&status, libc::SIGTERM))
    })
    .collect()
}

/// Returns whether `status` describes PID 1 of another PID namespace.
fn is_first(status: &str) -> bool {
    let ids = status.lines().find_map(|line| line.strip_prefix("NSpid:"));
    ids.is_some_and(|ids| ids.split_ascii_whitespace().skip(1).last() == Some("1"))
}

fn handles(status: &str, signal: i32) -> bool {
    let caught = status.lines().find_map(|line| line.strip_prefix("SigCgt:"));
    let caught = caught.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0);
    caught & (1 << (signal - 1)) != 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_is_known_by_its_first_process() {
        let status = |ids: &str, caught: &str| format!("Name:\tx\nNSpid:\t{ids}\nSigCgt:\t{caught}\n");
        assert!(is_first(&status("812\t1", "0")) && is_first(&status("812\t40\t1", "0")));
        assert!(!is_first(&status("1", "0")) && !is_first(&status("812\t7", "0")) && !is_first("Name:\tx\n"));
        assert!(handles(&status("812\t1", "0000000000004000"), libc::SIGTERM));
        assert!(!handles(&status("812\t1", "0000000000000002"), libc::SIGTERM));
    }
}
