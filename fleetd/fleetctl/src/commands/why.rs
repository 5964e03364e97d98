//! `why`: explains a unit's state and placement.

use fleet_api::Outcome;

use crate::cli::OneUnit;
use crate::client::Client;
use crate::error::CliError;
use crate::unit_args::unit_name;

pub(crate) async fn run(client: &Client, args: &OneUnit, json: bool) -> Result<u8, CliError> {
    let why = client.why(unit_name(&args.unit)?.as_str()).await?;
    if json {
        say!("{}", serde_json::to_string(&why).map_err(fleet_client::Error::from)?);
    } else {
        // Skip healthy reports: for a healthy unit, only the placement needs explaining.
        let is_well = |outcome| matches!(outcome, Outcome::Running | Outcome::Loaded);
        for report in why.reports.into_iter().flatten().filter(|report| !is_well(report.outcome)) {
            say!("{}", crate::typed(&report.sentence));
        }
        say!("{}: {}", why.name, why.explanation);
    }
    Ok(0)
}
