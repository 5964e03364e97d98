//! Hands an upgrade to a cluster: delivers the release to each machine, and stores the request. From then on the
//! cluster needs no workstation.

use std::time::Duration;

use machine_cluster::kv::{Kv, eventually};
use machine_cluster::restart_lock::RestartLock;
use machine_cluster::upgrades::{Action, Step, Upgrade};
use machine_cluster::{cluster, joined, quorum};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::{Machine, locked};
use machine_control::progress::{self, Printer};
use machine_control::ssh::shell;
use machine_core::quorum::Quorum;
use machine_types::MachineName;
use uuid::Uuid;

use super::job::Kind;
use super::older_images::follows_stored_upgrades;
use super::{Upgrade as Flags, daemons, is_spare, own_disk};

/// The seconds that each phase of a step has at least. The restart lock itself waits up to 300 s for workloads.
const PHASE_LIMIT: u64 = 600;
/// The same for an image, whose installation includes the drain, and three boots that may each hang.
const IMAGE_LIMIT: u64 = 3600;
const STORE_TIMEOUT: Duration = Duration::from_secs(30);

/// Begins the upgrade of these machines of one cluster. Returns `None` if the cluster cannot perform it, so that the
/// workstation must.
pub(super) fn begin(
    context: &Context,
    args: &Flags,
    name: &MachineName,
    machines: &[(&Machine, Kind<'_>)],
) -> Result<Option<Upgrade>, Failure> {
    let can_install = |(machine, kind): &(&Machine, Kind<'_>)| match kind {
        Kind::Direct(_) => false,
        // A driver that keeps an image for its machine must learn of the new one.
        Kind::OwnDisk(target) => {
            machine.driver.image().is_none() && follows_stored_upgrades(&target.release.version)
        }
        Kind::Diskless | Kind::Daemons(_) => true,
    };
    let Some(record) = cluster::find(context, name)? else { return Ok(None) };
    if !machines.iter().all(can_install) {
        return Ok(None);
    }
    let quorum = quorum::observe(context, &record)?.quorum;
    let kv = Kv::of(context, name)?;
    if !can_drive(context, &kv, &quorum, machines) {
        return Ok(None);
    }

    let mut steps = Vec::new();
    for (machine, kind) in machines {
        let name = &machine.record.name;
        let id = record.members.get(name).and_then(|member| joined::fleet_id(context, name, member));
        let Some(id) = id else { return Ok(None) };
        let delivered = deliver(context, args, name, *kind);
        let Some(action) = delivered.map_err(|failure| failure.within("no machine was upgraded"))? else {
            return Ok(None);
        };
        let limit = if matches!(action, Action::Image { .. }) { IMAGE_LIMIT } else { PHASE_LIMIT };
        let step = Step::new(id, name.to_string(), action, is_spare(&quorum, name), limit.max(args.timeout));
        // A machine that a failed upgrade has left with the restart lock goes first, because the others wait for it.
        let position = if RestartLock::of(context, machine)?.is_held()? { 0 } else { steps.len() };
        steps.insert(position, step);
    }
    let upgrade = Upgrade::new(Uuid::new_v4().simple().to_string(), steps);
    eventually(context, STORE_TIMEOUT, || kv.begin_upgrade(&upgrade))?;
    progress::report(&format!("Cluster `{name}` has the upgrade, and finishes it even if this command ends"));
    Ok(Some(upgrade))
}

/// Returns whether the store and the machines work, and whether they and every possible leader know stored upgrades.
fn can_drive(context: &Context, kv: &Kv, quorum: &Quorum, machines: &[(&Machine, Kind<'_>)]) -> bool {
    let is_named = |name: &MachineName| machines.iter().any(|(machine, _)| machine.record.name == *name);
    let can_lead = |name: &MachineName| {
        is_named(name) || Machine::load(context, name).is_ok_and(|manager| kv.can_follow_upgrade(&manager))
    };
    let mut serving = quorum.voters.iter().filter(|voter| voter.serves);
    quorum.has_majority()
        && !quorum.silent().into_iter().any(is_named)
        && machines.iter().all(|(machine, _)| kv.can_follow_upgrade(machine))
        && serving.all(|voter| voter.machine.as_ref().is_some_and(can_lead))
}

/// Copies the release to a machine, and returns what the machine must do with it. Returns `None` if the new release
/// could not report the end of its own installation.
fn deliver(
    context: &Context,
    args: &Flags,
    name: &MachineName,
    kind: Kind<'_>,
) -> Result<Option<Action>, Failure> {
    let (mut machine, _lock) = locked(context, name)?;
    let printer = Printer::new(name);
    context.cancel().check()?;
    match kind {
        Kind::Direct(_) => Ok(None),
        Kind::Diskless => Ok(Some(Action::Restart)),
        Kind::OwnDisk(target) => {
            if own_disk::status(&machine)?.release != target.release {
                own_disk::deliver(context, args, &machine, &printer, target)?;
            }
            Ok(Some(Action::Image {
                release: target.release.clone(),
                allow_downgrade: args.allows_downgrade(),
            }))
        }
        Kind::Daemons(program) if daemons::is_installed(&machine, program)? => Ok(Some(Action::Keep)),
        Kind::Daemons(program) => {
            let login = shell(&machine)?;
            let timeout = Duration::from_secs(args.timeout);
            let mut version = String::new();
            machine.drive(context, &printer, timeout, |_, session| {
                version = machine_provision::deliver_daemons(&login, program, session)?;
                Ok(())
            })?;
            let digest = daemons::digest(program)?;
            Ok(follows_stored_upgrades(&version).then_some(Action::Daemons { digest }))
        }
    }
}
