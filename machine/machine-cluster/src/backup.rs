//! Saves a snapshot of one store member. This needs neither a quorum nor a client on the member's machine.

use std::path::Path;
use std::time::Duration;

use kv_client::Client;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_control::tasks;
use machine_core::ports::KV_PORT;
use machine_types::MachineName;

use crate::cluster::endpoint;
use crate::{connection, kv};

const CALL_TIMEOUT: Duration = Duration::from_secs(20);

/// Writes a snapshot of the member on `machine` to `file`, which is replaced atomically.
pub fn save(context: &Context, cluster: &MachineName, machine: &Machine, file: &Path) -> Result<(), Failure> {
    let name = &machine.record.name;
    tasks::runtime()?.block_on(async {
        let saved = backup_store::snapshot::save(&client(context, cluster, machine)?, file, |_| Ok(())).await;
        saved.map_err(|error| Failure::new(format!("could not save the kv of `{name}`: {error:#}")))
    })
}

/// Calls the member on `machine`.
pub(crate) fn with_client<T>(
    context: &Context,
    cluster: &MachineName,
    machine: &Machine,
    work: impl AsyncFnOnce(&Client) -> anyhow::Result<T>,
) -> Result<T, Failure> {
    tasks::runtime()?.block_on(async {
        let done = work(&client(context, cluster, machine)?).await;
        done.map_err(|error| Failure::new(format!("the kv of `{}` failed: {error:#}", machine.record.name)))
    })
}

/// Creates a client of the member on `machine`. Call it inside a runtime.
pub(crate) fn client(context: &Context, cluster: &MachineName, machine: &Machine) -> Result<Client, Failure> {
    let unreached = format!("machine `{}` has no kv that is reached", machine.record.name);
    let at = endpoint(machine, KV_PORT).ok_or_else(|| Failure::new(unreached.clone()))?;
    let tls = kv::tls(&context.store.cluster(cluster))?;
    connection::client_at(&at, tls, CALL_TIMEOUT).map_err(|error| Failure::because(unreached, &error))
}
