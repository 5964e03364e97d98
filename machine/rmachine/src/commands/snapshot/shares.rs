//! Records the shares that a snapshot's containers may bind. A restore lists the shares that no longer exist, but does
//! not recreate them, because the user may have removed them on purpose.

use std::path::Path;

use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_control::progress::Printer;
use machine_core::directory::Directory;

/// The file beside a snapshot's disk that lists the shares. Snapshots of 0.3.0 and earlier lack it.
const FILE: &str = "shares.json";

pub(super) fn record(machine: &Machine, disk: &Path) -> Result<(), Failure> {
    let shares =
        serde_json::to_vec(&machine.driver.directories()).expect("the machine's record has them too");
    Ok(machine_store::write_atomic(&disk.with_file_name(FILE), &shares, 0o600)?)
}

pub(super) fn warn_of_missing(machine: &Machine, disk: &Path) {
    let recorded = std::fs::read(disk.with_file_name(FILE)).unwrap_or_default();
    let mut missing: Vec<Directory> = serde_json::from_slice(&recorded).unwrap_or_default();
    let present = machine.driver.directories();
    missing.retain(|old| !present.iter().any(|share| share.includes(old, &[])));
    warn(machine, missing);
}

/// Warns once about the shares that containers write to, because a copy of the machine's disk does not include their
/// data.
pub(super) fn warn_of_uncopied(machine: &Machine, printer: &Printer, consequence: &str) {
    let writable = machine.driver.directories().into_iter().filter(|share| !share.read_only);
    let paths: Vec<_> = writable.map(|share| share.source.display().to_string()).collect();
    let verb = match paths.len() {
        0 => return,
        1 => "is",
        _ => "are",
    };
    printer.step(&format!("warning: {} {verb} shared, not copied, so {consequence}", paths.join(", ")));
}

/// Warns about each missing share that the containers on a machine's disk may expect, and prints the command that
/// restores it.
pub(crate) fn warn(machine: &Machine, missing: Vec<Directory>) {
    for Directory { source, target, read_only, .. } in missing {
        let source = source.display();
        let mode = if read_only { ":ro" } else { "" };
        let quoted = format!("{source}:{target}{mode}").replace('\'', r"'\''");
        eprintln!(
            "warning: {source} is no longer shared, so containers will not find its files at {target}\n\
             hint: run `rmachine mount '{quoted}' {}`, and restart those containers",
            machine.record.name
        );
    }
}
