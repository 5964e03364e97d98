//! Creates private namespaces for a test. They apply to the calling thread and to the threads and processes that it
//! starts.

use std::process::Command;

use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};

/// Gives this thread a private mount namespace, or fails the test.
#[must_use]
#[track_caller]
pub fn own_mounts() -> bool {
    enter(CloneFlags::empty())
}

/// Gives this thread private mounts and its own loopback, on which every port is free.
///
/// # Panics
/// The loopback does not come up.
#[must_use]
#[track_caller]
pub fn own_mounts_and_network() -> bool {
    if !crate::has("ip") || !enter(CloneFlags::CLONE_NEWNET) {
        return false;
    }
    assert!(Command::new("ip").args(["link", "set", "lo", "up"]).status().expect("ip runs").success());
    true
}

/// Returns whether the `unshare` program works with these flags, and fails the test if it does not.
#[must_use]
#[track_caller]
pub fn can_unshare(flags: &[&str]) -> bool {
    let works = Command::new("unshare").args(flags).arg("true").output().is_ok_and(|it| it.status.success());
    if !works {
        must_run::skip(format_args!("`unshare {}` fails; it may need root", flags.join(" ")));
    }
    works
}

#[track_caller]
fn enter(others: CloneFlags) -> bool {
    let none = None::<&str>;
    let entered = unshare(CloneFlags::CLONE_NEWNS | others)
        .and_then(|()| mount(none, "/", none, MsFlags::MS_PRIVATE | MsFlags::MS_REC, none));
    if let Err(error) = entered {
        must_run::skip(format_args!("could not create namespaces: {error}"));
    }
    entered.is_ok()
}
