//! Handles `create --kubernetes --managers` for machines that already exist, by demoting the surplus managers as
//! `docker node demote` would.

use std::time::Duration;

use machine_cluster::kv::eventually;
use machine_cluster::{health, roles};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_control::progress::Printer;
use machine_types::MachineName;

use super::Create;
use crate::manager::Manager;

/// The timeout for each of the two phases of a demotion: until the cluster accepts the request, and until the machine
/// reports that it is a worker.
const DEMOTION_TIMEOUT: Duration = Duration::from_secs(300);

/// Demotes the surplus machines to workers, one at a time. The first `--managers` machines in `names` stay managers. It
/// is safe to repeat.
pub(super) fn demote(context: &Context, args: &Create, names: &[MachineName]) -> Result<(), Failure> {
    let Some(cluster) = args.cluster_name() else { return Ok(()) };
    let workers = &names[args.manager_count()..];
    for name in workers.iter().rev() {
        let printer = Printer::new(name);
        let machine = Machine::load(context, name)?;
        if roles::reports_demotion(&machine) {
            continue;
        }
        let failed = |failure: Failure| {
            failure
                .within(&format!("could not make `{name}` a worker"))
                .hint(format!("the machines are kept; run `docker node demote {name}` on a manager"))
        };
        let request = || request_demotion(&Manager::of(context, &cluster, workers)?, &machine);
        eventually(context, DEMOTION_TIMEOUT, request).map_err(failed)?;
        let has_followed = || {
            roles::reports_demotion(&machine).then_some(()).ok_or_else(|| Failure::new("it still runs kv"))
        };
        eventually(context, DEMOTION_TIMEOUT, has_followed).map_err(failed)?;
        printer.step("is a worker now");
    }
    Ok(())
}

fn request_demotion(manager: &Manager, worker: &Machine) -> Result<(), Failure> {
    let info = health::engine_info(worker);
    let id = info["Swarm"]["NodeID"].as_str().filter(|id| !id.is_empty());
    let id = id.ok_or_else(|| Failure::new("its engine is not in the swarm"))?;
    manager.set_on_node(id, "Role", "worker".into())
}
