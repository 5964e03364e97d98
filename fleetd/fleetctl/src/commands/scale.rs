//! Implements `scale`, which runs the requested number of instances of a template, numbered from 1.

use std::collections::BTreeSet;

use fleet_api::Unit;
use fleet_unit::{TargetState, UnitName, UnitOptions};

use crate::cli::ScaleArgs;
use crate::client::Client;
use crate::commands::update::report_outdated;
use crate::error::CliError;
use crate::unit_args::{beside, has_own_file, submitted, unit_name};

/// The maximum number of instances, which is the same as for autoscaling.
const MAX_INSTANCES: u32 = 10_000;

pub(crate) async fn run(client: &Client, args: &ScaleArgs) -> Result<u8, CliError> {
    if args.instances > MAX_INSTANCES {
        let count = args.instances;
        return Err(CliError::Usage(format!("{count} instances are too many: the limit is {MAX_INSTANCES}")));
    }
    let template = template_name(&args.template)?;
    let source = submitted_template(client, &args.template, &template).await?;
    let all = client.units().await?;
    let numbered: BTreeSet<u32> = all.iter().filter_map(|unit| number_of(&template, &unit.name)).collect();
    for number in 1..=args.instances {
        let name = instance(&template, number)?;
        if !numbered.contains(&number) && has_own_file(name.as_str(), &args.template) {
            let file = beside(&args.template, name.as_str());
            let text = format!(
                "{name} gets the template's text; `fleetctl start --replace {file}` applies its own file"
            );
            eprintln!("warning: {}", crate::typed(&text));
        }
        let options = if numbered.contains(&number) { Vec::new() } else { source.options.clone() };
        let desired_state = TargetState::Launched.to_string();
        client.put_unit(&Unit { name: name.to_string(), desired_state, options, ..Unit::default() }).await?;
    }
    let surplus: Vec<u32> = numbered.into_iter().filter(|number| *number > args.instances).collect();
    for number in &surplus {
        client.delete_unit(instance(&template, *number)?.as_str()).await?;
    }
    say!("{template}: {} requested, {} destroyed", args.instances, surplus.len());
    if args.instances > 0 {
        eprintln!(
            "{}",
            crate::typed("hint: they start in the background; `fleetctl list-units` shows which run")
        );
    }
    report_outdated(client, &args.template, &template, &UnitOptions(source.options)).await?;
    super::autoscale::warn_of_autoscaler(client, template.as_str()).await;
    Ok(0)
}

pub(super) fn template_name(argument: &str) -> Result<UnitName, CliError> {
    let name = unit_name(argument)?;
    if !name.is_template() {
        return Err(CliError::Usage(format!("{name} is not a template; name it like web@ or web@.service")));
    }
    Ok(name)
}

/// Submits the template if the cluster lacks it. The argument may be the path of its file.
pub(super) async fn submitted_template(
    client: &Client,
    argument: &str,
    name: &UnitName,
) -> Result<Unit, CliError> {
    let file = if std::path::Path::new(argument).exists() { argument } else { name.as_str() };
    submitted(client, file, None).await?.ok_or_else(|| CliError::NoUnit(name.to_string()))
}

fn instance(template: &UnitName, number: u32) -> Result<UnitName, CliError> {
    template.with_instance(&number.to_string()).map_err(|error| CliError::Usage(error.to_string()))
}

fn number_of(template: &UnitName, name: &str) -> Option<u32> {
    let name: UnitName = name.parse().ok()?;
    // `web@01` and `web@1` are different units.
    name.instance()?.parse().ok().filter(|number| instance(template, *number).is_ok_and(|own| own == name))
}
