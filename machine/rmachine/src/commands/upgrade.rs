//! `rmachine upgrade`: installs a new image, and rolls back if the machine does not work with it.
//!
//! The machines of a cluster are upgraded one at a time, and the first failure ends the upgrade of that cluster.

pub(super) mod comparison;
mod daemons;
mod direct;
mod diskless;
mod job;
mod own_disk;
pub(crate) mod status;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use clap::Args;
use machine_cluster::restart_lock::RestartLock;
use machine_cluster::{cluster, quorum};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::{Machine, READY_LIMIT, all_known, locked};
use machine_control::progress::Printer;
use machine_control::tasks::each;
use machine_types::MachineName;

use self::job::{Job, Kind, Target};
use crate::commands::force::Force;
use crate::commands::image::disk::release_of;
use crate::image;

/// Flags of `upgrade`.
#[derive(Debug, Args)]
pub(crate) struct Upgrade {
    /// Names of machines [default: default]
    #[arg(value_name = "NAME")]
    names: Vec<String>,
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
    force: Force,
}

pub(crate) fn run(context: &Context, args: &Upgrade) -> Result<ExitCode, Failure> {
    scaled_timeout::set(Duration::from_secs(args.timeout));
    let names = all_known(context, &args.names)?;
    let _turns = machine_cluster::turn::take_around(context, &names, "upgrade")?;
    let machines = names.iter().map(|name| Machine::load(context, name)).collect::<Result<Vec<_>, _>>()?;
    let mut programs = BTreeMap::new();
    let mut with_image = Vec::new();
    for machine in &machines {
        match daemons::program_for(machine)? {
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
    let clusters = machines.iter().filter_map(|machine| machine.record.host_options.cluster.clone());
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
        let kind = match (programs.get(name), images.get(name)) {
            (Some(program), _) => Kind::Daemons(program),
            (None, None) => Kind::Diskless,
            (None, Some(target)) if image::arch_of(&target.image)? != machine.driver.arch() => {
                return Err(Failure::new(format!("machine `{name}` was replaced meanwhile")));
            }
            (None, Some(target)) if boots_from_disk(&machine) => Kind::OwnDisk(target),
            (None, Some(target)) => Kind::Direct(target),
        };
        let result =
            Job { context, args, printer: Printer::new(name), lock: lock_of(&machine)?, machine }.run(kind);
        *has_failed = result.is_err();
        result
    };
    // A machine that an interrupted run has left with the restart lock goes first, because the others wait for that
    // lock. So do machines that already have the new image, which are never turned off.
    let is_new = |id: String| images.values().any(|target| target.image.id == id);
    let (first, other): (Vec<_>, Vec<_>) = machines.iter().partition(|machine| {
        let has_image = !boots_from_disk(machine) && machine.driver.image().is_some_and(is_new);
        has_image || lock_of(machine).and_then(|lock| lock.is_held()).unwrap_or(false)
    });
    let [first, other] =
        [first, other].map(|machines| machines.iter().map(|it| it.record.name.clone()).collect::<Vec<_>>());
    let results =
        [each(&first, upgrade), quorum::in_turns(context, &other, args.force.answer(), "upgrade", upgrade)];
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
        spare.extend(cluster.members.into_keys().filter(|machine| {
            let others =
                quorum.voters.iter().filter(|voter| voter.serves && voter.machine.as_ref() != Some(machine));
            others.count() >= quorum.needed()
        }));
    }
    Ok(spare)
}
