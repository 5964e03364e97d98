//! `rmachine upgrade`: installs a new image, and rolls back if the machine does not work with it.
//!
//! The machines of a cluster are upgraded one at a time, and the first failure ends the upgrade of that cluster. The
//! cluster does that by itself if it can (`stored`), and this command then only watches. Otherwise the workstation
//! performs a `job` for each machine.

pub(super) mod comparison;
mod daemons;
mod direct;
mod diskless;
mod job;
mod older_images;
mod own_disk;
pub(crate) mod status;
mod stored;
mod watch;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use clap::Args;
use machine_cluster::kv::{Kv, eventually};
use machine_cluster::outage::Absence;
use machine_cluster::restart_lock::RestartLock;
use machine_cluster::upgrades::{Action, Outcome};
use machine_cluster::{cluster, quorum, unfinished};
use machine_control::context::Context;
use machine_control::failure::{self, Failure};
use machine_control::machine::{Machine, READY_LIMIT, all_known, known, locked};
use machine_control::planner::Plan;
use machine_control::progress::{self, Printer};
use machine_control::tasks::each;
use machine_core::quorum::Quorum;
use machine_types::MachineName;

use self::job::{Job, Kind, Target};
use self::watch::Control;
use crate::commands::force::Planned;
use crate::commands::image::disk::release_of;
use crate::commands::power::plan::Outage;
use crate::current::named_or_current;
use crate::image;

/// How long the store may take to serve again after the last machine has started.
const RETURN_TIMEOUT: Duration = Duration::from_secs(60);

/// Flags of `upgrade`.
#[derive(Debug, Args)]
pub(crate) struct Upgrade {
    /// Names of machines [default: default]
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    /// Upgrade all machines of this cluster; also names the cluster of --watch,
    /// --continue and --cancel [default for those: the current one]
    #[arg(long, value_name = "NAME", conflicts_with = "names")]
    cluster: Option<MachineName>,
    /// New host image: a directory, or an id or version from `image ls`;
    /// repeat it for machines of both architectures
    #[arg(long, value_name = "IMAGE")]
    image: Vec<String>,
    /// Seconds to wait for each step on a machine
    #[arg(long, default_value_t = READY_LIMIT.as_secs(), value_name = "SECONDS")]
    timeout: u64,
    /// Retry an image that was previously rolled back
    #[arg(long)]
    retry: bool,
    #[command(flatten)]
    planned: Planned,
    /// Show the progress of a cluster's upgrade until it ends
    #[arg(long, group = "control", conflicts_with_all = ["image", "retry", "dry_run"])]
    watch: bool,
    /// Continue a cluster's upgrade after the machine that has failed
    #[arg(long = "continue", group = "control", conflicts_with_all = ["image", "retry", "dry_run"])]
    resume: bool,
    /// End a cluster's upgrade after the machine that is installing
    #[arg(long, group = "control", conflicts_with_all = ["image", "retry", "dry_run"])]
    cancel: bool,
}

impl Upgrade {
    /// A machine may have updated itself to a newer release than this program's image, so a downgrade is allowed only
    /// if the user has named the image.
    fn allows_downgrade(&self) -> bool {
        !self.image.is_empty()
    }

    /// Returns the cluster whose upgrade is watched, continued or cancelled. Its name may also follow that flag.
    fn controlled_cluster(&self, context: &Context) -> Result<MachineName, Failure> {
        match self.names.as_slice() {
            [] => named_or_current(context, self.cluster.as_ref()),
            [name] => named_or_current(context, Some(&known(name)?)),
            _ => Err(Failure::new("an upgrade is controlled for a whole cluster, not for machines")
                .hint("name the cluster with `--cluster NAME`")),
        }
    }

    fn machines(&self, context: &Context) -> Result<Vec<MachineName>, Failure> {
        let Some(name) = &self.cluster else { return all_known(context, &self.names) };
        cluster::load(context, name)?;
        machine_cluster::moved::follow_cluster(context, name);
        let machines = cluster::managed_machines(context, name)?;
        if machines.is_empty() {
            return Err(Failure::new(format!("cluster `{name}` has no machines"))
                .hint(format!("create some with `rmachine create --cluster {name} NAME …`")));
        }
        Ok(machines.into_iter().map(|machine| machine.record.name).collect())
    }
}

pub(crate) fn run(context: &Context, args: &Upgrade) -> Result<ExitCode, Failure> {
    scaled_timeout::set(Duration::from_secs(args.timeout));
    let controls =
        [(args.watch, Control::Watch), (args.resume, Control::Continue), (args.cancel, Control::Cancel)];
    if let Some((_, control)) = controls.into_iter().find(|(is_given, _)| *is_given) {
        return watch::control(context, &args.controlled_cluster(context)?, control)
            .map(|()| ExitCode::SUCCESS);
    }
    let mut names = args.machines(context)?;
    let is_dry_run = args.planned.consent().is_dry_run;
    let _turns =
        machine_cluster::turn::take_around(context, if is_dry_run { &[] } else { &names }, "upgrade")?;
    let stopped = if is_dry_run { Vec::new() } else { wait_for_earlier(context, &mut names)? };
    let machines = names.iter().map(|name| Machine::load(context, name)).collect::<Result<Vec<_>, _>>()?;
    let mut programs = BTreeMap::new();
    let mut with_image = Vec::new();
    for machine in &machines {
        match daemons::program_for(context, machine)? {
            Some(program) => drop(programs.insert(&machine.record.name, program)),
            None if diskless::applies(machine, args)? => {}
            None => with_image.push(check_upgradable(machine).map(|()| machine)?),
        }
    }
    if with_image.is_empty() && !args.image.is_empty() {
        return Err(Failure::new("`--image` has no effect on a host with its own system")
            .hint("leave it out: such a host gets the daemons that came with this rmachine")
            .code(2));
    }
    let images = images_for(context, args, &with_image)?;
    let kind_of = |machine: &Machine| {
        let name = &machine.record.name;
        match (programs.get(name), images.get(name)) {
            (Some(program), _) => Kind::Daemons(program),
            (None, None) => Kind::Diskless,
            (None, Some(target)) if boots_from_disk(machine) => Kind::OwnDisk(target),
            (None, Some(target)) => Kind::Direct(target),
        }
    };

    let mut own: Vec<_> = machines.iter().map(|machine| (machine, kind_of(machine))).collect();
    if plan(context, &own)?.approve(args.planned.consent())?.is_none() {
        return Ok(ExitCode::SUCCESS);
    }
    names.iter().for_each(|name| machine_control::certificate::renew_if_due(context, name));
    let mut begun = Vec::new();
    let mut noted = Vec::new();
    for cluster in cluster::names_around(context, &names) {
        let is_member = |machine: &Machine| machine.record.host_options.cluster.as_ref() == Some(&cluster);
        let members: Vec<_> = own.iter().copied().filter(|(machine, _)| is_member(machine)).collect();
        let names: Vec<MachineName> =
            members.iter().map(|(machine, _)| machine.record.name.clone()).collect();
        if members.is_empty() {
            continue;
        }
        if let Some(upgrade) = stored::begin(context, args, &cluster, &members)? {
            own.retain(|(machine, _)| !is_member(machine));
            clear_note(context, &cluster, &names, false);
            begun.push((cluster, upgrade));
            continue;
        }
        if stopped.contains(&cluster) {
            failure::warn(Kv::of(context, &cluster).and_then(|kv| kv.cancel_upgrade()));
        }
        let is_noted = note(context, &cluster, &names);
        noted.push((cluster, names, is_noted));
    }
    let by_workstation = upgrade_here(context, args, &own);
    if !context.cancel().is_cancelled() {
        noted.iter().for_each(|(cluster, names, is_noted)| clear_note(context, cluster, names, *is_noted));
    }
    let watched =
        each(&begun, |(cluster, upgrade)| watch::until_done(context, cluster, upgrade.clone()).map(drop));
    let failures = [by_workstation, watched].into_iter().filter_map(Result::err).collect();
    Failure::join(failures).map_or(Ok(ExitCode::SUCCESS), Err)
}

/// Describes the upgrade. A machine that has the release already does not go down.
fn plan(context: &Context, machines: &[(&Machine, Kind<'_>)]) -> Result<Plan, Failure> {
    let mut steps = Vec::new();
    let mut restarting = Vec::new();
    for (machine, kind) in machines {
        let name = &machine.record.name;
        // The workloads of a machine that an interrupted upgrade has left with the restart lock are down already.
        let is_drained =
            || RestartLock::of(context, machine).and_then(|lock| lock.is_held()).unwrap_or(false);
        let (is_current, step) = match kind {
            Kind::Direct(target) => (has_image(machine, kind), format!("gets {}", target.release)),
            Kind::OwnDisk(target) => (
                own_disk::status(machine).is_ok_and(|status| status.release == target.release),
                format!("gets {}", target.release),
            ),
            Kind::Diskless => (false, "restarts into the image that its boot server offers".to_owned()),
            Kind::Daemons(program) => (
                daemons::is_installed(machine, program).unwrap_or(false),
                "gets the daemons of this rmachine".to_owned(),
            ),
        };
        steps.push(if is_current {
            format!("  {name} has the release already")
        } else {
            format!("  {name} {step}")
        });
        if !is_current && !is_drained() {
            restarting.push(name.clone());
        }
    }
    let outage = Outage { verb: "upgrade", absence: Absence::Brief, may_drain: true, keeps_memory: false };
    let mut plan = if restarting.is_empty() { Plan::default() } else { outage.plan(context, &restarting)?.0 };
    steps.into_iter().for_each(|step| plan.step(step));
    if let Some(obstacle) =
        machines.iter().find_map(|(machine, kind)| obstacle_of_copies(context, machine, kind))
    {
        plan.obstacle(obstacle);
    }
    Ok(plan)
}

/// Objects to a release that would start the services of replicated volumes on empty local ones. A cluster that does not
/// answer is no obstacle, since the older release may be meant to repair it.
fn obstacle_of_copies(context: &Context, machine: &Machine, kind: &Kind<'_>) -> Option<Failure> {
    let (Kind::Direct(target) | Kind::OwnDisk(target)) = kind else { return None };
    if !comparison::predates_copies(&target.release.to_string()) {
        return None;
    }
    let cluster = machine.record.host_options.cluster.as_ref()?;
    let listing =
        crate::volumes::Volumes::of(context, cluster).and_then(|it| it.list_if_supported()).ok()??;
    let message =
        format!("{} cannot run the replicated volume {}", target.release, listing.replicated.first()?.name);
    Some(Failure::new(message).hint("convert each such volume to a local one first, by removing its labels"))
}

fn has_image(machine: &Machine, kind: &Kind<'_>) -> bool {
    matches!(kind, Kind::Direct(target) if machine.driver.image().as_ref() == Some(&target.image.id))
}

/// Waits for the upgrades that the machines' clusters are performing, and takes the computers that these restart out of
/// `names`. Returns the clusters whose upgrade has failed earlier, and is replaced by this one.
fn wait_for_earlier(context: &Context, names: &mut Vec<MachineName>) -> Result<Vec<MachineName>, Failure> {
    let mut failed = Vec::new();
    for cluster in cluster::names_around(context, names) {
        // A cluster that does not answer performs no upgrade, and this one may be meant to repair it.
        let Ok(Some(earlier)) = Kv::of(context, &cluster).and_then(|kv| kv.upgrade()) else { continue };
        if earlier.current().is_some() {
            progress::report(&format!("Waiting for the upgrade that cluster `{cluster}` is performing"));
            for step in watch::until_done(context, &cluster, earlier)?.steps {
                if step.action == Action::Restart && matches!(step.outcome(), Some(Outcome::Upgraded(_))) {
                    names.retain(|name| name.as_str() != step.name);
                }
            }
        } else if watch::last_failure(&earlier).is_some() {
            failed.push(cluster);
        }
    }
    Ok(failed)
}

/// Lets every administrator see that this workstation upgrades several machines. Returns whether the store has the note.
fn note(context: &Context, cluster: &MachineName, names: &[MachineName]) -> bool {
    if names.len() < 2 {
        return false;
    }
    // The machines of a cluster that does not run can be upgraded too.
    let noted = unfinished::note_upgrade(context, cluster, names, false);
    noted.inspect_err(|failure| tracing::debug!(why = failure.message, "upgrade not noted")).is_ok()
}

/// Takes machines out of the note of this upgrade, if it has one, or else out of an interrupted upgrade's note.
fn clear_note(context: &Context, cluster: &MachineName, names: &[MachineName], is_noted: bool) {
    let clear = || unfinished::note_upgrade(context, cluster, names, true);
    if is_noted {
        let cleared = eventually(context, RETURN_TIMEOUT, clear);
        failure::warn(cleared.map_err(|failure| failure.within("`status` may still show this upgrade")));
    } else if let Err(failure) = clear() {
        tracing::debug!(why = failure.message, "the note of an earlier upgrade may stay");
    }
}

/// Upgrades machines from this workstation.
fn upgrade_here(
    context: &Context,
    args: &Upgrade,
    machines: &[(&Machine, Kind<'_>)],
) -> Result<ExitCode, Failure> {
    let kinds: BTreeMap<_, _> =
        machines.iter().map(|(machine, kind)| (machine.record.name.clone(), *kind)).collect();
    let clusters = machines.iter().filter_map(|(machine, _)| machine.record.host_options.cluster.clone());
    let failed: BTreeMap<MachineName, Mutex<bool>> =
        clusters.map(|cluster| (cluster, Mutex::new(false))).collect();
    let spare = spare_machines(context, failed.keys())?;
    let lock_of = |machine: &Machine| {
        let is_spare = spare.contains(&machine.record.name);
        if is_spare { RestartLock::of(context, machine) } else { Ok(RestartLock::default()) }
    };

    let upgrade = |name: &MachineName| {
        let (machine, _lock) = locked(context, name)?;
        let alone = Mutex::new(false);
        let turn = machine.record.host_options.cluster.as_ref().and_then(|cluster| failed.get(cluster));
        let mut has_failed = turn.unwrap_or(&alone).lock().unwrap_or_else(PoisonError::into_inner);
        if *has_failed {
            return Err(Failure::new(format!("machine `{name}` is left as it is")));
        }
        let kind = kinds[name];
        if let Kind::OwnDisk(target) | Kind::Direct(target) = kind
            && image::arch_of(&target.image)? != machine.driver.arch()
        {
            return Err(Failure::new(format!("machine `{name}` was replaced meanwhile")));
        }
        let result =
            Job { context, args, printer: Printer::new(name), lock: lock_of(&machine)?, machine }.run(kind);
        *has_failed = result.is_err();
        result
    };
    // A machine that an interrupted run has left with the restart lock goes first, because the others wait for that
    // lock. So do machines that already have the new image, which are never turned off.
    let (first, other): (Vec<_>, Vec<_>) = machines.iter().partition(|(machine, kind)| {
        has_image(machine, kind) || lock_of(machine).and_then(|lock| lock.is_held()).unwrap_or(false)
    });
    let [first, other] = [first, other].map(|machines: Vec<&(&Machine, Kind<'_>)>| {
        machines.iter().map(|(machine, _)| machine.record.name.clone()).collect::<Vec<_>>()
    });
    let results = [each(&first, upgrade), quorum::take_turns(context, &other, upgrade)];
    Failure::join(results.into_iter().filter_map(Result::err).collect()).map_or(Ok(ExitCode::SUCCESS), Err)
}

/// Returns the new image of each machine. No machine is touched unless every machine has an image.
fn images_for(
    context: &Context,
    args: &Upgrade,
    machines: &[&Machine],
) -> Result<BTreeMap<MachineName, Target>, Failure> {
    let mut by_machine = BTreeMap::new();
    // The key is the architecture, and whether the image is the default for real hardware.
    let mut images = BTreeMap::new();
    if args.image.len() > 1 {
        for (arch, image) in image::one_of_each(context, &args.image)? {
            let release = release_of(&image)?.id();
            images.insert((arch, false), Target { image, release });
        }
    }
    for machine in machines {
        let name = &machine.record.name;
        let arch = machine.driver.arch();
        let is_metal =
            args.image.is_empty() && machine.driver.image().is_none() && own_disk::is_metal(machine)?;
        if let Entry::Vacant(entry) = images.entry((arch, is_metal)) {
            let choose = if is_metal { image::choose_metal } else { image::choose };
            let image = choose(context, args.image.first().map(String::as_str), Some(arch));
            let is_mixed = machines.iter().any(|other| other.driver.arch() != arch);
            let image = image.map_err(|failure| match (is_mixed, args.image.is_empty()) {
                (false, _) => failure,
                (true, true) => failure.within(&format!("machine `{name}` cannot be upgraded")),
                (true, false) => failure.within(&format!("machine `{name}` cannot be upgraded")).hint(
                    "give `--image` once for each architecture, or a version of which the store has both",
                ),
            })?;
            let release = release_of(&image)?.id();
            entry.insert(Target { image, release });
        }
        by_machine.insert(name.clone(), images[&(arch, is_metal)].clone());
    }
    Ok(by_machine)
}

/// Returns whether the machine boots from its own disk. Such a machine is upgraded by its own updater, not through its
/// driver.
fn boots_from_disk(machine: &Machine) -> bool {
    machine.driver.image().is_none() || machine.record.driver["Boot"].is_string()
}

fn check_upgradable(machine: &Machine) -> Result<(), Failure> {
    let name = &machine.record.name;
    match (machine.driver.image(), machine.driver.ssh()) {
        (Some(_), _) => Ok(()),
        (None, None) => {
            Err(Failure::new(format!("machine `{name}` boots no image of ours: it cannot be upgraded")))
        }
        (None, Some(_)) => own_disk::status(machine).map(drop).map_err(|failure| {
            failure
                .within(&format!("machine `{name}` cannot be upgraded"))
                .hint("it must be running, and have booted rmachine's image from its own disk")
        }),
    }
}

/// Returns those machines of these clusters that can go down without the store losing its majority.
fn spare_machines<'a>(
    context: &Context,
    clusters: impl Iterator<Item = &'a MachineName>,
) -> Result<BTreeSet<MachineName>, Failure> {
    let mut spare = BTreeSet::new();
    for name in clusters {
        let Some(cluster) = cluster::find(context, name)? else { continue };
        let quorum = quorum::observe(context, &cluster)?.quorum;
        spare.extend(cluster.members.into_keys().filter(|machine| is_spare(&quorum, machine)));
    }
    Ok(spare)
}

fn is_spare(quorum: &Quorum, machine: &MachineName) -> bool {
    quorum::can_spare(quorum, std::slice::from_ref(machine))
}
