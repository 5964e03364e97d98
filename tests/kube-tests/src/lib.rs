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

use std::path::Path;
use std::process::Command;

pub use cluster::{Cluster, quickly_compacting, settings, settings_for};
pub use story::{EVERYDAY, Story};

/// Copies a directory of this crate into `destination`.
fn copy(directory: &str, destination: &Path) {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join(directory);
    let status = Command::new("cp").arg("-r").arg(&source).arg(destination).status();
    assert!(status.is_ok_and(|status| status.success()), "could not copy {}", source.display());
}
