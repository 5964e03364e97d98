//! Runs the real Kubernetes programs on our daemons for tests, in the namespaces of swarm-tests' lab.
//!
//! An API server is slow to start, so each test (a "story") runs many steps on one [`Cluster`]. A step is a script in
//! `steps/` with the commands that a user types, and the system tests run the same steps on machines. `lab/` has the
//! scripts that keep a kubelet away from this host's settings and cgroups, and `suites/` has the scripts that run
//! Kubernetes' own tests.
//!
//! The tests need `cargo build --workspace`, and the programs from `cargo xtask setup --references` in `PATH`.

mod cluster;
mod story;

use std::path::{Path, PathBuf};
use std::process::Command;

pub use cluster::{Cluster, quickly_compacting, settings, settings_for};
pub use story::{EVERYDAY, Story};

/// The pattern of the eight conformance cases that the lab cannot serve. Six read the files of cgroup v2, and two
/// start privileged pods.
pub const NEED_A_MACHINE: &str =
    "Pod InPlace Resize Container|Job should allow to use (a|the) pod failure policy";

/// Returns the last directory in `NEWER_KUBERNETES`, which has the end-to-end tests. Fails the test without one.
#[must_use]
pub fn newest_programs() -> Option<PathBuf> {
    let newest = std::env::var_os("NEWER_KUBERNETES").and_then(|list| std::env::split_paths(&list).last());
    if newest.is_none() {
        must_run::skip("NEWER_KUBERNETES does not name a directory with Kubernetes 1.36 and its tests");
    }
    newest
}

/// Copies a directory of this crate into `destination`.
fn copy(directory: &str, destination: &Path) {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join(directory);
    let status = Command::new("cp").arg("-r").arg(&source).arg(destination).status();
    assert!(status.is_ok_and(|status| status.success()), "could not copy {}", source.display());
}
