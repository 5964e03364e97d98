//! Saves a snapshot of one store member. This needs neither a quorum nor a client on the member's machine.

use std::path::Path;

use anyhow::Context as _;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_types::MachineName;

use crate::kv::Kv;

/// Writes a snapshot of the member on `machine` to `file`, which is replaced atomically.
pub fn save(context: &Context, cluster: &MachineName, machine: &Machine, file: &Path) -> Result<(), Failure> {
    Kv::call_member(context, cluster, machine, async |client| {
        backup_store::snapshot::save(client, file, |_| Ok(())).await.context("could not save it")
    })
}
