//! Configures programs that do not read Docker's contexts. act and most testcontainers libraries try
//! `~/.docker/run/docker.sock` if there is no `/var/run/docker.sock`; testcontainers also reads
//! `~/.testcontainers.properties`.
//!
//! Files and settings that the user or another product has put in these locations are preserved.

use std::fs;
use std::path::{Path, PathBuf};

use machine_control::failure::Failure;

use super::{FILE, url, user_file};

const LINK: &str = ".docker/run/docker.sock";
const PROPERTIES: &str = ".testcontainers.properties";
/// The testcontainers properties that name the engine. Python's library knows only the first, and Node's library
/// accepts a unix socket only in the second.
const KEYS: [&str; 2] = ["tc.host", "docker.host"];

/// Points act and testcontainers to `socket`, or removes rmachine's settings for them if `socket` is `None`. Returns
/// warnings.
pub(super) fn point(home: &Path, socket: Option<&Path>) -> Vec<String> {
    let results = [link(&home.join(LINK), socket), properties(&home.join(PROPERTIES), socket)];
    results.into_iter().filter_map(|result| Some(result.err()?.message)).collect()
}

/// Returns whether act and testcontainers are configured to use this socket.
pub(super) fn points_to(home: &Path, socket: &Path) -> bool {
    let text = user_file::read(&home.join(PROPERTIES)).unwrap_or_default();
    fs::read_link(home.join(LINK)).is_ok_and(|to| to == socket)
        || text.lines().any(|line| host_in(line).is_some_and(|host| host == url(socket)))
}

fn link(path: &Path, socket: Option<&Path>) -> Result<(), Failure> {
    let failed =
        |error: std::io::Error| Failure::because(format!("could not change {}", path.display()), &error);
    if fs::read_link(path).is_ok_and(|to| is_ours(&to)) {
        fs::remove_file(path).map_err(failed)?;
    }
    let Some(socket) = socket else { return Ok(()) };
    if path.symlink_metadata().is_ok() {
        let path = path.display();
        let url = url(socket);
        return Err(Failure::new(format!(
            "{path} belongs to another program, so act needs DOCKER_HOST={url}"
        )));
    }
    user_file::create_parent(path).and_then(|()| std::os::unix::fs::symlink(socket, path)).map_err(failed)
}

fn properties(path: &Path, socket: Option<&Path>) -> Result<(), Failure> {
    let before = user_file::read(path)?;
    let is_our_line = |line: &&str| host_in(line).is_some_and(|host| is_ours(&PathBuf::from(host)));
    let mut text: String = before.split_inclusive('\n').filter(|line| !is_our_line(line)).collect();
    let users_host = text.lines().find_map(host_in);
    if let (Some(socket), None) = (socket, &users_host) {
        if !text.is_empty() && !text.ends_with('\n') {
            text.push('\n');
        }
        text.extend(KEYS.map(|key| format!("{key}={}\n", url(socket))));
    }
    if text.is_empty() && !before.is_empty() && !path.is_symlink() {
        fs::remove_file(path)
            .map_err(|error| Failure::because(format!("could not remove {}", path.display()), &error))?;
    } else if text != before {
        user_file::write(path, text.as_bytes())?;
    }
    match users_host {
        Some(host) if socket.is_some() => {
            Err(Failure::new(format!("testcontainers keeps using {host}, which {} names", path.display())))
        }
        _ => Ok(()),
    }
}

/// Returns the engine that a line of the properties names. Java's library rewrites the file, with `\:` for a colon.
fn host_in(line: &str) -> Option<String> {
    let rest = KEYS.iter().find_map(|key| line.trim_start().strip_prefix(key))?;
    let value = rest.strip_prefix(['=', ':', ' ', '\t'])?.trim_start_matches(['=', ':', ' ', '\t']);
    Some(value.trim_end().replace('\\', ""))
}

/// Returns whether a path is the socket of any machine, in any store: `…/machines/NAME/docker.sock`.
fn is_ours(socket: &Path) -> bool {
    socket.ends_with(FILE) && socket.ancestors().nth(2).is_some_and(|dir| dir.ends_with("machines"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOCKET: &str = "/s/machines/dev/docker.sock";

    #[test]
    fn other_properties_stay_also_after_java_rewrote_ours() {
        let home = tempfile::tempdir().unwrap();
        let file = home.path().join(PROPERTIES);
        fs::write(&file, "tc.host=unix\\:///s/machines/old/docker.sock\r\ndocker.hostile=1\r\nreuse=true")
            .unwrap();
        assert_eq!(point(home.path(), Some(Path::new(SOCKET))), [""; 0]);
        let ours = format!("tc.host=unix://{SOCKET}\ndocker.host=unix://{SOCKET}\n");
        assert_eq!(fs::read_to_string(&file).unwrap(), format!("docker.hostile=1\nreuse=true\n{ours}"));
        assert!(points_to(home.path(), Path::new(SOCKET)));
        assert_eq!(point(home.path(), None), [""; 0]);
        assert_eq!(fs::read_to_string(&file).unwrap(), "docker.hostile=1\nreuse=true\n");
        assert!(!home.path().join(LINK).is_symlink());
    }

    #[test]
    fn what_another_product_set_up_stays() {
        let home = tempfile::tempdir().unwrap();
        let file = home.path().join(PROPERTIES);
        let link = home.path().join(LINK);
        fs::write(&file, "docker.host = tcp://desktop:1\n").unwrap();
        user_file::create_parent(&link).unwrap();
        std::os::unix::fs::symlink("../desktop/docker.sock", &link).unwrap();
        assert_eq!(point(home.path(), Some(Path::new(SOCKET))).len(), 2);
        assert_eq!(point(home.path(), None), [""; 0]);
        assert_eq!(fs::read_to_string(&file).unwrap(), "docker.host = tcp://desktop:1\n");
        assert_eq!(fs::read_link(&link).unwrap(), Path::new("../desktop/docker.sock"));
    }
}
