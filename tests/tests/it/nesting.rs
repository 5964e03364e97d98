//! Tests containers that themselves manage cgroups and containers, using Debian 13's systemd, dockerd and BuildKit.
//!
//! The steps are the scripts in `tests/nesting`.

use std::fs::File;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::Result;
use system_tests::{Workstation, busybox, debian_tar, eventually, ran};

const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/nesting");
const PACKAGES: &[&str] = &["systemd", "docker.io", "docker-cli", "docker-buildx"];
/// The script that copies the test's scripts into the working directory. `BUILDKIT_DIR` may name a directory with
/// `buildkitd` and `buildctl`, which Debian lacks.
const COPY: &str = r#"
    cp "$0"/* .
    if [ -n "$BUILDKIT_DIR" ]; then cp -r "$BUILDKIT_DIR" buildkit; fi"#;

#[test]
fn systemd_dockerd_and_buildkit_run_in_containers() -> Result<()> {
    let debian = File::open(debian_tar("nesting", PACKAGES)?)?;
    let here = Workstation::unprivileged()?;
    here.sh("mkdir work; rmachine create --memory 2G outer; rmachine use outer")?;
    let work = here.home().join("work");
    busybox(&work)?;
    ran(Command::new("sh").args(["-ec", COPY, FILES]).current_dir(work))?.stdout_if_ok("cp")?;
    ran(here.as_user("docker").args(["import", "-", "debian"]).stdin(debian))?
        .stdout_if_ok("docker import")?;
    for script in ["systemd.sh", "dind.sh", "builder.sh"] {
        let start = Instant::now();
        here.sh(&format!("cd work; . ./functions.sh; . ./{script}"))?;
        eprintln!("{script}: {:.0?}", start.elapsed());
    }
    eventually("the nested cgroups are removed", Duration::from_secs(30), || {
        // buildx gives its builders a parent cgroup, which stays.
        let left = here.as_root("outer", "find /sys/fs/cgroup/docker -mindepth 1 -type d");
        left.is_ok_and(|left| {
            left.lines().all(|dir| dir.ends_with("/engine-shims") || dir.ends_with("/buildx"))
        })
    })
}
