//! Tests volumes that differ from a healthy one in one fact each.

use swarm_api::volumes::{Backup, Transfer};

use super::*;

const HOUR: i64 = 3_600_000_000_000;
const NOW: Timestamp = Timestamp(1000 * HOUR);
const TWICE_A_DAY: Uploads = Uploads::On { every_seconds: 12 * 3600 };

fn healthy() -> VolumeStatus {
    let mut status = VolumeStatus::default();
    status.volume.id = "v1".into();
    status.volume.name = "data".into();
    status.volume.hostname = "a".into();
    status.volume.users.insert("db".into());
    status.volume.last_backup = backup_from(12);
    status
}

fn backup_from(hours_ago: i64) -> Option<Backup> {
    let mut backup = Backup::default();
    backup.time = Timestamp(NOW.0 - hours_ago * HOUR);
    Some(backup)
}

fn transfer(phase: Phase) -> Option<Transfer> {
    let mut transfer = Transfer::default();
    transfer.phase = phase;
    transfer.error = "no room".into();
    Some(transfer)
}

fn problems(status: &VolumeStatus, uploads: Uploads) -> Vec<String> {
    let found = Listing::new(vec![status.clone()], uploads).problems(status, "demo", NOW);
    found.into_iter().map(|problem| format!("{}: {}", problem.reason, problem.remedy)).collect()
}

#[test]
fn each_fault_is_one_problem_with_its_command() {
    let faults: [(fn(&mut VolumeStatus), &str); 8] = [
        (
            |it| it.volume.last_backup = backup_from(13),
            "13 h 0 min ago: `rmachine volume backup data --cluster demo`",
        ),
        (|it| it.volume.last_backup = None, "it has no backup: `rmachine volume backup data"),
        (|it| it.backup_damage = "lost".into(), "are damaged: lost: `rmachine volume backup data"),
        (|it| it.backup_error = "403".into(), "403: `rmachine volume backup data"),
        (|it| it.condition = Condition::Missing, "missing on a: `rmachine volume restore data"),
        (
            |it| {
                it.condition = Condition::MachineRemoved;
                it.volume.last_backup = None;
            },
            "it has no backup; `rmachine volume rm data",
        ),
        (|it| it.duplicates.push("b".into()), "`rmachine ssh b docker volume rm data`"),
        (|it| it.volume.transfer = transfer(Phase::Failed), "no room: `rmachine volume move data MACHINE"),
    ];
    assert_eq!(problems(&healthy(), TWICE_A_DAY), [""; 0]);
    for (fault, text) in faults {
        let mut status = healthy();
        fault(&mut status);
        let found = problems(&status, TWICE_A_DAY);
        assert!(found.len() == 1 && found[0].contains(text), "{text}: {found:?}");
    }
}

#[test]
fn a_volume_that_is_new_unused_or_outside_the_engine_needs_no_backup() {
    let excuses: [fn(&mut Volume); 3] = [
        |it| it.created_at = NOW,
        |it| it.users.clear(),
        |it| it.options.extend([("device".to_owned(), "/mnt".to_owned())]),
    ];
    for excuse in excuses {
        let mut status = healthy();
        status.volume.last_backup = None;
        excuse(&mut status.volume);
        assert_eq!(problems(&status, TWICE_A_DAY), [""; 0]);
    }
}

#[test]
fn a_volume_that_is_being_restored_is_not_lost() {
    let mut status = healthy();
    status.condition = Condition::MachineRemoved;
    status.volume.transfer = transfer(Phase::Copying);
    assert_eq!(problems(&status, TWICE_A_DAY), [""; 0]);
}

#[test]
fn without_a_schedule_a_lack_of_backups_gets_advice_but_is_no_problem() {
    let mut status = healthy();
    status.volume.last_backup = None;
    for (uploads, text) in [
        (Uploads::NoBucket, "no bucket"),
        (Uploads::Off, "`rmachine cluster backups set --cluster demo --volumes on`"),
        (Uploads::On { every_seconds: 0 }, "--every"),
    ] {
        assert_eq!(problems(&status, uploads), [""; 0]);
        assert!(Listing::new(vec![status.clone()], uploads).advice("demo").unwrap().contains(text));
        assert_eq!(Listing::new(Vec::new(), uploads).advice("demo"), None);
    }
    assert_eq!(Listing::new(vec![status], TWICE_A_DAY).advice("demo"), None);
}

#[test]
fn a_reference_identifies_one_volume() {
    let volume = |id: &str, name: &str, hostname: &str| {
        let mut status = healthy();
        status.volume.id = id.into();
        status.volume.name = name.into();
        status.volume.hostname = hostname.into();
        status
    };
    let volumes =
        vec![volume("1", "x", "a"), volume("2", "y", "a"), volume("3", "y", "b"), volume("4", "y", "b")];
    let listing = Listing::new(volumes, Uploads::Off);
    let references = Vec::from_iter(listing.volumes.iter().map(|status| listing.reference(&status.volume)));
    assert_eq!(references, ["x", "y@a", "3", "4"]);
}

#[test]
fn the_metrics_have_the_last_backup_and_the_problems() {
    let mut status = healthy();
    status.volume.last_backup = backup_from(999);
    assert_eq!(
        Listing::new(vec![status], TWICE_A_DAY).prometheus(NOW),
        "# TYPE rmachine_volume_last_backup_timestamp_seconds gauge\n\
         rmachine_volume_last_backup_timestamp_seconds{volume=\"data\",volume_id=\"v1\",holder=\"a\"} 3600\n\
         # TYPE rmachine_volume_problems gauge\n\
         rmachine_volume_problems{volume=\"data\",volume_id=\"v1\",holder=\"a\"} 1\n"
    );
}

#[test]
fn a_claims_directory_is_missed_only_while_the_claim_exists() {
    let mut status = healthy();
    status.volume.name = "pv/pvc-1".into();
    status.volume.claim = "shop/data".into();
    status.condition = Condition::Missing;
    assert!(problems(&status, Uploads::Off)[0].contains("`kubectl delete -n shop pvc/data`"));
    status.volume.claim.clear();
    assert_eq!(problems(&status, Uploads::Off), [""; 0]);
}

#[test]
fn of_two_volumes_of_one_name_the_one_with_fewer_services_is_given_up() {
    let mut shared = healthy();
    shared.volume.users.insert("worker".into());
    shared.duplicates.push("b".into());
    let mut stale = healthy();
    stale.volume.id = "v2".into();
    stale.volume.hostname = "b".into();
    stale.duplicates.push("a".into());
    let listing = Listing::new(vec![shared.clone(), stale.clone()], TWICE_A_DAY);
    assert!(listing.problems(&shared, "", NOW)[0].remedy.ends_with("`rmachine volume rm data@b`"));
    assert_eq!(listing.problems(&stale, "", NOW), []);
}

#[test]
fn a_lost_volume_is_not_taken_for_its_duplicate_on_a_new_machine_of_the_same_name() {
    let mut lost = healthy();
    lost.condition = Condition::MachineRemoved;
    lost.duplicates.push(lost.volume.hostname.clone());
    let mut stray = healthy();
    stray.volume.id = "v2".into();
    stray.volume.users.clear();
    let listing = Listing::new(vec![lost.clone(), stray], TWICE_A_DAY);
    assert_eq!(
        listing.problems(&lost, "", NOW)[1].remedy,
        "if its backup has the right data, copy what you need from a, and run `rmachine volume rm v2`"
    );
}
