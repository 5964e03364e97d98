//! The subcommands for networks, volumes and the engine as a whole, and those that clean up.

use clap::Arg;

use super::{Subcommand, Takes, filter, force, format, format_of_objects, no_trunc, quiet, subcommand};
use crate::flags::{flag, list, one};
use crate::{describe, df, dial, events, lists, objects, prune, search, stats};

fn prune_flags(more: Option<Arg>) -> Vec<Arg> {
    let mut flags: Vec<Arg> = more.into_iter().collect();
    flags.extend([force("Do not prompt for confirmation"), list("filter", None, "Provide filter values")]);
    flags
}

fn system_prune_flags() -> Vec<Arg> {
    let mut flags =
        prune_flags(Some(flag("all", Some('a'), "Remove all unused images not just dangling ones")));
    flags.push(flag("volumes", None, "Prune anonymous volumes"));
    flags
}

pub(super) fn subcommands() -> Vec<Subcommand> {
    use Takes::{AtLeast, AtMost, Exactly, Nothing};
    vec![
        subcommand(
            "container inspect",
            "Display detailed information on one or more containers",
            "CONTAINER [CONTAINER...]",
            AtLeast(1),
            vec![format_of_objects(), flag("size", Some('s'), "Display total file sizes")],
            objects::container_inspect,
        ),
        subcommand(
            "container prune",
            "Remove all stopped containers",
            "",
            Nothing,
            prune_flags(None),
            prune::containers,
        ),
        subcommand(
            "events",
            "Get real time events from the server",
            "",
            Nothing,
            vec![
                filter(),
                one("format", None, "'json' or a Go template"),
                one("since", None, "Show all events created since timestamp"),
                one("until", None, "Stream events until this timestamp"),
            ],
            events::events,
        ),
        subcommand(
            "image inspect",
            "Display detailed information on one or more images",
            "IMAGE [IMAGE...]",
            AtLeast(1),
            vec![format_of_objects()],
            objects::image_inspect,
        ),
        subcommand(
            "image prune",
            "Remove unused images",
            "",
            Nothing,
            prune_flags(Some(flag("all", Some('a'), "Remove all unused images, not just dangling ones"))),
            prune::images,
        ),
        subcommand(
            "info",
            "Display system-wide information",
            "",
            Nothing,
            vec![format_of_objects()],
            describe::info,
        ),
        subcommand(
            "search",
            "Search Docker Hub for images",
            "TERM",
            Exactly(1),
            vec![filter(), format(), one("limit", None, "Max number of search results"), no_trunc()],
            search::search,
        ),
        subcommand(
            "system dial-stdio",
            "Proxy the stdio stream to the daemon connection. Should not be invoked manually.",
            "",
            Nothing,
            vec![],
            dial::dial_stdio,
        ),
        subcommand(
            "network connect",
            "Connect a container to a network",
            "NETWORK CONTAINER",
            Exactly(2),
            vec![
                list("alias", None, "Add network-scoped alias for the container"),
                one("ip", None, "IPv4 address"),
                list("link", None, "Add link to another container"),
            ],
            objects::network_connect,
        ),
        subcommand(
            "network create",
            "Create a network",
            "NETWORK",
            Exactly(1),
            objects::network_flags(),
            objects::network_create,
        ),
        subcommand(
            "network disconnect",
            "Disconnect a container from a network",
            "NETWORK CONTAINER",
            Exactly(2),
            vec![force("Force the container to disconnect from a network")],
            objects::network_disconnect,
        ),
        subcommand(
            "network inspect",
            "Display detailed information on one or more networks",
            "NETWORK [NETWORK...]",
            AtLeast(1),
            vec![format_of_objects()],
            objects::network_inspect,
        ),
        subcommand(
            "network ls",
            "List networks",
            "",
            Nothing,
            vec![filter(), format(), no_trunc(), quiet("Only display network IDs")],
            lists::networks,
        ),
        subcommand(
            "network prune",
            "Remove all unused networks",
            "",
            Nothing,
            prune_flags(None),
            prune::networks,
        ),
        subcommand(
            "network rm",
            "Remove one or more networks",
            "NETWORK [NETWORK...]",
            AtLeast(1),
            vec![force("Do not error if the network does not exist")],
            objects::network_rm,
        ),
        subcommand(
            "stats",
            "Display a live stream of container(s) resource usage statistics",
            "[CONTAINER...]",
            AtLeast(0),
            vec![
                flag("all", Some('a'), "Show all containers (default shows just running)"),
                format(),
                flag("no-stream", None, "Disable streaming stats and only pull the first result"),
                no_trunc(),
            ],
            stats::stats,
        ),
        subcommand(
            "system df",
            "Show docker disk usage",
            "",
            Nothing,
            vec![format(), flag("verbose", Some('v'), "Show detailed information on space usage")],
            df::df,
        ),
        subcommand("system prune", "Remove unused data", "", Nothing, system_prune_flags(), prune::system),
        subcommand(
            "version",
            "Show the Docker version information",
            "",
            Nothing,
            vec![format_of_objects()],
            describe::version,
        ),
        subcommand(
            "volume create",
            "Create a volume",
            "[VOLUME]",
            AtMost(1),
            vec![
                one("driver", Some('d'), "Specify volume driver name").default_value("local"),
                list("label", None, "Set metadata for a volume"),
                one("name", None, "Specify volume name").hide(true),
                list("opt", Some('o'), "Set driver specific options"),
            ],
            objects::volume_create,
        ),
        subcommand(
            "volume inspect",
            "Display detailed information on one or more volumes",
            "VOLUME [VOLUME...]",
            AtLeast(1),
            vec![format_of_objects()],
            objects::volume_inspect,
        ),
        subcommand(
            "volume ls",
            "List volumes",
            "",
            Nothing,
            vec![filter(), format(), quiet("Only display volume names")],
            lists::volumes,
        ),
        subcommand(
            "volume prune",
            "Remove unused local volumes",
            "",
            Nothing,
            prune_flags(Some(flag("all", Some('a'), "Remove all unused volumes, not just anonymous ones"))),
            prune::volumes,
        ),
        subcommand(
            "volume rm",
            "Remove one or more volumes",
            "VOLUME [VOLUME...]",
            AtLeast(1),
            vec![force("Force the removal of one or more volumes")],
            objects::volume_rm,
        ),
    ]
}
