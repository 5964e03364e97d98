//! Assembles the command line from the subcommands and their groups.

use clap::{Arg, ArgAction, Command};

use crate::flags::{flag, one};
use crate::subcommands::Subcommand;

/// The command groups, such as `docker container`. Each has a name, a description and a list of members. A member is a
/// pair of its name within the group and the subcommand that it runs.
const GROUPS: [(&str, &str, &[(&str, &str)]); 11] = [
    (
        "config",
        "Manage Swarm configs",
        &[
            ("create", "config create"),
            ("inspect", "config inspect"),
            ("list", "config ls"),
            ("ls", "config ls"),
            ("remove", "config rm"),
            ("rm", "config rm"),
        ],
    ),
    (
        "container",
        "Manage containers",
        &[
            ("attach", "attach"),
            ("commit", "commit"),
            ("cp", "cp"),
            ("create", "create"),
            ("diff", "diff"),
            ("exec", "exec"),
            ("export", "export"),
            ("inspect", "container inspect"),
            ("kill", "kill"),
            ("list", "ps"),
            ("logs", "logs"),
            ("ls", "ps"),
            ("pause", "pause"),
            ("port", "port"),
            ("prune", "container prune"),
            ("ps", "ps"),
            ("rename", "rename"),
            ("restart", "restart"),
            ("rm", "rm"),
            ("run", "run"),
            ("start", "start"),
            ("stats", "stats"),
            ("stop", "stop"),
            ("top", "top"),
            ("unpause", "unpause"),
            ("update", "update"),
            ("wait", "wait"),
        ],
    ),
    (
        "image",
        "Manage images",
        &[
            ("build", "build"),
            ("history", "history"),
            ("import", "import"),
            ("inspect", "image inspect"),
            ("list", "images"),
            ("load", "load"),
            ("ls", "images"),
            ("prune", "image prune"),
            ("pull", "pull"),
            ("push", "push"),
            ("rm", "rmi"),
            ("save", "save"),
            ("tag", "tag"),
        ],
    ),
    (
        "network",
        "Manage networks",
        &[
            ("connect", "network connect"),
            ("create", "network create"),
            ("disconnect", "network disconnect"),
            ("inspect", "network inspect"),
            ("list", "network ls"),
            ("ls", "network ls"),
            ("prune", "network prune"),
            ("remove", "network rm"),
            ("rm", "network rm"),
        ],
    ),
    ("node", "Manage Swarm nodes", &[("list", "node ls"), ("ls", "node ls")]),
    (
        "secret",
        "Manage Swarm secrets",
        &[
            ("create", "secret create"),
            ("inspect", "secret inspect"),
            ("list", "secret ls"),
            ("ls", "secret ls"),
            ("remove", "secret rm"),
            ("rm", "secret rm"),
        ],
    ),
    (
        "service",
        "Manage Swarm services",
        &[
            ("create", "service create"),
            ("inspect", "service inspect"),
            ("list", "service ls"),
            ("logs", "service logs"),
            ("ls", "service ls"),
            ("ps", "service ps"),
            ("remove", "service rm"),
            ("rm", "service rm"),
            ("rollback", "service rollback"),
            ("scale", "service scale"),
            ("update", "service update"),
        ],
    ),
    (
        "stack",
        "Manage Swarm stacks",
        &[
            ("deploy", "stack deploy"),
            ("down", "stack rm"),
            ("list", "stack ls"),
            ("ls", "stack ls"),
            ("ps", "stack ps"),
            ("remove", "stack rm"),
            ("rm", "stack rm"),
            ("services", "stack services"),
            ("up", "stack deploy"),
        ],
    ),
    (
        "swarm",
        "Manage Swarm",
        &[
            ("init", "swarm init"),
            ("join", "swarm join"),
            ("join-token", "swarm join-token"),
            ("leave", "swarm leave"),
        ],
    ),
    (
        "system",
        "Manage Docker",
        &[
            ("df", "system df"),
            ("dial-stdio", "system dial-stdio"),
            ("events", "events"),
            ("info", "info"),
            ("prune", "system prune"),
        ],
    ),
    (
        "volume",
        "Manage volumes",
        &[
            ("create", "volume create"),
            ("inspect", "volume inspect"),
            ("list", "volume ls"),
            ("ls", "volume ls"),
            ("prune", "volume prune"),
            ("remove", "volume rm"),
            ("rm", "volume rm"),
        ],
    ),
];

/// The subcommand that is meant to be run by other clients, not by users. It is hidden from the help.
const FOR_PROGRAMS: &str = "system dial-stdio";

/// The subcommand that a command line selects.
pub(crate) struct Invocation {
    /// The subcommand's name as the user typed it.
    pub(crate) path: String,
    /// The index into the table of [`subcommands`].
    pub(crate) subcommand: usize,
}

/// Finds a subcommand, either within a group or at the top level.
pub(crate) fn find(subcommands: &[Subcommand], path: &[&str]) -> Option<Invocation> {
    let name = match path {
        [name] => name,
        [group, name] => {
            let (_, _, members) = GROUPS.iter().find(|(known, ..)| known == group)?;
            members.iter().find(|(known, _)| known == name)?.1
        }
        _ => return None,
    };
    let subcommand = subcommands.iter().position(|subcommand| subcommand.name == name)?;
    Some(Invocation { path: path.join(" "), subcommand })
}

/// The command line, for help, man pages and completions.
pub(crate) fn command(subcommands: &[Subcommand]) -> Command {
    const TEMPLATE: &str = "Usage:  {usage}\n\n{about}\n\nOptions:\n{options}\n";
    let build = |subcommand: &Subcommand, name: &'static str, path: String| {
        let flags = if subcommand.flags.is_empty() { "" } else { "[OPTIONS]" };
        let usage = [path.as_str(), flags, subcommand.usage].join(" ");
        let usage = usage.split_whitespace().collect::<Vec<_>>().join(" ");
        // In these subcommands, the arguments after the image or container belong to another command, and are not
        // parsed as flags.
        let strict = matches!(subcommand.name, "run" | "create" | "exec" | "top" | "service create");
        let args =
            Arg::new("args").num_args(0..).hide(true).trailing_var_arg(strict).allow_hyphen_values(strict);
        Command::new(name)
            .about(subcommand.about)
            .override_usage(usage)
            .help_template(TEMPLATE)
            .hide(subcommand.name == FOR_PROGRAMS)
            .args_override_self(true)
            .disable_help_flag(true)
            .arg(Arg::new("help").long("help").action(ArgAction::Help).help("Print usage"))
            .args(subcommand.flags.clone())
            .arg(args)
    };
    let mut docker = Command::new("docker")
        .about("Docker's subcommands for this host's engine")
        .version(env!("CARGO_PKG_VERSION"))
        .override_usage("docker [OPTIONS] COMMAND")
        .disable_version_flag(true)
        .disable_help_subcommand(true)
        .args_override_self(true)
        .arg(
            Arg::new("version")
                .short('v')
                .long("version")
                .action(ArgAction::Version)
                .help("Print version information"),
        )
        .arg(one("host", Some('H'), "Socket of the engine to talk to: unix://PATH"))
        .arg(flag("debug", Some('D'), "Enable debug mode"));
    for subcommand in subcommands.iter().filter(|subcommand| !subcommand.name.contains(' ')) {
        docker = docker.subcommand(build(subcommand, subcommand.name, format!("docker {}", subcommand.name)));
    }
    for (group, about, members) in GROUPS {
        let mut below = Command::new(group)
            .about(about)
            .override_usage(format!("docker {group} COMMAND"))
            .disable_help_subcommand(true)
            .subcommand_required(true);
        for (name, of) in members {
            let Some(subcommand) = subcommands.iter().find(|subcommand| subcommand.name == *of) else {
                continue;
            };
            below = below.subcommand(build(subcommand, name, format!("docker {group} {name}")));
        }
        docker = docker.subcommand(below);
    }
    docker
}
