//! Lets a container access the engine's socket when the user passes the socket's group on the workstation, as in
//! `--group-add $(stat -c %g SOCKET)`. On the machine, the socket belongs to a different group.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use serde_json::Value;

/// The usual paths of an engine's socket. They apply both to a machine's engine and to a local Docker.
pub(super) const ENGINE_SOCKETS: [&str; 2] = ["/var/run/docker.sock", "/run/docker.sock"];
/// The id of the group `docker` in the image's `/etc/group`.
const MACHINE_GROUP: &str = "233";

/// Returns the group ids that users pass to give a container access to the engine: the group of the machine's `socket`,
/// the group of a local Docker's socket, and root's group. Root's group is included because instructions written for
/// Docker Desktop use it.
pub(super) fn of_sockets(socket: &Path) -> Vec<u32> {
    let files = [socket, Path::new(ENGINE_SOCKETS[0])].into_iter().flat_map(Path::metadata);
    files.map(|file| file.gid()).chain([0]).collect()
}

/// Adds the group of the machine's engine socket to a container's create request, if the request names the group
/// `docker` or one of `groups`. Returns whether it changed the request.
pub(super) fn add(request: &mut Value, groups: &[u32]) -> bool {
    let mut added = request["HostConfig"]["GroupAdd"].as_array().cloned().unwrap_or_default();
    let primary = request["User"].as_str().and_then(|user| Some(user.split_once(':')?.1));
    let mut named = added.iter().filter_map(Value::as_str).chain(primary);
    let is_member = named.any(|name| name == "docker" || name.parse().is_ok_and(|gid| groups.contains(&gid)));
    let is_needed = is_member && !added.contains(&MACHINE_GROUP.into());
    if !is_needed || !request["HostConfig"].is_object() {
        return false;
    }
    added.push(MACHINE_GROUP.into());
    request["HostConfig"]["GroupAdd"] = added.into();
    true
}

#[test]
fn only_a_member_of_the_sockets_group_gets_the_machines() {
    for (user, added, expected) in [
        ("7", "50", r#"["50","233"]"#),
        ("7:50", "8", r#"["8","233"]"#),
        ("7:50", "233", r#"["233"]"#),
        ("50", "8", r#"["8"]"#),
    ] {
        let mut request = serde_json::json!({ "User": user, "HostConfig": { "GroupAdd": [added] } });
        add(&mut request, &[50]);
        assert_eq!(request["HostConfig"]["GroupAdd"].to_string(), expected);
    }
}
