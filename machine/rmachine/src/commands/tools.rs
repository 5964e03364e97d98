//! `rmachine fleetctl`, `kvctl` and `etcdctl`: run the client of that name against a cluster, and exit with its exit
//! code. The client is looked for beside rmachine, then in a hostbox beside rmachine, then in PATH.
//!
//! Members know each other by their addresses on the cluster's own network, but the workstation can reach them only
//! through forwarded ports. This module therefore intercepts the arguments that would make a client dial the members'
//! own addresses.

mod fleet_ssh;

use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use clap::Args;
use command_guide::complete::{COMMAND, Position};
use hostos_api::Arch;
use machine_cluster::moved;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_provision::hostbox_for;
use machine_types::MachineName;

use crate::commands::env::cluster_variables;
use crate::current::named_or_current;

/// Arguments of `fleetctl`, `kvctl` and `etcdctl`.
#[derive(Debug, Args)]
pub(crate) struct Tool {
    /// Cluster to connect to [default: the current one]
    #[arg(long, value_name = "NAME")]
    cluster: Option<MachineName>,
    /// Command and flags to pass to the tool; --help lists them
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "COMMAND")]
    words: Vec<String>,
}

pub(crate) fn run(context: &Context, program: &str, args: &Tool) -> Result<ExitCode, Failure> {
    let words = match args.words.split_first() {
        Some((first, rest)) if first == "--" => rest,
        _ => &args.words,
    };
    if requests_help(words) {
        return help(context, program, words);
    }
    let name = named_or_current(context, args.cluster.as_ref())?;
    moved::follow_cluster(context, &name);
    if program == "fleetctl"
        && let Some(words) = fleet_ssh::parse(words)
    {
        return fleet_ssh::run(context, &name, &words);
    }
    let words = if program == "fleetctl" { words.to_vec() } else { without_cluster_flag(words) };
    let error = for_cluster(context, program, &name)?.args(words).exec();
    Err(Failure::because(format!("could not start {program}"), &error))
}

/// Returns a command that runs the client `program`, with the environment variables that point it to the cluster
/// `name`.
pub(super) fn for_cluster(context: &Context, program: &str, name: &MachineName) -> Result<Command, Failure> {
    let mut command = find(context, program)?;
    command.envs(cluster_variables(context, name, None)?);
    if std::env::var_os("FLEETCTL_REQUEST_TIMEOUT").is_none() {
        // Emulated machines are slow to answer.
        command.env("FLEETCTL_REQUEST_TIMEOUT", "15");
    }
    Ok(command)
}

/// Returns whether the arguments only ask for help, which needs no cluster. A trailing help flag does not count if the
/// subcommand is `ssh` or `lock`, or if more than two words precede the flag. In those cases, the flag may be meant for
/// a command that the client runs.
fn requests_help(words: &[String]) -> bool {
    let is_help = |word: &String| ["--help", "-h"].contains(&word.as_str());
    match words {
        [] => true,
        [first, ..] if is_help(first) || first == "help" => true,
        [first, .., last] => is_help(last) && words.len() < 4 && !["ssh", "lock"].contains(&first.as_str()),
        [_] => false,
    }
}

/// Prints the program's own help, and the one flag that rmachine adds.
fn help(context: &Context, program: &str, words: &[String]) -> Result<ExitCode, Failure> {
    let default = ["--help".to_owned()];
    let words = if words.is_empty() { &default } else { words };
    let status = find(context, program)?
        .args(words)
        .status()
        .map_err(|error| Failure::because(format!("could not start {program}"), &error))?;
    if words.len() == 1 {
        say!("\n`rmachine {program} --cluster NAME COMMAND` talks to that cluster, if there are several.");
    }
    Ok(ExitCode::from(u8::try_from(status.code().unwrap_or(1)).unwrap_or(1)))
}

/// Replaces this process with the client program, which then prints the shell completions for its own arguments.
/// Returns only if the program cannot be started.
pub(crate) fn complete(
    context: &Context,
    program: &str,
    cluster: Option<&MachineName>,
    position: &Position<'_>,
) {
    let Ok(mut command) = find(context, program) else { return };
    let cluster = named_or_current(context, cluster);
    if let Ok(variables) = cluster.and_then(|name| cluster_variables(context, &name, None)) {
        command.envs(variables);
    }
    if position.given.is_empty() && "--cluster".starts_with(position.current) && !position.current.is_empty()
    {
        say!("--cluster\tCluster to connect to");
    }
    let error = command.arg(COMMAND).args(position.given).arg(position.current).exec();
    tracing::debug!(%error, program, "cannot complete its words");
}

/// Removes the flag `--cluster` from `endpoint …` and `defrag`, because it would make the client ask the members for
/// addresses that the workstation cannot reach. The flag is not needed, since the given endpoints already include all
/// running members.
fn without_cluster_flag(words: &[String]) -> Vec<String> {
    let goes_round = words.iter().any(|word| ["endpoint", "defrag"].contains(&word.as_str()));
    let drops = |word: &&String| goes_round && (*word == "--cluster" || word.starts_with("--cluster="));
    words.iter().filter(|word| !drops(word)).cloned().collect()
}

pub(crate) fn find(context: &Context, program: &str) -> Result<Command, Failure> {
    let mut command = find_program(context, program)?;
    command.env(command_guide::CALLED_AS, format!("rmachine {program}"));
    Ok(command)
}

fn find_program(context: &Context, program: &str) -> Result<Command, Failure> {
    let own = std::env::current_exe().ok();
    let beside = own.as_deref().and_then(Path::parent);
    if let Some(path) = beside.map(|dir| dir.join(program)).filter(|path| path.is_file()) {
        return Ok(Command::new(path));
    }
    let in_hostbox = |hostbox: PathBuf| {
        let mut command = Command::new(hostbox);
        command.arg0(program);
        command
    };
    if let Some(hostbox) = beside.map(|dir| dir.join("hostbox")).filter(|path| path.is_file()) {
        return Ok(in_hostbox(hostbox));
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found: Option<PathBuf> =
        std::env::split_paths(&path).map(|dir| dir.join(program)).find(|path| path.is_file());
    let installed = hostbox_for(crate::image::from_source::hostbox(context).as_deref(), Arch::NATIVE).ok();
    found.map(Command::new).or(installed.map(in_hostbox)).ok_or_else(|| {
        Failure::new(format!("there is no `{program}` on this workstation"))
            .hint(format!("build it with `rmachine image build`, or put `{program}` into PATH"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<String> {
        line.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn no_client_is_sent_to_addresses_that_only_the_members_reach() {
        for (line, rest) in [
            ("endpoint status --cluster", "endpoint status"),
            ("-w table endpoint health --cluster=true", "-w table endpoint health"),
            ("defrag --cluster", "defrag"),
            ("put --cluster x", "put --cluster x"),
        ] {
            assert_eq!(without_cluster_flag(&words(line)), words(rest));
        }
    }

    #[test]
    fn help_needs_no_cluster_unless_a_machine_is_asked() {
        for (line, is_help) in [
            ("", true),
            ("--help", true),
            ("help start", true),
            ("member add --help", true),
            ("start", false),
            ("ssh a ls -h", false),
            ("lock l df -h", false),
        ] {
            assert_eq!(requests_help(&words(line)), is_help, "{line}");
        }
    }
}
