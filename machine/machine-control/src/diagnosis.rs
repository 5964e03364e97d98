//! Diagnoses problems that a machine's state does not show. `ls`, `status` and `start` all print the same message.

use std::fs;
use std::path::PathBuf;
use std::sync::LazyLock;
use std::time::Duration;

use machine_core::files;
use machine_types::State;

use crate::address;
use crate::failure::Failure;
use crate::joined::provider;
use crate::machine::Machine;
use crate::ssh::output_as_root;

const TIMEOUT: Duration = Duration::from_secs(5);
/// The threshold, in KiB, that the machine itself uses for a full disk. A disk is full if its free space is below both
/// this size and a twentieth of the disk.
const FULL_KIB: u64 = 256 << 10;

/// Returns the machine's problem, if it has one, together with the remedy.
pub fn problem(machine: &Machine, state: State) -> Option<String> {
    cause_and_remedy(machine, state).map(|(cause, remedy)| format!("{cause}: {remedy}"))
}

/// Returns the cause of the machine's problem and its remedy separately.
pub fn cause_and_remedy(machine: &Machine, state: State) -> Option<(String, String)> {
    match state {
        State::Running if address::has_moved(machine) => Some((
            "its address has changed".to_owned(),
            format!("`rmachine env {}` gives it a certificate for the new one", machine.record.name),
        )),
        State::Running => full_disk(machine),
        State::Stopped if address::is_displaced(machine) => {
            Some(("another member has its address".to_owned(), how_to_start(machine)))
        }
        State::Stopped => missing_disk(machine).or_else(|| orphan(machine)),
        State::Error if machine.waits_for_space() => {
            let failure = no_space(machine);
            Some((failure.message, failure.hint))
        }
        _ => None,
    }
}

/// Returns advice on how to start a machine that counts as stopped.
pub fn how_to_start(machine: &Machine) -> String {
    let name = &machine.record.name;
    let start = format!("start it with `rmachine start {name}`");
    if address::stored(machine).is_none() || provider::is_shared(machine) {
        return start;
    }
    let can_start = provider::is_computer(machine) && !address::is_displaced(machine);
    let start = if can_start { &start } else { "turn it on" };
    format!("{start}; if it runs at a new address: `rmachine relocate {name}=ADDRESS`")
}

/// Returns advice for a stopped machine that `rmachine start` alone may not bring back, because rmachine does not
/// control its power or cannot look up its address.
pub fn start_by_hand(machine: &Machine) -> Option<String> {
    if provider::is_shared(machine) {
        return None;
    }
    if address::stored(machine).is_some() {
        return Some(how_to_start(machine));
    }
    machine.capabilities().cached_from.map(|_| "turn it on".to_owned())
}

/// Returns the failure for a machine that [waits for space](Machine::waits_for_space).
pub(crate) fn no_space(machine: &Machine) -> Failure {
    Failure::new("the machine is halted because this workstation's disk is full")
        .hint(format!("free some space for {}, and it continues by itself", machine.place.store.display()))
}

/// Returns the cause and the remedy, if a local machine has run out of memory since its start.
pub fn out_of_memory(machine: &Machine) -> Option<(String, String)> {
    let console = fs::read(machine.place.dir.join(files::SERIAL)).ok()?;
    let console = String::from_utf8_lossy(&console);
    let victim = last_victim(&console)?.escape_debug();
    let name = &machine.record.name;
    let memory = machine.driver.resources().ok()?.0.memory;
    Some((
        format!("`{name}` ran out of its {memory} MiB of memory, and killed `{victim}`"),
        format!("give it more with `rmachine set {name} --memory {}M --restart`", memory.saturating_mul(2)),
    ))
}

/// Returns the last process that was killed because the machine ran out of memory. A container that exceeds its own
/// limit does not count, because the kernel logs a different message for it: "Memory cgroup out of memory".
fn last_victim(console: &str) -> Option<&str> {
    let (_, rest) = console.rsplit_once("Out of memory: Killed process ")?;
    Some(rest.lines().next()?.split_once('(')?.1.split_once(") ")?.0)
}

/// Returns the problem and its remedy if a machine ran on this workstation and its disk is now missing.
pub fn lost_disk(machine: &Machine) -> Option<String> {
    missing_disk(machine).map(|(cause, remedy)| format!("{cause}: {remedy}"))
}

fn missing_disk(machine: &Machine) -> Option<(String, String)> {
    let name = &machine.record.name;
    let dir = &machine.place.dir;
    if dir.join(files::DISK).exists() || !dir.join(files::REPORT).exists() {
        return None;
    }
    let advice = match &machine.record.host_options.cluster {
        Some(cluster) => {
            format!("`rmachine rm {name}`, then `rmachine create --cluster {cluster} {name}` replaces it")
        }
        None => format!("put {} back from a backup, or `rmachine rm {name}`", files::DISK),
    };
    Some(("its disk is gone".to_owned(), advice))
}

/// Detects a full disk. A machine reports when its disk fills up, but not when there is room again, so the report is
/// verified over ssh.
fn full_disk(machine: &Machine) -> Option<(String, String)> {
    if !fs::read_to_string(machine.place.dir.join(files::REPORT)).ok()?.contains(hostos_api::STATE_DISK_FULL)
    {
        return None;
    }
    let table = output_as_root(machine, "df -Pk /var", TIMEOUT).ok()?;
    let column = |at| table.lines().last()?.split_whitespace().nth(at)?.parse::<u64>().ok();
    (column(3)? < (column(1)? / 20).min(FULL_KIB)).then(|| {
        let remedy =
            format!("remove images, or `rmachine set {} --disk SIZE --restart`", machine.record.name);
        ("its disk is full".to_owned(), remedy)
    })
}

/// Detects a machine that is still running although its disk file was deleted. This happens, for example, when the
/// storage path is replaced by a copy.
fn orphan(machine: &Machine) -> Option<(String, String)> {
    /// The files that are deleted but still open. A process is examined only if its command line names a machine's
    /// disk. The list is read once for all machines.
    static DELETED: LazyLock<Vec<(i32, PathBuf)>> =
        LazyLock::new(|| workstation_os::deleted_open_files(files::DISK.as_bytes()));
    let disk = machine.place.dir.canonicalize().ok()?.join(files::DISK);
    let is_open = DELETED.iter().any(|(_, file)| *file == disk);
    let remedy = format!("`rmachine start {}` ends that and boots the stored one", machine.record.name);
    is_open.then(|| ("it still runs on a disk that was deleted".to_owned(), remedy))
}

#[test]
fn a_container_that_exceeds_its_own_limit_is_not_the_machines_fault() {
    let own = "[9.1] Memory cgroup out of memory: Killed process 7 (java) total-vm:9kB\r\n";
    assert_eq!(last_victim(own), None);
    let both = format!("[8.0] Out of memory: Killed process 6 (npm ci) total-vm:9kB\r\n{own}");
    assert_eq!(last_victim(&both), Some("npm ci"));
}
