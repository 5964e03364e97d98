//! Implements `cat`, which prints the content of a submitted unit.

use fleet_unit::UnitOptions;

use crate::cli::OneUnit;
use crate::client::Client;
use crate::error::CliError;
use crate::unit_args::unit_name;

pub(crate) async fn run(client: &Client, args: &OneUnit) -> Result<u8, CliError> {
    let name = unit_name(&args.unit)?;
    let unit =
        client.unit(name.as_str()).await?.ok_or_else(|| CliError::Plain(format!("Unit {name} not found")))?;
    put!("{}", UnitOptions(unit.options).to_text());
    Ok(0)
}
