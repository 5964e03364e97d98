//! The layout of the help page, its examples, and synonyms for our commands.
//!
//! A new command is listed under the last heading until it is added to a group here.

use command_guide::Groups;

/// The headings of the help page, each with the commands that are listed under it.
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
    ("More", &["active", "completion", "config", "image", "provision", "regenerate-certs", "version"]),
];

/// The examples that help prints below a command's flags.
pub(crate) const EXAMPLES: &[(&str, &str)] = &[
    (
        "apply",
        "rmachine apply --dry-run cluster.yaml
         rmachine apply --yes --prune cluster.yaml
         rmachine apply --restore --key backup.key cluster.yaml
         rmachine apply --schema > cluster.schema.json",
    ),
    (
        "deploy",
        "rmachine deploy
         rmachine deploy --dry-run -f compose.yaml -f compose.prod.yaml
         rmachine deploy --yes --prune --cluster prod --env-file prod.env",
    ),
    ("console", "rmachine console web"),
    (
        "volume",
        "rmachine volume ls
         rmachine volume move shop_pgdata b
         rmachine volume backup shop_pgdata
         rmachine volume restore shop_pgdata --at 36h --as yesterday",
    ),
    (
        "reinstall",
        "rmachine reinstall b
         rmachine reinstall --metal-interface eth0 b    # if it no longer starts",
    ),
    ("relocate", "rmachine relocate a=192.0.2.11 b=198.51.100.7"),
    ("monitoring", "rmachine monitoring --cluster demo -o monitoring"),
    (
        "create",
        "rmachine create web
         rmachine create --memory 2G --cpus 2 --disk 40G web
         rmachine create --cluster demo a b c
         rmachine create --cluster k --kubernetes a b c",
    ),
    (
        "ls",
        "rmachine ls
         rmachine ls -q --filter state=Stopped
         rmachine ls --format '{{.Name}}: {{.URL}}'",
    ),
    (
        "use",
        "rmachine use web        # docker talks to web, and shares what you mount
         rmachine use --unset    # and to what it talked to before",
    ),
    (
        "env",
        "eval $(rmachine env web)        # docker talks to the machine web
         eval $(rmachine env --unset)    # and to this workstation again",
    ),
    (
        "port add",
        "rmachine port add web 8080       # localhost:8080 is port 8080 of web
         rmachine port add web 9090:80    # localhost:9090 is port 80 of web",
    ),
    (
        "scp",
        "rmachine scp -r site web:              # to /home/core/site
         rmachine scp web:/etc/os-release .",
    ),
    (
        "ssh",
        "rmachine ssh web
         rmachine ssh web journalctl -n 20",
    ),
    ("ssh-config", "rmachine ssh-config web >> ~/.ssh/config    # then: ssh web"),
    (
        "migrate",
        "rmachine migrate --from default dev    # all of this workstation's Docker
         rmachine migrate --from colima --volume shop_db dev",
    ),
    ("rm", "rmachine rm web"),
    (
        "mount",
        "rmachine mount site web        # docker run -v $PWD/site:/www finds its files
         rmachine mount -u site web
         rmachine mount web            # what web sees",
    ),
    (
        "cluster",
        "rmachine create --cluster demo a b c    # create it, with its machines
         rmachine status --cluster demo
         rmachine cluster stop demo",
    ),
    (
        "cluster cert",
        "rmachine cluster cert issue demo db --prefix /service/db/
         rmachine cluster cert renew demo db
         rmachine cluster cert revoke demo db",
    ),
    (
        "cluster recovery-key",
        "rmachine cluster recovery-key prod prod.key
         rmachine cluster login --recovery-key prod.key    # on a new workstation",
    ),
    ("cluster hand-over", "rmachine cluster hand-over prod ann --recovery-key prod.key"),
    ("cluster address", "rmachine cluster address add home 192.168.1.50"),
    (
        "cluster port",
        "rmachine cluster port add prod 80 443
         rmachine cluster port add prod 5432 --from 198.51.100.0/24",
    ),
    ("cluster backup", "rmachine cluster backup demo demo.db"),
    (
        "cluster harden",
        "rmachine cluster harden demo --dry-run
         rmachine cluster harden demo --worker-prefix /services/",
    ),
    ("cluster rotate", "rmachine cluster rotate demo"),
    (
        "cluster backups",
        "rmachine cluster backups set demo --every 6h --keep 28
         rmachine cluster backups ls demo",
    ),
    (
        "cluster restore",
        "rmachine cluster restore demo demo.db
         rmachine cluster restore demo s3://backups/demo --key backup.key",
    ),
    (
        "cluster kubernetes",
        "rmachine cluster kubernetes demo
         rmachine cluster kubernetes demo --kubernetes-version 1.36.2",
    ),
    (
        "kubeconfig",
        "rmachine kubeconfig demo
         rmachine kubeconfig demo --print > demo.kubeconfig",
    ),
    ("cluster join", "rmachine cluster join demo web"),
    (
        "status",
        "rmachine status web
         rmachine status --cluster demo",
    ),
    ("inspect", "rmachine inspect --format '{{.Driver.IPAddress}}' web"),
    (
        "upgrade",
        "rmachine upgrade web
         rmachine upgrade --watch prod",
    ),
    (
        "set",
        "rmachine set web                        # print what it has
         rmachine set web --memory 2G --disk 40G
         rmachine set web --cpus 2 --restart
         rmachine set web --engine-registry-mirror https://mirror.example.com",
    ),
    (
        "snapshot",
        "rmachine snapshot web --name before
         rmachine snapshot rm web before",
    ),
    ("restore", "rmachine restore --restart web before"),
    ("clone", "rmachine clone --start web web2"),
    ("rename", "rmachine rename web site"),
    ("pause", "rmachine pause web"),
    ("export", "rmachine export web web.rmachine"),
    ("import", "rmachine import --start web.rmachine"),
    (
        "pxe",
        "rmachine pxe serve --cluster demo
         rmachine pxe try --approve      # an empty QEMU machine boots and joins
         rmachine pxe ls",
    ),
    (
        "completion",
        "source <(rmachine completion bash)     # in ~/.bashrc
         source <(rmachine completion zsh)      # in ~/.zshrc, below compinit
         rmachine completion fish | source      # in ~/.config/fish/config.fish",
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
    ("version", &["about"]),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_example_is_a_command_line_that_is_taken() {
        let mut tried = 0;
        for (command, lines) in EXAMPLES {
            let mut found = &crate::command();
            for word in command.split(' ') {
                found =
                    found.find_subcommand(word).unwrap_or_else(|| panic!("there is no command `{command}`"));
            }
            for line in lines.lines() {
                let line = line.split("  #").next().unwrap_or_default().trim();
                let Some((_, line)) = line.split_once("rmachine ") else { panic!("{line}") };
                let line = line.split([')', '|', '>']).next().unwrap_or_default().replace('\'', "");
                let words = std::iter::once("rmachine").chain(line.split_whitespace());
                let words: Vec<&str> = if line.contains("{{") { continue } else { words.collect() };
                let result = crate::command().try_get_matches_from(&words);
                assert!(result.is_ok(), "{words:?}: {}", result.expect_err("it is wrong"));
                tried += 1;
            }
        }
        assert!(tried > 20, "{tried}");
    }

    #[test]
    fn words_of_others_are_not_our_own_commands() {
        let command = crate::command();
        for (_, wrong) in SYNONYMS.iter().filter(|(right, _)| !right.contains(' ')) {
            for word in *wrong {
                let ours = command.find_subcommand(word).is_some();
                assert!(!ours || NESTED.contains(word), "`{word}` is a command");
            }
        }
    }

    /// The top-level commands that users mistakenly type as subcommands.
    const NESTED: &[&str] = &["inspect"];
}
