//! `rmachine cluster rm`: removes a cluster, and on request its machines.
//!
//! Up to release 0.5.0, this command only logged out on a workstation that had used `cluster login`, with or without
//! `-f`. Scripts rely on that, so such a workstation destroys a cluster only with `--destroy`.

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use machine_cluster::users::{self, Role};
use machine_cluster::{cluster, detached, joined, keys, kubernetes, roster, turn};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::joined::provider;
use machine_control::machine::Machine;
use machine_control::planner::Plan;
use machine_driver::Scope;
use machine_types::MachineName;

use crate::aftermath::Aftermath;
use crate::commands::force::Confirmed;
use crate::commands::rm::remove_all;
use crate::volumes::departure::{Action, DestroyVolumes, Request};

/// The timeout for listing the machines that joined by themselves.
const LIST_TIMEOUT: Duration = Duration::from_secs(10);

/// Flags of `cluster rm`.
#[derive(Debug, Args)]
pub(super) struct Remove {
    /// Name of the cluster
    #[arg(long = "cluster", value_name = "NAME")]
    name: MachineName,
    /// Also remove the cluster's machines and their data, after a prompt
    #[arg(long)]
    destroy: bool,
    /// With --destroy, do not prompt. Without it, remove the machines at once, which
    /// works only on the workstation that created the cluster
    #[arg(long, short)]
    force: bool,
    #[command(flatten)]
    confirmed: Confirmed,
    #[command(flatten)]
    given_up: DestroyVolumes,
}

pub(super) fn run(context: &Context, args: &Remove) -> Result<ExitCode, Failure> {
    let name = &args.name;
    cluster::reject_newer(context, name)?;
    let directory = context.store.cluster(name);
    let consent = args.confirmed.consent_or(args.force);
    let mut plan = Plan::default();
    match users::role(&directory) {
        Some(role) if args.destroy && role != Role::Admin => {
            return Err(Failure::new(role.refusal("`cluster rm --destroy`", Role::Admin)));
        }
        Some(_) if !args.destroy && args.force => {
            return Err(Failure::new(format!(
                "this workstation has logged in to cluster `{name}`, so `-f` does not say whether to log out or to destroy it"
            ))
            .hint(format!(
                "`rmachine cluster logout --cluster {name}` leaves the cluster running; `rmachine cluster rm --destroy --cluster {name}` \
                 deletes it with its machines"
            )));
        }
        Some(_) if !args.destroy => {
            plan.step(format!("About to log out of cluster `{name}`, which keeps running"));
            return match plan.approve(consent)? {
                Some(_) => super::login::log_out(context, name),
                None => Ok(ExitCode::SUCCESS),
            };
        }
        _ => {}
    }
    let removes_machines = args.destroy || args.force;
    let takes_turn = removes_machines && !consent.is_dry_run;
    let _turn = takes_turn.then(|| turn::take(context, name, "cluster rm")).transpose()?;
    if args.destroy {
        update_machines(context, name);
    }
    let mut machines = machines(context, name, removes_machines)?;
    if args.destroy {
        // Add the members whose records cannot be loaded, so that `check` names them.
        machines.extend(cluster::find(context, name)?.into_iter().flat_map(|it| it.members.into_keys()));
    }
    machines.sort();
    machines.dedup();
    let given_up = &args.given_up.words;
    let is_forced = args.force || !args.destroy;
    let request = Request { is_forced, ..Request::new(&machines, Action::Remove, given_up) };
    request.plan(context)?.add_to(&mut plan, given_up);
    if machines.is_empty() {
        plan.step(format!("About to remove cluster `{name}`, which has no machines, and its keys"));
    } else {
        plan.step(format!("About to destroy cluster `{name}`, for all its users:"));
        let former = detached::machines(context, name)?;
        for machine in &machines {
            let Ok(fate) = fate(context, machine) else { continue };
            if former.contains(machine) {
                plan.loss(format!(
                    "  {fate}; it is a former member, and may have data that the cluster lacks"
                ));
            } else {
                plan.step(format!("  {fate}"));
            }
        }
        if args.destroy {
            check(context, name, &machines).unwrap_or_else(|failure| plan.obstacle(failure));
        }
        let declined =
            Failure::new(format!("cluster `{name}` is unchanged")).hint("`--yes` skips the question");
        plan.always_ask("Are you sure?", declined);
    }
    let Some(approval) = plan.approve(consent)? else { return Ok(ExitCode::SUCCESS) };
    let aftermath = Aftermath::of(context, &machines);
    let left_over = if machines.is_empty() { Vec::new() } else { remove_all(context, &machines, &approval)? };
    if keys::is_login(&directory) {
        roster::log_out(context, name)?;
    } else {
        remove_directory(context, name)?;
    }
    aftermath.settle(context, consent.answer);
    if !left_over.is_empty() {
        return Err(Failure::new(format!("the provider may still run and bill {}", left_over.join(", "))).hint(
            "`rmachine gc` tries again where a hint above says so, and needs the provider's credentials; delete the \
             others at their provider",
        ));
    }
    Ok(ExitCode::SUCCESS)
}

/// Records the machines that this workstation has not seen yet. A cluster that is down can still be destroyed.
fn update_machines(context: &Context, name: &MachineName) {
    match roster::update(context, name) {
        Ok(()) => drop(joined::refresh_cluster(context, name, LIST_TIMEOUT)),
        Err(failure) => eprintln!(
            "warning: any machine that another workstation has added lately is unknown here, and keeps running: {}",
            failure.message
        ),
    }
}

/// Returns the machines to remove with a cluster. Unless `removes_machines` is set, fails if there are any besides the
/// workers that joined by themselves.
fn machines(
    context: &Context,
    name: &MachineName,
    removes_machines: bool,
) -> Result<Vec<MachineName>, Failure> {
    let mut machines: Vec<MachineName> =
        cluster::machines(context, name)?.into_iter().map(|machine| machine.record.name).collect();
    machines.extend(detached::machines(context, name)?);
    if machines.is_empty() {
        if !machine_store::is_there(&context.store.cluster(name))? {
            cluster::load(context, name)?;
        }
        cluster::reject_logged_out(context, name)?;
    } else if !removes_machines {
        let names: Vec<&str> = machines.iter().map(MachineName::as_str).collect();
        return Err(Failure::new(format!("cluster `{name}` still has machines: {}", names.join(", "))).hint(
            format!("remove them first, or all with `rmachine cluster rm --destroy --cluster {name}`"),
        ));
    }
    machines.extend(cluster::all_machines(context, name)?.into_iter().map(|machine| machine.record.name));
    Ok(machines)
}

/// Says what becomes of a machine.
fn fate(context: &Context, name: &MachineName) -> Result<String, Failure> {
    let machine = provider::view(Machine::load(context, name)?)?;
    let is_deleted = machine.kind.info().scope == Scope::Machine && machine.kind.bare_metal().is_none();
    Ok(if is_deleted {
        format!("{name} is deleted with its data ({})", machine.record.driver_name)
    } else {
        format!("{name} keeps running with its data, outside any cluster")
    })
}

/// Fails if this workstation cannot delete a server, because the cluster's list may be the only record of that server.
fn check(context: &Context, cluster: &MachineName, machines: &[MachineName]) -> Result<(), Failure> {
    let mut obstacles = Vec::new();
    let mut names = Vec::new();
    for name in machines {
        if let Err(failure) =
            Machine::load(context, name).and_then(provider::view).and_then(|it| it.check_removal())
        {
            obstacles.push(failure.within(&format!("`{name}` cannot be deleted")));
            names.push(name.as_str());
        }
    }
    if !obstacles.is_empty() {
        let names = names.join(" ");
        obstacles.push(Failure::new(format!("cluster `{cluster}` is unchanged")).hint(format!(
            "if you delete those servers yourself, run `rmachine rm -f {names}`, and repeat this command"
        )));
    }
    Failure::join(obstacles).map_or(Ok(()), Err)
}

fn remove_directory(context: &Context, name: &MachineName) -> Result<(), Failure> {
    let dir = context.store.cluster(name);
    let _lock = cluster::lock(context, name)?;
    kubernetes::forget(context, name);
    std::fs::remove_dir_all(&dir)
        .or_else(|error| if error.kind() == std::io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
        .map_err(|error| Failure::because(format!("could not remove {}", dir.display()), &error))
}
