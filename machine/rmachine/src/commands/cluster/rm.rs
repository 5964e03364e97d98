//! `rmachine cluster rm`: removes a cluster, and on request its machines.
//!
//! Up to release 0.5.0, this command only logged out on a workstation that had used `cluster login`, with or without
//! `-f`. Scripts rely on that, so such a workstation destroys a cluster only with `--destroy`.

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use machine_cluster::users::{self, Role};
use machine_cluster::{cluster, detached, joined, keys, kubernetes, roster, turn};
use machine_control::confirm::{Answer, ask};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::joined::provider;
use machine_control::machine::Machine;
use machine_driver::Scope;
use machine_types::MachineName;

use crate::aftermath::Aftermath;
use crate::commands::rm::remove_all;
use crate::volumes::departure::{Action, DestroyVolumes, Request};

/// The timeout for listing the machines that joined by themselves.
const LIST_TIMEOUT: Duration = Duration::from_secs(10);

/// Flags of `cluster rm`.
#[derive(Debug, Args)]
pub(super) struct Remove {
    /// Name of the cluster
    name: MachineName,
    /// Also remove the cluster's machines and their data, after a prompt
    #[arg(long)]
    destroy: bool,
    /// With --destroy, do not prompt. Without it, remove the machines at once, which
    /// works only on the workstation that created the cluster
    #[arg(long, short)]
    force: bool,
    #[command(flatten)]
    given_up: DestroyVolumes,
}

pub(super) fn run(context: &Context, args: &Remove) -> Result<ExitCode, Failure> {
    let name = &args.name;
    cluster::reject_newer(context, name)?;
    let directory = context.store.cluster(name);
    match users::role(&directory) {
        Some(role) if args.destroy && role != Role::Admin => {
            return Err(Failure::new(role.refusal("`cluster rm --destroy`", Role::Admin)));
        }
        Some(_) if !args.destroy && args.force => {
            return Err(Failure::new(format!(
                "this workstation has logged in to cluster `{name}`, so `-f` does not say whether to log out or to destroy it"
            ))
            .hint(format!(
                "`rmachine cluster logout {name}` leaves the cluster running; `rmachine cluster rm --destroy {name}` \
                 deletes it with its machines"
            )));
        }
        Some(_) if !args.destroy => return super::login::log_out(context, name),
        _ => {}
    }
    let removes_machines = args.destroy || args.force;
    let _turn = removes_machines.then(|| turn::take(context, name, "cluster rm")).transpose()?;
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
    Request { is_forced, ..Request::new(&machines, Action::Remove, given_up) }
        .plan(context)?
        .present(given_up)?;
    if args.destroy && !machines.is_empty() {
        let fates = check(context, name, &machines)?;
        if !args.force {
            confirm(name, &fates)?;
        }
    }
    let aftermath = Aftermath::of(context, &machines);
    let left_over = if machines.is_empty() { Vec::new() } else { remove_all(context, &machines)? };
    if keys::is_login(&directory) {
        roster::log_out(context, name)?;
    } else {
        remove_directory(context, name)?;
    }
    aftermath.settle(context, if args.force { Answer::Yes } else { Answer::Open });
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
        return Err(Failure::new(format!("cluster `{name}` still has machines: {}", names.join(", ")))
            .hint(format!("remove them first, or all with `rmachine cluster rm --destroy {name}`")));
    }
    machines.extend(cluster::all_machines(context, name)?.into_iter().map(|machine| machine.record.name));
    Ok(machines)
}

/// Returns a line for each machine that says what becomes of it. Fails if this workstation cannot delete a server,
/// because the cluster's list may be the only record of that server.
fn check(context: &Context, cluster: &MachineName, machines: &[MachineName]) -> Result<Vec<String>, Failure> {
    let fate = |name: &MachineName| {
        let machine = provider::view(Machine::load(context, name)?)?;
        machine.check_removal()?;
        let is_deleted = machine.kind.info().scope == Scope::Machine && machine.kind.bare_metal().is_none();
        Ok::<_, Failure>(if is_deleted {
            format!("{name} is deleted with its data ({})", machine.record.driver_name)
        } else {
            format!("{name} keeps running with its data, outside any cluster")
        })
    };
    let mut fates = Vec::new();
    let mut obstacles = Vec::new();
    let mut names = Vec::new();
    for name in machines {
        match fate(name) {
            Ok(line) => fates.push(line),
            Err(failure) => {
                obstacles.push(failure.within(&format!("`{name}` cannot be deleted")));
                names.push(name.as_str());
            }
        }
    }
    if !obstacles.is_empty() {
        let names = names.join(" ");
        obstacles.push(Failure::new(format!("cluster `{cluster}` is unchanged")).hint(format!(
            "if you delete those servers yourself, run `rmachine rm -f {names}`, and repeat this command"
        )));
    }
    Failure::join(obstacles).map_or(Ok(fates), Err)
}

fn confirm(name: &MachineName, fates: &[String]) -> Result<(), Failure> {
    eprintln!("About to destroy cluster `{name}`, for all its users:");
    fates.iter().for_each(|fate| eprintln!("  {fate}"));
    if ask("Are you sure?")? {
        return Ok(());
    }
    Err(Failure::new(format!("cluster `{name}` is unchanged")).hint("add `-f` to skip the question"))
}

fn remove_directory(context: &Context, name: &MachineName) -> Result<(), Failure> {
    let dir = context.store.cluster(name);
    let _lock = cluster::lock(context, name)?;
    kubernetes::forget(context, name);
    std::fs::remove_dir_all(&dir)
        .or_else(|error| if error.kind() == std::io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
        .map_err(|error| Failure::because(format!("could not remove {}", dir.display()), &error))
}
