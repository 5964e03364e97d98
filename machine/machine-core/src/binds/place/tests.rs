//! Tests how bind sources are resolved on a workstation whose project `/home/me/p` has been shared since second 100.

use std::time::Duration;

use super::*;

/// The fake file system. Each entry has a path, a type (`>` starts a link target) and a change time.
const TREE: &[(&str, &str, u64)] = &[
    ("/etc/passwd", "", 1),
    ("/home/me/.docker/run/docker.sock", ">../../.rmachine/machines/dev/docker.sock", 1),
    ("/home/me/.rmachine/machines/dev/docker.sock", "socket", 1),
    ("/home/me/.ssh/known_hosts", "", 1),
    ("/home/me/agent", "socket", 1),
    ("/home/me/big", "", 1),
    ("/home/me/keys", ">.ssh", 1),
    ("/home/me/loop", ">loop", 1),
    ("/home/me/p/moved/old", ">../../big", 50),
    ("/home/me/p/moved", "", 150),
    ("/home/me/p/new", ">/home/me/big", 150),
    ("/home/me/p/new-dangling", ">../.config/autostart", 150),
    ("/home/me/p/new-inside", ">./src/../src", 150),
    ("/home/me/p/new-twice", ">old", 150),
    ("/home/me/p/old", ">../big", 50),
    ("/home/me/p/src", "", 150),
    ("/home/me/project", ">p", 150),
    ("/home/me/root", ">/", 1),
    ("/run/user/1000/x", "", 1),
    ("/var/log/auth.log", "", 1),
    ("/var/www/shop", "", 1),
];

struct Tree;

impl Files for Tree {
    fn entry(&self, path: &Path) -> Result<Entry, String> {
        Ok(match TREE.iter().find(|(known, ..)| Path::new(known) == path) {
            Some((_, "socket", _)) => Entry::Special,
            Some((_, kind, _)) => {
                kind.strip_prefix('>').map_or(Entry::Shareable, |to| Entry::Link(to.into()))
            }
            None if TREE.iter().any(|(known, ..)| Path::new(known).starts_with(path)) => Entry::Shareable,
            None => Entry::Missing,
        })
    }

    fn is_own(&self, path: &Path) -> bool {
        ["/var", "/var/www/shop"].map(Path::new).contains(&path)
    }

    fn changed(&self, path: &Path) -> Option<SystemTime> {
        TREE.iter().find(|(known, ..)| Path::new(known) == path).map(|(.., second)| at(*second))
    }
}

fn at(second: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(second)
}

fn place_with(source: &str, if_missing: IfMissing, permanent: &[Directory]) -> Result<Place, String> {
    let workstation = Workstation {
        files: &Tree,
        socket: Path::new("/home/me/.rmachine/machines/dev/docker.sock"),
        closed: &["/home/me/.ssh".into(), "/home/me/.rmachine".into()],
        exposed: &Exposed::from([("/home/me/p".into(), at(100))]),
        permanent,
        on_demand: &[],
    };
    workstation.place(&Bind { source: source.into(), read_only: false, if_missing, pointer: String::new() })
}

fn place(source: &str) -> Result<Place, String> {
    place_with(source, IfMissing::Create, &[])
}

fn share(source: &str, target: &str, read_only: bool) -> [Directory; 1] {
    [Directory { number: 1, source: source.into(), target: target.into(), read_only }]
}

#[test]
fn files_of_the_workstation_are_shared_under_their_real_path() {
    for (source, real) in [
        ("/home/me/p/", "/home/me/p"),
        ("/home/me/nowhere/../project//src", "/home/me/p/src"),
        ("/home/me/p/old", "/home/me/big"),
        ("/home/me/p/new-inside", "/home/me/p/src"),
        ("/etc/passwd", "/etc/passwd"),
        ("/var/log/auth.log", "/var/log/auth.log"),
        ("/run/user/1000/x", "/run/user/1000/x"),
    ] {
        assert_eq!(place(source), Ok(Place::Share(real.into())), "{source}");
    }
}

#[test]
fn paths_of_the_system_are_the_machines() {
    for source in [
        "/",
        "/home/..",
        "/etc",
        "/etc/localtime",
        "/etc/timezone",
        "/proc",
        "/sys/fs/cgroup",
        "/dev/shm",
        "/var/log",
        "/var/log/missing",
        "/var/run/docker.sock",
        "/var/lib/docker/containers",
        "/run/host-services/ssh-auth.sock",
        "/mnt/workstation/etc/passwd",
    ] {
        assert_eq!(place(source), Ok(Place::Machine(source.into())), "{source}");
    }
    assert_eq!(place("/home/me/root"), Ok(Place::Machine("/".into())));
    for socket in ["/home/me/.docker/run/docker.sock", "/home/me/.rmachine/machines/dev/docker.sock"] {
        assert_eq!(place(socket), Ok(Place::Machine(ENGINE_SOCKET.into())), "{socket}");
    }
}

#[test]
fn a_missing_source_is_created_refused_or_left_to_the_nodes() {
    let missing = |if_missing| place_with("/home/me/project/data/db", if_missing, &[]);
    assert_eq!(missing(IfMissing::Create), Ok(Place::Create("/home/me/p/data/db".into())));
    assert_eq!(missing(IfMissing::Keep), Ok(Place::Machine("/home/me/project/data/db".into())));
    assert!(missing(IfMissing::Fail).unwrap_err().ends_with("does not exist: /home/me/project/data/db"));
}

#[test]
fn refusals_give_their_reason() {
    for (source, reason) in [
        ("/home/me/.ssh", "holds your keys"),
        ("/home/me/.ssh/missing", "holds your keys"),
        ("/home/me/keys/known_hosts", "holds your keys"),
        ("/home/me/.rmachine/machines", "holds your keys"),
        ("/home/me/agent", "only directories and regular files"),
        ("/home/me/loop", "too many levels"),
        ("/home/me/p/new", "a container may have created"),
        ("/home/me/project/new/below", "a container may have created"),
        ("/home/me/p/new-dangling", "a container may have created"),
        ("/home/me/p/new-twice", "a container may have created"),
        ("/home/me/p/moved/old", "a container may have created"),
    ] {
        assert!(
            place(source).is_err_and(|message| message.contains(reason)),
            "{source}: {:?}",
            place(source)
        );
    }
}

#[test]
fn what_the_user_shared_by_hand_counts() {
    let with = |source, shares: [Directory; 1]| place_with(source, IfMissing::Create, &shares);
    assert_eq!(
        with("/mnt/x/a", share("/home/me/big", "/mnt/x", false)),
        Ok(Place::Machine("/mnt/x/a".into()))
    );
    let read_only = || share("/home/me/big", "/home/me/big", true);
    assert_eq!(with("/home/me/big", read_only()), Ok(Place::Machine("/home/me/big".into())));
    // A new symlink may point into a read-only share, but must not gain write access to it.
    assert!(with("/home/me/p/new", read_only()).is_err());
    let home = || share("/home/me", "/home/me", false);
    assert_eq!(with("/home/me/p/new", home()), Ok(Place::Share("/home/me/big".into())));
    assert!(with("/home/me/.ssh", home()).is_err());
    let keys = share("/home/me/.ssh", "/home/me/.ssh", false);
    assert_eq!(with("/home/me/.ssh", keys), Ok(Place::Share("/home/me/.ssh".into())));
}

#[test]
fn a_project_below_var_gets_its_new_directories() {
    let new = "/var/www/shop/data/db";
    assert_eq!(place(new), Ok(Place::Create(new.into())));
    assert!(place_with(new, IfMissing::Fail, &[]).is_err());
    for other in ["/var/www/other", "/var/other"] {
        assert_eq!(place(other), Ok(Place::Machine(other.into())));
    }
}
