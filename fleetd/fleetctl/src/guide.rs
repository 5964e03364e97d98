//! The help page's introduction, its examples, and synonyms for commands.

use command_guide::Groups;

/// The headings of the help page, each with its commands. Commands that are missing here are listed under the last
/// heading.
pub(crate) const GROUPS: Groups = &[
    ("Start here", &["start", "list-units", "journal", "why", "scale", "update", "stop", "destroy"]),
    (
        "Units",
        &["submit", "load", "unload", "restart", "autoscale", "status", "cat", "verify", "list-unit-files"],
    ),
    ("Machines", &["list-machines", "drain", "undrain", "ssh"]),
    ("Members", &["init", "join", "discover", "token", "leave", "remove", "list-members"]),
    ("More", &["secret", "events", "fd-forward", "version"]),
];

/// The examples that each command's help shows below its flags.
pub(crate) const EXAMPLES: &[(&str, &str)] = &[
    (
        "start",
        "fleetctl start web.service
         fleetctl start --replace web.service    # its file has changed",
    ),
    ("list-units", "fleetctl list-units --fields unit,machine,sub"),
    (
        "journal",
        "fleetctl journal -f web
         fleetctl journal -f web@    # all instances, on all machines
         fleetctl journal --lines 100 web@1",
    ),
    ("why", "fleetctl why web"),
    ("secret", "fleetctl secret db-password    # in a unit with Secret=db-password"),
    (
        "scale",
        "fleetctl submit web@.service
         fleetctl scale web@ 3",
    ),
    (
        "update",
        "fleetctl update web@.service
         fleetctl update --rollback web@",
    ),
    (
        "autoscale",
        "fleetctl autoscale web@ --min 2 --max 10 --cpu 70
         fleetctl autoscale web@    # its load, and each step with its reason
         fleetctl autoscale web@ --remove",
    ),
    ("submit", "fleetctl submit web@.service"),
    ("status", "fleetctl status web"),
    ("verify", "fleetctl verify web.service"),
    (
        "drain",
        "fleetctl drain a      # its units move to other machines
         fleetctl undrain a",
    ),
    ("ssh", "fleetctl ssh a uptime"),
    ("token", "fleetctl token manager"),
];

/// Our commands, and what systemctl, docker, kubectl and others call them.
pub(crate) const SYNONYMS: &[(&str, &[&str])] = &[
    ("list-units", &["ls", "list", "ps", "units", "get", "services", "is-active"]),
    ("list-machines", &["nodes", "machines", "node"]),
    ("list-unit-files", &["files", "images"]),
    ("journal", &["logs", "log", "journalctl", "tail"]),
    ("start", &["run", "create", "apply", "deploy", "up", "enable", "launch"]),
    ("stop", &["kill", "down", "halt"]),
    ("destroy", &["rm", "delete", "del", "uninstall"]),
    ("unload", &["disable"]),
    ("restart", &["reload", "try-restart"]),
    ("update", &["upgrade", "rollout", "set", "edit", "replace", "daemon-reload"]),
    ("status", &["show", "is-failed"]),
    ("why", &["describe", "inspect", "explain"]),
    ("ssh", &["exec", "shell", "sh", "attach"]),
    ("drain", &["cordon"]),
    ("undrain", &["uncordon"]),
    ("events", &["watch"]),
    ("verify", &["check", "validate", "lint"]),
    ("list-members", &["members", "member"]),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_example_is_taken_and_every_synonym_leads_somewhere() {
        for line in EXAMPLES.iter().flat_map(|(_, lines)| lines.lines()) {
            let line = line.split("  #").next().unwrap_or_default();
            let result = crate::command().try_get_matches_from(line.split_whitespace());
            assert!(result.is_ok(), "{line}");
        }
        let command = crate::command();
        for name in EXAMPLES.iter().map(|(name, _)| name).chain(SYNONYMS.iter().map(|(right, _)| right)) {
            assert!(command.find_subcommand(name).is_some(), "there is no command `{name}`");
        }
        for word in SYNONYMS.iter().flat_map(|(_, wrong)| *wrong) {
            assert!(command.find_subcommand(word).is_none(), "`{word}` is a command");
        }
    }
}
