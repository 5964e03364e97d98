//! `rmachine reinstall`: removes a real computer from its cluster, erases it, and brings it back with the same name and
//! role.
//!
//! The machine's record is reset to unfinished, and `create` does the rest. The machine gets a new id and new
//! certificates, because its cluster has revoked the old ones. This workstation then counts as the machine's creator,
//! whichever workstation installed it before.

use std::ffi::OsString;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::slice;

use clap::Args;
use machine_cluster::keys::MEMBER;
use machine_cluster::leave::Leaving;
use machine_cluster::{cluster, quorum, roles, roster};
use machine_control::confirm::Answer;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::ignition;
use machine_control::joined::provider;
use machine_control::machine::{Machine, known, locked, refuse_unfinished};
use machine_control::planner::{self, Approval};
use machine_core::files;
use machine_types::{MachineName, Progress, Record};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::create::{self, Create, prepare};
use super::force::Confirmed;
use crate::volumes::departure::{self, Action, DestroyVolumes, Request};

/// The file in the machine's directory that holds the reinstallation plan. It exists from the user's confirmation until
/// the reinstallation is complete.
const PLAN: &str = "reinstall.json";

/// Flags of `reinstall`.
#[derive(Debug, Args)]
pub(crate) struct Reinstall {
    /// Name of the machine
    name: String,
    #[command(flatten)]
    confirmed: Confirmed,
    /// Ignition, Butane or cloud-config file [default: the machine's current config]
    #[arg(long, value_name = "FILE")]
    ignition: Option<PathBuf>,
    /// Workstation interface to netboot the installer on, if the machine cannot start
    #[arg(long, value_name = "NAME")]
    metal_interface: Option<String>,
    /// Directory or id of the image to boot and install [default: the metal
    /// image of this version]
    #[arg(long, value_name = "IMAGE", requires = "metal_interface")]
    metal_image: Option<String>,
    /// Path or id of the replacement for a failed disk
    #[arg(long, value_name = "DISK")]
    metal_disk: Option<String>,
    /// Erase the disk without prompting, even if it holds other data
    #[arg(long)]
    metal_erase: bool,
    /// New address of the computer.
    /// Needed if broadcasts do not reach the computer
    #[arg(long, value_name = "ADDRESS")]
    metal_address: Option<String>,
    #[command(flatten)]
    destroy: DestroyVolumes,
}

/// The facts that are saved for resuming an interrupted reinstallation, because a repeated command could no longer
/// discover them.
#[derive(Serialize, Deserialize)]
struct Plan {
    former_id: Uuid,
    membership: Option<Membership>,
}

#[derive(Serialize, Deserialize)]
struct Membership {
    cluster: MachineName,
    is_manager: bool,
    /// The machine's cluster address, if it differs from the address at which the workstation reaches the machine.
    address: Option<Ipv4Addr>,
}

pub(crate) fn run(context: &Context, args: &Reinstall) -> Result<ExitCode, Failure> {
    reinstall(context, args, false)
}

/// Reinstalls a machine whose volumes the caller takes care of.
pub(super) fn run_evacuated(context: &Context, args: &Reinstall) -> Result<ExitCode, Failure> {
    reinstall(context, args, true)
}

fn reinstall(context: &Context, args: &Reinstall, is_evacuated: bool) -> Result<ExitCode, Failure> {
    let name = known(&args.name)?;
    let locked = if args.confirmed.consent().is_dry_run { &[] } else { slice::from_ref(&name) };
    let _turns = machine_cluster::turn::take_around(context, locked, "reinstall")?;
    let machine = Machine::load(context, &name)?;
    let path = machine.place.dir.join(PLAN);
    let code = match stored_plan(&path)? {
        Some(plan) if !machine.record.is_complete() => {
            let mut rest = planner::Plan::default();
            rest.step(format!("About to finish the reinstallation of {name}"));
            if rest.approve(args.confirmed.consent())?.is_none() {
                return Ok(ExitCode::SUCCESS);
            }
            create::run(context, &args.for_create(context, &machine.record, &plan)?)?
        }
        stored => begin(context, args, &machine, stored, is_evacuated)?,
    };
    if !args.confirmed.consent().is_dry_run {
        remove_file(&path)?;
    }
    Ok(code)
}

fn begin(
    context: &Context,
    args: &Reinstall,
    machine: &Machine,
    stored: Option<Plan>,
    is_evacuated: bool,
) -> Result<ExitCode, Failure> {
    let name = &machine.record.name;
    let original = provider::with_options(context, machine)?;
    let record = unfinished_record(context, machine, original.as_ref())?;
    let kind = original.as_ref().unwrap_or(machine).kind;
    let former_id = machine.record.id;
    // An interrupted command may have taken the machine off its cluster already.
    let earlier = stored.filter(|plan| plan.former_id == former_id).and_then(|plan| plan.membership);
    let plan = Plan { former_id, membership: membership(context, machine)?.or(earlier) };
    let create = args.for_create(context, &record, &plan)?;
    let extra = create.ignition.as_deref().map(ignition::read).transpose()?;
    create::engine::check(kind, &create, extra.as_ref())?;
    let volumes = if is_evacuated {
        departure::Plan::default()
    } else {
        let request = Request::new(slice::from_ref(name), Action::Erase, &args.destroy.words);
        Request { guards_plain_volumes: true, ..request }.plan(context)?
    };
    let mut shown = planner::Plan::default();
    let is_listed = machine.record.host_options.cluster.is_some() || roster::listing(context, name).is_some();
    let leaving = is_listed.then(|| Leaving::plan(context, slice::from_ref(name), Answer::Open, &mut shown));
    let leaving = leaving.transpose()?;
    shown.step(format!("About to reinstall {name}"));
    shown.step("WARNING: This erases its system disk, with all containers, images and remaining volumes.");
    volumes.add_to(&mut shown, &args.destroy.words);
    let declined = Failure::new(format!("`{name}` was not reinstalled")).hint("`-y` skips the question");
    shown.always_ask("Are you sure?", declined);
    let Some(approval) = shown.approve(args.confirmed.consent())? else { return Ok(ExitCode::SUCCESS) };
    // Run the driver's checks while the machine is still intact. The driver's PXE server keeps running until this
    // function returns.
    let _prepared = prepare::prepare_from(context, kind, &create, name, Some(record.clone()))?;
    volumes.evacuate(context)?;
    machine_store::write_atomic(
        &machine.place.dir.join(PLAN),
        &serde_json::to_vec(&plan).expect("a plan is plain JSON"),
        0o600,
    )?;
    leaving.map_or(Ok(()), |leaving| leaving.perform(context, &approval))?;
    retire(context, machine, &record, &approval)?;
    // The computer must be installed even if its former volumes still need attention.
    machine_control::failure::warn(volumes.settle(context));
    create::run(context, &create)
}

/// Returns whether an interrupted reinstallation has taken this machine off that cluster.
pub(super) fn has_left(machine: &Machine, cluster: &MachineName) -> bool {
    let Ok(Some(plan)) = stored_plan(&machine.place.dir.join(PLAN)) else { return false };
    plan.former_id == machine.record.id && plan.membership.is_some_and(|it| it.cluster == *cluster)
}

fn stored_plan(path: &Path) -> Result<Option<Plan>, Failure> {
    if !machine_store::is_there(path)? {
        return Ok(None);
    }
    serde_json::from_slice(&machine_store::read(path)?)
        .map_err(|error| Failure::because(format!("{} is damaged", path.display()), &error))
}

/// Returns the record with which the installation begins. `original` is the machine with the driver that created it.
fn unfinished_record(
    context: &Context,
    machine: &Machine,
    original: Option<&Machine>,
) -> Result<Record, Failure> {
    let Machine { record, kind, place, .. } = original.unwrap_or(machine);
    let Record { name, driver_name, driver, .. } = record;
    let metal = kind.bare_metal().ok_or_else(|| {
        Failure::new(format!("the driver `{driver_name}` cannot reinstall `{name}`"))
            .hint(format!("remove it with `rmachine rm {name}`, and create it again"))
    })?;
    refuse_unfinished(machine)?;
    let driver = metal.for_reinstallation(place, driver)?;
    let mut record = Record { id: Uuid::new_v4(), progress: Progress::Driver, driver, ..record.clone() };
    if let Some(origin) = machine.origin() {
        record.host_options.auth_options = prepare::auth_options(context, name, &origin.names);
    }
    Ok(record)
}

/// Returns the machine's cluster membership. Fails unless the other members can keep the store running and readmit the
/// machine.
fn membership(context: &Context, machine: &Machine) -> Result<Option<Membership>, Failure> {
    let name = &machine.record.name;
    let Some(cluster) = machine.record.host_options.cluster.clone() else { return Ok(None) };
    let record = cluster::load(context, &cluster)?;
    let Some(member) = record.members.get(name) else { return Ok(None) };
    let seen = quorum::require_majority(context, &record)?;
    if seen.quorum.voters.iter().all(|voter| voter.machine.as_ref() == Some(name)) {
        return Err(Failure::new(format!(
            "`{name}` is the only manager of cluster `{cluster}`, whose store would be lost"
        ))
        .hint(format!("add another manager, or give the cluster up with `rmachine cluster leave {name}`")));
    }
    if seen.quorum.removing_ends_it(slice::from_ref(name)) {
        return Err(Failure::new(format!("without `{name}`, cluster `{cluster}` has no majority"))
            .hint(format!("start the other managers with `rmachine cluster start --cluster {cluster}`")));
    }
    let has_own_address = machine.driver.address() != Some(member.address.to_string());
    Ok(Some(Membership {
        cluster,
        is_manager: roles::is_manager_in(&record, name, &seen.members),
        address: has_own_address.then_some(member.address),
    }))
}

/// Deletes the certificates of a machine that has left its cluster, and replaces its record.
fn retire(context: &Context, machine: &Machine, record: &Record, _: &Approval) -> Result<(), Failure> {
    let name = &record.name;
    let (now, _lock) = locked(context, name)?;
    if now.record.id != machine.record.id {
        return Err(Failure::new(format!("another command has replaced `{name}` meanwhile")));
    }
    roster::take_over(&now)?;
    for file in MEMBER.iter().chain(&["server.pem", "server-key.pem", files::KUBERNETES]) {
        remove_file(&machine.place.dir.join(file))?;
    }
    Ok(context.store.save(record)?)
}

fn remove_file(path: &Path) -> Result<(), Failure> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(Failure::because(format!("could not remove {}", path.display()), &error))
        }
        _ => Ok(()),
    }
}

impl Reinstall {
    /// Builds the `create` command that completes the reinstallation. It needs no engine flags, because the engine's
    /// settings are in the machine's record.
    fn for_create(&self, context: &Context, record: &Record, plan: &Plan) -> Result<Create, Failure> {
        let membership = plan.membership.as_ref();
        let values = [
            ("metal-interface", self.metal_interface.clone()),
            ("metal-image", self.metal_image.clone()),
            ("metal-disk", self.metal_disk.clone()),
            ("metal-address", self.metal_address.clone()),
            ("cluster", membership.map(|it| it.cluster.to_string())),
            ("managers", membership.map(|it| u8::from(it.is_manager).to_string())),
            ("cluster-address", membership.and_then(|it| Some(it.address?.to_string()))),
        ];
        let mut flags: Vec<OsString> = values
            .into_iter()
            .filter_map(|(flag, value)| Some(format!("--{flag}={}", value?).into()))
            .collect();
        if self.metal_erase {
            flags.push("--metal-erase".into());
        }
        let mut create = Create::from_words(&record.driver_name, &self.name, &flags)?;
        let stored = &record.host_options.ignition;
        create.ignition =
            self.ignition.clone().or((!stored.is_empty()).then(|| context.store.root().join(stored)));
        Ok(create)
    }
}
