//! Measures the memory of an engine's own processes.
//!
//! A process is counted if it is in the daemon's mount namespace. This includes the daemon's helpers and the shims, but
//! excludes containers, which have their own namespaces. Shared pages are counted proportionally (PSS), so that the sum
//! is accurate.

use std::fs;

use anyhow::{Context as _, Result};

use crate::engine::Engine;

/// Returns the memory of all of the engine's processes, in MiB.
pub(crate) fn of(engine: &Engine) -> Result<f64> {
    let kibibytes: u64 = processes(engine)?.into_iter().filter_map(pss).sum();
    Ok(kibibytes as f64 / 1024.0)
}

/// Returns the PIDs of the running daemon and its helpers.
pub(crate) fn processes(engine: &Engine) -> Result<Vec<u32>> {
    let own = mount_namespace(engine.pid()).context("the engine has no namespace")?;
    let entries = fs::read_dir("/proc")?.flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    Ok(pids.filter(|pid| mount_namespace(*pid).as_ref() == Some(&own)).collect())
}

fn mount_namespace(pid: u32) -> Option<std::path::PathBuf> {
    fs::read_link(format!("/proc/{pid}/ns/mnt")).ok()
}

/// Reads a process's PSS. Returns `None` if the process has exited or has released its memory.
fn pss(pid: u32) -> Option<u64> {
    parse(&fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).ok()?)
}

fn parse(rollup: &str) -> Option<u64> {
    let line = rollup.lines().find_map(|line| line.strip_prefix("Pss:"))?;
    line.trim().strip_suffix("kB")?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sum_of_shares_is_found() {
        let rollup = "00400000-7ffc [rollup]\nRss:     900 kB\nPss:     123 kB\nPss_Dirty:  7 kB\n";
        assert_eq!(parse(rollup), Some(123));
        assert_eq!(parse("Rss: 1 kB\n"), None);
    }
}
