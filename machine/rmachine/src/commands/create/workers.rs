//! `create --managers`: the first machines are managers, and the others are workers from the start.

use std::sync::{Condvar, Mutex, PoisonError};

use fleet_join::MemberRole;
use machine_cluster::cluster;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_types::MachineName;

use super::Create;

/// Rejects an impossible value of `--managers`.
pub(super) fn check(context: &Context, args: &Create, names: &[MachineName]) -> Result<(), Failure> {
    let Some(managers) = args.managers else { return Ok(()) };
    let refuse = |problem: &str, hint: &str| {
        Err(Failure::new(format!("`--managers {managers}` {problem}"))
            .hint(hint.to_owned())
            .code(Failure::MISUSED))
    };
    let name = if args.cluster.is_some() || args.kubernetes { args.cluster_name() } else { None };
    let Some(name) = name else {
        return refuse("needs a cluster", "add `--cluster NAME`");
    };
    if managers > names.len() {
        return refuse("is more than the number of new machines", "name more machines, or lower it");
    }
    let members = cluster::find(context, &name)?.map(|record| record.members).unwrap_or_default();
    if managers == 0 && members.keys().all(|member| names.contains(member)) {
        return refuse("would leave the cluster without a manager", "a new cluster needs at least 1");
    }
    Ok(())
}

/// Returns the role that the command line gives a machine.
pub(super) fn role(args: &Create, name: &MachineName) -> MemberRole {
    let mut managers = args.names.iter().take(args.manager_count());
    if managers.any(|manager| manager == name.as_str()) { MemberRole::Manager } else { MemberRole::Worker }
}

/// Counts the managers that are still being created. Workers boot in parallel with the managers, but wait for them
/// before joining.
#[derive(Default)]
pub(super) struct PendingManagers {
    count: Mutex<usize>,
    changed: Condvar,
}

/// A guard that counts one manager as pending. When the guard is dropped, the manager is no longer pending, even if its
/// creation failed.
pub(super) struct PendingManager<'a> {
    all: &'a PendingManagers,
}

impl PendingManagers {
    pub(super) fn add(&self) -> PendingManager<'_> {
        *self.count.lock().unwrap_or_else(PoisonError::into_inner) += 1;
        PendingManager { all: self }
    }

    /// Waits until no manager is pending. This wait needs no timeout of its own, because each manager's creation ends
    /// at its timeout or on Ctrl-C.
    pub(super) fn wait(&self) {
        let count = self.count.lock().unwrap_or_else(PoisonError::into_inner);
        drop(self.changed.wait_while(count, |count| *count > 0));
    }
}

impl Drop for PendingManager<'_> {
    fn drop(&mut self) {
        *self.all.count.lock().unwrap_or_else(PoisonError::into_inner) -= 1;
        self.all.changed.notify_all();
    }
}
