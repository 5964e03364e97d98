//! Tests of persistent timers and their timestamp files.

use std::fs::{self, File};
use std::time::{Duration, SystemTime};

use crate::world::World;

#[test]
fn a_stamp_of_the_future_does_not_hold_a_timer_up() {
    let cgroup = tempfile::tempdir().expect("temp dir");
    let world = World::with_directory(&cgroup.path().join("none"), &[]);
    world.write_unit("late.service", "[Service]\nType=oneshot\nExecStart=/bin/echo ran\n");
    world.write_unit("late.timer", "[Timer]\nOnCalendar=*-*-* *:*:*\nPersistent=yes\n");
    let stamps = world.units.with_file_name("lib").join("units/timers");
    fs::create_dir_all(&stamps).expect("a directory");
    let stamp = File::create(stamps.join("stamp-late.timer")).expect("a file");
    stamp.set_modified(SystemTime::now() + Duration::from_secs(10 * 86_400)).expect("a time");
    assert_eq!(world.systemctl(&["start", "late.timer"]).0, 0);
    world.await_property("late.service", "ExecMainCode", "1");
    assert!(world.log_of("late.timer").contains("in the future"));
}

#[test]
fn a_waiting_timer_follows_a_change_of_the_zone() {
    let cgroup = tempfile::tempdir().expect("temp dir");
    let world = World::with_directory(&cgroup.path().join("none"), &[]);
    world.write_unit("nightly.service", "[Service]\nExecStart=/bin/true\n");
    world.write_unit("nightly.timer", "[Timer]\nOnCalendar=2100-01-02 03:00:30\n");
    assert_eq!(world.systemctl(&["start", "nightly.timer"]).0, 0);
    let due = || {
        let socket = world.units.with_file_name("run").join("units.sock");
        let mut client = units_api::Client::connect(&socket, None).expect("it listens");
        let timers = client.call(units_api::Method::ListTimers).expect("it answers").timers.expect("a list");
        unit_file::Zone::UTC.format("%d %H:%M", timers[0].next)
    };
    assert_eq!(due(), "02 03:00");
    let link = world.units.with_file_name("etc").join("localtime");
    std::os::unix::fs::symlink("/usr/share/zoneinfo/Asia/Tokyo", link).expect("a link");
    let follows = (0..600).any(|_| {
        std::thread::sleep(Duration::from_millis(50));
        due() == "01 18:00"
    });
    assert!(follows, "{}", due());
}

#[test]
fn the_list_has_the_exact_next_run_and_no_last_one_before_the_first() {
    let cgroup = tempfile::tempdir().expect("temp dir");
    let world = World::with_directory(&cgroup.path().join("none"), &[]);
    for (name, setting) in [("exact", "Persistent=true"), ("delayed", "RandomizedDelaySec=1h")] {
        world.write_unit(&format!("{name}.service"), "[Service]\nExecStart=/bin/true\n");
        world.write_unit(&format!("{name}.timer"), &format!("[Timer]\nOnCalendar=2100-01-01\n{setting}\n"));
    }
    assert_eq!(world.systemctl(&["start", "exact.timer", "delayed.timer"]).0, 0);
    let socket = world.units.with_file_name("run").join("units.sock");
    let mut client = units_api::Client::connect(&socket, None).expect("it listens");
    let timers = client.call(units_api::Method::ListTimers).expect("it answers").timers.expect("a list");
    let midnight = 4_102_444_800_000_000;
    assert_eq!((timers[0].next, timers[0].last), (midnight, 0));
    assert!((midnight + 1..midnight + 3_600_000_000).contains(&timers[1].next), "{}", timers[1].next);
}
