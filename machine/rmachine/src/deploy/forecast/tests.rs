//! Tests the effects of changes to the stack `shop`.

use machine_control::failure;
use serde_json::json;

use super::*;

/// Returns the spec of a stack's service that mounts `volume` at `/data`.
fn spec(service: &str, image: &str, volume: &str) -> Value {
    let labels = json!({ NAMESPACE_LABEL: service.split('_').next() });
    let mount = json!({ "Type": "volume", "Source": volume, "Target": "/data", "VolumeOptions": { "Labels": labels } });
    let container = json!({ "Image": image, "Mounts": [mount] });
    json!({ "Name": service, "Labels": labels, "TaskTemplate": { "ContainerSpec": container } })
}

/// Returns the effects of deploying `new` in a cluster with the service `shop_db`, which the file no longer lists.
fn effects(new: &Value, prune: bool, existing: &[&str]) -> Vec<String> {
    let old = BTreeSet::from(["shop_db".to_owned()]);
    let mut change = Change { deployed: uses(new), ..Change::default() };
    change.observe(&[json!({ "Spec": spec("shop_db", "postgres:15@sha256:00", "shop_data") })], &[]);
    if prune {
        change.replaced = old;
    } else {
        change.surplus = old;
    }
    let existing = existing.iter().map(ToString::to_string).collect();
    change.effects(&existing).iter().map(Effect::describe).collect()
}

#[test]
fn a_renamed_stack_or_volume_needs_consent() {
    let store = spec("store_db", "postgres:16", "store_data");
    let pair = "store_data starts empty, in the place of shop_data";
    let orphan = "shop_data loses its last service, and keeps its data";
    assert_eq!(effects(&store, true, &[]), [pair, orphan]);
    assert_eq!(effects(&store, false, &[]), [pair]);
    assert_eq!(effects(&store, true, &["store_data"]), [orphan]);
    assert!(effects(&spec("shop_db", "other", "shop_rows"), true, &[])[0].contains("in the place of"));

    let effect = Effect::Replaces { volume: "store_data".into(), former: "shop_data".into() };
    assert!(effect.refusal(&["shop_data".into()]).unwrap().hint.contains("`name: shop_data`"));
    assert!(effect.refusal(&["store_data".into()]).is_none());
}

#[test]
fn an_unrelated_stack_only_starts_empty() {
    assert_eq!(effects(&spec("wiki_app", "wiki", "wiki_data"), false, &[]), ["wiki_data starts empty"]);
    assert_eq!(effects(&spec("wiki_app", "wiki", "wiki_pages"), true, &[])[0], "wiki_pages starts empty");
    assert_eq!(effects(&spec("wiki_app", "wiki", "wiki_{{.Task.Slot}}"), false, &["wiki_1"]), [""; 0]);
}

#[test]
fn a_renamed_service_keeps_its_volume_only_with_prune() {
    for service in ["shop_pg", "store_db"] {
        let renamed = spec(service, "postgres", "shop_data");
        assert_eq!(effects(&renamed, true, &[]), [""; 0]);
        let expected = format!("shop_data would be written by both shop_db and {service}");
        assert_eq!(effects(&renamed, false, &[]), [expected]);
    }
}

#[test]
fn another_path_and_a_second_replica_are_named() {
    let mut new = spec("shop_db", "postgres:18", "shop_data");
    new["TaskTemplate"]["ContainerSpec"]["Mounts"][0]["Target"] = "/other".into();
    let expected = "shop_data is mounted at /other in shop_db, which does not start if its image needs the data at /data";
    assert_eq!(effects(&new, true, &[]), [expected]);

    let mut new = spec("shop_db", "postgres:15", "shop_data");
    new["Mode"]["Replicated"]["Replicas"] = 2.into();
    assert!(effects(&new, true, &[])[0].starts_with("shop_data is written by 2 replicas of shop_db"));
    new["TaskTemplate"]["ContainerSpec"]["Mounts"][0]["VolumeOptions"]["Labels"]["rmachine.shared"] =
        "true".into();
    assert_eq!(effects(&new, true, &[]), [""; 0]);
}

#[test]
fn caches_and_file_servers_are_not_named_but_an_external_volume_must_exist() {
    let changed = |pointer: &str, value: Value| {
        let mut spec = spec("wiki_app", "wiki", "photos");
        *spec.pointer_mut(pointer).unwrap() = value;
        spec
    };
    let options = "/TaskTemplate/ContainerSpec/Mounts/0/VolumeOptions";
    let nfs =
        json!({ "Labels": { NAMESPACE_LABEL: "wiki" }, "DriverConfig": { "Options": { "type": "nfs" } } });
    assert_eq!(effects(&changed(options, nfs), false, &[]), [""; 0]);
    assert_eq!(effects(&changed("/Labels", json!({ "rmachine.volumes": "ignore" })), false, &[]), [""; 0]);
    assert_eq!(effects(&changed(options, json!({})), false, &[]), ["photos is external, but does not exist"]);
    assert_eq!(effects(&changed(options, json!({})), false, &["photos"]), [""; 0]);
}

#[test]
fn anything_else_in_the_place_of_a_volume_needs_consent() {
    let bind = json!({ "Mounts": [{ "Type": "bind", "Source": "/srv", "Target": "/data" }] });
    let config = json!({ "Configs": [{ "File": { "Name": "/data" } }] });
    for container in [bind, config] {
        let new = json!({ "Name": "shop_db", "TaskTemplate": { "ContainerSpec": container } });
        let mut change = Change::default();
        change.observe(&[json!({ "Spec": spec("shop_db", "app", "shop_data") })], &[]);
        change.deploy(&compose_core::from_stack_specs("shop", &[("service", new)]));
        let effects = change.effects(&BTreeSet::new());
        let refusal = effects.iter().find_map(|effect| effect.refusal(&[])).unwrap();
        assert_eq!(
            refusal.message,
            "service `shop_db` would no longer see the data of volume shop_data at /data"
        );
        assert!(effects.iter().all(|effect| effect.refusal(&["shop_data".into()]).is_none()));
    }
}

#[test]
fn a_project_in_a_renamed_directory_learns_its_former_name() {
    let change =
        Change { deployed: uses(&spec("shop-main_db", "app", "shop-main_data")), ..Change::default() };
    let existing = ["shop_data", "wiki_pages"].map(str::to_owned).into();
    let lines = Vec::from_iter(change.namesakes(&existing).iter().map(Effect::describe));
    let expected = "shop-main_data is new, but stack shop has one like it; only if that is this project under a former name, add `-p shop`";
    assert_eq!(lines, [expected]);
}

#[test]
fn the_label_of_a_cache_is_named_when_it_is_added() {
    let mut new = spec("shop_db", "postgres:15", "shop_data");
    new["Labels"]["rmachine.volumes"] = "ignore".into();
    assert!(effects(&new, true, &[])[0].starts_with("shop_data becomes a cache of shop_db"));
}

fn record(fields: Value) -> Volume {
    serde_json::from_value(fields).unwrap()
}

fn mounting(service: &str, mounts: Value) -> Value {
    let labels = json!({ NAMESPACE_LABEL: "shop" });
    json!({ "Name": service, "Labels": labels, "TaskTemplate": { "ContainerSpec": { "Mounts": mounts } } })
}

fn bind(source: &str) -> Value {
    json!([{ "Type": "bind", "Source": source, "Target": "/data", "BindOptions": { "CreateMountpoint": true } }])
}

/// Returns the effects of a stack with the one service `new`, which replaces the `present` ones.
fn forecast(new: &Value, present: &[&Value], records: &[Volume]) -> BTreeSet<Effect> {
    let stack = new["Labels"][NAMESPACE_LABEL].as_str().unwrap();
    let mut change = Change::default();
    change.deploy(&compose_core::from_stack_specs(stack, &[("service", new.clone())]));
    change.observe(&Vec::from_iter(present.iter().map(|spec| json!({ "Spec": spec }))), records);
    change.replaced.extend(change.services.keys().cloned());
    change.effects(&records.iter().map(|record| record.name.clone()).collect())
}

fn refusals(new: &Value, present: &[&Value], records: &[Volume]) -> String {
    let effects = forecast(new, present, records);
    effects.iter().filter_map(|effect| effect.refusal(&[])).map(|it| failure::one_line(&it)).collect()
}

#[test]
fn data_is_not_hidden_after_the_removal_of_its_stack_or_under_another_name_of_its_service() {
    let fields = json!({ "name": "shop_data", "labels": { NAMESPACE_LABEL: "shop" }, "last_mounts": { "shop_db": ["/data"] } });
    let records = [record(fields)];
    let old = spec("shop_db", "app", "shop_data");
    let mut moved = spec("shop_pg", "app", "shop_data");
    moved["TaskTemplate"]["ContainerSpec"]["Mounts"][0]["Target"] = "/other".into();
    for present in [&[][..], &[&old]] {
        for (new, expected) in [
            (&spec("shop_db", "app", "shop_rows"), "the data stays in shop_data"),
            (&spec("shop_pg", "app", "shop_rows"), "the data stays in shop_data"),
            (&mounting("shop_db", json!([{ "Type": "tmpfs", "Target": "/data" }])), "no longer see"),
            (&mounting("shop_db", bind("/srv")), "no longer see the data of volume shop_data"),
            (&mounting("shop_pg", bind("/srv")), "no longer see the data of volume shop_data"),
            (&moved, "no longer see the data of volume shop_data"),
        ] {
            test_kit::contains(&refusals(new, present, &records), expected).unwrap();
        }
        for new in [&old, &spec("shop_pg", "app", "shop_data"), &spec("wiki_app", "wiki", "wiki_pages")] {
            assert_eq!(refusals(new, present, &records), "", "{new}");
        }
    }
    // Another project may well have the same names.
    assert_eq!(refusals(&spec("wiki_db", "app", "wiki_data"), &[], &records), "");
    let without = mounting("shop_db", json!([]));
    test_kit::contains(&refusals(&without, &[], &records), "no longer see").unwrap();
    assert_eq!(refusals(&without, &[&without], &records), "");
}

#[test]
fn an_anonymous_volume_is_replaced_only_with_consent_which_is_needed_once() {
    let fields =
        json!({ "name": "f00", "hostname": "b", "users": ["shop_db"], "replica": { "target": "/data" } });
    let records = [record(fields)];
    let old = mounting("shop_db", json!([]));
    assert_eq!(refusals(&old, &[&old], &records), "");
    for (new, expected) in [
        (
            spec("shop_db", "app", "shop_data"),
            "`rmachine ssh b docker run --rm -v f00:/from -v shop_data:/to",
        ),
        (mounting("shop_db", bind("/srv")), "`--start-empty f00`"),
    ] {
        test_kit::contains(&refusals(&new, &[&old], &records), expected).unwrap();
        assert_eq!(refusals(&new, &[&new], &records), "");
    }
    // Without the mount, the service would return to the older data.
    let named = spec("shop_db", "app", "shop_data");
    test_kit::contains(&refusals(&old, &[&named], &records), "no longer see the data of volume shop_data")
        .unwrap();
}

#[test]
fn a_directory_that_is_left_is_named() {
    let effects =
        forecast(&mounting("shop_db", bind("/srv/b")), &[&mounting("shop_db", bind("/srv/a"))], &[]);
    let lines = Vec::from_iter(effects.iter().map(Effect::describe));
    assert_eq!(lines, ["/srv/a keeps its data on its machine, but shop_db no longer writes to it"]);
}

#[test]
fn volumes_of_two_machines_must_be_moved_before_one_service_mounts_both() {
    let mounts = ["rows", "uploads"]
        .map(|name| json!({ "Type": "volume", "Source": name, "Target": format!("/{name}") }));
    let sidecar = mounting("shop_backup", json!(mounts));
    let on = |machine| {
        [("rows", "a"), ("uploads", machine)]
            .map(|(name, host)| record(json!({ "name": name, "hostname": host })))
    };
    test_kit::contains(&refusals(&sidecar, &[], &on("b")), "`rmachine volume move uploads a`").unwrap();
    assert_eq!(refusals(&sidecar, &[], &on("a")), "");
}

#[test]
fn a_volume_with_data_is_spread_only_with_consent() {
    let old = spec("shop_web", "app", "shop_uploads");
    let mut new = old.clone();
    new["TaskTemplate"]["Placement"]["Preferences"] =
        json!([{ "Spread": { "SpreadDescriptor": "node.id" } }]);
    assert_eq!(refusals(&new, &[&old], &[]), "");
    new["Mode"]["Replicated"]["Replicas"] = 2.into();
    test_kit::contains(&refusals(&new, &[&old], &[]), "`--start-empty shop_uploads`").unwrap();
    assert_eq!(refusals(&new, &[&new], &[]), "");
    assert_eq!(refusals(&new, &[], &[]), "");
}

#[test]
fn another_part_of_a_volume_is_named() {
    let old = spec("shop_db", "app", "shop_data");
    let mut new = old.clone();
    new["TaskTemplate"]["ContainerSpec"]["Mounts"][0]["VolumeOptions"]["Subpath"] = "inner".into();
    let lines = Vec::from_iter(forecast(&new, &[&old], &[]).iter().map(Effect::describe));
    assert_eq!(lines, ["shop_data keeps its data, but shop_db no longer has that data at /data"]);
}

#[test]
fn conversions_and_delayed_growth_are_announced() {
    let labelled = |service: &str| {
        let mut spec = spec(service, "postgres", "shop_data");
        let own = &mut spec["TaskTemplate"]["ContainerSpec"]["Mounts"][0]["VolumeOptions"]["Labels"];
        own[labels::COPIES] = "2".into();
        own[labels::SIZE] = "1G".into();
        spec
    };
    let plain = |service: &str| spec(service, "postgres", "shop_data");
    // With `askers`, the volume is replicated.
    let effects = |present: &[Value], askers: Option<&[&str]>, new: Value| {
        let mut record = Volume::default();
        record.name = "shop_data".into();
        let copies = askers.map(|askers| json!({ "name": record.name, "askers": askers, "size": 1 << 30 }));
        let replaced = BTreeSet::from(["shop_db".to_owned()]);
        let mut change = Change { deployed: uses(&new), replaced, ..Change::default() };
        change.observe(&Vec::from_iter(present.iter().map(|spec| json!({ "Spec": spec }))), &[record]);
        change.observe_copies(copies.map(|it| serde_json::from_value(it).unwrap()).as_slice());
        Vec::from_iter(change.effects(&BTreeSet::from(["shop_data".to_owned()])))
    };
    let gain = [Effect::GainsCopy { volume: "shop_data".into() }];
    let loss = [Effect::LosesCopy { volume: "shop_data".into() }];
    let asked = Some(&["shop_db"][..]);
    assert_eq!(effects(&[plain("shop_db")], None, labelled("shop_db")), gain);
    assert_eq!(effects(&[labelled("shop_db")], asked, plain("shop_db")), loss);
    assert_eq!(effects(&[], asked, plain("shop_db")), loss, "after `docker stack rm`");
    assert_eq!(effects(&[labelled("shop_db")], asked, labelled("shop_db")), []);
    assert_eq!(effects(&[], asked, labelled("shop_db")), []);
    assert_eq!(effects(&[plain("shop_db")], Some(&[]), plain("shop_db")), []);
    assert_eq!(effects(&[labelled("shop_db"), labelled("shop_dump")], asked, plain("shop_db")), []);

    let new = Change { deployed: uses(&labelled("shop_db")), ..Change::default() };
    let lines = Vec::from_iter(new.effects(&BTreeSet::new()).iter().map(Effect::describe));
    assert_eq!(lines, ["shop_data starts empty", "shop_data gets a copy on each of two machines"]);

    let larger = serde_json::from_str(&labelled("shop_db").to_string().replace("1G", "2G")).unwrap();
    assert_eq!(effects(&[], asked, larger), [Effect::GrowsLater { volume: "shop_data".into() }]);
}
