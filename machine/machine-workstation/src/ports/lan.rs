//! Implements `--lan-ports`. With this setting, if a container publishes a port on all addresses, other computers can
//! reach that port, as they could with a local Docker.

use std::path::Path;

use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::Machine;

use super::{Request, call_companion};

/// The marker file in a machine's directory that turns the setting on. Its presence records the user's consent for this
/// one machine, so it is not copied into clones and exports.
const FILE: &str = "lan-ports";

/// Returns whether `--lan-ports` is on for the machine in this directory.
pub fn is_on(dir: &Path) -> bool {
    dir.join(FILE).exists()
}

/// Fails unless the machine's published ports are opened on this workstation.
pub fn check(machine: &Machine) -> Result<(), Failure> {
    if machine.forwards_published_ports() {
        return Ok(());
    }
    Err(Failure::new("`--lan-ports` is only for machines whose published ports open on this workstation")
        .hint("with `--no-auto-ports`, open each port: `rmachine port add NAME 0.0.0.0:8080`"))
}

/// Applies `set --lan-ports[=false]`, which takes effect at once. Call [`check`] first.
pub fn set(context: &Context, machine: &Machine, is_wanted: bool) -> Result<(), Failure> {
    let path = machine.place.dir.join(FILE);
    if is_wanted {
        machine_store::write_atomic(&path, b"", 0o600)?;
    } else if path.exists() {
        std::fs::remove_file(&path)
            .map_err(|error| Failure::because(format!("could not remove {}", path.display()), &error))?;
    }
    call_companion(context, machine, Request::Look)?;
    let reach =
        if is_wanted { "every computer that reaches this workstation" } else { "this workstation only" };
    eprintln!("what containers on {} publish is open to {reach}", machine.record.name);
    // A port gets a different number if another program is using its number on one of the added addresses.
    for warning in super::warnings(machine) {
        eprintln!("warning: {warning}");
    }
    Ok(())
}
