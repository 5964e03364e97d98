//! Tests what happens to a pending update, up to the point where it is kept or rolled back.

use std::fs::File;
use std::os::unix::fs::FileExt as _;

use boot_disk::{Extent, Medium as _};
use update_core::{Slot, Trial, paths};

use super::Machine;
use crate::commands::{self, Apply};
use crate::updater::Updater;

fn on_trial() -> Machine {
    let machine = Machine::new();
    machine.publish("2.0.0");
    machine.round();
    // A daemon that is restarted now must not take the armed trial for a failed one.
    assert_eq!(machine.round().rollback, None);
    assert_eq!(machine.boot(), Slot::B);
    machine
}

fn updated() -> Machine {
    let machine = on_trial();
    Updater::open(&machine.host).unwrap().keep().unwrap();
    machine
}

#[test]
fn an_update_is_finished_after_a_crash_right_behind_the_commit() {
    let machine = updated();
    let status = machine.round();
    assert_eq!(
        (&*status.release.version, status.on_trial, status.locking, status.note),
        ("2.0.0", false, false, None)
    );
    assert_eq!(machine.host.read("/dev/watchdog0"), "V");
    assert_eq!([(); 4].map(|()| machine.boot()), [Slot::B; 4]);
}

#[test]
fn a_release_that_never_comes_up_is_not_tried_again_until_it_is_allowed() {
    let machine = on_trial();
    assert!(
        commands::apply(&machine.host, &Apply::default()).unwrap_err().to_string().contains("in progress")
    );
    assert_eq!([(); 3].map(|()| machine.boot()), [Slot::B, Slot::B, Slot::A]);
    machine.assert_stays("rolled back on m1: it crashed, hung or lost power");
    // As after a power cut between recording the rollback and ending the trial.
    machine.disk().change_state(|state| state.trial = Some(Trial { tries: 0, watchdog: 1 })).unwrap();
    machine.assert_stays("is skipped");
    // One daemon lives through the command, and its next check is an hour away.
    let mut daemon = crate::daemon::Daemon::new(&machine.host);
    daemon.round().unwrap();
    commands::allow(&machine.host, "2.0.0").unwrap();
    assert!(!machine.host.status().unwrap().to_string().contains("is skipped"));
    daemon.round().unwrap();
    assert_eq!(machine.boot(), Slot::B);
}

#[test]
fn a_failed_boot_is_rolled_back_at_once_and_the_next_release_is_taken() {
    let machine = on_trial();
    machine.write(paths::BOOT_REPORT, r#"{"type":"failed","stage":"engine","message":"no engine"}"#);
    machine.round();
    assert_eq!(machine.boot(), Slot::A);
    machine.assert_stays("rolled back on m1: the boot failed: no engine");
    machine.publish("2.0.1");
    assert_eq!(machine.round().pending.unwrap().version, "2.0.1");
}

#[test]
fn a_rollback_by_hand_is_not_undone_by_the_channel() {
    let machine = updated();
    commands::rollback(&machine.host).unwrap();
    machine.round();
    assert_eq!(machine.boot(), Slot::A);
    Updater::open(&machine.host).unwrap().keep().unwrap();
    machine.assert_stays("rolled back on m1: requested with");
}

#[test]
fn a_closed_window_postpones_all_but_an_update_by_hand() {
    let machine = Machine::new();
    machine.configure("REBOOT_WINDOW_START=2001-01-01\nREBOOT_WINDOW_LENGTH=1h");
    machine.publish("2.0.0");
    machine.assert_stays("pending; waiting for the window");
    commands::apply(&machine.host, &Apply::default()).unwrap();
    machine.round();
    assert_eq!(machine.boot(), Slot::B);
}

#[test]
fn a_member_does_not_restart_while_its_fleetd_is_down_unless_forced() {
    let machine = Machine::new();
    machine.write("/var/lib/fleet/tls/ca.pem", "");
    machine.publish("2.0.0");
    machine.assert_stays("cannot reach the cluster");
    commands::apply(&machine.host, &Apply { force: true, ..Apply::default() }).unwrap();
    machine.round();
    assert_eq!(machine.boot(), Slot::B);
}

#[test]
fn a_slot_that_was_damaged_while_it_waited_is_not_booted_but_written_again() {
    let machine = Machine::new();
    machine.publish("2.0.0");
    commands::apply(&machine.host, &Apply::default()).unwrap();
    let disk = File::options().write(true).open(machine.host.path("disk")).unwrap();
    disk.write_all_at(b"rot", Extent::of_slot(Slot::B).start + 200_000).unwrap();
    machine.assert_stays("slot B is damaged");
    machine.round();
    assert_eq!(machine.disk().verify(machine.boot()).unwrap().id().version, "2.0.0");
}

#[test]
fn the_loaders_last_resort_becomes_the_good_slot() {
    let machine = updated();
    machine.configure("REBOOT_STRATEGY=off");
    machine.write("/proc/cmdline", "rmachine.disk= rmachine.slot=A");
    machine.assert_stays("waiting for `hostos update apply`");
}

#[test]
fn a_change_of_the_settings_is_noticed_before_the_next_check() {
    let machine = Machine::new();
    machine.publish("2.0.0");
    machine.configure("CHANNEL=missing");
    let mut daemon = crate::daemon::Daemon::new(&machine.host);
    daemon.round().unwrap();
    assert_eq!(machine.host.status().unwrap().pending, None);
    machine.configure("REBOOT_STRATEGY=off");
    daemon.round().unwrap();
    assert_eq!(machine.host.status().unwrap().pending.unwrap().version, "2.0.0");
}

#[test]
fn the_window_is_in_the_zone_of_the_machine() {
    let machine = Machine::new();
    let hour_in_tokyo = (crate::host::now() / 3600 + 9) % 24;
    machine.configure(&format!("REBOOT_WINDOW_START={hour_in_tokyo}:00\nREBOOT_WINDOW_LENGTH=2h"));
    machine.publish("2.0.0");
    machine.assert_stays("waiting for the window");
    std::fs::copy("/usr/share/zoneinfo/Asia/Tokyo", machine.host.path("/etc/localtime")).unwrap();
    machine.round();
    assert_eq!(machine.boot(), Slot::B);
}

#[test]
fn an_automatic_restart_warns_each_login_once_and_waits_until_all_have_left() {
    let machine = Machine::new();
    for terminal in ["/dev/pts/ptmx", "/dev/pts/0", "/dev/tty1", "/dev/tty2"] {
        machine.write(terminal, "");
    }
    for (process, command, input) in [("/proc/7", "-bash", "/dev/tty1"), ("/proc/8", "login", "/dev/tty2")] {
        machine.write(&format!("{process}/cmdline"), command);
        std::fs::create_dir(machine.host.path(process).join("fd")).unwrap();
        std::os::unix::fs::symlink(input, machine.host.path(process).join("fd/0")).unwrap();
    }
    machine.publish("2.0.0");
    let mut daemon = crate::daemon::Daemon::new(&machine.host);
    let mut round = || daemon.round().map(|_| machine.host.status().unwrap().to_string()).unwrap();
    let warnings = |terminal| machine.host.read(terminal).matches("within 5 min").count();
    assert!(round().ends_with("waiting up to 5 minutes for users to log out"));
    machine.configure("REBOOT_WINDOW_START=2001-01-01\nREBOOT_WINDOW_LENGTH=1h");
    assert!(round().ends_with("for users to log out"));
    assert_eq!(["/dev/pts/ptmx", "/dev/pts/0", "/dev/tty1", "/dev/tty2"].map(warnings), [0, 1, 1, 0]);

    machine.configure("REBOOT_STRATEGY=off");
    assert!(round().ends_with("waiting for `hostos update apply`"));
    machine.configure("");
    std::fs::remove_file(machine.host.path("/dev/pts/0")).unwrap();
    round();
    assert_eq!((warnings("/dev/tty1"), machine.next_slot()), (2, Slot::A));
    std::fs::remove_dir_all(machine.host.path("/proc/7")).unwrap();
    round();
    assert_eq!(machine.next_slot(), Slot::B);
}

#[test]
fn a_login_holds_back_neither_an_update_by_hand_nor_any_for_ever() {
    for by_hand in [true, false] {
        let machine = Machine::new();
        machine.write("/dev/pts/0", "");
        machine.publish("2.0.0");
        let mut daemon = crate::daemon::Daemon::new(&machine.host);
        if by_hand {
            commands::apply(&machine.host, &Apply::default()).unwrap();
        } else {
            daemon.login_limit = std::time::Duration::ZERO;
        }
        daemon.round().unwrap();
        assert_eq!(machine.next_slot(), Slot::B);
    }
}

#[test]
fn a_slot_from_the_boot_menu_runs_once_unless_it_is_kept() {
    let machine = updated();
    machine.round();
    machine.publish("3.0.0");
    machine.write("/proc/cmdline", "rmachine.disk= rmachine.slot=A rmachine.chosen=1");
    assert!(machine.round().to_string().contains("chosen in the boot menu"));
    assert!(commands::apply(&machine.host, &Apply::default()).is_err());
    assert_eq!(machine.next_slot(), Slot::B);
    assert_eq!(machine.disk().verify(Slot::B).unwrap().id().version, "2.0.0");

    commands::rollback(&machine.host).unwrap();
    assert_eq!(machine.next_slot(), Slot::A);
    assert_eq!(Updater::open(&machine.host).unwrap().record().rejected[0].release.version, "2.0.0");
}

/// Returns the version in the test loader's core for BIOS.
fn loader(machine: &Machine) -> String {
    let core = machine.disk().into_medium().read_at(100, 1 << 20).unwrap();
    String::from_utf8(core).unwrap().lines().nth(1).unwrap().replace("grub-bios.zst ", "")
}

#[test]
fn the_loader_is_replaced_after_the_trial_and_stays_after_a_rollback() {
    let failed = on_trial();
    failed.write(paths::BOOT_REPORT, r#"{"type":"failed","stage":"engine","message":"no engine"}"#);
    failed.round();
    assert_eq!(loader(&failed), "1.0.0");

    let machine = updated();
    assert_eq!(machine.round().note, None);
    assert_eq!(loader(&machine), "2.0.0");
    commands::rollback(&machine.host).unwrap();
    machine.round();
    assert_eq!(machine.boot(), Slot::A);
    Updater::open(&machine.host).unwrap().keep().unwrap();
    machine.round();
    assert_eq!(loader(&machine), "2.0.0");
}

#[test]
fn a_loader_that_cannot_be_replaced_is_reported_and_holds_back_no_update() {
    let machine = updated();
    machine.write(&format!("{}/grub-efi.zst", boot_disk::loader::DIRECTORY), "damaged");
    assert!(machine.round().note.unwrap().starts_with("cannot update the boot loader: "));
    assert_eq!(loader(&machine), "1.0.0");
    machine.publish("3.0.0");
    machine.round();
    assert_eq!(machine.boot(), Slot::A);
}

#[test]
fn a_kernel_argument_keeps_the_loader() {
    let machine = updated();
    machine.write("/proc/cmdline", "rmachine.disk= rmachine.slot=B rmachine.update_loader=0");
    assert_eq!(machine.round().note, None);
    assert_eq!(loader(&machine), "1.0.0");
}
