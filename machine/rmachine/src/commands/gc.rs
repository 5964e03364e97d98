//! `rmachine gc`: removes the resources that deleted machines left at their providers.

mod selection;

use std::collections::BTreeSet;
use std::process::ExitCode;

use clap::Args;
use machine_cloud::created;
use machine_control::confirm::ask;
use machine_control::context::Context;
use machine_control::drivers;
use machine_control::failure::Failure;
use machine_driver::{Inventory, Resource};
use selection::Selection;
use uuid::Uuid;

use crate::aftermath::leftovers;
use crate::commands::force::DryRun;
use crate::commands::printout::Printout;
use crate::driver_flags::DriverFlags;

/// Flags of `gc`.
#[derive(Debug, Args)]
pub(crate) struct Gc {
    /// Search this driver's account for leftover resources, by tag.
    /// The driver's flags and environment variables select the account. Without
    /// --driver, gc retries the removals that failed during `rm -f`
    #[arg(long, short)]
    driver: Option<String>,
    /// Include resources from other storage paths, with a question for each server
    #[arg(long, requires = "driver")]
    all_stores: bool,
    /// Forget the machines that `rm -f` could not remove, instead of retrying
    #[arg(long, conflicts_with = "driver")]
    forget: bool,
    #[command(flatten)]
    dry_run: DryRun,
    /// Do not prompt for confirmation
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    driver_flags: DriverFlags<false>,
}

pub(crate) fn run(context: &Context, args: &Gc) -> Result<ExitCode, Failure> {
    let failures = match &args.driver {
        Some(name) => {
            search(context, args, drivers::find(name)?.inventory(&args.driver_flags.matches)?.as_ref())?
        }
        None => retry_removals(context, args)?,
    };
    Failure::join(failures).map_or(Ok(ExitCode::SUCCESS), Err)
}

fn retry_removals(context: &Context, args: &Gc) -> Result<Vec<Failure>, Failure> {
    let leftovers = context.store.leftovers()?;
    let lines = leftovers.iter().map(|(_, it)| format!("{} machine {} ({})", it.driver_name, it.name, it.id));
    if !confirm(args, lines.collect())? {
        eprintln!("hint: `rmachine gc -d DRIVER` searches an account by tag");
        return Ok(Vec::new());
    }
    let results = leftovers.into_iter().map(|(store, record)| {
        let name = record.name.clone();
        if args.forget {
            context.store.forget_leftover(record.id)?;
        } else {
            leftovers::remove(context, &store, record).map_err(|failure| {
                let hint = "if it is gone at its provider, `rmachine gc --forget` drops it";
                failure.within(&format!("`{name}` is not removed")).hint(hint)
            })?;
        }
        eprintln!("{} {name}", if args.forget { "Forgot" } else { "Removed" });
        Ok(())
    });
    Ok(results.filter_map(Result::err).collect())
}

fn search(context: &Context, args: &Gc, inventory: &dyn Inventory) -> Result<Vec<Failure>, Failure> {
    // List the resources before reading the records. `create` saves a record before it creates resources, so the
    // resources of a concurrent `create` are never mistaken for leftovers.
    let resources = inventory.list(&Default::default())?;
    if let Some(part) = inventory.searched_part() {
        eprintln!("note: searched {part}");
    }
    let leftovers = context.store.leftovers().unwrap_or_default();
    for (_, record) in &leftovers {
        let is_found = resources.iter().any(|resource| resource.machine == record.id);
        if !is_found && args.driver.as_ref() == Some(&record.driver_name) {
            eprintln!("note: `{}` was not found here; `rmachine gc` looks where it was created", record.name);
        }
    }
    let in_use = ids_in_use(context)?;
    let store = context.store.id()?;
    let unused = resources.into_iter().filter(|resource| !in_use.contains(&resource.machine));
    // A plugin names the kinds of its resources itself, so any of them may be a server.
    let is_built_in = drivers::BUILT_IN.iter().any(|kind| Some(kind.info().name) == args.driver.as_deref());
    let is_server = |resource: &Resource| !is_built_in || resource.is_server();
    let selection =
        Selection::new(unused.collect(), store, is_server, |id| created::is_recorded(&context.store, id));
    let mut ours = if args.all_stores { selection.all().to_vec() } else { selection.own() };
    let skipped = selection.all().len() - ours.len();
    if skipped > 0 {
        eprintln!("note: skipped {skipped} of other stores; `--all-stores --dry-run` lists them");
    }
    let describe = |resource: &Resource| format!("{} {} ({})", resource.kind, resource.name, resource.id);
    if !confirm(args, ours.iter().map(describe).collect())? {
        return Ok(Vec::new());
    }
    if args.all_stores && !args.yes {
        let mut kept = Vec::new();
        for server in selection.foreign_servers() {
            if !ask(&format!(
                "Another storage path may be using {}. Destroy it with its data?",
                describe(server)
            ))? {
                kept.push(server);
            }
        }
        ours.retain(|resource| !Selection::is_needed_by(resource, &kept));
    }
    let mut failures = Vec::new();
    let mut surviving = Vec::new();
    for resource in &ours {
        // A `create` may have begun to use the resource while we were waiting for confirmation.
        if machine_cloud::claims::all(context.store.root())?.contains(&resource.machine) {
            eprintln!("Kept {}, which is in use again", describe(resource));
        } else if Selection::is_needed_by(resource, &surviving) {
            eprintln!("Kept {}, because its server still exists", describe(resource));
        } else if let Err(error) = inventory.delete(context.cancel(), resource) {
            surviving.extend(resource.is_server().then_some(resource));
            failures.push(error.into());
        } else {
            if resource.is_server() {
                created::forget(&context.store, resource.machine);
                if leftovers.iter().any(|(_, record)| record.id == resource.machine) {
                    context.store.forget_leftover(resource.machine)?;
                }
            }
            eprintln!("Removed {}", describe(resource));
        }
    }
    Ok(failures)
}

/// Returns the ids of the store's machines and of their shared resources. Fails if a record is unreadable: that
/// machine's resources would look unused.
pub(super) fn ids_in_use(context: &Context) -> Result<BTreeSet<Uuid>, Failure> {
    let mut ids = BTreeSet::new();
    for name in context.store.names()? {
        match context.store.load(&name) {
            Ok(record) => ids.extend([record.id]),
            Err(_) if !context.store.has(&name)? || context.store.is_unrecorded(&name) => {}
            Err(error) => {
                return Err(Failure::from(error).within("cannot determine which resources are in use"));
            }
        }
    }
    ids.extend(machine_cloud::claims::all(context.store.root())?);
    Ok(ids)
}

fn confirm(args: &Gc, lines: Vec<String>) -> Result<bool, Failure> {
    let out = Printout::new(args.dry_run);
    lines.iter().for_each(|line| out.item(line));
    out.finish(Ok(()))?;
    if lines.is_empty() {
        eprintln!("Nothing to remove");
        return Ok(false);
    }
    Ok(!args.dry_run.is_set()
        && (args.yes || ask(if args.forget { "Forget these?" } else { "Remove these?" })?))
}
