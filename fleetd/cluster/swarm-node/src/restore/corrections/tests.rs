//! Tests which keys a restored store begins with.

use access_core::Role;
use access_core::wire::NewUser;
use fleet_join::Authority;
use time::OffsetDateTime;

use super::*;
use crate::cluster::REPORTS;
use crate::restore::keys::{INVITATIONS, MACHINE_LIST, ONLY_WORKERS, SETTINGS, TOKENS};

const NOW: i64 = 1_000;

fn keys(pairs: &[(&str, &str, &str)]) -> Admissions {
    let entry = |(prefix, rest, value): &(&str, &str, &str)| (format!("{prefix}{rest}"), (*value).to_owned());
    Admissions { entries: pairs.iter().map(entry).collect() }
}

fn present(admissions: Admissions, machines: &[&str]) -> Present {
    let machines = machines.iter().map(|id| (*id).to_owned()).collect();
    Present { admissions, machines, now: NOW, ..Present::default() }
}

fn member(id: &str, serial: &str) -> String {
    let certificates = [Issued { serial: serial.into(), valid_until: NOW + 1 }];
    json!({ "machineID": id, "role": "worker", "names": [], "validUntil": 0, "certificates": certificates })
        .to_string()
}

fn node(name: &str, role: &str) -> String {
    json!({ "spec": { "Name": name, "Role": role } }).to_string()
}

fn authority(name: &str) -> Authority {
    Authority::create(name, OffsetDateTime::now_utc()).unwrap()
}

/// Returns users who have logged in, and their ids. An id depends only on the first letter of the name.
fn users_named<const N: usize>(names: [&str; N]) -> (Users, [String; N]) {
    let mut users = Users::default();
    let ids = names.map(|name| {
        let id = users::new_id([name.as_bytes()[0]; 12]);
        users.add(&id, &NewUser::new(name, Role::Read), name, "ca", NOW - 1).unwrap();
        users.log_in(name, None, "ca", NOW - 1).unwrap();
        id
    });
    (users, ids)
}

fn with_users(users: &Users) -> Admissions {
    keys(&[(users::KEY, "", &json!(users).to_string())])
}

fn active(admissions: &Admissions) -> Vec<String> {
    let listed = admissions.users().list("ca", NOW).into_iter();
    listed.filter(|user| user.state == users::State::Active).map(|user| user.name).collect()
}

#[test]
fn removals_tokens_and_readmissions_since_the_backup_stay() {
    let backup = keys(&[
        (TOKENS, "worker", "leaked"),
        (TOKENS, "manager", "leaked"),
        (INVITATIONS, "used", "x"),
        (ONLY_WORKERS, "promoted", ""),
        (MEMBERS, "stolen", &member("stolen", "0b")),
        (MANAGERS, "stolen", "10.0.0.2"),
        (MANAGERS, "a", "10.0.0.1"),
        (SETTINGS, "stolen/metadata/zone", "x"),
        (SETTINGS, "a/metadata/zone", "then"),
        (SETTINGS, "back/removed", "removed"),
    ]);
    let stored = keys(&[
        (TOKENS, "worker", "new"),
        (MEMBERS, "back", "x"),
        (SETTINGS, "a/metadata/zone", "now"),
        (SETTINGS, "stolen/removed", "removed"),
    ]);
    let expected = keys(&[
        (TOKENS, "worker", "new"),
        (MEMBERS, "back", "x"),
        (MANAGERS, "a", "10.0.0.1"),
        (REVOKED, "0b", r#"{"serial":"0b","validUntil":1001}"#),
        (SETTINGS, "a/metadata/zone", "then"),
        (SETTINGS, "stolen/removed", "removed"),
    ]);
    // The workstation's list of machines is out of date.
    assert_eq!(backup.corrected(&present(stored, &["a", "stolen"])).admissions, expected);
}

#[test]
fn without_a_present_store_no_token_and_no_unknown_machine_returns() {
    let backup = keys(&[
        (TOKENS, "worker", "maybe leaked"),
        (MEMBERS, "known", &member("known", "0a")),
        (MEMBERS, "unknown", &member("unknown", "0b")),
    ]);
    let next = backup.corrected(&present(Admissions::default(), &["known"])).admissions;
    assert_eq!(next.below(TOKENS).count(), 0);
    assert_eq!(Vec::from_iter(next.below(MEMBERS)), ["known"]);
    assert_eq!(next.revoked_serials(NOW), ["0b"]);
    assert!(next.is_removed("unknown") && !next.is_removed("known"));
}

#[test]
fn a_recovery_removes_the_lost_managers_and_changes_nothing_else() {
    let own = keys(&[
        (TOKENS, "worker", "token"),
        (MEMBERS, "a", &member("a", "0a")),
        (MEMBERS, "b", &member("b", "0b")),
        (MANAGERS, "a", "10.0.0.1"),
        (MANAGERS, "b", "10.0.0.2"),
        (ROLES, "b", r#""manager""#),
        (NODES, "a", &node("a", "manager")),
        (NODES, "b", &node("b", "manager")),
    ]);
    let lost = ["b".to_owned()].into();
    let next = own.corrected(&Present { lost, ..present(own.clone(), &["a", "b"]) }).admissions;
    // `rmachine rm` without a quorum removes a manager only from the workstation's record.
    assert_eq!(own.corrected(&present(own.clone(), &["a"])).admissions, next);
    let expected = keys(&[
        (TOKENS, "worker", "token"),
        (MEMBERS, "a", &member("a", "0a")),
        (MANAGERS, "a", "10.0.0.1"),
        (NODES, "a", &node("a", "manager")),
        (NODES, "b", &node("b", "worker")),
        (REVOKED, "0b", r#"{"serial":"0b","validUntil":1001}"#),
        (SETTINGS, "b/removed", "removed"),
    ]);
    assert_eq!(next, expected);
    assert_eq!(next.corrected(&present(next.clone(), &["a", "b"])).admissions, expected, "a repetition");
}

#[test]
fn a_demotion_since_the_backup_stays() {
    let backup = keys(&[(MANAGERS, "a", "10.0.0.1"), (NODES, "a", &node("then", "manager"))]);
    let stored =
        keys(&[(ROLES, "a", r#""worker""#), (REPORTS, "a", "x"), (NODES, "a", &node("now", "worker"))]);
    let expected =
        keys(&[(ROLES, "a", r#""worker""#), (REPORTS, "a", "x"), (NODES, "a", &node("then", "worker"))]);
    let next = backup.corrected(&present(stored, &["a"])).admissions;
    assert_eq!(next, expected);
    assert!(next.is_worker("a"));
}

#[test]
fn a_revocation_stays_whichever_source_knows_it() {
    let (users, [_, kim, lee, max]) = users_named(["ann", "kim", "lee", "max"]);
    let mut of_a_manager = Testimony::default();
    of_a_manager.users.removed.insert(kim.clone());
    let serials = ["0c".to_owned(), lee.clone()];
    of_a_manager.revocations =
        authority("ca").revocation_list(&serials, 1, OffsetDateTime::now_utc()).unwrap();
    let stale = with_users(&users);
    let corrected = stale.corrected(&Present {
        testimonies: vec![of_a_manager],
        removed_users: [max.clone()].into(),
        revoked: vec![Issued { serial: "0d".into(), valid_until: NOW + 1 }],
        ..present(stale.clone(), &[])
    });
    assert_eq!(active(&corrected.admissions), ["ann"]);
    assert_eq!(corrected.admissions.revoked_serials(NOW), ["0c", "0d", &kim, &lee, &max]);
    assert!(corrected.suspended_users.is_empty());
}

#[test]
fn a_user_whom_the_cluster_does_not_know_needs_a_new_token() {
    let (then, [_, kim]) = users_named(["ann", "kim"]);
    let (now, _) = users_named(["ann", "new"]);
    let corrected = with_users(&then).corrected(&present(with_users(&now), &[]));
    assert_eq!(active(&corrected.admissions), ["ann", "new"]);
    assert_eq!(corrected.suspended_users, ["kim"]);
    assert_eq!(corrected.admissions.revoked_serials(NOW), [kim]);
    let mut users = corrected.admissions.users();
    users.add(&users::new_id([0; 12]), &NewUser::new("kim", Role::Read), "secret", "ca", NOW).unwrap();
}

#[test]
fn the_settings_of_backups_stay_unless_they_are_unknown() {
    let backup = keys(&[(SETTINGS_KEY, "", "then")]);
    let settings = |stored| backup.corrected(&present(stored, &[])).admissions.entries.remove(SETTINGS_KEY);
    assert_eq!(settings(keys(&[(SETTINGS_KEY, "", "now")])).as_deref(), Some("now"));
    assert_eq!(settings(keys(&[(ROOTS, "", "ours")])), None);
    assert_eq!(settings(Admissions::default()).as_deref(), Some("then"));
}

#[test]
fn a_copy_gets_neither_the_machines_nor_the_uploader_of_the_original() {
    let mut backup = keys(&[
        (UPLOADER_KEY, "", "x"),
        (NODES, "theirs", ""),
        (MACHINE_LIST, "", r#"{"serial":90,"store_id":3}"#),
    ]);
    backup.set_record(Some(&Record::new(Default::default(), &authority("theirs"), false)));
    let stored = keys(&[(NODES, "ours", "labels"), (MACHINE_LIST, "", r#"{"serial":1,"store_id":7}"#)]);
    let next = backup.corrected(&present(stored, &["ours"])).admissions;
    assert!(next.is_removed("theirs") && next.has(NODES, "ours") && !next.has(UPLOADER_KEY, ""));
    assert_eq!(next.get(MACHINE_LIST), Some(json!({ "serial": 1, "store_id": keys::CARRIED_OVER })));
    let next = backup.corrected(&present(Admissions::default(), &[])).admissions;
    assert!(!next.has(UPLOADER_KEY, "") && !next.has(MACHINE_LIST, ""));
}

#[test]
fn volumes_are_looked_for_where_they_are_now_unless_the_machines_are_new() {
    let of_swarm = |id: &str, mut admissions: Admissions| {
        let mut record = Record::new(Default::default(), &authority("ca"), false);
        record.swarm.id = id.into();
        admissions.set_record(Some(&record));
        admissions
    };
    let backup = of_swarm("ours", keys(&[(HOMES, "db.1", "then")]));
    let homes = |id| {
        let stored = of_swarm(id, keys(&[(HOMES, "db.1", "now"), (HOMES, "later.1", "now")]));
        let mut entries = backup.corrected(&present(stored, &[])).admissions.entries;
        entries.retain(|key, _| key.starts_with(HOMES));
        Vec::from_iter(entries.into_values())
    };
    assert_eq!(homes("ours"), ["now", "now"]);
    assert_eq!(homes("new"), ["then"]);

    let volume = |name: &str, machine: &str| json!({ "name": name, "machine": machine }).to_string();
    let moving = json!({ "name": "removed", "machine": "a", "transfer": { "id": "t" } }).to_string();
    let then = [("moved", volume("moved", "a")), ("old", volume("renewed", "a")), ("removed", moving)];
    let now = [("moved", volume("moved", "b")), ("new", volume("renewed", "b"))];
    let records = |volumes: &[(&str, String)]| {
        of_swarm(
            "ours",
            keys(&Vec::from_iter(volumes.iter().map(|(id, text)| (VOLUMES, *id, text.as_str())))),
        )
    };
    let corrected = records(&then).corrected(&present(records(&now), &[])).admissions;
    let machines = corrected.below(VOLUMES).map(|id| {
        let volume: Value = corrected.get(&format!("{VOLUMES}{id}")).unwrap();
        assert!(volume["transfer"].is_null());
        format!("{id}@{}", volume["machine"].as_str().unwrap())
    });
    assert_eq!(Vec::from_iter(machines), ["moved@b", "new@b", "removed@a"]);

    // A replicated volume gets new copies when it is restored, and the earlier ones must not come back beside them.
    let copies = |id| of_swarm("ours", keys(&[(REPLICATED, id, r#"{"name":"data"}"#)]));
    let corrected = copies("old").corrected(&present(copies("new"), &[])).admissions;
    assert_eq!(Vec::from_iter(corrected.below(REPLICATED)), ["new"]);
}

#[test]
fn only_the_declared_keys_of_a_snapshot_change() {
    let mut snapshot = Snapshot::empty().unwrap();
    for key in ["app", &format!("{TOKENS}worker"), &format!("{INVITATIONS}used")] {
        snapshot.put(key.into(), "then".into()).unwrap();
    }
    let backup = Admissions::of(&snapshot).unwrap();
    let stored = keys(&[(TOKENS, "worker", "now")]);
    backup.corrected(&present(stored.clone(), &[])).admissions.write(&mut snapshot, &backup).unwrap();
    assert_eq!(Admissions::of(&snapshot).unwrap(), stored);
    assert_eq!(snapshot.get_prefix("app").unwrap()[0].value, "then");
}

#[test]
fn a_testimony_names_its_damaged_files_and_keeps_the_lists_that_are_intact() {
    let list = authority("ca").revocation_list(&["7a".to_owned()], 1, OffsetDateTime::now_utc()).unwrap();
    let of = |users: Option<&str>, lists: Option<&str>| {
        Testimony::of(|file| {
            Ok::<_, ()>(if file == Testimony::USERS { users } else { lists }.map(str::to_owned))
        })
    };
    assert!(of(None, None).damaged.is_empty());
    assert!(of(Some(&json!(Users::default()).to_string()), Some(&list.repeat(2))).damaged.is_empty());
    assert_eq!(of(Some(""), Some("")).damaged, ["users.json", "crl.pem"]);
    assert_eq!(Testimony::of(|_| Err(())).damaged, ["users.json", "crl.pem"]);
    for lists in [format!("{list}{}", &list[..90]), list.replacen("\nM", "\n!", 1) + &list] {
        let testimony = of(None, Some(&lists));
        assert_eq!(testimony.damaged, ["crl.pem"]);
        assert_eq!(Vec::from_iter(testimony.revoked_serials()), ["7a"]);
    }
}
