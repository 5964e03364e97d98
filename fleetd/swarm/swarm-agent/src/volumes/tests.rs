//! Tests of the decisions about volumes. Whole clusters are tested in `tests/swarm-tests`.

use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::*;

fn parse<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

/// The volume `db` of the service `shop`, in its second generation on this machine, with other fields if given.
fn record(fields: Value) -> Records {
    let mut volume = json!({
        "id": "v", "name": "db", "machine": "here", "hostname": "n1", "generation": 2, "users": ["shop"],
    });
    volume.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    [("v".to_owned(), parse(volume))].into()
}

fn transfer(phase: &str, to: &str) -> Value {
    json!({ "id": "t", "to": to, "phase": phase })
}

fn marked(id: &str, generation: u64) -> Holdings {
    let claim = json!({ "mark": { "id": id, "generation": generation }, "users": ["shop"] });
    parse(json!({ "volumes": { "db": { "claim": claim } } }))
}

fn unmarked() -> Holdings {
    parse(json!({ "volumes": { "db": {} } }))
}

fn planned(records: &Records, holdings: &Holdings) -> String {
    let describe = |change| match change {
        Change::Claim { claim, .. } => format!("claim {} for {}", claim.mark.id, claim.users.len()),
        Change::Install { staging, .. } => format!("install {staging}"),
        Change::SetAside { mark, .. } => format!("set aside {}", mark.id),
        Change::ForgetRemoval { mark } => format!("forget {}", mark.id),
        Change::DeleteStaging { staging } => format!("delete {staging}"),
        Change::Reclaim { former, claim, .. } => format!("replace {} by {}", former.id, claim.mark.id),
        Change::SetClosed { is_closed, .. } => if is_closed { "close" } else { "open" }.to_owned(),
        other => panic!("{other:?}"),
    };
    let changes = plan::changes(&plan::View { machine: "here", records, holdings });
    Vec::from_iter(changes.into_iter().map(describe)).join(", ")
}

fn task(volume_options: Value) -> Assignment {
    parse(json!({ "container": {
        "Labels": { "com.docker.swarm.service.name": "shop" },
        "Mounts": [{ "Type": "volume", "Source": "db", "Target": "/db", "VolumeOptions": volume_options }],
    } }))
}

fn judged(records: &Records, holdings: &Holdings, moment: Moment) -> String {
    let view = plan::View { machine: "here", records, holdings };
    format!("{:?}", admission::judge(&view, &Errors::new(), &task(Value::Null), moment))
}

#[test]
fn the_origin_decides_whether_an_unmarked_volume_is_marked_or_a_missing_one_created() {
    let none = Holdings::default();
    for (origin, change, verdict) in [
        ("new", "claim v for 1", "Admit"),
        ("adopted", "claim v for 1", "Reject(\"volume db is missing on n1"),
        ("marked", "", "Reject(\"volume db is missing on n1"),
    ] {
        let records = record(json!({ "origin": origin }));
        assert_eq!(planned(&records, &unmarked()), change);
        assert_eq!(planned(&records, &none), "");
        assert!(judged(&records, &none, Moment::Create).starts_with(verdict), "{origin}");
        assert_ne!(judged(&records, &none, Moment::Start), "Admit");
        assert_ne!(judged(&records, &unmarked(), Moment::Start), "Admit");
        assert_eq!(judged(&records, &marked("v", 2), Moment::Start), "Admit");
    }
}

#[test]
fn another_mark_is_never_used_and_is_set_aside_only_after_a_forget() {
    let records = record(json!({}));
    for holdings in [marked("v", 1), marked("v", 3), marked("other", 2)] {
        assert!(!planned(&records, &holdings).contains("aside"));
        assert!(judged(&records, &holdings, Moment::Create).contains("is not the one"));
    }
    let new = record(json!({ "origin": "new" }));
    let mut holdings = marked("other", 2);
    assert_eq!(planned(&Records::new(), &holdings), "claim other for 0");
    assert_eq!(planned(&new, &holdings), "set aside other");
    holdings.volumes.get_mut("db").unwrap().claim.as_mut().unwrap().has_lapsed = true;
    assert_eq!(planned(&new, &holdings), "claim other for 0");
}

#[test]
fn the_source_of_a_move_stops_tasks_and_keeps_its_copy_until_the_end() {
    let old = marked("v", 2);
    for (phase, verdict) in
        [("copying", "Admit"), ("stopping", "Wait"), ("finishing", "Wait"), ("failed", "Admit")]
    {
        let records = record(json!({ "transfer": transfer(phase, "there") }));
        assert_eq!(planned(&records, &old), "");
        assert!(judged(&records, &old, Moment::Start).starts_with(verdict), "{phase}");
    }
    let installing = transfer("installing", "there");
    let records = record(json!({ "machine": "there", "generation": 3, "transfer": installing }));
    assert_eq!(planned(&records, &old), "");
    assert!(judged(&records, &old, Moment::Start).contains("has moved"));
    let records = record(json!({ "machine": "there", "generation": 3 }));
    assert_eq!(planned(&records, &old), "set aside v");
    let after = parse(json!({ "set_aside": [{ "id": "v", "generation": 2 }] }));
    assert!(judged(&records, &after, Moment::Create).contains("has moved"));
    assert_eq!(judged(&records, &Holdings::default(), Moment::Create), "Admit");
}

#[test]
fn the_target_installs_its_staging_directory_or_deletes_it() {
    let staged = parse(json!({ "staging": ["backup-v", "transfer-t-v"] }));
    let at = |phase, machine| record(json!({ "machine": machine, "transfer": transfer(phase, "here") }));
    assert_eq!(planned(&at("finishing", "there"), &staged), "");
    assert_eq!(planned(&at("copying", "there"), &marked("v", 3)), "set aside v");
    assert_eq!(planned(&at("installing", "here"), &staged), "install transfer-t-v");
    assert_eq!(planned(&at("installing", "here"), &marked("v", 1)), "install transfer-t-v");
    assert_eq!(planned(&at("installing", "here"), &marked("v", 2)), "");
    assert_eq!(planned(&at("failed", "there"), &staged), "delete transfer-t-v");
    assert_eq!(planned(&Records::new(), &staged), "delete transfer-t-v");
}

#[test]
fn a_removal_is_remembered_while_its_record_exists() {
    let removed = parse(json!({ "removed": [{ "id": "v", "generation": 2 }] }));
    assert_eq!(planned(&record(json!({})), &removed), "");
    assert_eq!(planned(&Records::new(), &removed), "forget v");
}

#[test]
fn changed_options_are_applied_and_dropped_ones_rejected() {
    let stack = json!({ "com.docker.stack.namespace": "shop" });
    let holdings =
        parse(json!({ "volumes": { "db": { "labels": stack, "options": { "device": "/old" } } } }));
    let with = |device| task(json!({ "DriverConfig": { "Options": { "device": device } } }));
    assert_eq!(admission::changed_options(&holdings, &with("/new")).len(), 1);
    assert_eq!(admission::changed_options(&holdings, &with("/old")), []);
    assert_eq!(admission::changed_options(&holdings, &task(Value::Null)), []);
    let view = plan::View { machine: "here", records: &Records::new(), holdings: &holdings };
    let judge = |options| admission::judge(&view, &Errors::new(), &task(options), Moment::Create);
    assert_eq!(judge(Value::Null), Verdict::Admit);
    assert!(matches!(judge(json!({ "Labels": stack })), Verdict::Reject(_)));
}

#[test]
fn the_inventory_has_each_replicas_last_volume_and_no_password() {
    let mount = |volume: &str, started| {
        let container = format!("shop.1.{volume}");
        json!({ "volume": volume, "target": "/db", "container": container, "service_id": "s", "started": started })
    };
    let anonymous = json!({ "is_anonymous": true });
    let share = json!({ "options": { "o": "addr=nas,password=a,,b" } });
    let inventory = inventory::of(&parse(json!({
        "volumes": { "first": anonymous, "last": anonymous, "unstarted": anonymous, "share": share },
        "task_mounts": [mount("first", 1), mount("last", 2), mount("unstarted", 0)],
    })));
    assert_eq!(Vec::from_iter(inventory.volumes.keys()), ["last", "share"]);
    assert_eq!(inventory.volumes["last"].replica.as_ref().unwrap().slot, "1");
    assert_eq!(inventory.volumes["last"].task_id, "last");
    assert_eq!(inventory.volumes["share"].options["o"], "addr=nas");
}

#[test]
fn a_full_inventory_keeps_the_marked_volumes() {
    let mut holdings = marked("v", 2);
    holdings.volumes.extend((0..5000).map(|number| (format!("a{number:030}"), Default::default())));
    let inventory = inventory::of(&holdings);
    assert!(encode(&inventory).len() <= inventory::SIZE_LIMIT);
    assert!(inventory.volumes.contains_key("db") && inventory.volumes.len() > 1000);
}

#[test]
fn an_adopted_directory_loses_a_mark_that_has_no_record() {
    assert_eq!(planned(&record(json!({ "origin": "adopted" })), &marked("other", 2)), "replace other by v");
}

#[test]
fn a_claims_directory_is_closed_from_the_stop_of_its_pods_until_it_is_replaced() {
    let plan = |fields: Value, is_closed: bool| {
        let mut records = record(fields);
        records.values_mut().for_each(|volume| volume.name = "pv/db".into());
        let mut holdings = marked("v", 2);
        let mut held = holdings.volumes.remove("db").unwrap();
        held.is_closed = is_closed;
        holdings.volumes.insert("pv/db".into(), held);
        planned(&records, &holdings)
    };
    let at = |phase| json!({ "transfer": transfer(phase, "there") });
    assert_eq!([plan(at("copying"), false), plan(at("stopping"), false)], ["", "close"]);
    assert_eq!([plan(at("finishing"), true), plan(at("failed"), true)], ["", "open"]);
    let installing = |to| json!({ "machine": to, "generation": 3, "transfer": transfer("installing", to) });
    assert_eq!(
        [plan(installing("there"), true), plan(installing("here"), true)],
        ["", "install transfer-t-v"]
    );
    assert_eq!(plan(json!({ "machine": "there", "generation": 3 }), true), "set aside v");
}

#[test]
fn only_a_volume_that_holds_a_declared_path_has_one_writer() {
    let is_exclusive = |fields, options, path: &str| {
        let declared = [path.to_owned()].into();
        declared::exclusive_mounts(&record(fields), "here", &task(options), &declared).count() == 1
    };
    for (path, expected) in [("/db", true), ("/db/", true), ("/db/rows", true), ("/dbx", false), ("/", false)]
    {
        assert_eq!(is_exclusive(json!({}), Value::Null, path), expected, "{path}");
    }
    assert!(!is_exclusive(json!({ "sharers": ["shop"] }), Value::Null, "/db"));
    assert!(!is_exclusive(json!({}), json!({ "Labels": { "rmachine.shared": "true" } }), "/db"));
}

#[test]
fn a_declared_path_does_not_start_empty_where_the_service_had_a_volume() {
    let is_refused = |former: &str, declared: &str| {
        let records = record(json!({ "mount_points": { "": [former] } }));
        declared::objection_to_paths(&records, &task(Value::Null), &[declared.to_owned()].into()).is_some()
    };
    // The task mounts the volume at `/db`.
    assert!(is_refused("/db/data", "/db/data"));
    assert!(is_refused("/old", "/old/data") && is_refused("/old/data", "/old"));
    assert!(!is_refused("/db", "/db/data"));
    assert!(!is_refused("/db/data", "/db"));
    assert!(!is_refused("/old", "/other"));
}
