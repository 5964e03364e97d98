//! `update`: chooses the new content of a template or unit, begins its rollout, and prints the progress.

use fleet_api::Unit;
use fleet_api::rollout::{Progress, Update};
use fleet_unit::{UnitName, UnitOptions};
use rollout_core::outdated;

use crate::cli::UpdateArgs;
use crate::client::Client;
use crate::error::CliError;
use crate::rollout::Runner;
use crate::unit_args::{beside, file_content, has_own_file, unit_name};

pub(crate) async fn run(client: &Client, args: &UpdateArgs) -> Result<u8, CliError> {
    let name = unit_name(&args.unit)?;
    if let Some(template) = name.template() {
        let message = format!(
            "{name} is an instance of {template}: update that, or replace this one with \
             `fleetctl start --replace {name}`"
        );
        return Err(CliError::Usage(message));
    }
    let stored = client.unit(name.as_str()).await?.ok_or_else(|| CliError::NoUnit(name.to_string()))?;
    let new = if args.rollback {
        UnitOptions(client.previous(name.as_str()).await?.options)
    } else if let Some(content) = file_content(&args.unit, &name)? {
        content
    } else if name.is_template() && !args.unit.contains('/') {
        eprintln!("there is no file {name} here: the instances get the stored template");
        UnitOptions(stored.options.clone())
    } else {
        return Err(CliError::Usage(format!("{} is not a file: nothing to update with", args.unit)));
    };
    let is_repeated = !differs(&stored, &new);
    let all = client.units().await?;
    // As with `start`, an instance's own file takes precedence over the template.
    let (own, units): (Vec<&Unit>, Vec<&Unit>) = outdated(&all, &name, &new)
        .into_iter()
        .partition(|unit| name.is_template() && has_own_file(&unit.name, &args.unit));
    own.iter().for_each(|unit| warn_of_own_file(&unit.name, &args.unit));
    let old = if is_repeated { client.previous(name.as_str()).await.ok() } else { Some(stored.clone()) };
    let old = UnitOptions(old.unwrap_or_default().options);
    for unit in units.iter().filter(|unit| differs(unit, &old)) {
        eprintln!(
            "warning: {} has another text than the template had: a rollback will not restore it",
            unit.name
        );
    }
    let mut update = Update::new(new, args.wait);
    update.rollback = args.rollback;
    update.except = own.iter().map(|unit| unit.name.clone()).collect();
    let mut runner = Runner::begin(client, &name, &update).await?;
    if name.is_template() && !is_repeated {
        say!("Unit {name} replaced");
    }
    let mut shown = Progress::default();
    while runner.progress().running {
        runner.poll(client, &name).await?;
        print_news(&shown, runner.progress());
        shown.clone_from(runner.progress());
    }
    if let Some(reason) = &shown.failure {
        report_failure(args, &name, reason, &shown);
        return Ok(1);
    }
    if shown.total == 0 {
        say!("{name}: nothing to update");
    }
    Ok(0)
}

fn warn_of_own_file(name: &str, template: &str) {
    let file = beside(template, name);
    let text = format!(
        "{name} has a file of its own and is left alone; `fleetctl start --replace {file}` applies that"
    );
    eprintln!("warning: {}", crate::typed(&text));
}

fn print_news(shown: &Progress, progress: &Progress) {
    for warning in progress.warnings.iter().skip(shown.warnings.len()) {
        eprintln!("warning: {}", crate::typed(warning));
    }
    for (index, name) in progress.updated.iter().enumerate().skip(shown.updated.len()) {
        say!("Unit {name} updated ({} of {})", index + 1, progress.total);
    }
}

fn report_failure(args: &UpdateArgs, name: &UnitName, reason: &str, progress: &Progress) {
    eprintln!("error: {}", crate::typed(reason));
    if progress.failed_again {
        eprintln!(
            "it has this version already, or depends on a unit that has: restart or unload it before you continue"
        );
    }
    if !progress.pending.is_empty() {
        eprintln!("{}", still_old(&progress.pending));
    }
    if !args.rollback {
        let name = beside(&args.unit, name.as_str());
        eprintln!(
            "{}",
            crate::typed(&format!("hint: `fleetctl update --rollback {name}` restores the previous version"))
        );
    }
}

/// Lists on standard error the instances whose content differs from their template.
pub(crate) async fn report_outdated(
    client: &Client,
    argument: &str,
    template: &UnitName,
    new: &UnitOptions,
) -> Result<(), CliError> {
    let all = client.units().await?;
    let names = outdated(&all, template, new).into_iter().map(|unit| unit.name.clone());
    let units: Vec<_> = names.filter(|name| !has_own_file(name, argument)).collect();
    if !units.is_empty() {
        let template = beside(argument, template.as_str());
        eprintln!("{}", still_old(&units));
        eprintln!(
            "{}",
            crate::typed(&format!("hint: `fleetctl update {template}` changes one after another"))
        );
    }
    Ok(())
}

fn still_old(names: &[String]) -> String {
    let count = names.len();
    let names = names.join(", ");
    if count == 1 {
        format!("1 instance still has the old text: {names}")
    } else {
        format!("{count} instances still have the old text: {names}")
    }
}

fn differs(unit: &Unit, new: &UnitOptions) -> bool {
    !new.same_as(&UnitOptions(unit.options.clone()))
}
