//! The help page's introduction, examples, and common synonyms of commands.

use command_guide::Groups;

/// The commands under each heading of the help page. Any other command is listed under the last heading.
pub(crate) const GROUPS: Groups = &[
    ("Keys", &["put", "get", "del", "watch", "txn", "lease", "lock", "elect"]),
    (
        "Cluster",
        &[
            "endpoint",
            "member",
            "snapshot",
            "move-leader",
            "alarm",
            "compaction",
            "defrag",
            "make-mirror",
            "migrate",
            "check",
        ],
    ),
    ("Users", &["auth", "user", "role"]),
    ("More", &["version"]),
];

/// The examples shown below each command's flags.
pub(crate) const EXAMPLES: &[(&str, &str)] = &[
    (
        "put",
        "kvctl put greeting hello
         kvctl put config < app.toml    # the value is a file
         kvctl put --secret db/password    # typed, not shown",
    ),
    (
        "get",
        "kvctl get greeting
         kvctl get --prefix app/
         kvctl get --prefix --keys-only ''    # every key",
    ),
    ("del", "kvctl del --prefix app/"),
    ("watch", "kvctl watch --prefix app/"),
    ("lock", "kvctl lock backup ./backup.sh"),
    ("endpoint", "kvctl endpoint status -w table"),
    (
        "snapshot",
        "kvctl snapshot save backup.db
         kvctl snapshot status backup.db -w table",
    ),
];

/// Maps each command to its names in etcd's v2 API and in other programs.
pub(crate) const SYNONYMS: &[(&str, &[&str])] = &[
    ("get --prefix", &["ls", "list", "keys", "scan", "tree"]),
    ("list", &["ls"]),
    ("put --secret", &["secret", "secrets"]),
    ("put", &["set", "mk", "create", "update", "write"]),
    ("get", &["read", "cat", "show"]),
    ("del", &["rm", "delete", "remove", "rmdir"]),
    ("delete", &["rm", "del", "remove"]),
    ("remove", &["rm", "del", "delete"]),
    ("watch", &["exec-watch", "tail", "subscribe"]),
    ("endpoint health", &["cluster-health", "health", "ping"]),
    ("endpoint status", &["status", "info"]),
    ("member list", &["members", "nodes"]),
    ("snapshot save", &["backup", "save", "dump"]),
    ("snapshot restore", &["restore"]),
    ("compaction", &["compact"]),
    ("user passwd", &["passwd", "password"]),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_example_is_taken_and_every_synonym_leads_somewhere() {
        for line in EXAMPLES.iter().flat_map(|(_, lines)| lines.lines()) {
            let line = line.split(['#', '<']).next().unwrap_or_default().replace("''", "x");
            let result = crate::command().try_get_matches_from(line.split_whitespace());
            assert!(result.is_ok(), "{line}");
        }
        for (typed, right) in [("ls", "get --prefix"), ("set", "put"), ("member ls", "member list")] {
            let words = ["kvctl"].into_iter().chain(typed.split(' '));
            let mut error = crate::command().try_get_matches_from(words).expect_err("no such command");
            command_guide::explain(&mut error, crate::command(), SYNONYMS);
            let reported = error.render().to_string();
            assert!(reported.contains(&format!("`kvctl {right}`")), "{reported}");
        }
    }
}
