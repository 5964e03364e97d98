//! Shell completion of the units and machines that fleetd knows.

use std::process::ExitCode;
use std::time::Duration;

use clap::Parser as _;
use command_guide::complete::{Candidate, Position, answer, end_after};

use crate::cli::Cli;
use crate::client::Client;

/// The timeout for the whole completion, including fleetd's response.
const LIMIT: Duration = Duration::from_secs(1);

/// Prints the candidates for a shell's completion script. The last word may be empty.
pub(crate) fn run(words: &[String]) -> ExitCode {
    end_after(LIMIT);
    let answer = answer(crate::command(), words, names);
    put!("{}", answer.text());
    ExitCode::from(answer.code())
}

fn names(position: &Position<'_>) -> Option<Vec<Candidate>> {
    let is_unit = matches!(position.argument, "unit" | "units" | "template");
    if !is_unit && position.argument != "machine" {
        return None;
    }
    // fleetd's endpoint comes from the environment or from the flags typed so far.
    let flags = position
        .flags
        .iter()
        .filter(|(id, _)| ["endpoint", "cert_file", "key_file", "ca_file"].contains(&id.as_str()));
    let flags = flags.map(|(id, value)| format!("--{}={value}", id.replace('_', "-")));
    let cli =
        Cli::try_parse_from(["fleetctl".to_owned()].into_iter().chain(flags).chain(["version".to_owned()]));
    let client = crate::client::from_flags(&cli.ok()?.global).ok()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
    let found = runtime
        .block_on(async { if is_unit { units(&client, position).await } else { machines(&client).await } });
    // Commands that start units also accept unit files, which the shell offers because of the argument's value hint.
    found.filter(|found| !found.is_empty())
}

async fn units(client: &Client, position: &Position<'_>) -> Option<Vec<Candidate>> {
    let templates = matches!(position.commands, ["scale" | "update"]);
    let units = client.units().await.ok()?.into_iter();
    let units =
        units.filter(|unit| !position.given.contains(&unit.name) && (!templates || unit.name.contains("@.")));
    Some(units.map(|unit| (unit.name, unit.current_state)).collect())
}

async fn machines(client: &Client) -> Option<Vec<Candidate>> {
    let machines = client.machines().await.ok()?.into_iter();
    Some(
        machines
            .map(
                |it| {
                    if it.hostname.is_empty() { (it.id, it.primary_ip) } else { (it.hostname, it.primary_ip) }
                },
            )
            .collect(),
    )
}
