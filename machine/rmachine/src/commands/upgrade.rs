//! `rmachine upgrade`: installs a new image, and rolls back if the machine does not work with it.
//!
//! The machines of a cluster are upgraded one at a time, and the first failure ends the upgrade of that cluster.

pub(super) mod comparison;
mod coordinator;
mod daemons;
mod direct;
mod diskless;
mod own_disk;
pub(crate) mod status;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use clap::Args;
use hostos_api::update::ReleaseId;
use machine_cluster::{cluster, quorum};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::{Machine, READY_LIMIT, all_known, locked};
use machine_control::progress::Printer;
use machine_control::tasks::each;
use machine_store::Image;
use machine_types::{MachineName, State};

use crate::commands::force::Force;
use crate::commands::image::disk::release_of;
use crate::image;
use crate::start::bring_up;

const STATE_TIMEOUT: Duration = Duration::from_secs(10);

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

/// The upgrade of one machine.
struct Job<'a> {
    context: &'a Context,
    args: &'a Upgrade,
    image: &'a Image,
    release: &'a ReleaseId,
    machine: Machine,
    printer: Printer,
    /// Whether to take the cluster's restart lock. The lock is granted only if the cluster's store keeps working
    /// without this machine.
    takes_lock: bool,
}

pub(crate) fn run(context: &Context, args: &Upgrade) -> Result<ExitCode, Failure> {
    scaled_timeout::set(Duration::from_secs(args.timeout));
    let names = all_known(context, &args.names)?;
    let _turns = machine_cluster::turn::take_around(context, &names, "upgrade")?;
    let machines = names.iter().map(|name| Machine::load(context, name)).collect::<Result<Vec<_>, _>>()?;
    let mut programs = BTreeMap::new();
    let mut with_image = Vec::new();
    let mut in_memory = BTreeSet::new();
    for machine in &machines {
        match daemons::program_for(machine)? {
            Some(program) => drop(programs.insert(&machine.record.name, program)),
            None if diskless::applies(machine, args)? => drop(in_memory.insert(&machine.record.name)),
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

    let upgrade = |name: &MachineName| {
        let (mut machine, _lock) = locked(context, name)?;
        let alone = Mutex::new(false);
        let turn = machine.record.host_options.cluster.as_ref().and_then(|cluster| failed.get(cluster));
        let mut has_failed = turn.unwrap_or(&alone).lock().unwrap_or_else(PoisonError::into_inner);
        if *has_failed {
            return Err(Failure::new(format!("machine `{name}` is left as it is")));
        }
        if let Some(program) = programs.get(name) {
            let result = daemons::upgrade(context, &mut machine, program, Duration::from_secs(args.timeout));
            *has_failed = result.is_err();
            return result;
        }
        if in_memory.contains(name) {
            let result = diskless::upgrade(context, &mut machine, Duration::from_secs(args.timeout));
            *has_failed = result.is_err();
            return result;
        }
        let (image, release) = &images[name];
        if image::arch_of(image)? != machine.driver.arch() {
            return Err(Failure::new(format!("machine `{name}` was replaced meanwhile")));
        }
        let mut job = Job {
            context,
            args,
            image,
            release,
            machine,
            printer: Printer::new(name),
            takes_lock: spare.contains(name),
        };
        let result = if boots_from_disk(&job.machine) {
            own_disk::upgrade(&mut job)
        } else {
            direct::upgrade(&mut job)
        };
        *has_failed = result.is_err();
        result
    };
    // Machines that already have the new image are never turned off. They go first, because an interrupted run may have
    // left one of them holding the restart lock.
    let is_new = |id: String| images.values().any(|(image, _)| image.id == id);
    let (same, other): (Vec<_>, Vec<_>) = machines
        .iter()
        .partition(|machine| !boots_from_disk(machine) && machine.driver.image().is_some_and(is_new));
    let [same, other] =
        [same, other].map(|machines| machines.iter().map(|it| it.record.name.clone()).collect::<Vec<_>>());
    let results =
        [each(&same, upgrade), quorum::in_turns(context, &other, args.force.answer(), "upgrade", upgrade)];
    Failure::join(results.into_iter().filter_map(Result::err).collect()).map_or(Ok(ExitCode::SUCCESS), Err)
}

/// Returns the new image of each machine. No machine is touched unless every machine has an image.
fn images_for(
    context: &Context,
    args: &Upgrade,
    machines: &[&Machine],
) -> Result<BTreeMap<MachineName, (Image, ReleaseId)>, Failure> {
    let mut by_machine = BTreeMap::new();
    // The key is the architecture, and whether the image is the default for real hardware.
    let mut images = BTreeMap::new();
    if args.image.len() > 1 {
        for (arch, image) in image::one_of_each(context, &args.image)? {
            let release = release_of(&image)?.id();
            images.insert((arch, false), (image, release));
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
            entry.insert((image, release));
        }
        by_machine.insert(name.clone(), images[&(arch, is_metal)].clone());
    }
    Ok(by_machine)
}

impl Job<'_> {
    fn timeout(&self) -> Duration {
        Duration::from_secs(self.args.timeout)
    }

    fn ensure_running(&mut self) -> Result<(), Failure> {
        let timeout = self.timeout();
        if self.machine.state(STATE_TIMEOUT)? != State::Running {
            bring_up(self.context, &mut self.machine, &self.printer, timeout)?;
        }
        Ok(())
    }

    fn set_image(&mut self, image: &str) -> Result<(), Failure> {
        let timeout = self.timeout();
        self.machine.drive(self.context, &self.printer, timeout, |driver, session| {
            driver.set_image(session, image).map(drop)
        })
    }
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
