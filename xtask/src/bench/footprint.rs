//! Measures the size of each part of a release, and the memory use of a 512 MiB machine once it is ready. Memory is
//! measured with only the engine, and again with the key-value store and the fleet agent added.
//!
//! Memory counts as used if the kernel does not report it as available. A unit on the machine reads the figure some
//! seconds after the last ssh session ends, so that the session's memory is not counted.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use images::Release;

use super::guest::Guest;

/// How long to wait for a machine to become idle.
const SETTLE: Duration = Duration::from_secs(12);

/// Measures and prints the release's size and a machine's memory use.
pub(super) fn run(release: &Release, json: bool) -> Result<()> {
    let guest = Guest::create("footprint", &[], &["--qemu-memory", "512"])?;
    let (engine, engine_processes) = measure(&guest, "engine")?;
    guest.ssh("systemctl start kv.service fleet.service")?;
    let (all, processes) = measure(&guest, "all")?;
    drop(guest);
    let image = image_size(release);
    if json {
        let figures = serde_json::json!({
            "image_bytes": image, "engine_used_mib": engine, "all_used_mib": all,
            "files": release.manifest.files.iter().map(|(name, file)| (name, file.size)).collect::<BTreeMap<_, _>>(),
        });
        println!("{figures}");
    } else {
        print_sizes(release, image);
        print_memory("with the engine", engine, &engine_processes);
        print_memory("with kv and fleet too", all, &processes);
    }
    Ok(())
}

/// Returns the size in bytes of the kernel and of the initramfs, which contains the root file system.
pub(super) fn image_size(release: &Release) -> u64 {
    let manifest = &release.manifest;
    manifest.files[&manifest.kernel].size + manifest.files[&manifest.initramfs].size
}

/// Returns the MiB in use on a machine that runs the engine, the store and fleet.
pub(super) fn used_by_all_daemons() -> Result<f64> {
    let guest = Guest::create("footprint", &["kv.service", "fleet.service"], &["--qemu-memory", "512"])?;
    Ok(measure(&guest, "all")?.0)
}

/// Returns the MiB in use, and each process's share.
fn measure(guest: &Guest, name: &str) -> Result<(f64, Vec<(String, f64)>)> {
    let file = format!("/run/footprint-{name}");
    // The unit sleeps first, so that this ssh session and its processes have ended before the memory is measured.
    guest.ssh(&format!(
        "printf \"[Service]\\nType=oneshot\\nExecStartPre=/bin/sleep {}\\nExecStart=/bin/cat /proc/meminfo\\n\
         StandardOutput=file:{file}\\n\" > /run/systemd/system/footprint-{name}.service; \
         systemctl daemon-reload; systemctl start --no-block footprint-{name}.service",
        SETTLE.as_secs()
    ))?;
    let began = Instant::now();
    // Wait until after the measurement, which would otherwise include the memory of the next ssh session.
    std::thread::sleep(SETTLE + Duration::from_secs(1));
    let text = loop {
        let text = guest.ssh(&format!("cat {file} || true"))?;
        if text.contains("MemAvailable") {
            break text;
        }
        if began.elapsed() > 10 * SETTLE {
            bail!("the machine does not measure its memory");
        }
        std::thread::sleep(Duration::from_secs(1));
    };
    let value = |key: &str| -> Result<f64> {
        let line = text.lines().find_map(|line| line.strip_prefix(key)).context("no such line")?;
        let kib: f64 = line.trim_matches([':', ' ', 'k', 'B']).parse().context("no number")?;
        Ok(kib / 1024.0)
    };
    let used = value("MemTotal")? - value("MemAvailable")?;
    Ok((used, processes(guest)?))
}

/// Returns each process's name and its share of the memory (PSS) in MiB, largest first.
fn processes(guest: &Guest) -> Result<Vec<(String, f64)>> {
    let listed = guest.ssh(
        // A thread of the kernel has no memory of its own, and a process may end meanwhile.
        "for dir in /proc/[0-9]*; do \
           share=$(grep ^Pss: $dir/smaps_rollup 2>/dev/null) && echo \"$(cat $dir/comm) $share\"; \
         done; true",
    )?;
    let mut shares: Vec<(String, f64)> = listed
        .lines()
        .filter_map(|line| {
            let (name, rest) = line.split_once(" Pss:")?;
            let kib: f64 = rest.trim().trim_end_matches("kB").trim().parse().ok()?;
            Some((name.to_owned(), kib / 1024.0))
        })
        .collect();
    ensure!(!shares.is_empty(), "the machine lists no processes: {listed}");
    shares.sort_by(|a, b| b.1.total_cmp(&a.1));
    Ok(shares)
}

fn print_sizes(release: &Release, image: u64) {
    println!("{:<26}{:>12} bytes", "FILE", "");
    for (name, file) in &release.manifest.files {
        println!("{name:<26}{:>12}", file.size);
    }
    println!("{:<26}{image:>12}", "kernel and initramfs");
    println!("\n{:<26}{:>12} bytes before compression", "PART OF THE ROOT", "");
    for (part, size) in &release.components {
        println!("{part:<26}{size:>12}");
    }
}

fn print_memory(what: &str, used: f64, processes: &[(String, f64)]) {
    println!("\nmemory in use {what}: {used:.1} MiB of 512; by process:");
    for (name, share) in processes.iter().filter(|(_, share)| *share >= 0.1) {
        println!("  {name:<20}{share:>8.1} MiB");
    }
}
