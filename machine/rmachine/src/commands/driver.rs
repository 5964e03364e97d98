//! `rmachine driver`: lists drivers, and runs the conformance suite against one.

use std::cell::Cell;
use std::ffi::OsString;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::keys::own_keys;
use machine_control::machine::Machine;
use machine_control::progress::Printer;
use machine_control::{drivers, ignition};
use machine_core::contract::{self, Subject};
use machine_core::driver::Cancel;
use machine_types::Progress;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::commands::create::Create;
use crate::commands::create::prepare::prepare;
use crate::commands::format::Format;

/// Arguments of `driver`.
#[derive(Debug, Args)]
pub(crate) struct DriverArgs {
    #[command(subcommand)]
    command: DriverCommand,
}

#[derive(Debug, Subcommand)]
enum DriverCommand {
    /// List the drivers that `create -d` accepts
    Ls(Format),
    /// Test a driver: create, stop, start, kill and remove one real machine
    Check {
        /// Name of the driver
        driver: String,
        /// Flags to pass to `create`
        #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "FLAG")]
        flags: Vec<OsString>,
    },
}

pub(crate) fn run(context: &Context, args: &DriverArgs) -> Result<ExitCode, Failure> {
    match &args.command {
        DriverCommand::Ls(format) => list(*format),
        DriverCommand::Check { driver, flags } => check(context, &create_args(driver, flags)?)?,
    }
    Ok(ExitCode::SUCCESS)
}

fn list(format: Format) {
    let drivers: Vec<_> = drivers::all().iter().map(|kind| kind.info()).collect();
    if format.is_json() {
        let rows = drivers.iter().map(|driver| json!({ "Name": driver.name, "Description": driver.summary }));
        return say!("{:#}", Value::from_iter(rows));
    }
    let width = drivers.iter().map(|driver| driver.name.len()).max().unwrap_or_default();
    say!("{:width$}   DESCRIPTION", "NAME");
    for driver in drivers {
        say!("{:width$}   {}", driver.name, driver.summary);
    }
}

fn create_args(driver: &str, flags: &[OsString]) -> Result<Create, Failure> {
    let name = format!("check-{:08x}", Uuid::new_v4().as_fields().0);
    Create::from_words(driver, &name, flags)
}

/// Runs the conformance suite. The test machine is recorded in the store while the suite runs, so that `rm` can find it
/// if this command is killed.
fn check(context: &Context, args: &Create) -> Result<(), Failure> {
    let kind = drivers::find(&args.driver)?;
    let name = args.check(kind)?.remove(0);
    let _lock = context.lock(&name)?;
    let (machine, printer) = prepare(context, kind, args, &name)?.begin(context)?;
    let result = run_suite(context, args, machine, &printer);
    match Machine::load(context, &name).and_then(|mut it| it.remove_resources(&Cancel::default())) {
        Ok(()) => context.store.remove(&name)?,
        Err(left) => {
            eprintln!("warning: {}\nhint: remove the machine with `rmachine rm {name}`", left.message)
        }
    }
    result?;
    say!("driver {} passed", args.driver);
    Ok(())
}

fn run_suite(
    context: &Context,
    args: &Create,
    mut machine: Machine,
    printer: &Printer,
) -> Result<(), Failure> {
    let config = ignition::render(&machine, &own_keys(context, &machine)?, None)?;
    machine.record.progress = Progress::Driver;
    context.store.save(&machine.record)?;
    let Machine { kind, driver, place, .. } = machine;
    let driver = Cell::new(Some(driver));
    let subject = Subject {
        place: &place,
        new: &|| driver.take().expect("the suite takes the driver once"),
        load: &|data| kind.load(&place, data),
        ignition: config.as_bytes(),
        ready_limit: args.ready_limit(),
    };
    Ok(contract::run(&subject, printer, context.cancel())?)
}
