//! `rmachine fleetctl ssh`: uses rmachine's own ssh client through the machine's forwarded port, because fleetctl would
//! dial an address that only the cluster's machines can reach.

use std::process::ExitCode;

use machine_cluster::cluster;
use machine_cluster::kv::Kv;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_core::cluster::Member;
use machine_types::MachineName;
use serde_json::Value;

/// fleetctl's global flags that take their value as a separate argument.
const WITH_VALUE: [&str; 13] = [
    "ca-file",
    "cert-file",
    "driver",
    "endpoint",
    "etcd-key-prefix",
    "format",
    "key-file",
    "known-hosts-file",
    "request-timeout",
    "ssh-timeout",
    "ssh-username",
    "strict-host-key-checking",
    "tunnel",
];

/// The minimum length of an id prefix. A shorter word may be a name.
const SHORTEST_ID: usize = 8;

/// The machine to log in to, and what to run there.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Words<'a> {
    target: &'a str,
    command: &'a [String],
}

/// Parses fleetctl's arguments, if their command is `ssh`.
pub(super) fn parse(words: &[String]) -> Option<Words<'_>> {
    let (_, rest) = flags(words, &WITH_VALUE);
    let (_, rest) = rest.split_first().filter(|(command, _)| *command == "ssh")?;
    let (flags, rest) = flags(rest, &["machine", "unit", "ssh-port"]);
    let rest = without_dashes(rest);
    let named = flags.iter().find(|(flag, _)| ["machine", "unit"].contains(flag)).map(|(_, value)| *value);
    let (target, command) = match (named, rest.split_first()) {
        (Some(target), _) => (target, rest),
        (None, Some((target, command))) => (target.as_str(), command),
        (None, None) => ("", rest),
    };
    Some(Words { target, command: without_dashes(command) })
}

fn without_dashes(words: &[String]) -> &[String] {
    words.strip_prefix(&["--".to_owned()]).unwrap_or(words)
}

/// Splits the leading flags, each with its value, from the remaining arguments.
fn flags<'a>(mut words: &'a [String], with_value: &[&str]) -> (Vec<(&'a str, &'a str)>, &'a [String]) {
    let mut flags = Vec::new();
    while let Some((word, rest)) = words.split_first() {
        // As in Go programs, a flag may start with one dash or two.
        let Some(flag) = word.strip_prefix('-').filter(|flag| !flag.is_empty() && *flag != "-") else {
            break;
        };
        let flag = flag.trim_start_matches('-');
        words = rest;
        if let Some(flag) = flag.split_once('=') {
            flags.push(flag);
        } else if with_value.contains(&flag) {
            let Some((value, rest)) = rest.split_first() else { break };
            flags.push((flag, value));
            words = rest;
        } else {
            flags.push((flag, ""));
        }
    }
    (flags, words)
}

/// Logs in to a machine. The arguments give the machine's name, address or id, or name a unit that runs on the machine.
pub(super) fn run(context: &Context, cluster: &MachineName, words: &Words<'_>) -> Result<ExitCode, Failure> {
    let target = words.target;
    let kept = cluster::load(context, cluster)?;
    let machines = cluster::all_machines(context, cluster)?;
    if target.is_empty() {
        return Err(
            Failure::new("`fleetctl ssh` needs a machine or a unit").hint("write `fleetctl ssh NAME`")
        );
    }
    let id_of = |member: &Member| member.machine.map(|id| id.simple().to_string());
    let is_meant = |name: &MachineName, member: &Member| {
        let has_id = target.len() >= SHORTEST_ID && id_of(member).is_some_and(|id| id.starts_with(target));
        name.as_str() == target || member.address.to_string() == target || has_id
    };
    let mut members = kept.members.iter();
    let name = match members.find(|(name, member)| is_meant(name, member)) {
        Some((name, _)) => Some(name),
        None => {
            let states = Kv::of(context, cluster)?.fleet("/state")?;
            machine_of(&states, target).and_then(|id| {
                let mut members = kept.members.iter();
                members.find(|(_, member)| id_of(member).as_ref() == Some(&id)).map(|(name, _)| name)
            })
        }
    };
    let names: Vec<&str> = machines.iter().map(|machine| machine.record.name.as_str()).collect();
    let Some(name) = name.filter(|name| names.contains(&name.as_str())) else {
        return Err(Failure::new(format!(
            "`{target}` is neither a machine that is reached from here nor a unit on one"
        ))
        .hint(format!("log in by name: `rmachine ssh NAME`; the machines are {}", names.join(", "))));
    };
    crate::commands::ssh::log_in(context, name, words.command.to_vec())
}

/// Returns the id of the machine that a unit is on.
fn machine_of(states: &Value, unit: &str) -> Option<String> {
    let is_meant = |name: &str| name == unit || name.strip_suffix(".service") == Some(unit);
    let mut states = states["states"].as_array()?.iter();
    let state = states.find(|state| state["name"].as_str().is_some_and(is_meant))?;
    state["machineID"].as_str().map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fleetctls_arguments_select_the_machine() {
        for (line, expected) in [
            ("ssh c", Some("c:")),
            ("--debug ssh c uptime", Some("c:uptime")),
            ("--request-timeout 5 -format=json ssh -A c -- grep -- x", Some("c:grep -- x")),
            ("ssh --machine c ls -la", Some("c:ls -la")),
            ("ssh -unit=web@1 ls", Some("web@1:ls")),
            ("ssh -- c uptime", Some("c:uptime")),
            ("ssh", Some(":")),
            ("start ssh", None),
            ("--tunnel ssh list-units", None),
            ("", None),
        ] {
            let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
            let found = parse(&words).map(|it| format!("{}:{}", it.target, it.command.join(" ")));
            assert_eq!(found.as_deref(), expected, "{line}");
        }
    }

    #[test]
    fn a_unit_leads_to_its_machine() {
        let states = serde_json::json!({ "states": [{ "name": "web@1.service", "machineID": "abc" }] });
        assert_eq!(machine_of(&states, "web@1").as_deref(), Some("abc"));
        assert_eq!(machine_of(&states, "web@1.service").as_deref(), Some("abc"));
        assert_eq!(machine_of(&states, "web@"), None);
    }
}
