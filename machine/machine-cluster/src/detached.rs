//! Tracks a cluster's former members: the machines that a recovery or an interrupted `rm` has taken out of it. Nobody
//! chose to keep them, so `cluster rm` still treats them as the cluster's machines.
//!
//! Each such machine has an empty file in the cluster's `detached/`. The file is named by the machine's id, so a new
//! machine of the same name is not affected. For a routed cluster, the [`roster`](crate::roster) keeps these files in
//! step with the store.

use std::path::PathBuf;
use std::time::Duration;

use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_control::ssh;
use machine_types::{MachineName, State};
use uuid::Uuid;

use crate::{cluster, daemons};

/// The timeout for each query of a former member. Most of them are off.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);

/// Records machines as detached, before they leave the cluster's record.
pub(crate) fn add(context: &Context, cluster: &MachineName, ids: &[Uuid]) -> Result<(), Failure> {
    let dir = directory(context, cluster);
    context.store.make_dir(&dir)?;
    Ok(ids.iter().try_for_each(|id| machine_store::write_atomic(&dir.join(id.to_string()), b"", 0o600))?)
}

/// Returns the detached machines that still exist and have not joined a cluster since.
pub fn machines(context: &Context, cluster: &MachineName) -> Result<Vec<MachineName>, Failure> {
    let mut names = context.store.names()?;
    let dir = directory(context, cluster);
    names.retain(|name| {
        let record = context.store.load(name);
        record.is_ok_and(|it| it.host_options.cluster.is_none() && dir.join(it.id.to_string()).exists())
    });
    Ok(names)
}

/// Stops the daemons of a machine that has just started, if it is a former member. Two managers that were off during a
/// recovery would otherwise serve the old store beside the new one.
pub fn stop_daemons(context: &Context, machine: &Machine) -> Result<(), Failure> {
    let record = &machine.record;
    if record.host_options.cluster.is_some()
        || !cluster::names(context)?.iter().any(|cluster| has(context, cluster, record.id))
    {
        return Ok(());
    }
    daemons::disable(machine)
        .map_err(|failure| failure.within(&format!("`{}` may serve its cluster's old store", record.name)))
}

/// Reports former members that serve the old store, because something other than rmachine has started them. One alone
/// does no harm, since it has no majority.
pub(crate) fn problem(context: &Context, cluster: &MachineName) -> Option<String> {
    let runs_store = |name: &MachineName| {
        Machine::load(context, name).is_ok_and(|machine| {
            machine.state(QUERY_TIMEOUT).is_ok_and(|state| state == State::Running)
                && ssh::output_as_root(&machine, "systemctl is-active kv.service", QUERY_TIMEOUT).is_ok()
        })
    };
    let former = machines(context, cluster).ok().filter(|names| names.len() > 1)?;
    let serving: Vec<&str> = std::thread::scope(|scope| {
        let queries =
            Vec::from_iter(former.iter().map(|it| scope.spawn(|| runs_store(it).then_some(it.as_str()))));
        queries.into_iter().filter_map(|query| query.join().expect("a query does not panic")).collect()
    });
    let names = serving.join(" ");
    (serving.len() > 1).then(|| {
        format!(
            "former managers run the old store, and what is written there is lost: \
             `rmachine cluster join {cluster} {names}` adds them again, and `rmachine cluster leave {names}` stops that store"
        )
    })
}

pub(crate) fn has(context: &Context, cluster: &MachineName, id: Uuid) -> bool {
    directory(context, cluster).join(id.to_string()).exists()
}

pub(crate) fn remove(context: &Context, cluster: &MachineName, id: Uuid) -> Result<(), Failure> {
    crate::leave::remove_file(directory(context, cluster).join(id.to_string()))
}

fn directory(context: &Context, cluster: &MachineName) -> PathBuf {
    context.store.cluster(cluster).join("detached")
}
