//! Warns about a new container's bind mounts and devices if they behave differently than with a local Docker.

use std::fs;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use machine_types::MachineName;
use nix::errno::Errno;
use nix::unistd::{AccessFlags, access, getegid, geteuid};
use serde_json::Value;

/// The system paths that a container is meant to get from the machine and not from the workstation. Using them causes
/// no warning.
const MEANT_FOR_THE_MACHINE: &[&str] = &[
    "/boot",
    "/dev/full",
    "/dev/fuse",
    "/dev/hugepages",
    "/dev/kmsg",
    "/dev/loop-control",
    "/dev/mqueue",
    "/dev/net",
    "/dev/null",
    "/dev/ppp",
    "/dev/random",
    "/dev/shm",
    "/dev/urandom",
    "/dev/zero",
    "/etc/docker",
    "/etc/hostname",
    "/etc/localtime",
    "/etc/machine-id",
    "/etc/os-release",
    "/etc/resolv.conf",
    "/etc/timezone",
    "/lib/modules",
    "/proc",
    "/run/containerd",
    "/run/docker",
    "/run/docker.sock",
    "/run/host-services",
    "/run/netns",
    "/run/xtables.lock",
    "/sys",
    "/usr/lib/modules",
    "/var/lib/containerd",
    "/var/lib/docker",
    "/var/lib/kubelet",
    "/var/log/containers",
    "/var/log/pods",
];
/// The directories, besides the user's own, below which projects keep their data.
const DATA_TREES: &[&str] = &["/data", "/media", "/mnt", "/opt", "/srv"];
/// How many entries of a shared directory and its subdirectories are examined.
const MAX_ENTRIES: usize = 500;
const NO_SOCKETS: &str = "containers cannot connect to the workstation's sockets (D-Bus, X11, udev); \
                          use TCP to host.docker.internal instead";

/// Returns the warnings for `--device` and `--gpus`.
pub(super) fn of_devices(host_config: &Value) -> Vec<String> {
    let paths =
        host_config["Devices"].as_array().into_iter().flatten().filter_map(|it| it["PathOnHost"].as_str());
    let foreign = paths.filter(|path| !is_below(Path::new(path), MEANT_FOR_THE_MACHINE));
    let gpu = host_config["DeviceRequests"].get(0).map(|_| "GPU");
    foreign.chain(gpu).map(no_device).collect()
}

/// Returns the warning for a bind whose source `path` is in no share, and so refers to the machine's own filesystem.
/// `exists` says whether the workstation has that path.
pub(super) fn of_machine_path(path: &Path, exists: bool, machine: &MachineName) -> Option<String> {
    let real =
        path.strip_prefix("/var/run").map_or_else(|_| path.to_owned(), |rest| Path::new("/run").join(rest));
    if is_below(&real, MEANT_FOR_THE_MACHINE) {
        return None;
    }
    let shown = quote(path);
    if real.starts_with("/dev") {
        return Some(no_device(&shown));
    }
    let advice = if real.starts_with("/run") {
        format!("nothing below /run is shared, and {NO_SOCKETS}")
    } else if !exists {
        format!(
            "the workstation has no such path, and `rmachine rm` deletes what is written there. To keep the data here, \
             run `sudo install -d -o {} {shown}` and create the container again",
            geteuid()
        )
    } else if path.parent().is_none() {
        "bind the directories that the container needs".to_owned()
    } else {
        format!(
            "bind a path below it, or run `rmachine mount {shown}:/mnt/host{shown}:ro {machine}` and bind /mnt/host{shown}"
        )
    };
    Some(format!("{shown} is the machine's, not the workstation's: {advice}"))
}

/// Returns the warnings for a bind of this workstation path. A share is accessed with the workstation user's
/// permissions, whichever user the container runs as.
pub(super) fn of_share(path: &Path, read_only: bool) -> Vec<String> {
    let mut entries: Vec<_> = children(path).take(MAX_ENTRIES).collect();
    let socket = entries.iter().find(|(_, kind)| kind.is_socket());
    let mut warnings =
        Vec::from_iter(socket.map(|(socket, _)| format!("{} is a socket, and {NO_SOCKETS}", quote(socket))));
    let user = geteuid();
    let is_own = |dir: &Path| fs::symlink_metadata(dir).is_ok_and(|it| it.uid() == user.as_raw());
    let is_data = path.ancestors().any(is_own) || path.parent().is_some_and(|it| is_below(it, DATA_TREES));
    let limit = "a container has only your rights on the workstation, even as root, and you may not";
    if is_data {
        let directories = entries.iter().filter(|(_, kind)| kind.is_dir());
        let deeper: Vec<_> = directories.flat_map(|(dir, _)| children(dir)).take(MAX_ENTRIES).collect();
        entries.extend(deeper);
        entries.retain(|(entry, kind)| (kind.is_dir() || kind.is_file()) && !entry.ends_with("lost+found"));
        let all = [path].into_iter().chain(entries.iter().map(|(entry, _)| entry.as_path()));
        let mut denied = all.filter_map(|entry| Some((entry, denial(entry, !read_only)?)));
        warnings.extend(denied.find(|(entry, _)| !is_own(entry)).map(|(entry, verb)| {
            let cure = format!("sudo chown -R {user}:{} {}", getegid(), quote(path));
            format!("{limit} {verb} {}. If another Docker left it there, run `{cure}`", quote(entry))
        }));
    } else if let Some(verb) = denial(path, !read_only && path.is_dir()) {
        // Do not suggest `chown` here, because the system's files must keep their owners.
        let shown = quote(path);
        warnings.push(match denial(path, false) {
            Some(_) => {
                format!("{limit} {verb} {shown}. To allow it, run `sudo setfacl -R -m u:{user}:rX {shown}`")
            }
            None => format!(
                "{limit} {verb} {shown}. Mount it with `:ro`, or copy it to a directory of your own and bind the copy"
            ),
        });
    }
    warnings
}

/// Returns the operation that the user may not perform on a file, as a verb for a message: `read` or `write to`.
fn denial(path: &Path, is_written: bool) -> Option<&'static str> {
    let is_denied = |right| access(path, right) == Err(Errno::EACCES);
    if is_denied(AccessFlags::R_OK) {
        return Some("read");
    }
    (is_written && is_denied(AccessFlags::W_OK)).then_some("write to")
}

fn children(dir: &Path) -> impl Iterator<Item = (PathBuf, fs::FileType)> + use<> {
    fs::read_dir(dir).into_iter().flatten().flatten().filter_map(|it| Some((it.path(), it.file_type().ok()?)))
}

fn no_device(device: &str) -> String {
    format!(
        "the container does not get the workstation's {device}: a machine has none of its devices. Leave it out, or \
         run this container with a Docker on the workstation itself"
    )
}

fn is_below(path: &Path, trees: &[&str]) -> bool {
    trees.iter().any(|tree| path.starts_with(tree))
}

/// Quotes a path as one word of a shell. A container may have chosen the name.
fn quote(path: &Path) -> String {
    let text = path.to_string_lossy().replace(char::is_control, "?");
    if text.chars().all(|it| it.is_alphanumeric() || "/._-".contains(it)) {
        return text;
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use serde_json::json;

    use super::*;

    #[test]
    fn a_path_of_the_machine_gets_its_cure_unless_it_is_meant() {
        let warning = |path, exists| of_machine_path(Path::new(path), exists, &"dev".parse().unwrap());
        for meant in ["/var/run/docker.sock", "/etc/timezone", "/sys/fs/cgroup", "/dev/net/tun"] {
            assert_eq!(warning(meant, false), None);
        }
        for (path, exists, part) in [
            ("/etc/pi hole", false, " '/etc/pi hole'` and create"),
            ("/etc", true, "`rmachine mount /etc:/mnt/host/etc:ro dev`"),
            ("/", true, "bind the directories"),
            ("/var/run/dbus", true, "cannot connect"),
            ("/dev/bus/usb", true, "none of its devices"),
        ] {
            assert!(warning(path, exists).unwrap().contains(part), "{path}");
        }
    }

    #[test]
    fn hardware_and_sockets_are_named() {
        let devices = json!([{ "PathOnHost": "/dev/fuse" }, { "PathOnHost": "/dev/dri" }]);
        let warnings = of_devices(&json!({ "Devices": devices, "DeviceRequests": [{}] }));
        assert_eq!(warnings, ["/dev/dri", "GPU"].map(no_device));
        let dir = tempfile::tempdir().unwrap();
        assert!(of_share(dir.path(), false).is_empty());
        let _server = UnixListener::bind(dir.path().join("X0")).unwrap();
        assert!(of_share(dir.path(), false)[0].contains("/X0 is a socket"));
    }
}
