//! Finds the container that a docker client runs, from the client's command line.

/// Given the command line of a docker client, returns the name of the container that the client stays attached to. The
/// name is empty for an unnamed container. Returns `None` if the command does not stay attached to a container.
#[must_use]
pub fn attached_container<'a>(arguments: &[&'a str]) -> Option<&'a str> {
    if arguments.first()?.rsplit('/').next() != Some("docker") {
        return None;
    }
    let subcommands = ["run", "start", "attach", "wait", "exec", "logs", "compose"];
    match *arguments.iter().find(|argument| subcommands.contains(argument))? {
        "run" => {
            let name = |pair: &[&'a str]| {
                if pair[0] == "--name" { Some(pair[1]) } else { pair[0].strip_prefix("--name=") }
            };
            arguments.windows(2).find_map(name).or(Some(""))
        }
        "start" | "attach" | "wait" => arguments.last().copied(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_client_names_its_container() {
        for (line, expected) in [
            ("/usr/bin/docker run --rm --name web-1 nginx --name other", Some("web-1")),
            ("docker -H unix:///a container run --name=web nginx", Some("web")),
            ("docker start -a web", Some("web")),
            ("docker run nginx", Some("")),
            ("docker exec web npm run build", None),
            ("docker logs -f web", None),
            ("npm run --name web x", None),
        ] {
            assert_eq!(super::attached_container(&line.split(' ').collect::<Vec<_>>()), expected, "{line}");
        }
    }
}
