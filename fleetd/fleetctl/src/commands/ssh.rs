//! Implements `ssh`, which opens a shell or runs a command on a given machine, or on the machine that runs a given
//! unit.

use std::process::Command;

use crate::cli::{Global, SshArgs};
use crate::client::Client;
use crate::error::CliError;
use crate::machines::Machines;
use crate::tunnel::{askpass_environment, ssh_options};
use crate::unit_args::{is_global, unit_name};

pub(crate) async fn run(client: &Client, global: &Global, args: &SshArgs) -> Result<u8, CliError> {
    let machines = Machines::of(client).await?;
    let (machine, command) = target(client, &machines, args).await?;
    let address = machines.by_id(&machine).map(|it| it.primary_ip.as_str()).filter(|ip| !ip.is_empty());
    let address = address.ok_or_else(|| CliError::Plain("Could not determine address of machine.".into()))?;
    let mut ssh = Command::new("ssh");
    ssh.args(ssh_options(global)).args(["-p", &args.ssh_port.to_string()]).envs(askpass_environment());
    if args.forward_agent {
        ssh.arg("-A");
    }
    // The machines may be in a network that only the tunnel's host reaches.
    if let Some(tunnel) = &global.tunnel {
        ssh.args(["-J", &format!("{}@{tunnel}", global.ssh_username)]);
    }
    ssh.arg(format!("{}@{address}", global.ssh_username)).args(command);
    let program =
        |error: std::io::Error| CliError::Program { program: "ssh".into(), reason: error.to_string() };
    let status = ssh.status().map_err(program)?;
    Ok(status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(255))
}

/// Returns the target machine, and the remaining arguments, which form the command.
async fn target<'a>(
    client: &Client,
    machines: &Machines,
    args: &'a SshArgs,
) -> Result<(String, &'a [String]), CliError> {
    let machine_named = |word: &str| machines.find(word).map(|machine| machine.id.clone());
    let refused = |reason: &str| CliError::Plain(format!("Unable to proceed: {reason}"));
    match (&args.machine, &args.unit) {
        (Some(_), Some(_)) => {
            Err(CliError::Plain("Both machine and unit flags provided, please specify only one.".into()))
        }
        (Some(machine), None) => Ok((machine_named(machine)?, without_dashes(&args.target))),
        (None, Some(unit)) => Ok((machine_of(client, unit).await?, without_dashes(&args.target))),
        (None, None) => {
            let (first, rest) =
                args.target.split_first().ok_or_else(|| refused("one machine or unit must be provided"))?;
            let machine = match (machine_named(first), machine_of(client, first).await) {
                (Ok(_), Ok(_)) => {
                    let reason = format!(
                        "ambiguous argument, both machine and unit found for `{first}`.\n\
                         Please use flag `--machine` or `--unit` to refine the search"
                    );
                    return Err(refused(&reason));
                }
                (Ok(machine), _) | (_, Ok(machine)) => machine,
                (Err(_), Err(CliError::Plain(reason))) => return Err(CliError::Plain(reason)),
                (Err(CliError::NoMachine(_)), Err(CliError::NoUnit(_))) => {
                    return Err(refused("could not find matching unit or machine"));
                }
                (Err(failure), Err(_)) => return Err(failure),
            };
            Ok((machine, without_dashes(rest)))
        }
    }
}

/// Strips the leading `--` from the command in `ssh UNIT -- command`.
fn without_dashes(words: &[String]) -> &[String] {
    words.strip_prefix(&["--".to_owned()]).unwrap_or(words)
}

async fn machine_of(client: &Client, unit: &str) -> Result<String, CliError> {
    let name = unit_name(unit)?;
    let unit = client.unit(name.as_str()).await?.ok_or_else(|| CliError::NoUnit(name.to_string()))?;
    if is_global(&unit) {
        return Err(CliError::Plain("Unable to proceed: global units unsupported".into()));
    }
    if unit.machine_id.is_empty() {
        return Err(CliError::Plain(format!("{name} is on no machine; `fleetctl why {name}` explains why")));
    }
    Ok(unit.machine_id)
}
