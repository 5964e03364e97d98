//! `rmachine env`: prints shell commands that point Docker clients to a machine.

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use machine_cluster::quorum::{no_majority, observe};
use machine_cluster::{authority, cluster, moved};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::{Machine, name_or_default};
use machine_core::ports::{FLEET_PORT, KV_PORT};
use machine_types::{MachineName, State};

use crate::commands::config::reach;

/// Flags of `env`.
#[derive(Debug, Args)]
pub(crate) struct Env {
    /// Name of the machine [default: default]
    name: Option<String>,
    /// Point docker at the whole cluster; NAME can be a machine or a cluster
    #[arg(long, conflicts_with_all = ["fleet", "kv"])]
    swarm: bool,
    /// Shell syntax: sh, fish, cmd, powershell, tcsh or emacs [default: $SHELL]
    #[arg(long)]
    shell: Option<String>,
    /// Unset the variables instead of setting them
    #[arg(long, short)]
    unset: bool,
    /// Add the machine's address to NO_PROXY
    #[arg(long)]
    no_proxy: bool,
    /// Point fleetctl, instead of docker, at the machine's cluster
    #[arg(long)]
    fleet: bool,
    /// Point etcdctl and kvctl, instead of docker, at the machine's cluster
    #[arg(long)]
    kv: bool,
}

const VARIABLES: [&str; 4] = ["DOCKER_TLS_VERIFY", "DOCKER_HOST", "DOCKER_CERT_PATH", "DOCKER_MACHINE_NAME"];

/// The variables that fleetctl and etcdctl read; the first four are fleetctl's.
const CLUSTER_VARIABLES: [&str; 9] = [
    "FLEETCTL_ENDPOINT",
    "FLEETCTL_CA_FILE",
    "FLEETCTL_CERT_FILE",
    "FLEETCTL_KEY_FILE",
    "ETCDCTL_API",
    "ETCDCTL_ENDPOINTS",
    "ETCDCTL_CACERT",
    "ETCDCTL_CERT",
    "ETCDCTL_KEY",
];

/// Returns the environment variables that clients need to reach a cluster. `first` is the machine that fleetctl talks
/// to.
pub(crate) fn cluster_variables(
    context: &Context,
    cluster: &MachineName,
    first: Option<&MachineName>,
) -> Result<Vec<(&'static str, String)>, Failure> {
    let machines = cluster::machines(context, cluster)?;
    let runs =
        |machine: &&Machine| machine.state(Duration::from_secs(2)).is_ok_and(|state| state == State::Running);
    let running: Vec<&Machine> = machines.iter().filter(runs).collect();
    let manager = authority::reach_manager(context, cluster);
    let wanted =
        |machine: &&&Machine| first.or(manager.as_ref()).is_none_or(|first| machine.record.name == *first);
    let fleet = running.iter().filter(wanted).find_map(|machine| cluster::endpoint(machine, FLEET_PORT));
    let kv: Vec<String> = running
        .iter()
        .filter_map(|machine| Some(format!("https://{}", cluster::endpoint(machine, KV_PORT)?)))
        .collect();
    let kept = cluster::find(context, cluster)?;
    // Counting the running machines is cheap. Only if too few are running do we query the members, to get the details
    // for the message.
    let voters =
        kept.iter().flat_map(|kept| kept.members.values()).filter(|it| it.complete && !it.worker).count();
    let quorum = match &kept {
        Some(kept) if !cluster_core::quorum::is_majority(kv.len(), voters) => {
            Some(observe(context, kept)?.quorum)
        }
        _ => None,
    };
    let quorum = quorum.filter(|quorum| !quorum.has_majority());
    let (Some(fleet), false) = (fleet, kv.is_empty()) else {
        return Err(match (first, quorum) {
            (None, Some(quorum)) => no_majority(&quorum).hint(moved::advice(context, &quorum)),
            (None, None) => Failure::new(format!("no machine of cluster `{cluster}` runs"))
                .hint(format!("start them with `rmachine cluster start --cluster {cluster}`")),
            (Some(name), _) => Failure::new(format!(
                "`{name}`, of cluster `{cluster}`, does not run, or has no kv and fleet yet"
            ))
            .hint(format!("start it with `rmachine start {name}`")),
        });
    };
    if let Some(quorum) = quorum {
        // Reads that need no majority, and snapshots, still work.
        eprintln!("warning: {quorum}: {}", moved::advice(context, &quorum));
    }
    let file = |name: &str| context.store.cluster(cluster).join(name).display().to_string();
    let [ca, cert, key] = ["ca.pem", "cert.pem", "key.pem"].map(file);
    let values = [
        format!("https://{fleet}"),
        ca.clone(),
        cert.clone(),
        key.clone(),
        "3".into(),
        kv.join(","),
        ca,
        cert,
        key,
    ];
    Ok(CLUSTER_VARIABLES.into_iter().zip(values).collect())
}

/// Prints the variables for `--fleet` and `--kv`.
fn print_cluster(context: &Context, args: &Env, shell: Shell) -> Result<(), Failure> {
    let wanted = |variable: &str| if variable.starts_with("FLEETCTL") { args.fleet } else { args.kv };
    if args.unset {
        CLUSTER_VARIABLES.iter().filter(|it| wanted(it)).for_each(|it| say!("{}", shell.unset(it)));
    } else {
        let name = name_or_default(context, args.name.as_ref())?;
        let machine = Machine::load(context, &name)?;
        let cluster = machine.record.host_options.cluster.ok_or_else(|| {
            Failure::new(format!("machine `{name}` is in no cluster"))
                .hint("create machines of a cluster with `rmachine create --cluster NAME …`")
        })?;
        moved::find_members(context, &cluster);
        for (variable, value) in cluster_variables(context, &cluster, Some(&name))? {
            if wanted(variable) {
                say!("{}", shell.set(variable, &value));
            }
        }
    }
    put!("{}", shell.usage(&command_line()));
    Ok(())
}

pub(crate) fn run(context: &Context, args: &Env) -> Result<ExitCode, Failure> {
    let shell = Shell::of(args.shell.as_deref(), std::env::var("SHELL").ok().as_deref());
    if args.fleet || args.kv {
        print_cluster(context, args, shell)?;
        return Ok(ExitCode::SUCCESS);
    }
    let (no_proxy_name, no_proxy) = no_proxy();
    if args.unset {
        if args.name.is_some() {
            return Err(Failure::compat("Error: Expected no machine name when the -u flag is present"));
        }
        for variable in VARIABLES {
            say!("{}", shell.unset(variable));
        }
        if args.no_proxy {
            say!("{}", shell.unset(&no_proxy_name));
        }
        put!("{}", shell.usage(&command_line()));
        return Ok(ExitCode::SUCCESS);
    }
    let name = name_or_default(context, args.name.as_ref())?;
    let reach = if args.swarm { crate::swarm::reach(context, &name)? } else { reach(context, &name)? };
    let values = ["1", &reach.url, &reach.keys, name.as_str()];
    for (variable, value) in VARIABLES.into_iter().zip(values) {
        say!("{}", shell.set(variable, value));
    }
    if args.no_proxy {
        say!("{}", shell.set(&no_proxy_name, &with_address(&no_proxy, &reach.address)));
    }
    put!("{}", shell.usage(&command_line()));
    Ok(ExitCode::SUCCESS)
}

/// Returns the name and value of `no_proxy`, or else of `NO_PROXY`.
fn no_proxy() -> (String, String) {
    for name in ["no_proxy", "NO_PROXY"] {
        match std::env::var(name) {
            Ok(value) if !value.is_empty() => return (name.into(), value),
            _ => {}
        }
    }
    ("NO_PROXY".into(), String::new())
}

fn with_address(list: &str, address: &str) -> String {
    if list.is_empty() {
        address.to_owned()
    } else if list.split(',').any(|entry| entry.trim() == address) {
        list.to_owned()
    } else {
        format!("{list},{address}")
    }
}

/// Returns the command line of this invocation. It appears in the shell comment that tells the user how to apply the
/// output.
fn command_line() -> String {
    let quoted = |word: String| if word.contains([' ', '\\']) { format!("\"{word}\"") } else { word };
    std::env::args().map(quoted).collect::<Vec<_>>().join(" ")
}

/// The shell syntaxes for setting a variable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shell {
    Sh,
    Fish,
    Cmd,
    Power,
    Tcsh,
    Emacs,
}

impl Shell {
    /// Returns the requested shell, or else the shell in use. It falls back to a POSIX shell, whose output `eval` can
    /// always run.
    fn of(asked: Option<&str>, in_use: Option<&str>) -> Self {
        let path = asked.or(in_use).unwrap_or("sh");
        match path.rsplit('/').next().unwrap_or(path) {
            "fish" => Self::Fish,
            "cmd" => Self::Cmd,
            "powershell" | "pwsh" => Self::Power,
            "tcsh" | "csh" => Self::Tcsh,
            "emacs" => Self::Emacs,
            _ => Self::Sh,
        }
    }

    fn set(self, name: &str, value: &str) -> String {
        match self {
            Self::Sh => format!("export {name}=\"{}\"", escape(value, "\\\"$`")),
            Self::Fish => format!("set -gx {name} \"{}\";", escape(value, "\\\"$")),
            Self::Cmd => format!("SET {name}={value}"),
            Self::Power => format!(
                "$Env:{name} = \"{}\"",
                value.replace('`', "``").replace('"', "`\"").replace('$', "`$")
            ),
            Self::Tcsh => format!("setenv {name} \"{}\";", escape(value, "\\\"$`!")),
            Self::Emacs => format!("(setenv \"{name}\" \"{}\")", escape(value, "\\\"")),
        }
    }

    fn unset(self, name: &str) -> String {
        match self {
            Self::Sh => format!("unset {name}"),
            Self::Fish => format!("set -e {name};"),
            Self::Cmd => format!("SET {name}="),
            Self::Power => format!("Remove-Item Env:\\\\{name}"),
            Self::Tcsh => format!("unsetenv {name};"),
            Self::Emacs => format!("(setenv \"{name}\" nil)"),
        }
    }

    fn usage(self, command_line: &str) -> String {
        let usage_hint = |comment: &str, how: String| {
            format!("{comment} Run this command to configure your shell: \n{comment} {how}\n")
        };
        match self {
            Self::Sh => usage_hint("#", format!("eval $({command_line})")),
            Self::Fish => usage_hint("#", format!("eval ({command_line})")),
            Self::Cmd => usage_hint("REM", format!("\t@FOR /f \"tokens=*\" %i IN ('{command_line}') DO @%i")),
            Self::Power => usage_hint("#", format!("& {command_line} | Invoke-Expression")),
            // tcsh's `eval` joins all lines into one, so a `#` would comment out everything after it.
            Self::Tcsh => usage_hint(":", format!("eval `{command_line}`")),
            Self::Emacs => usage_hint(
                ";;",
                format!(
                    "(with-temp-buffer (shell-command \"{command_line}\" (current-buffer)) (eval-buffer))"
                ),
            ),
        }
    }
}

fn escape(value: &str, special: &str) -> String {
    let mut escaped = String::with_capacity(value.len());
    for c in value.chars() {
        if special.contains(c) {
            escaped.push('\\');
        }
        escaped.push(c);
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shell_is_the_one_asked_for_then_the_one_in_use_then_posix() {
        assert_eq!(Shell::of(Some("fish"), Some("/bin/bash")), Shell::Fish);
        assert_eq!(Shell::of(None, Some("/usr/bin/tcsh")), Shell::Tcsh);
        assert_eq!(Shell::of(None, None), Shell::Sh);
        assert_eq!(Shell::of(Some("zsh"), None), Shell::Sh);
    }

    #[test]
    fn every_shell_has_its_own_words() {
        let lines = |shell: Shell| (shell.set("A", "b c"), shell.unset("A"));
        assert_eq!(lines(Shell::Sh), ("export A=\"b c\"".into(), "unset A".into()));
        assert_eq!(lines(Shell::Fish), ("set -gx A \"b c\";".into(), "set -e A;".into()));
        assert_eq!(lines(Shell::Cmd), ("SET A=b c".into(), "SET A=".into()));
        assert_eq!(lines(Shell::Power).0, "$Env:A = \"b c\"");
        assert_eq!(lines(Shell::Tcsh), ("setenv A \"b c\";".into(), "unsetenv A;".into()));
        assert_eq!(lines(Shell::Emacs).1, "(setenv \"A\" nil)");
        assert_eq!(Shell::Sh.set("A", "a\"$(id)`"), "export A=\"a\\\"\\$(id)\\`\"");
    }

    #[test]
    fn an_address_is_added_to_no_proxy_once() {
        assert_eq!(with_address("", "127.0.0.1"), "127.0.0.1");
        assert_eq!(with_address("a,127.0.0.1", "127.0.0.1"), "a,127.0.0.1");
        assert_eq!(with_address("a", "127.0.0.1"), "a,127.0.0.1");
    }
}
