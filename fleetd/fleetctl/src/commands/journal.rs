//! `journal` and `status`: fetch a unit's log and status through the API.

mod merged;

use std::io::Write as _;

use fleet_unit::{TargetState, UnitName};

use crate::cli::{JournalArgs, StatusArgs};
use crate::client::Client;
use crate::error::CliError;
use crate::machines::Machines;
use crate::unit_args::{is_global, unit_name};

pub(crate) async fn journal(client: &Client, args: &JournalArgs) -> Result<u8, CliError> {
    if let Some(pattern) = merged::pattern(&args.unit) {
        return merged::run(client, &pattern, args).await;
    }
    let name = placed(client, &args.unit, "running").await?;
    let mut path = format!("/journal/{name}?lines={}&output={}", args.lines, args.output);
    if args.follow {
        path.push_str("&follow=1");
    }
    if let Some(machine) = &args.machine {
        path.push_str(&format!("&machineID={}", Machines::of(client).await?.find(machine)?.id));
    }
    Ok(client.stream(&path, print).await?)
}

/// The exit code of `systemctl status` for a unit that is not running.
const NOT_RUNNING: u8 = 3;

/// Prints the status of each unit. Stops at the first non-zero exit code of `systemctl status`, and returns that code.
pub(crate) async fn status(client: &Client, args: &StatusArgs) -> Result<u8, CliError> {
    for (index, unit) in args.units.iter().enumerate() {
        let name = placed(client, unit, "loaded").await?;
        if index > 0 {
            say!();
        }
        let code = client.stream(&format!("/status/{name}"), print).await?;
        // For a global unit, the status above covers only one machine, so also print each machine's report.
        let mut copies = client.why(name.as_str()).await.ok().and_then(|why| why.reports).unwrap_or_default();
        if copies.len() < 2 {
            copies.clear();
        }
        for copy in &copies {
            eprintln!("{}", crate::typed(&copy.sentence));
        }
        if code != 0 {
            return Ok(code);
        }
        if copies.iter().any(|copy| copy.outcome == fleet_api::Outcome::Failed) {
            return Ok(NOT_RUNNING);
        }
    }
    Ok(0)
}

/// Resolves `arg` to a unit name. Fails with fleet's message if the unit does not exist, or if it is inactive and not
/// global.
async fn placed(client: &Client, arg: &str, wanted: &str) -> Result<UnitName, CliError> {
    let name = unit_name(arg)?;
    let unit = client.unit(name.as_str()).await?;
    let unit = unit.ok_or_else(|| CliError::Plain(format!("Unit {name} does not exist.")))?;
    if !is_global(&unit) && unit.current_state == TargetState::Inactive.as_str() {
        return Err(CliError::Plain(format!("Unit {name} does not appear to be {wanted}.")));
    }
    Ok(name)
}

fn print(bytes: &[u8]) {
    let mut stdout = std::io::stdout();
    let _ = stdout.write_all(bytes);
    let _ = stdout.flush();
}
