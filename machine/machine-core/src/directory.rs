//! Directories of this workstation that a machine sees: how they are written, and which are refused.

use std::path::{Component, Path, PathBuf};

use serde::{Deserialize, Serialize};

/// A directory of this workstation that a machine sees.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Directory {
    /// Distinguishes it from others of the machine, and is never used twice at a time.
    pub number: u32,
    /// Where it is on this workstation, absolute.
    pub source: PathBuf,
    /// Where the machine has it, absolute.
    pub target: String,
    /// Whether the machine may only read it.
    #[serde(default)]
    pub read_only: bool,
}

/// A directory as a user writes it: `DIR[:PATH][:ro]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wanted {
    /// As it was written; may be relative or begin with `~`.
    pub source: String,
    /// Where the machine is to have it, if not under the same path.
    pub target: Option<String>,
    /// Whether the machine may only read it.
    pub read_only: bool,
}

/// What a machine's own system lies in. Nothing below these can be hidden by a mount.
const SYSTEM: &[&str] = &[
    "/bin",
    "/boot",
    "/dev",
    "/etc",
    "/lib",
    "/lib64",
    "/proc",
    "/run",
    "/sbin",
    "/sys",
    "/usr",
    "/var/lib",
    "/var/lock",
    "/var/log",
    "/var/run",
];

/// What is a machine's own, while directories below may come from elsewhere.
const SHARED: &[&str] =
    &["/", "/home", "/media", "/mnt", "/opt", "/root", "/srv", "/tmp", "/var", "/var/home"];

impl Wanted {
    /// Reads `DIR[:PATH][:ro]`. A directory's own name may hold colons.
    ///
    /// # Errors
    /// A sentence that says what is wrong.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (rest, read_only) = match text.rsplit_once(':') {
            Some((rest, "ro")) => (rest, true),
            Some((rest, "rw")) => (rest, false),
            _ => (text, false),
        };
        let (source, target) = match rest.rfind(":/") {
            Some(at) => (&rest[..at], Some(rest[at + 1..].to_owned())),
            None => (rest, None),
        };
        if source.is_empty() {
            return Err(format!("`{text}` names no directory: write it as DIR, DIR:/PATH or DIR:/PATH:ro"));
        }
        Ok(Self { source: source.to_owned(), target, read_only })
    }
}

/// An absolute path without `.`, `..` and doubled slashes.
#[must_use]
pub fn normalize(path: &Path) -> PathBuf {
    let mut plain = PathBuf::from("/");
    for part in path.components() {
        match part {
            Component::Normal(name) => plain.push(name),
            Component::ParentDir => {
                plain.pop();
            }
            Component::RootDir | Component::CurDir | Component::Prefix(_) => {}
        }
    }
    plain
}

/// Whether a machine can have a directory there; `user` is who logs in to it.
///
/// # Errors
/// A sentence that says what is there.
pub fn check_target(target: &Path, user: &str) -> Result<(), String> {
    let shown = target.display();
    let is_system = SYSTEM.iter().any(|own| target.starts_with(own));
    if is_system || SHARED.iter().any(|own| target == Path::new(own)) {
        return Err(format!("{shown} is the machine's own"));
    }
    let home = format!("home/{user}");
    if [Path::new("/"), Path::new("/var")].iter().any(|root| target == root.join(&home)) {
        return Err(format!("{shown} holds the keys that open the machine to you"));
    }
    Ok(())
}

/// Whether a machine may see a directory. Both paths are free of symbolic links.
///
/// # Errors
/// A sentence that says what it would give away.
pub fn check_source(source: &Path, store: &Path) -> Result<(), String> {
    if source == Path::new("/") {
        return Err("`/` is this whole workstation, with all its keys and passwords".to_owned());
    }
    if source.starts_with(store) {
        return Err(format!(
            "{} is part of the machine store, which holds the keys of all machines",
            source.display()
        ));
    }
    Ok(())
}

/// Whether a machine can have a directory beside others: one inside another would hide it, or be hidden.
///
/// # Errors
/// A sentence that names both.
pub fn check_apart(others: &[Directory], new: &Directory) -> Result<(), String> {
    let path = Path::new(&new.target);
    let overlaps =
        |other: &&Directory| path.starts_with(&other.target) || Path::new(&other.target).starts_with(path);
    match others.iter().find(overlaps) {
        Some(other) => {
            Err(format!("{} and {} lie inside each other on the machine", other.target, new.target))
        }
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_are_read_as_docker_writes_them() {
        for (text, source, target, read_only) in [
            ("~/site", "~/site", None, false),
            (".:ro", ".", None, true),
            ("/a:/b", "/a", Some("/b"), false),
            ("/a:/b:rw", "/a", Some("/b"), false),
            ("/mit Leer:zeichen:/ü:ro", "/mit Leer:zeichen", Some("/ü"), true),
            ("/a:b", "/a:b", None, false),
        ] {
            let target = target.map(str::to_owned);
            assert_eq!(
                Wanted::parse(text),
                Ok(Wanted { source: source.into(), target, read_only }),
                "{text}"
            );
        }
        for bad in ["", ":ro", ":/b", ":/b:ro"] {
            assert!(Wanted::parse(bad).is_err_and(|error| error.contains("DIR:/PATH")), "{bad:?}");
        }
    }

    #[test]
    fn a_path_is_made_plain() {
        assert_eq!(normalize(Path::new("/a/./b//../c/")), Path::new("/a/c"));
        assert_eq!(normalize(Path::new("/../..")), Path::new("/"));
    }

    #[test]
    fn a_machines_own_places_are_not_covered() {
        let check = |path: &str| check_target(Path::new(path), "core");
        for free in ["/home/me", "/home/me/site", "/home/core/site", "/var/www", "/mnt/x", "/root/x", "/data"]
        {
            assert_eq!(check(free), Ok(()), "{free}");
        }
        for own in [
            "/",
            "/home",
            "/home/core",
            "/var/home/core",
            "/root",
            "/etc/x",
            "/usr/local/x",
            "/var/lib/docker",
        ] {
            assert!(check(own).is_err(), "{own}");
        }
    }

    #[test]
    fn directories_lie_side_by_side() {
        let at = |target: &str| Directory {
            number: 1,
            source: "/x".into(),
            target: target.into(),
            read_only: false,
        };
        assert_eq!(check_apart(&[at("/home/me/a")], &at("/home/me/ab")), Ok(()));
        for inside in ["/home/me", "/home/me/a", "/home/me/a/b"] {
            assert!(check_apart(&[at("/home/me/a")], &at(inside)).is_err(), "{inside}");
        }
    }

    #[test]
    fn the_store_is_never_shared_but_its_parents_may_be() {
        let store = Path::new("/home/me/.rmachine");
        let check = |path: &str| check_source(Path::new(path), store);
        assert_eq!(check("/home/me"), Ok(()));
        assert_eq!(check("/home/me/.rmachine-notes"), Ok(()));
        for own in ["/", "/home/me/.rmachine", "/home/me/.rmachine/certs"] {
            assert!(check(own).is_err(), "{own}");
        }
    }
}
