//! Tests of the journal as units and supervisors start and stop.

use std::process::Command;

use crate::world::{WAIT, World};

fn journalctl(world: &World, args: &[&str]) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_hostos-units"))
        .arg("journalctl")
        .args(args)
        .env("UNITS_JOURNAL", &world.journal)
        .output()
        .expect("journalctl runs");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
fn output_is_kept_by_unit_with_its_pid_and_survives_a_crash() {
    let Some(mut world) = World::ours("journal") else { return };
    world.write_unit(
        "a.service",
        "[Service]\nType=oneshot\nExecStart=/bin/sh -c 'echo one; echo \"<3>bad\" >&2; printf torn'\n",
    );
    world.write_unit("b.service", "[Service]\nType=oneshot\nExecStart=/bin/echo other\n");
    assert_eq!(world.systemctl(&["start", "a", "b"]).0, 0);
    world.crash();
    assert_eq!(
        journalctl(&world, &["-u", "a", "-o", "cat", "_SYSTEMD_UNIT=a.service", "-t", "sh"]),
        "one\nbad\ntorn\n"
    );
    let json = journalctl(&world, &["-u", "a.service", "-p", "err", "-o", "json"]);
    let record: serde_json::Value = serde_json::from_str(json.trim()).expect("one JSON object");
    assert_eq!((record["MESSAGE"].as_str(), record["PRIORITY"].as_str()), (Some("bad"), Some("3")));
    assert!(record["_PID"].as_str().is_some_and(|pid| pid.parse::<u32>().is_ok_and(|pid| pid > 1)));
    assert_eq!(journalctl(&world, &["-u", "b", "-o", "cat", "-n", "1", "-t", "echo"]), "other\n");
    assert_eq!(journalctl(&world, &["-u", "none"]), "-- No entries --\n");
}

fn configure(world: &World, settings: &str) {
    let dir = world.units.with_file_name("etc/systemd/journald.conf.d");
    std::fs::create_dir_all(&dir).expect("a directory");
    std::fs::write(dir.join("a.conf"), format!("[Journal]\n{settings}\n")).expect("a file");
    assert_eq!(world.systemctl(&["daemon-reload"]).0, 0);
}

#[test]
fn each_unit_has_its_rate_limit_and_losses_are_reported() {
    let Some(world) = World::ours("rate") else { return };
    configure(&world, "RateLimitBurst=20\nRateLimitIntervalSec=1");
    for (unit, burst, kept) in [("usual", "", 20), ("own", "5", 5), ("unlimited", "0", 100)] {
        let text = format!("[Service]\nType=oneshot\nExecStart=seq 100\nLogRateLimitBurst={burst}\n");
        world.write_unit(&format!("{unit}.service"), &text);
        assert_eq!(world.systemctl(&["start", unit]).0, 0);
        assert_eq!(
            journalctl(&world, &["-u", unit, "-t", "seq", "-o", "cat"]).lines().count(),
            kept,
            "{unit}"
        );
    }
    WAIT.until("the report", || {
        test_kit::equal!(world.log_of("own").matches("Suppressed 95 messages").count(), 1)
    });
}

#[test]
fn the_size_is_a_setting() {
    let Some(world) = World::ours("size") else { return };
    world.write_unit("a.service", "[Service]\nType=oneshot\nExecStart=seq -f %%08000g 1500\n");
    let mebibytes = || {
        let files = std::fs::read_dir(&world.journal).expect("the journal").flatten();
        files.map(|file| file.metadata().expect("a file").len()).sum::<u64>().div_ceil(1 << 20)
    };
    configure(&world, "SystemMaxUse=16M\nRuntimeMaxUse=16M\nSeal=yes\nRateLimitBurst=many");
    assert_eq!(world.systemctl(&["start", "a"]).0, 0);
    assert_eq!(mebibytes(), 12);
    let warnings = journalctl(&world, &["-p", "warning"]);
    assert!(
        warnings.contains("a.conf:4: Seal=") && warnings.contains("a.conf:5: could not read"),
        "{warnings}"
    );
    configure(&world, "SystemMaxUse=4M\nRuntimeMaxUse=4M");
    assert_eq!(mebibytes(), 4);
}
