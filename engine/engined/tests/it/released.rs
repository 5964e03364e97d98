//! Tests that this release can open all data of earlier releases: images, containers, logs, volumes, networks and build
//! cache.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use test_kit::released;

use crate::current_client::Workstation;
use crate::engine::{self, Engine};

/// The digest prefix of the busybox binary that was used when the expected results were recorded.
const RECORDED_BUSYBOX: &str = "3d9f2889d6782537";

#[test]
fn what_099d3b7_stored_opens_whole() {
    opens_whole("099d3b7");
}

#[test]
fn what_8b7df3c8_stored_opens_whole() {
    opens_whole("8b7df3c8");
}

#[test]
fn what_b5a5d753_stored_opens_whole() {
    opens_whole("b5a5d753");
}

#[test]
fn what_25b80520_stored_opens_whole() {
    opens_whole("25b80520");
}

#[test]
fn what_2ee22a2e_stored_opens_whole() {
    opens_whole("2ee22a2e");
}

#[test]
fn the_build_cache_of_b5a5d753_keeps_its_records_and_mounts() {
    let release = "b5a5d753";
    let prepare = |dir: &Path| {
        unpack(&released::file(release, "build-cache.tar.zst"), dir);
        released::restore_busybox(release, "build-cache", &dir.join("root")).expect("busybox is restored");
        // The sample's layers were not synced yet. Under another boot id they would count as damaged by a power cut.
        let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").expect("Linux has it");
        for marker in dir.join("root/image/unsynced").read_dir().expect("it exists") {
            std::fs::write(marker.expect("an entry").path(), boot.trim()).expect("it is ours");
        }
        // Records are collected 60 days after their last use.
        let settings = dir.join("keep.json");
        std::fs::write(&settings, r#"{"builder": {"gc": {"enabled": false}}}"#).expect("it is ours");
        vec![format!("--config-file={}", settings.display())]
    };
    let Some(user) = Workstation::start_with(&["curl"], prepare) else { return };
    let expected = std::fs::read(released::file(release, "build-cache.expected.json")).expect("it is there");
    let expected: Value = serde_json::from_slice(&expected).expect("it is JSON");

    let usage = user.must("curl -fsS --unix-socket ../sock http://engine/system/df");
    let usage: Value = serde_json::from_str(&usage).expect("it is JSON");
    let by_id = |records: &Value| -> Value {
        let records = records.as_array().expect("a list").iter();
        records.map(|record| (record["ID"].to_string(), record.clone())).collect()
    };
    let mut wrong = Vec::new();
    differences(&by_id(&expected["records"]), &by_id(&usage["BuildCache"]), "records", &mut wrong);
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));

    let in_mount = user.must("docker run --rm $(docker build -q --target reader ../context) cat /kept");
    assert_eq!(Some(in_mount.as_str()), expected["files"].as_str().expect("a text").lines().next());

    // The old release cached some wrong results, so its cached steps must run again. The steps write random numbers, so
    // a rerun changes the output.
    let first = user.must("docker run --rm $(docker build -q ../context) cat /out/first");
    assert_ne!(first, in_mount);

    let pinned = || user.engine.data_root().join("image/pinned").read_dir().expect("it exists").count();
    assert_ne!(pinned(), 0);
    user.must("docker builder prune -af");
    assert_eq!(pinned(), 0, "a prune releases the old layers too");
}

fn opens_whole(release: &str) {
    if let Err(reason) = engine::needs(&["nsenter", "sha256sum", "find", "busybox"]) {
        return must_run::skip(&reason);
    }
    let dir = tempfile::tempdir().expect("a directory");
    unpack(&released::file(release, "engine.tar.zst"), dir.path());
    released::restore_busybox(release, "engine", &dir.path().join("root")).expect("busybox is restored");
    let text = std::fs::read_to_string(released::file(release, "engine.expected.json")).expect("it is there");
    let text = text.replace(RECORDED_BUSYBOX, &short_digest(&dir.path().join("root/image/l/0/bin/busybox")));
    let expected: Value = serde_json::from_str(&text).expect("it is JSON");
    let volumes = |root: &Path| archived(&root.join("volumes"));
    let before = volumes(&dir.path().join("root"));
    let engine = Engine::start_in(dir, Path::new(env!("CARGO_BIN_EXE_engined")), &[], "{}");
    let engine = engine.expect("the engine starts with the data");
    let seen = &expected["seen"];
    let mut wrong = Vec::new();
    for (id, image) in seen["images"].as_object().expect("images") {
        differences(image, &image_of(&engine, id), id, &mut wrong);
    }
    for (name, container) in seen["containers"].as_object().expect("containers") {
        let again =
            expected["may have run again"].as_array().is_some_and(|names| names.contains(&json!(name)));
        let mut container = container.clone();
        if again {
            for key in ["state", "restarts", "stdout", "stderr"] {
                container[key] = Value::Null;
            }
        }
        differences(&container, &container_of(&engine, name), name, &mut wrong);
    }
    for (name, network) in seen["networks"].as_object().expect("networks") {
        differences(network, &network_of(&engine, name), name, &mut wrong);
    }
    for (name, volume) in seen["volumes"].as_object().expect("volumes") {
        let created = engine.must(&format!("docker volume inspect -f '{{{{.CreatedAt}}}}' {name}"));
        assert_eq!(Some(created.as_str()), volume["created"].as_str(), "{name}");
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert_eq!(volumes(&engine.data_root()), before, "files of volumes were changed");
    check_use(&engine, &expected);
}

fn unpack(archive: &Path, dir: &Path) {
    let line = "tar --xattrs --xattrs-include='*' --numeric-owner --zstd -xpf \"$1\" -C \"$2\" && mv \"$2/data\" \"$2/root\"";
    let done = Command::new("sh").args(["-c", line, "sh"]).arg(archive).arg(dir).status().expect("sh runs");
    assert!(done.success(), "could not unpack {}", archive.display());
}

/// Returns a digest of everything in a directory: names, owners, modes, times, attributes, links and contents.
fn archived(dir: &Path) -> String {
    const LINE: &str = "tar --xattrs --xattrs-include='*' --numeric-owner --sort=name \
        --pax-option=exthdr.name=%d/%f,delete=atime,delete=ctime -C \"$1\" -c . | sha256sum";
    let done = Command::new("sh").args(["-c", LINE, "sh"]).arg(dir).output().expect("sh runs");
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
    String::from_utf8_lossy(&done.stdout).into_owned()
}

/// Collects the stored values that are missing or have changed. Additional values are allowed.
fn differences(stored: &Value, found: &Value, place: &str, wrong: &mut Vec<String>) {
    match (stored, found) {
        (Value::Null, _) => {}
        (Value::Object(stored), Value::Object(found)) => {
            for (key, value) in stored {
                let other = found.get(key).unwrap_or(&Value::Null);
                differences(value, other, &format!("{place}.{key}"), wrong);
            }
        }
        _ if stored == found => {}
        // Null counts as equal to an empty list.
        (Value::Array(items), Value::Null) if items.is_empty() => {}
        (Value::Object(fields), Value::Null) if fields.is_empty() => {}
        _ => wrong.push(format!("{place}: {stored} is now {found}")),
    }
}

fn inspect(engine: &Engine, what: &str, name: &str) -> Value {
    let text = engine.must(&format!("docker {what} inspect {name}"));
    let mut list: Vec<Value> = serde_json::from_str(&text).expect("inspect prints JSON");
    list.remove(0)
}

fn lines(text: &str) -> Value {
    text.lines().collect()
}

fn image_of(engine: &Engine, id: &str) -> Value {
    let image = inspect(engine, "image", id);
    let history = engine.must(&format!("docker history --no-trunc --format '{{{{json .}}}}' {id}"));
    let history: Vec<Value> = history
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).expect("a line is JSON"))
        .map(|line| if line["CreatedBy"] == "" { line["Comment"].clone() } else { line["CreatedBy"].clone() })
        .collect();
    json!({
        "config": image["Config"], "created": image["Created"], "layers": image["RootFS"]["Layers"],
        "parent": image["Parent"], "tags": image["RepoTags"], "history": history,
    })
}

fn container_of(engine: &Engine, name: &str) -> Value {
    let container = inspect(engine, "container", name);
    let state = &container["State"];
    let logs = |stream: &str| {
        let text = engine.must(&format!("docker logs -t {name} {stream}"));
        let all: Vec<&str> = text.lines().collect();
        if all.len() > 100 { json!(long(&format!("{text}\n"), all.len())) } else { lines(&text) }
    };
    let mut mounts: Vec<Value> = container["Mounts"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|m| json!([m["Type"], m["Name"], m["Destination"], m["RW"]]))
        .collect();
    mounts.sort_by_key(Value::to_string);
    let short = &container["Id"].as_str().unwrap_or_default()[..12];
    let networks = container["NetworkSettings"]["Networks"].as_object().into_iter().flatten();
    let networks: serde_json::Map<String, Value> = networks
        .map(|(name, own)| {
            let aliases =
                own["Aliases"].as_array().into_iter().flatten().filter(|a| a.as_str() != Some(short));
            (name.clone(), json!({ "aliases": aliases.collect::<Vec<_>>(), "ask": own["IPAMConfig"] }))
        })
        .collect();
    json!({
        "id": container["Id"], "created": container["Created"], "path": container["Path"],
        "args": container["Args"], "image": container["Image"], "config": container["Config"],
        "host": container["HostConfig"], "restarts": container["RestartCount"], "mounts": mounts,
        "networks": networks, "changes": changes(engine, name), "files": files(engine, name),
        "stdout": logs("2>/dev/null"), "stderr": logs("2>&1 >/dev/null"),
        "state": {
            "status": state["Status"], "code": state["ExitCode"], "error": state["Error"],
            "oom": state["OOMKilled"], "started": state["StartedAt"], "finished": state["FinishedAt"],
        },
    })
}

fn long(text: &str, count: usize) -> String {
    format!("{count} lines, sha256 {}", hex::encode(Sha256::digest(text)))
}

fn changes(engine: &Engine, name: &str) -> Vec<Value> {
    let kind = |letter: &str| match letter {
        "C" => 0,
        "A" => 1,
        _ => 2,
    };
    let text = engine.must(&format!("docker diff {name}"));
    let lines = text.lines().filter_map(|line| line.split_once(' '));
    let mut changes: Vec<Value> = lines.map(|(letter, path)| json!([kind(letter), path])).collect();
    changes.sort_by_key(Value::to_string);
    changes
}

/// Describes each file in a container's `docker export` as `KIND MODE OWNER:GROUP`, followed by a digest prefix or link
/// target.
fn files(engine: &Engine, name: &str) -> Value {
    let dir = tempfile::tempdir().expect("a directory");
    let line = format!(
        "cd {} && docker export {name} | tar --numeric-owner -xp && find . -mindepth 1 -printf '%P\\t%y %m %U:%G\\t%l\\n'",
        dir.path().display()
    );
    let mut found = serde_json::Map::new();
    let mut links = 0;
    for line in engine.must(&line).lines() {
        let fields: Vec<&str> = line.split('\t').collect();
        let path = fields[0];
        let facts = fields[1];
        let (kind, rest) = facts.split_once(' ').expect("find prints both");
        if kind == "l" && path.starts_with("bin/") {
            links += 1;
            continue;
        }
        let text = match kind {
            "d" => format!("folder {rest}"),
            "l" => format!("link {rest} {}", fields[2]),
            _ => format!("file {rest} {}", short_digest(&dir.path().join(path))),
        };
        found.insert(path.to_owned(), text.into());
    }
    found.insert("links in bin".into(), links.into());
    found.into()
}

fn short_digest(file: &Path) -> String {
    hex::encode(Sha256::digest(std::fs::read(file).expect("the file exists")))[..16].to_owned()
}

fn network_of(engine: &Engine, name: &str) -> Value {
    let network = inspect(engine, "network", name);
    json!({
        "id": network["Id"], "created": network["Created"], "driver": network["Driver"],
        "internal": network["Internal"], "labels": network["Labels"], "options": network["Options"],
        "ipam": network["IPAM"]["Config"],
    })
}

/// Checks that the data can be used, not only listed.
fn check_use(engine: &Engine, expected: &Value) {
    let context = engine.dir.path().join(expected["build"]["context"].as_str().expect("a directory's name"));
    let built = engine.must(&format!("docker build {}", context.display()));
    let cached = built.lines().filter(|line| line.contains("Using cache")).count();
    assert_eq!(json!(cached), expected["build"]["gives"]["cached"], "{built}");
    assert_eq!(
        engine.must(&format!("docker build -q {}", context.display())),
        expected["build"]["gives"]["image"].as_str().expect("an id")
    );
    engine.must("docker start fixed");
    let address = "docker inspect -f '{{(index .NetworkSettings.Networks \"inner\").IPAddress}}' fixed";
    assert_eq!(engine.must(address), expected["address"]["fixed"].as_str().expect("an address"));
    let old = engine.must("docker logs done 2>&1");
    engine.must("docker start -a done");
    let new = engine.must("docker logs done 2>&1");
    assert!(new.starts_with(&old) && new.len() > old.len(), "{old}\n---\n{new}");
    // This container has volumes, which were at another path when the sample was created.
    engine.must("docker start -a changed");
    let names: BTreeSet<String> =
        engine.must("docker run --rm -v papers:/v base:1 ls -A /v").lines().map(str::to_owned).collect();
    assert!(names.contains("a") && names.contains("pipe"), "{names:?}");
}
