//! Asks for confirmation before `mount -u` removes a directory that running containers use.

use machine_control::confirm::{Answer, or_refuse};
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_core::binds::{is_used, mounted_by};
use machine_core::directory::Directory;
use machine_workstation::socket;
use serde_json::Value;

pub(super) fn confirm(machine: &Machine, share: &Directory, answer: Answer) -> Result<(), Failure> {
    // Ignore errors: unmounting must also work while the machine or its engine is off.
    let running = socket::query(machine, "/containers/json").unwrap_or_default();
    let users = running.as_array().into_iter().flatten().filter(|it| is_used(share, &mounted_by(it)));
    let names: Vec<&str> = users.filter_map(name).collect();
    if names.is_empty() {
        return Ok(());
    }
    let refusal = format!("{} is in use by running containers: {}", share.source.display(), names.join(", "));
    or_refuse(answer, Failure::new(refusal).hint("stop them first, or add `--force`"))
}

fn name(container: &Value) -> Option<&str> {
    Some(container["Names"][0].as_str()?.trim_start_matches('/'))
}
