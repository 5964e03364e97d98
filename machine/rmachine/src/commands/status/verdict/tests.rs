//! Tests the verdict on reports that differ from a healthy cluster's in one fact each.

use std::collections::BTreeMap;

use machine_cluster::health::Clock;
use machine_core::quorum::{Quorum, Voter};
use volume_health::{Listing, Uploads};

use super::*;

fn member(id: u64, name: &str, is_learner: bool) -> KvMember {
    KvMember::new(id, name.into(), vec![format!("https://10.66.5.{id}:2380")], is_learner)
}

/// Returns the report of a healthy cluster of the managers `a`, `b` and `c`.
fn healthy() -> Report {
    let members = vec![member(1, "a", false), member(2, "b", false), member(3, "c", false)];
    let machine = |member: &KvMember| MachineReport {
        name: member.name.parse().unwrap(),
        id: member.id.to_string(),
        address: [10, 66, 5, 1].into(),
        is_worker: false,
        is_recorded: true,
        state: Some(State::Running),
        start_advice: None,
        diagnosis: None,
        problems: Vec::new(),
        member: Some(member.clone()),
        revision: Some(7),
        store_errors: Vec::new(),
        is_in_fleet: true,
        is_draining: false,
        clock: Some(Clock::between(0, 0)),
        release: None,
        kernel: None,
        update: None,
        certificate_days: None,
    };
    let machines: Vec<_> = members.iter().map(machine).collect();
    let voters = machines.iter().map(|it| Voter { machine: Some(it.name.clone()), serves: true }).collect();
    Report {
        quorum: Quorum { cluster: "demo".parse().unwrap(), voters },
        quorum_advice: None,
        members,
        leader: Some(1),
        unknown_members: Vec::new(),
        is_list_stale: false,
        fleet_error: None,
        machines,
        units: Vec::new(),
        alarms: Vec::new(),
        is_switch_gone: false,
        unfinished: Vec::new(),
        exposed_keys: Vec::new(),
        applications: Vec::new(),
        volumes: Vec::new(),
        volume_records: Listing::default(),
        time: swarm_api::Timestamp(86_400_000_000_000),
        addresses: Vec::new(),
        backups: BTreeMap::new(),
        updates: Vec::new(),
        kubernetes: None,
        kubernetes_problems: Vec::new(),
        lock: None,
        warnings: Vec::new(),
        safety: None,
    }
}

#[test]
fn a_cluster_that_is_not_hardened_gets_a_note_and_is_healthy() {
    let seen = of(&Report { safety: Some(Default::default()), ..healthy() });
    assert!(
        seen["Notes"][0].as_str().unwrap().contains("`rmachine cluster harden --cluster demo --dry-run`")
    );
    assert_eq!(seen["Healthy"], true);
}

#[test]
fn each_fault_is_one_problem_and_makes_the_cluster_unhealthy() {
    let faults: [(fn(&mut Report), &str); 14] = [
        (|it| it.leader = None, "the kv has no leader"),
        (|it| it.fleet_error = Some("503".into()), "the fleet does not answer: 503"),
        (|it| it.machines[2].member = Some(member(3, "c", true)), "`rmachine cluster join --cluster demo c`"),
        (|it| it.machines[2].revision = None, "the kv of `c` does not answer"),
        (|it| it.machines[2].is_in_fleet = false, "the fleet does not see `c`"),
        (|it| it.machines[2].state = Some(State::Stopped), "`c` is stopped: `rmachine start c`"),
        (|it| it.machines[2].problems.push("it lags".into()), "`c`: it lags"),
        (
            |it| it.unknown_members.push(member(0xabc, "d", false)),
            "still votes: `rmachine kvctl --cluster demo member remove abc`",
        ),
        (|it| it.unknown_members.push(member(9, "", true)), "https://10.66.5.9:2380 was announced"),
        (|it| it.unfinished.push("a restore is unfinished".into()), "a restore is unfinished"),
        (|it| it.volumes.push(("db.1 waits".into(), true)), "db.1 waits"),
        (|it| it.alarms.push("NOSPACE".into()), "alarm NOSPACE"),
        (|it| it.units.push(json!({ "name": "web", "systemdActiveState": "failed" })), "unit web failed"),
        (|it| it.kubernetes_problems.push("node c: NotReady".into()), "node c: NotReady"),
    ];
    assert_eq!(of(&healthy())["Healthy"], true);
    for (fault, text) in faults {
        let mut report = healthy();
        fault(&mut report);
        let found = problems(&report);
        assert!(found.len() == 1 && found[0].contains(text), "{text}: {found:?}");
        assert_eq!(of(&report)["Healthy"], false, "{text}");
    }
}

#[test]
fn a_volume_without_a_backup_is_a_problem_only_where_volumes_are_uploaded() {
    let seen = |uploads| {
        let volume_records = Listing::new(vec![crate::volumes::example("data", "a")], uploads);
        of(&Report { volume_records, ..healthy() })
    };
    for uploads in [Uploads::NoBucket, Uploads::Off] {
        let seen = seen(uploads);
        assert_eq!(seen["Healthy"], true);
        assert_eq!(seen["VolumeBackups"][0]["Name"], "data");
        assert!(seen["Notes"][0].as_str().unwrap().starts_with("volumes are not backed up"));
    }
    assert_eq!(
        seen(Uploads::On { every_seconds: 3600 })["Problems"],
        json!(["volume data: it has no backup: `rmachine volume backup data --cluster demo` takes one now"])
    );
}

#[test]
fn without_a_majority_only_the_store_has_a_problem() {
    let mut report = healthy();
    report.leader = None;
    report.fleet_error = Some("no leader".into());
    report.quorum_advice = Some("start them".into());
    for at in [1, 2] {
        report.quorum.voters[at].serves = false;
        report.machines[at].state = Some(State::Stopped);
    }
    assert_eq!(problems(&report), ["1 of 3 kv members of cluster `demo` runs, 2 are needed: start them"]);
}

#[test]
fn a_stale_list_is_no_reason_to_remove_a_member() {
    let report = Report { unknown_members: vec![member(4, "d", false)], is_list_stale: true, ..healthy() };
    let found = problems(&report);
    assert!(found.len() == 1 && !found[0].contains("remove"), "{found:?}");
}

#[test]
fn the_clock_that_differs_from_the_other_machines_is_blamed() {
    let exact = |seconds| Some(Clock::between(seconds, seconds));
    for (clocks, expected) in [
        ([exact(0), exact(3), exact(-90)], ""),
        ([exact(0), exact(0), exact(7200)], "`c` is 120 min ahead of that of `a`"),
        ([exact(-600), exact(1), exact(0)], "`a` is 10 min behind that of `b`"),
        // The workstation's own clock is wrong.
        ([exact(7200), exact(7200), exact(7200)], ""),
        ([exact(0), exact(7200), exact(7200)], "`a` is 120 min behind that of `b`"),
        // Two machines have no majority.
        ([exact(7200), exact(0), None], "`a` is 120 min ahead of that of `b`"),
        // A slow answer proves nothing.
        ([exact(0), exact(0), Some(Clock::between(-10, 600))], ""),
    ] {
        let mut report = healthy();
        report.machines.iter_mut().zip(clocks).for_each(|(machine, clock)| machine.clock = clock);
        let found = problems(&report);
        assert_eq!(found.len(), usize::from(!expected.is_empty()), "{clocks:?}: {found:?}");
        assert!(found.concat().contains(expected), "{clocks:?}: {found:?}");
    }
}
