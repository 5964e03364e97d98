//! Reads from `/proc` what a machine costs the workstation. A machine's processes are those that run in its directory,
//! name the directory in their arguments, or have a file in it open. The last condition is the only one that finds
//! QEMU.

use std::fs;
use std::path::{Path, PathBuf};

/// A reading of CPU time in seconds. Only differences between readings are meaningful.
#[derive(Clone, Copy)]
pub(super) struct Cpu {
    /// The CPU time of the machine's processes, and of the commands that this program has waited for.
    pub(super) all: f64,
    /// The part of `all` that QEMU's threads spent running the guest.
    pub(super) guest: f64,
}

/// The position of the process's own user time in `stat`, counted after the name. The system time follows.
const OWN: usize = 11;
const CHILDREN: usize = 13;

impl Cpu {
    pub(super) fn of(machine: &Path) -> Self {
        let mut cpu = Self { all: seconds(Path::new("/proc/self"), CHILDREN), guest: 0.0 };
        for process in processes(machine) {
            cpu.all += seconds(&process, OWN) + seconds(&process, CHILDREN);
            let guests = entries(&process.join("task")).filter(|it| read(it, "comm").starts_with("CPU "));
            cpu.guest += guests.map(|thread| seconds(&thread, OWN)).sum::<f64>();
        }
        cpu
    }

    pub(super) fn since(self, earlier: Self) -> Self {
        Self { all: self.all - earlier.all, guest: self.guest - earlier.guest }
    }
}

/// Returns each process with its resident MiB. Shared pages, such as the guest's memory, count once.
pub(super) fn memory(machine: &Path) -> Vec<(String, f64)> {
    let resident = |process: PathBuf| {
        let rollup = read(&process, "smaps_rollup");
        let kib: f64 = rollup.split_whitespace().skip_while(|word| *word != "Pss:").nth(1)?.parse().ok()?;
        Some((read(&process, "comm").trim().to_owned(), kib / 1024.0))
    };
    processes(machine).filter_map(resident).collect()
}

/// Returns how many MiB of [`memory`] are QEMU's cache of translated guest code. With KVM there is no such cache.
pub(super) fn translated_code(machine: &Path) -> f64 {
    processes(machine).map(|process| writable_code_kib(&read(&process, "smaps"))).sum::<f64>() / 1024.0
}

fn writable_code_kib(smaps: &str) -> f64 {
    let resident =
        |mapping: &str| mapping.split_once("\nPss:")?.1.split_whitespace().next()?.parse::<f64>().ok();
    smaps.split(" rwxp ").skip(1).filter_map(resident).sum()
}

fn processes(machine: &Path) -> impl Iterator<Item = PathBuf> {
    entries(Path::new("/proc")).filter(move |process| {
        let is_inside = |link: PathBuf| link.read_link().is_ok_and(|path| path.starts_with(machine));
        is_inside(process.join("cwd"))
            || read(process, "cmdline").contains(&*machine.to_string_lossy())
            || entries(&process.join("fd")).any(is_inside)
    })
}

fn seconds(process: &Path, position: usize) -> f64 {
    let stat = read(process, "stat");
    let fields = stat.rsplit_once(") ").map_or("", |(_, fields)| fields).split(' ');
    fields.skip(position).take(2).filter_map(|ticks| ticks.parse::<f64>().ok()).sum::<f64>() / 100.0
}

fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path())
}

/// Reads one of a process's files in `/proc`. The result is empty if the process has ended.
fn read(process: &Path, file: &str) -> String {
    fs::read_to_string(process.join(file)).unwrap_or_default()
}

#[test]
fn only_writable_code_counts_as_translated() {
    let smaps = "1-2 r-xp 0 0:0 0\nPss: 1 kB\n2-3 rwxp 0 0:0 0\nRss: 9 kB\nPss: 20 kB\n3-4 rw-s 0 0:0 0\nPss: 300 kB\n";
    assert_eq!(writable_code_kib(smaps) as u64, 20);
}
