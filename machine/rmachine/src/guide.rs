//! The layout of the help pages, and synonyms for our commands.
//!
//! `help --all` lists a new command under the last heading until it is added to a group here.

mod examples;
#[cfg(test)]
mod rules;

use std::ffi::OsString;

use clap::CommandFactory as _;
use command_guide::Groups;

pub(crate) use self::examples::EXAMPLES;
use crate::cli::Cli;
use crate::driver_flags::subcommand_position;

/// The headings of `--help`, each with the commands that are listed under it.
pub(crate) const EVERYDAY: Groups = &[
    ("Start here", &["create", "use", "ls", "env", "port", "scp", "ssh", "rm"]),
    ("Machines", &["start", "stop", "restart", "set", "mount", "snapshot", "upgrade", "image"]),
    ("Clusters", &["deploy", "apply", "cluster", "volume", "kubeconfig", "fleetctl", "kvctl"]),
    ("When something is wrong", &["status", "logs", "doctor", "dashboard", "console", "manual"]),
];

/// The headings of `help --all`.
pub(crate) const GROUPS: Groups = &[
    ("Start here", &["create", "use", "ls", "env", "port", "scp", "ssh", "rm"]),
    (
        "Machines",
        &[
            "start",
            "stop",
            "restart",
            "kill",
            "pause",
            "resume",
            "status",
            "doctor",
            "dashboard",
            "logs",
            "console",
            "set",
            "mount",
            "snapshot",
            "snapshots",
            "restore",
            "clone",
            "rename",
            "export",
            "import",
            "migrate",
            "upgrade",
            "reinstall",
            "relocate",
            "df",
            "prune",
            "inspect",
            "ip",
            "url",
            "ssh-config",
        ],
    ),
    (
        "Clusters",
        &[
            "deploy",
            "apply",
            "cluster",
            "volume",
            "kubeconfig",
            "fleetctl",
            "kvctl",
            "etcdctl",
            "monitoring",
            "pxe",
            "discovery",
            "swarm",
        ],
    ),
    (
        "More",
        &["active", "completion", "config", "image", "manual", "provision", "regenerate-certs", "version"],
    ),
];

/// Our commands, and what other programs call them.
pub(crate) const SYNONYMS: &[(&str, &[&str])] = &[
    ("ls", &["list", "ps", "machines", "get", "dir"]),
    ("create", &["new", "launch", "run", "up", "init", "add", "make"]),
    ("rm", &["delete", "remove", "destroy", "del", "purge", "uninstall"]),
    ("prune", &["clean", "cleanup", "trim", "compact", "shrink"]),
    ("df", &["du", "usage"]),
    ("ssh", &["exec", "shell", "sh", "login", "connect", "attach", "bash"]),
    ("scp", &["cp", "copy", "copy-files", "transfer", "push", "pull"]),
    ("inspect", &["info", "describe", "details"]),
    ("show", &["info", "describe", "inspect", "details"]),
    ("logs", &["log", "journal", "journalctl", "console-log"]),
    ("env", &["docker-env"]),
    ("use", &["context", "activate", "select", "switch"]),
    ("port", &["ports", "forward", "port-forward", "publish", "expose", "tunnel"]),
    ("stop", &["down", "halt", "shutdown", "poweroff"]),
    ("start", &["boot", "poweron"]),
    ("restart", &["reboot", "reload", "reset"]),
    ("set", &["modify", "resize", "update", "configure"]),
    ("status", &["health", "top", "stats"]),
    ("doctor", &["diagnose", "check", "troubleshoot"]),
    ("rename", &["mv", "move"]),
    ("clone", &["duplicate"]),
    ("resume", &["continue", "thaw"]),
    ("restore", &["revert", "rollback"]),
    ("cluster leave", &["leave"]),
    ("cluster join", &["join"]),
    ("cluster logout", &["logout"]),
    ("cluster ls", &["clusters"]),
    ("cluster token", &["token"]),
    ("image ls", &["images"]),
    ("volume ls", &["volumes"]),
    ("fleetctl list-machines", &["nodes"]),
    ("fleetctl list-units", &["services", "units"]),
    ("fleetctl start", &["service"]),
    ("deploy", &["compose", "stack"]),
    ("fleetctl scale", &["scale"]),
    ("fleetctl drain", &["drain", "cordon"]),
    ("kvctl put --secret", &["secret", "secrets"]),
    ("fleetctl why", &["why"]),
    ("regenerate-certs", &["certs", "renew", "renew-certs"]),
    ("manual", &["docs", "doc", "man"]),
    ("version", &["about"]),
];

/// Returns whether a command line is `rmachine help --all`.
pub(crate) fn asks_for_all(line: &[OsString]) -> bool {
    let words = Vec::from_iter(line.iter().skip(1).map_while(|word| word.to_str()));
    match words.as_slice() {
        [global @ .., "help" | "--help" | "-h", "--all"] => {
            subcommand_position(&Cli::command(), global) == global.len()
        }
        _ => false,
    }
}
