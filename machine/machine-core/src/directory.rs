//! Parses and validates the workstation directories that are shared with a machine.

use std::path::{Component, Path, PathBuf};

use serde::{Deserialize, Serialize};

/// The socket in a machine's directory on which QEMU waits for the back end of its virtiofs device.
pub const DEVICE_SOCKET: &str = "virtiofs.sock";
/// The socket in a machine's directory for QEMU's end of the control channel, see `hostos_api::shares`.
pub const CHANNEL_SOCKET: &str = "shares.sock";
/// The socket in a machine's directory on which the file server accepts requests from other commands.
pub const SERVER_SOCKET: &str = "file-server.sock";
/// The error log of the file servers, in a machine's directory.
pub const SERVER_LOG: &str = "directories.log";

/// The first number for directories that are shared on demand. Directories that the user named are numbered from 1.
pub const FIRST_ON_DEMAND: u32 = 1_000_000;

/// The directory in which a machine mounts shares that cannot keep their workstation path.
const PREFIX: &str = "/mnt/workstation";

/// The directories in which a machine has no files of its own and can create mount points.
const FREE: &[&str] =
    &["/data", "/home", "/media", "/mnt", "/opt", "/root", "/srv", "/tmp", "/work", "/workspace"];

/// A directory or single file of this workstation that a machine sees.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Directory {
    /// The share's number, which is unique among the machine's current shares.
    pub number: u32,
    /// The absolute path on this workstation.
    pub source: PathBuf,
    /// The absolute path on the machine.
    pub target: String,
    /// Whether the machine may only read the share.
    #[serde(default)]
    pub read_only: bool,
}

impl Directory {
    /// Returns whether the directory was shared because a container binds it, and not by `rmachine mount`.
    #[must_use]
    pub fn is_on_demand(&self) -> bool {
        self.number >= FIRST_ON_DEMAND
    }

    /// Returns the path at which the machine sees `source` through this share. Returns `None` if `source` is outside
    /// the share or inside a `closed` directory. A `closed` directory that contains the whole share is ignored.
    fn path_of(&self, source: &Path, closed: &[PathBuf]) -> Option<PathBuf> {
        let inside = source.strip_prefix(&self.source).ok()?;
        let is_closed = closed.iter().any(|dir| source.starts_with(dir) && !self.source.starts_with(dir));
        (!is_closed).then(|| normalize(&Path::new(&self.target).join(inside)))
    }

    /// Returns whether this share shows all of `other` at the same path, with at least the same rights.
    #[must_use]
    pub fn includes(&self, other: &Self, closed: &[PathBuf]) -> bool {
        (other.read_only || !self.read_only)
            && self.path_of(&other.source, closed).is_some_and(|path| path == Path::new(&other.target))
    }

    /// Returns whether the innermost enclosing share in `all` already shows the same files, so that this share needs no
    /// mount of its own. A separate mount would only prevent containers from renaming or removing the directory.
    #[must_use]
    pub fn is_redundant(&self, all: &[Self], closed: &[PathBuf]) -> bool {
        let around = Path::new(&self.target).parent().and_then(|parent| innermost(all, parent));
        around.is_some_and(|around| around.read_only == self.read_only && around.includes(self, closed))
    }

    fn overlaps(&self, other: &Self) -> bool {
        let this = Path::new(&self.target);
        let other = Path::new(&other.target);
        this.starts_with(other) || other.starts_with(this)
    }
}

/// Returns the share that a path of the machine is in.
fn innermost<'a>(all: &'a [Directory], path: &Path) -> Option<&'a Directory> {
    all.iter().filter(|share| path.starts_with(&share.target)).max_by_key(|share| share.target.len())
}

/// Finds a share through which a machine sees `source`, and returns that share and the path on the machine. The share
/// must be writable unless `read_only` is set.
#[must_use]
pub fn locate<'a>(
    all: &'a [Directory],
    source: &Path,
    read_only: bool,
    closed: &[PathBuf],
) -> Option<(&'a Directory, PathBuf)> {
    let allowed = all.iter().filter(|share| read_only || !share.read_only);
    let found = allowed.filter_map(|share| Some((share, share.path_of(source, closed)?)));
    found.filter(|(share, path)| innermost(all, path) == Some(*share)).min_by_key(|(_, path)| path != source)
}

/// Creates a new share for `source`, an absolute path. The share gets the same path on the machine if possible, and
/// otherwise a path below `/mnt/workstation`.
///
/// The new share overlaps no share in `all`, except the shares that it `replaces`. Overlaps are avoided because bind
/// mounts are recursive: a container that binds the outer of two overlapping shares would also get the inner share,
/// with the inner share's rights.
#[must_use]
pub fn on_demand(
    all: &[Directory],
    source: &str,
    read_only: bool,
    user: &str,
    replaces: impl Fn(&Directory, &Directory) -> bool,
) -> Directory {
    let path = Path::new(source);
    let is_free = FREE.iter().any(|free| path.starts_with(free))
        && check_target(path, user).is_ok()
        && !path.starts_with("/opt/bin")
        && !source.starts_with(PREFIX);
    let further = (2..).map(|count: u32| format!("{PREFIX}-{count}"));
    let mut places =
        is_free.then(String::new).into_iter().chain([PREFIX.to_owned()]).chain(further).map(|prefix| {
            Directory {
                number: FIRST_ON_DEMAND,
                source: path.to_owned(),
                target: format!("{prefix}{source}"),
                read_only,
            }
        });
    let fits = |new: &Directory| all.iter().all(|old| !new.overlaps(old) || replaces(new, old));
    places.find(fits).expect("each share occupies only one prefix")
}

/// A directory as a user writes it: `DIR[:PATH][:ro]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wanted {
    /// The source path as the user wrote it, which may be relative or begin with `~`.
    pub source: String,
    /// The path on the machine, if it differs from the source path.
    pub target: Option<String>,
    /// Whether the machine may only read the directory.
    pub read_only: bool,
}

/// The directories of a machine's operating system. No mount may hide anything below them.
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

/// The directories that belong to the machine, but below which shares may be mounted.
const SHARED: &[&str] =
    &["/", "/home", "/media", "/mnt", "/opt", "/root", "/srv", "/tmp", "/var", "/var/home"];

impl Wanted {
    /// Reads `DIR[:PATH][:ro]`. A directory's own name may hold colons.
    ///
    /// # Errors
    /// A message that says what is wrong.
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

/// Returns an absolute path without `.`, `..` and doubled slashes.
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

/// Checks that a machine can mount a directory at `target`. `user` is the machine's login user.
///
/// # Errors
/// A message that says what the machine has at that path.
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

/// Checks that `source` may be shared with a machine: it must be neither `/` nor inside `store`. The caller must
/// already have resolved the symbolic links in both paths.
///
/// # Errors
/// A message that says what the share would expose.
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

/// Checks that a new share does not overlap another share. A machine without virtiofs mounts shares in no particular
/// order, so it cannot nest them.
///
/// # Errors
/// A message that names both directories.
pub fn check_apart(others: &[Directory], new: &Directory) -> Result<(), String> {
    match others.iter().find(|other| other.overlaps(new)) {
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

    fn share(source: &str, target: &str, read_only: bool) -> Directory {
        Directory { number: FIRST_ON_DEMAND, source: source.into(), target: target.into(), read_only }
    }

    #[test]
    fn a_path_is_found_only_where_the_machine_really_sees_it() {
        let all = [
            share("/home/me", "/home/me", false),
            share("/home/me/docs", "/home/me/docs", true),
            share("/other", "/home/me/covered", false),
            share("/home/me/.ssh/config", "/mnt/config", true),
        ];
        let closed = ["/home/me/.ssh".into()];
        for (source, read_only, expected) in [
            ("/home/me", false, Some("/home/me")),
            ("/home/me/p/f", true, Some("/home/me/p/f")),
            ("/home/me/docs/a", true, Some("/home/me/docs/a")),
            ("/home/me/docs/a", false, None),
            ("/home/me/covered/a", true, None),
            ("/other/a", false, Some("/home/me/covered/a")),
            ("/home/me/.ssh/id", true, None),
            ("/home/me/.ssh/config", true, Some("/mnt/config")),
            ("/home/men", true, None),
        ] {
            let found = locate(&all, Path::new(source), read_only, &closed);
            assert_eq!(found.as_ref().and_then(|(_, path)| path.to_str()), expected, "{source}");
        }
    }

    #[test]
    fn a_share_on_demand_covers_neither_the_system_nor_another_share() {
        let all =
            [share("/home/me/p", "/home/me/p", true), share("/home/me/q/data", "/home/me/q/data", false)];
        for (source, read_only, target) in [
            ("/home/me/r", false, "/home/me/r"),
            ("/home/me/p", false, "/home/me/p"),
            ("/home/me/q", false, "/home/me/q"),
            ("/home/me/p/data", false, "/mnt/workstation/home/me/p/data"),
            ("/home/me/q", true, "/mnt/workstation/home/me/q"),
            ("/etc/passwd", true, "/mnt/workstation/etc/passwd"),
            ("/scratch/x", false, "/mnt/workstation/scratch/x"),
            ("/var/home/me/p", false, "/mnt/workstation/var/home/me/p"),
            ("/home/core", false, "/mnt/workstation/home/core"),
            ("/tmp", false, "/mnt/workstation/tmp"),
            ("/mnt/workstation", false, "/mnt/workstation/mnt/workstation"),
        ] {
            let new = on_demand(&all, source, read_only, "core", |new, old| new.includes(old, &[]));
            assert_eq!(new.target, target);
        }
        let taken = [share("/etc/ssl", "/mnt/workstation/etc/ssl", false)];
        assert_eq!(on_demand(&taken, "/etc", true, "core", |_, _| false).target, "/mnt/workstation-2/etc");
    }

    #[test]
    fn a_nested_share_is_mounted_only_if_it_shows_something_else() {
        let all = [
            share("/p", "/mnt/p", false),
            share("/p/same", "/mnt/p/same", false),
            share("/p/ro", "/mnt/p/ro", true),
            share("/p/ro/rw", "/mnt/p/ro/rw", false),
            share("/q", "/mnt/p/q", false),
        ];
        let redundant: Vec<bool> = all.iter().map(|share| share.is_redundant(&all, &[])).collect();
        assert_eq!(redundant, [false, true, false, false, false]);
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
