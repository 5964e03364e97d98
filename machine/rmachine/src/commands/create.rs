//! `rmachine create`: creates a machine, or resumes an interrupted creation, until its engine answers over TLS. All
//! checks run before anything is written, and a later failure is rolled back.

mod demotion;
pub(crate) mod engine;
mod firewall;
mod flags;
pub(super) mod from_file;
mod kubernetes;
mod membership;
mod mounts;
pub(crate) mod prepare;
mod resources;
mod takeover;
mod undo;
mod workers;
mod workstation;

use std::process::ExitCode;
use std::sync::{Mutex, PoisonError};
use std::thread;

pub(crate) use flags::Create;
use fleet_join::MemberRole;
use machine_cluster::plan::{self, Plan};
use machine_cluster::routing::Network;
use machine_cluster::{join, member, moved};
use machine_control::context::Context;
use machine_control::emulation::Change;
use machine_control::failure::Failure;
use machine_control::keys::{own_keys, sync_keys};
use machine_control::machine::Machine;
use machine_control::progress::Printer;
use machine_control::tasks::each;
use machine_control::{drivers, first_keys, ignition, progress};
pub(crate) use machine_core::size;
use machine_store::Lock;
use machine_types::{MachineName, Progress};
use machine_workstation::{ports, sleep};
use prepare::Prepared;

use crate::start::{bring_up, bring_up_with};

/// Runs the command `create` itself, which is stricter about a config than the commands that call [`run`].
pub(crate) fn run_command(context: &Context, args: &Create) -> Result<ExitCode, Failure> {
    run_with(context, args, firewall::check)
}

pub(crate) fn run(context: &Context, args: &Create) -> Result<ExitCode, Failure> {
    run_with(context, args, |_| Ok(()))
}

fn run_with(
    context: &Context,
    args: &Create,
    check_config: fn(&hostos_config::Config) -> Result<(), Failure>,
) -> Result<ExitCode, Failure> {
    progress::follow_docker_machine();
    scaled_timeout::set(args.ready_limit());
    let kind = drivers::find(&args.driver)?;
    let names = args.check(kind)?;
    args.driver_flags.warn_of_foreign(kind)?;
    crate::swarm::check(&args.swarm_options())?;
    if kind.bare_metal().is_some() {
        // The computer may be a machine that another administrator has installed.
        crate::named::refresh(context);
    }
    if let Some(cluster) = args.cluster_name() {
        machine_cluster::roster::sync(context, &cluster);
        machine_cluster::keys::check_can_admit(context, &cluster)?;
    }
    let _keys = args.cluster_name().map(|it| machine_cluster::kubernetes::borrowed::keys(context, &it));
    workers::check(context, args, &names)?;
    let request = kubernetes::request(context, kind, args, &names)?;
    if request.is_some() && kubernetes::are_members(context, args, &names)? {
        names.iter().for_each(|name| eprintln!("({name}) is finished already, and left as it is"));
        demotion::demote(context, args, &names)?;
        return kubernetes::finish(context, args, request.as_ref(), &names);
    }
    if let Some(cluster) = args.cluster_name()
        && join::finish_for_colleague(context, &cluster, &names)?
        && names.iter().all(|name| context.store.load(name).is_ok_and(|it| it.is_complete()))
    {
        return kubernetes::finish(context, args, request.as_ref(), &names);
    }
    // Refuse existing machines now, rather than after waiting for their locks.
    prepare::left_to_create(context, args, &names)?;
    let extra = args
        .ignition
        .as_deref()
        .map(|path| ignition::read_with(path, args.files_dir.as_deref()))
        .transpose()?;
    engine::check(kind, args, extra.as_ref())?;
    extra.as_ref().map_or(Ok(()), check_config)?;
    if let Some(cluster) = args.cluster_name() {
        moved::follow_cluster(context, &cluster);
    }

    let locks = lock_all(context, &names)?;
    let all = names;
    let names = prepare::left_to_create(context, args, &all)?;
    for name in all.iter().filter(|name| !names.contains(name)) {
        eprintln!("({name}) is finished already, and left as it is");
    }
    membership::check(context, args, &names)?;
    let prepare = |name| prepare::prepare(context, kind, args, name);
    let prepared = names.iter().map(prepare).collect::<Result<Vec<_>, _>>()?;
    kubernetes::check(context, args, request.as_ref(), &prepared)?;
    if args.emulate {
        // Fetches the emulators, while a failure still leaves nothing behind.
        for Prepared { machine, .. } in &prepared {
            Change::new(context, machine, true)?;
        }
    }

    let is_new_cluster = membership::is_new(context, args)?;
    let has_firewall = prepared.iter().any(|it| it.machine.driver.cluster_network().is_some());
    let lacks_firewall = prepared.iter().any(|it| it.machine.driver.can_add_cluster_firewall());
    let has_addresses = prepared.iter().any(|it| Network::of_machine(&it.machine).assigns_addresses());
    let plan = if has_addresses { membership::plan(context, args, &names)? } else { None };
    let cluster = match &plan {
        Some(plan) => Some(plan.name.clone()),
        None => prepared.iter().find_map(|it| membership::to_join_after_boot(args, &it.machine)),
    };
    create_all(context, args, prepared, extra.as_ref(), plan.as_ref())?;

    let Some(cluster) = cluster else { return Ok(ExitCode::SUCCESS) };
    member::wait_for_fleet(context, &cluster, &names)?;
    // In a routed cluster, the first machine already applied the defaults when it joined.
    if is_new_cluster && plan.is_some() {
        machine_cluster::hardening::apply_defaults(context, &cluster);
    }
    if has_firewall {
        machine_cluster::ports::warn_of_outsiders(context, &cluster);
        eprintln!(
            "hint: the cluster's firewall closes published ports until you open them: `rmachine cluster port add --cluster {cluster} 80`"
        );
    } else if lacks_firewall {
        eprintln!(
            "hint: these machines have no firewall until `rmachine cluster harden --cluster {cluster}`"
        );
    }
    drop(locks);
    // `apply` does this itself, once the new machines have their labels.
    if !is_new_cluster && args.from_file.options.is_empty() {
        crate::volumes::lost::restore_on_new_machines(context, &cluster);
    }
    kubernetes::finish(context, args, request.as_ref(), &all)
}

/// Locks the machines in a fixed order, so that two commands cannot deadlock.
fn lock_all(context: &Context, names: &[MachineName]) -> Result<Vec<Lock>, Failure> {
    let mut sorted = names.to_vec();
    sorted.sort();
    sorted.iter().map(|name| context.lock(name)).collect()
}

/// Creates the machines in parallel. If a machine fails, it is removed from its cluster.
fn create_all(
    context: &Context,
    args: &Create,
    prepared: Vec<Prepared>,
    extra: Option<&hostos_config::Config>,
    plan: Option<&Plan>,
) -> Result<(), Failure> {
    let managers = workers::PendingManagers::default();
    // `each` only lends its items, and a thread must own its machine.
    let slot = |prepared: Prepared| {
        let is_manager = workers::role(args, &prepared.machine.record.name) == MemberRole::Manager;
        Mutex::new(Some((prepared, is_manager.then(|| managers.add()))))
    };
    let slots: Vec<_> = prepared.into_iter().map(slot).collect();
    let result = each(&slots, |slot| {
        let taken = slot.lock().unwrap_or_else(PoisonError::into_inner).take();
        let (prepared, _pending) = taken.expect("each slot is visited once");
        let name = prepared.machine.record.name.clone();
        let result = create_one(context, args, prepared, extra, plan, &managers);
        if result.is_err()
            && let Some(plan) = plan
        {
            plan.note_failure(&name);
        }
        result
    });
    if result.is_err()
        && let Some(plan) = plan
    {
        plan::withdraw(context, plan);
    }
    result.map(drop)
}

/// Creates a machine, and removes its remains after a failure.
fn create_one(
    context: &Context,
    args: &Create,
    prepared: Prepared,
    extra: Option<&hostos_config::Config>,
    plan: Option<&Plan>,
    managers: &workers::PendingManagers,
) -> Result<(), Failure> {
    let (mut machine, printer) = prepared.begin(context)?;
    match finish(context, args, &mut machine, extra, plan, managers, &printer) {
        Ok(()) => {
            let name = &machine.record.name;
            printer.step("ready");
            progress::report(&format!("hint: point your docker client to it with `rmachine use {name}`"));
            if machine.kind.hypervisor().is_some() && plan.is_none() {
                progress::report(&format!("hint: {}", port_hint(&machine)));
            }
            Ok(())
        }
        Err(mut failure) => {
            takeover::add_closing_note(args, &machine, &mut failure);
            // Report the failure now. The error itself is printed only when all machines have finished, and the wait
            // for another physical computer can be long.
            let others_may_wait = machine.kind.bare_metal().is_some() && args.names.len() > 1;
            if others_may_wait && failure.code != Failure::INTERRUPTED {
                printer.step(&format!("failed: {}", failure.message));
            }
            plan.iter().for_each(|plan| plan.withdraw_voter(context, &machine.record.name));
            Err(undo::undo(context, machine, failure))
        }
    }
}

/// Returns a hint on how to reach a container of a local machine.
fn port_hint(machine: &Machine) -> String {
    if machine.forwards_published_ports() {
        "what a container publishes is open here too: after `docker run -d -p 8080:80 …`, look at \
         http://localhost:8080"
            .to_owned()
    } else {
        format!(
            "open a port that a container publishes here too: `rmachine port add {} 8080`",
            machine.record.name
        )
    }
}

/// Runs all steps of `create` that follow writing the machine's record, until the engine is running. Each step is
/// idempotent.
fn finish(
    context: &Context,
    args: &Create,
    machine: &mut Machine,
    extra: Option<&hostos_config::Config>,
    plan: Option<&Plan>,
    managers: &workers::PendingManagers,
    printer: &Printer,
) -> Result<(), Failure> {
    args.from_file.save_options(machine)?;
    if machine.driver.has_own_engine() {
        // The engine's owner manages its keys. Only our own keys are stored beside the record.
        own_keys(context, machine)?;
        sync_keys(context, &machine.place.dir)?;
        return save_progress(context, machine, Progress::Done);
    }
    if let Some(extra) = extra {
        if takeover::has_other_system(machine) && !args.hostos {
            printer
                .step("warning: this system has no Ignition; only the engine's files of `--ignition` apply");
        }
        let path = machine.place.dir.join(ignition::EXTRA);
        machine_store::write_unsynced(&path, extra.to_json().as_bytes(), 0o600)?;
        machine.record.host_options.ignition = context.relative(&path);
    }
    if let Some(sharing) = args.workstation_settings {
        sharing.save(&machine.place.dir)?;
    }
    if machine.kind.hypervisor().is_some() && plan.is_none() && machine.record.progress < Progress::Driver {
        engine::allow_for_overload(&mut machine.record.host_options.engine_options, printer)?;
    }
    let limit = args.ready_limit();
    if machine.driver.has_own_ssh() {
        save_progress(context, machine, Progress::Driver)?;
        machine.drive(context, printer, limit, |driver, session| driver.allocate(session))?;
    }
    let keys = own_keys(context, machine)?;
    machine.record.progress = machine.record.progress.max(Progress::Keys);
    printer.step("keys and certificates are created");
    context.cancel().check()?;
    if let Some(plan) = plan {
        member::register(context, plan, machine, printer)?;
    }
    takeover::run(context, args, machine, printer)?;
    let first =
        first_keys::are_needed(machine).then(|| first_keys::instead_of(&keys, machine)).transpose()?;
    let config = ignition::render(machine, first.as_ref().unwrap_or(&keys), extra)?;
    save_progress(context, machine, Progress::Driver)?;
    machine.drive(context, printer, limit, |driver, session| driver.create(session, config.as_bytes()))?;
    if first.is_some() {
        first_keys::replace(context, machine, &keys, printer, limit)?;
    }
    let dir = machine.place.dir.clone();
    if args.ssh_agent {
        ports::agent::allow(&dir)?;
    }
    if let Some(delay) = args.sleep_after {
        sleep::save(&dir, delay)?;
    }
    // The keys are synced while the machine starts.
    let (started, synced) = thread::scope(|scope| {
        let sync = scope.spawn(|| sync_keys(context, &dir));
        let invite = |machine: &Machine| {
            plan.map_or(Ok(()), |plan| {
                member::invite_first_worker(context, plan, machine, || managers.wait())
            })
        };
        let started = bring_up_with(context, machine, printer, limit, invite);
        (started, sync.join().unwrap_or_else(|_| Err(Failure::new("a bug in rmachine: a thread panicked"))))
    });
    started?;
    synced?;
    if args.emulate {
        printer.step(&Change::new(context, machine, true)?.apply(machine)?);
    }
    let role = workers::role(args, &machine.record.name);
    if role == MemberRole::Worker {
        managers.wait();
        if let Some(plan) = plan {
            member::wait_until_working(context, plan, machine, printer)?;
        }
    }
    if let Some(cluster) = membership::to_join_after_boot(args, machine) {
        let is_node = kubernetes::is_wanted(context, args)?;
        let terms = join::Terms::new(membership::address(context, args, &cluster, machine)?, Some(role));
        join::join_new_with(context, &cluster, machine, terms, is_node, printer, bring_up)?;
        membership::announce(context, args, &cluster);
    }
    save_progress(context, machine, Progress::Done)?;
    if let Some(plan) = plan
        && role == MemberRole::Manager
    {
        member::wait_until_voting(context, plan, machine, printer)?;
    }
    crate::swarm::apply_flags(context, machine)
}

fn save_progress(context: &Context, machine: &mut Machine, progress: Progress) -> Result<(), Failure> {
    machine.record.progress = progress;
    Ok(context.store.save(&machine.record)?)
}
