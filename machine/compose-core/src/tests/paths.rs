//! Tests of what becomes of the paths that a project mounts, and of its configs and secrets.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::{attempt, bind, container_of, deploy, refusals, service, settings_of};
use crate::FileKind;

#[test]
fn a_reader_shares_the_volume_of_a_writer() {
    let model = json!({ "services": {
        "proxy": { "volumes": [bind("./data/public", "/www", true), bind("./data-sheets", "/sheets", true)] },
        "web": { "volumes": [bind("./data", "/data", false), bind("./var/cache", "/cache", false)] },
    } });
    let deployment = attempt(model, &[("data/", "", 0), ("data-sheets/", "", 0)]).unwrap();
    let options =
        json!({ "NoCopy": true, "Subpath": "public", "Labels": { crate::NAMESPACE_LABEL: "shop" } });
    let expected = json!([{ "Type": "volume", "Source": "shop_dir-data", "Target": "/www", "ReadOnly": true, "VolumeOptions": options }]);
    assert_eq!(container_of(&deployment, "proxy")["Mounts"], expected);
    let origins: Vec<_> =
        deployment.volumes.iter().map(|it| (it.name.as_str(), it.origin.clone().unwrap())).collect();
    let origins: Vec<_> =
        origins.into_iter().map(|(name, origin)| (name, origin.exists, origin.missing)).collect();
    assert_eq!(
        origins,
        [("shop_dir-data", true, vec![PathBuf::from("public")]), ("shop_dir-var-cache", false, vec![])]
    );
    let travelling: Vec<_> = deployment.directories.iter().map(|directory| &directory.path).collect();
    assert_eq!(travelling, [Path::new("/shop/data-sheets")]);
}

#[test]
fn a_reader_of_an_outer_directory_sees_the_volumes_within_it() {
    let model = json!({ "services": {
        "backup": { "volumes": [bind("./data", "/src", true)] },
        "db": { "volumes": [bind("./data", "/all", true), bind("./data/db", "/all/db", false)] },
    } });
    let deployment = attempt(model, &[("data/", "", 0), ("data/db/", "", 0)]).unwrap();
    let mounts = |key| {
        let mounts = container_of(&deployment, key)["Mounts"].as_array().unwrap().iter();
        mounts.map(|it| json!([it["Source"], it["Target"], it["ReadOnly"]])).collect::<Value>()
    };
    assert_eq!(mounts("backup"), json!([["shop_dir-data-db", "/src/db", true]]));
    assert_eq!(mounts("db"), json!([["shop_dir-data-db", "/all/db", null]]));
}

#[test]
fn single_files_travel_unless_they_hold_data() {
    let files = [
        ("a.conf", "a", 0o664),
        ("run", "b", 0o775),
        ("key", "c", 0o600),
        ("app.db", "d", 0o644),
        ("empty", "", 0o644),
    ];
    let volumes = [
        bind("./a.conf", "/a", false),
        bind("./run", "/b", true),
        bind("./key", "/c", true),
        bind("./app.db", "/d", false),
        bind("./empty", "/e", true),
    ];
    let deployment = attempt(json!({ "services": { "web": { "volumes": volumes } } }), &files).unwrap();
    let container = container_of(&deployment, "web");
    assert_eq!(
        container["Configs"][0]["File"],
        json!({ "Name": "/a", "UID": "7", "GID": "8", "Mode": 0o664 })
    );
    assert_eq!(
        container["Configs"][1]["File"],
        json!({ "Name": "/b", "UID": "0", "GID": "0", "Mode": 0o555 })
    );
    assert_eq!(
        container["Secrets"][0]["File"],
        json!({ "Name": "/c", "UID": "7", "GID": "8", "Mode": 0o600 })
    );
    assert_eq!(settings_of(&deployment, "web"), json!({ "WritableFiles": ["/a"] }));
    assert_eq!(container["Mounts"][0]["Source"], "shop_file-app.db");
    assert_eq!(container["Mounts"][0]["VolumeOptions"]["Subpath"], "content");
    assert_eq!(deployment.directories[0].target, "/e");
}

#[test]
fn an_absolute_path_is_the_machines_even_within_the_project() {
    let model = json!({ "services": {
        "db": { "volumes": [bind("/shop/data", "/data", false)] },
        "proxy": { "volumes": [bind("/var/run/docker.sock", "/s", false)] },
    } });
    let deployment = attempt(model, &[("data/", "", 0)]).unwrap();
    let created = json!({ "Type": "bind", "Source": "/shop/data", "Target": "/data", "BindOptions": { "CreateMountpoint": true } });
    assert_eq!(container_of(&deployment, "db")["Mounts"], json!([created]));
    assert_eq!(service(&deployment, "db").spec["Labels"]["rmachine.volumes"], "wait");
    assert_eq!(container_of(&deployment, "proxy")["Mounts"][0]["BindOptions"], Value::Null);
    assert_eq!(service(&deployment, "proxy").spec["Labels"]["rmachine.volumes"], Value::Null);
    assert!(deployment.volumes.is_empty());
}

#[test]
fn services_that_share_an_absolute_path_are_named() {
    let model = json!({ "services": {
        "proxy": { "volumes": [bind("/srv/up/public", "/www", true), bind("/etc/localtime", "/t", false)] },
        "web": { "volumes": [bind("/srv/up", "/up", false), bind("/etc/localtime", "/t", false)] },
    } });
    let notes = attempt(model, &[]).unwrap().notes;
    let places =
        Vec::from_iter(notes.iter().filter(|it| it.text.contains("shares this path")).map(|it| &it.path));
    assert_eq!(places, ["services.proxy.volumes.0", "services.web.volumes.0"]);
}

#[test]
fn a_volume_may_not_hide_the_sources_of_a_build() {
    let mounting = |source| {
        let web = json!({ "build": { "context": "./app" }, "volumes": [bind(source, "/app", false)] });
        json!({ "services": { "web": web } })
    };
    assert_eq!(refusals(mounting("./app"), &[("app/", "", 0)]), ["services.web.volumes.0"]);
    assert!(attempt(mounting("./app/uploads"), &[("app/", "", 0)]).is_ok());
    let files =
        [("app/src/", "", 0), ("app/src/lib/main.py", "", 0), ("app/up/", "", 0), ("app/up/a.png", "", 0)];
    assert_eq!(refusals(mounting("./app/src"), &files), ["services.web.volumes.0"]);
    assert!(attempt(mounting("./app/up"), &files).is_ok());
}

#[test]
fn volumes_that_a_third_service_mounts_together_are_created_together() {
    let mounting = |names: &[&str]| {
        let mount = |name: &&str| json!({ "type": "volume", "source": name, "target": format!("/{name}") });
        json!({ "volumes": Vec::from_iter(names.iter().map(mount)) })
    };
    let deployment = deploy(json!({
        "backup": mounting(&["rows", "uploads"]),
        "db": mounting(&["rows"]),
        "web": mounting(&["uploads", "sessions"]),
        "wiki": mounting(&["pages"]),
    }));
    let beside = |key| &service(&deployment, key).spec["Labels"]["rmachine.volumes.beside"];
    assert_eq!(beside("db"), "shop_sessions,shop_uploads");
    assert_eq!(beside("web"), "shop_rows");
    assert!(beside("wiki").is_null());
}

#[test]
fn volumes_from_shares_anonymous_volumes_too() {
    let model = json!({ "services": {
        "backup": { "volumes_from": ["db:ro"] },
        "db": { "volumes": [{ "type": "volume", "target": "/var/db" }] },
    } });
    let deployment = attempt(model, &[]).unwrap();
    let [backup, db] = ["backup", "db"].map(|key| container_of(&deployment, key)["Mounts"][0].clone());
    assert_eq!([&backup["Source"], &db["Source"]], ["shop_db-var-db"; 2]);
    assert_eq!([&backup["ReadOnly"], &db["ReadOnly"]], [&json!(true), &Value::Null]);
}

#[test]
fn missing_files_and_ambiguous_names_are_refused() {
    let volumes = [bind("./nginx.conf", "/a", true), bind("./a/b", "/b", false), bind("./a-b", "/c", false)];
    let secrets = ["absent", "empty", "unset"].map(|key| json!({ "source": key }));
    let model = json!({
        "services": { "web": { "volumes": volumes, "secrets": secrets } },
        "secrets": { "absent": { "file": "./absent" }, "empty": {}, "unset": { "environment": "UNSET" } },
    });
    let expected = [
        "secrets.absent",
        "secrets.empty",
        "secrets.unset",
        "services.web.volumes.0",
        "services.web.volumes.2",
    ];
    assert_eq!(refusals(model, &[]), expected);
}

#[test]
fn configs_and_secrets_are_named_by_their_content() {
    let translate = |content| {
        let web =
            json!({ "configs": [{ "source": "site" }], "secrets": [{ "source": "token", "mode": "0440" }] });
        let model = json!({
            "services": { "web": web },
            "configs": { "site": { "file": "./site" } },
            "secrets": { "token": { "environment": "TOKEN" } },
        });
        attempt(model, &[("site", content, 0o644)]).unwrap()
    };
    let mut first = translate("one");
    let second = translate("two");
    assert_ne!(first.files[0].name, second.files[0].name);
    assert_eq!(first.files[1], second.files[1]);
    assert_eq!(first.files[1].spec.as_ref().unwrap()["Data"], "aHVudGVyMg==");

    first.salt_secret_names(b"salt");
    first.keep_plain_name(FileKind::Config, "shop_site");
    assert_ne!(first.files[1].name, second.files[1].name);
    first.services[0].set_file_ids(&|kind, name| Some(format!("{} {name}", kind.name()))).unwrap();
    let container = container_of(&first, "web");
    assert_eq!(container["Configs"][0]["ConfigID"], "config shop_site");
    assert_eq!(container["Secrets"][0]["SecretID"], format!("secret {}", first.files[1].name));
    assert_eq!(container["Secrets"][0]["File"]["Mode"], 0o440);
    assert_eq!(
        first.services[0].set_file_ids(&|_, _| None).unwrap_err(),
        "the config shop_site does not exist"
    );
}
