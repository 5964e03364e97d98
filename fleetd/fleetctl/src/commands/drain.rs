//! Implements the `drain` and `undrain` commands.

use crate::client::Client;
use crate::error::CliError;
use crate::machines::Machines;

pub(crate) async fn run(client: &Client, machine: &str, draining: bool) -> Result<u8, CliError> {
    let machines = Machines::of(client).await?;
    let id = &machines.find(machine)?.id;
    let called = machines.called(id);
    let units = client.units().await?.iter().filter(|unit| unit.machine_id == *id).count();
    if draining {
        // A drain must also work for a caller that cannot read the swarm.
        for warning in client.drain_warnings(id).await.unwrap_or_default() {
            eprintln!("warning: {warning}");
        }
    }
    client.set_draining(id, draining).await?;
    if !draining {
        say!("Machine {called} takes units");
        return Ok(0);
    }
    let (noun, s) = if units == 1 { ("unit", "s") } else { ("units", "") };
    if machines.has_other_than(id) || units == 0 {
        say!("Machine {called} drains, {units} {noun} move{s}");
    } else {
        say!("Machine {called} drains, {units} {noun} stop{s}: no other machine takes units");
    }
    Ok(0)
}
