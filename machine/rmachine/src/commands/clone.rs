//! `rmachine clone`: creates a machine with a copy of another machine's data and a new identity.

use std::process::ExitCode;

use clap::Args;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::keys::sync_keys;
use machine_control::machine::{Machine, READY_LIMIT, known, locked, refuse_unfinished};
use machine_control::progress::Printer;
use machine_control::{identity, ignition};
use machine_store::Draft;
use machine_types::{MachineName, Record};
use machine_workstation::directories::inherited;
use machine_workstation::{settings, sleep};
use uuid::Uuid;

use crate::commands::power::start_all;
use crate::commands::rename::{in_directory_of, refuse_taken};
use crate::commands::snapshot::{copy_disk, now, refuse_member};

/// Arguments of `clone`.
#[derive(Debug, Args)]
pub(crate) struct Clone {
    /// Name of the machine
    name: String,
    /// Name of the copy
    new: MachineName,
    /// Start the copy
    #[arg(long)]
    start: bool,
}

pub(crate) fn run(context: &Context, args: &Clone) -> Result<ExitCode, Failure> {
    let new = &args.new;
    copy(context, &known(&args.name)?, new)?;
    if args.start {
        return start_all(context, std::slice::from_ref(new), READY_LIMIT);
    }
    eprintln!("hint: start it with `rmachine start {new}`");
    Ok(ExitCode::SUCCESS)
}

fn copy(context: &Context, name: &MachineName, new: &MachineName) -> Result<(), Failure> {
    refuse_taken(context, new)?;
    let (mut source, _lock) = locked(context, name)?;
    let _new_lock = context.lock(new)?;
    refuse_taken(context, new)?;
    let id = Uuid::new_v4();
    let driver = source.driver.copied(new, id)?;
    refuse_unfinished(&source)?;
    refuse_member(&source, "a second one like it")?;
    identity::require(context, &source)?;
    let printer = Printer::new(new);
    context.store.sweep();
    let draft = Draft::begin(&context.store.machine(new))?;
    printer.step(&format!("copying the disk of {name}"));
    copy_disk(context, &mut source, &printer, &draft.path().join(machine_core::files::DISK))?;
    settings::Sharing::of(&source.place.dir).save(draft.path())?;
    inherited::mark(&source, draft.path())?;
    if let Some(delay) = sleep::recorded(&source.place.dir) {
        sleep::save(draft.path(), delay)?;
    }
    let record = Record { id, driver, created: now(), ..source.record.clone() };
    settle(context, in_directory_of(record, new), draft, ignition::stored(&source)?.as_ref())?;
    printer.step(&format!("is a copy of {name}"));
    Ok(())
}

/// Finishes a machine that has a copy of another machine's disk: creates its keys and record, and moves it into the
/// store.
pub(crate) fn settle(
    context: &Context,
    record: Record,
    draft: Draft,
    extra: Option<&hostos_config::Config>,
) -> Result<(), Failure> {
    let mut machine = Machine::of(context, record)?;
    // The machine stays in the draft directory until it is complete.
    machine.place.dir = draft.path().to_owned();
    if let Some(extra) = extra {
        machine_store::write_atomic(&draft.path().join(ignition::EXTRA), extra.to_json().as_bytes(), 0o600)?;
    }
    identity::write(context, &machine, extra, true)?;
    context.store.save_in(draft.path(), &machine.record)?;
    sync_keys(context, draft.path())?;
    context.cancel().check()?;
    Ok(draft.finish()?)
}
