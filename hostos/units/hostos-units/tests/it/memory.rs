//! Tests of what happens to a service when the OOM killer kills one of its processes.

use std::fs;
use std::path::Path;

use crate::world::World;

/// Creates a fake cgroup directory for a unit. Its process list is never read.
fn make_cgroup(root: &Path, unit: &str) {
    let dir = root.join("system.slice").join(unit);
    fs::create_dir_all(&dir).expect("a directory");
    fs::write(dir.join("cgroup.events"), "populated 1\n").expect("a file");
    fs::write(dir.join("memory.events"), "oom_kill 0\n").expect("a file");
    std::os::unix::fs::symlink("/dev/null", dir.join("cgroup.procs")).expect("a link");
}

#[test]
fn a_service_that_lost_a_worker_is_restarted_unless_it_may_go_on() {
    let cgroup = tempfile::tempdir().expect("temp dir");
    fs::write(cgroup.path().join("cgroup.procs"), "").expect("a file");
    let world = World::with_directory(cgroup.path(), &["--stop-within", "1"]);
    let service = |policy: &str| {
        format!("[Service]\nExecStart=/bin/sleep 1000\nRestart=on-failure\nTimeoutStopSec=2\n{policy}\n")
    };
    world.write_unit("stops.service", &service(""));
    world.write_unit("goes-on.service", &service("OOMPolicy=continue"));
    world.write_unit("delegates.service", &service("Delegate=yes"));
    for unit in ["stops.service", "goes-on.service", "delegates.service"] {
        make_cgroup(cgroup.path(), unit);
        assert_eq!(world.systemctl(&["start", unit]).0, 0, "{unit}");
        let events = cgroup.path().join("system.slice").join(unit).join("memory.events");
        fs::write(events, "oom_kill 1\n").expect("a file");
    }
    world.await_property("stops.service", "NRestarts", "1");
    for unit in ["goes-on.service", "delegates.service"] {
        assert_eq!(world.property(unit, "NRestarts"), "0", "{unit}");
        assert_eq!(world.property(unit, "ActiveState"), "active", "{unit}");
        assert!(world.log_of(unit).contains("killed by the OOM killer"), "{unit}");
    }
    assert!(world.log_of("stops.service").contains("Failed with result 'oom-kill'"));
}
