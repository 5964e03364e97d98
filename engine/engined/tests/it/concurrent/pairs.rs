//! Tests races between requests that the model does not describe.

use std::thread;
use std::time::Duration;

use serde_json::{Value, json};
use test_kit::Wait;

use super::client::{Client, items, text};
use crate::engine::{self, Engine};
use crate::registries::Registry;

fn start() -> Option<(Engine, Client)> {
    if let Err(reason) = engine::needs(&["busybox", "nsenter", "docker-registry"]) {
        must_run::skip(&reason);
        return None;
    }
    let engine = super::start_engine();
    let client = Client::of(&engine);
    Some((engine, client))
}

/// Creates a container, and returns its API path.
fn create(client: &Client, script: &str, host: Value) -> String {
    let body = json!({ "Image": "busybox", "Cmd": ["sh", "-c", script], "HostConfig": host });
    format!("/containers/{}", text(&client.must_post("/containers/create", &body)["Id"]))
}

fn at_once(count: usize, work: impl Fn(usize) + Sync) {
    let work = &work;
    thread::scope(|scope| (0..count).for_each(|number| drop(scope.spawn(move || work(number)))));
}

#[test]
fn networks_created_at_once_get_subnets_of_their_own() {
    let Some((engine, client)) = start() else { return };
    at_once(6, |number| {
        drop(client.must_post("/networks/create", &json!({ "Name": format!("net{number}") })))
    });
    assert_eq!(super::observe::state(&engine).map(|state| state.objects.networks.len()), Ok(7));
}

#[test]
fn a_shared_volume_is_filled_before_any_container_sees_it() {
    let Some((engine, client)) = start() else { return };
    let count = |directory: String| std::fs::read_dir(directory).expect("it exists").count();
    let files = count(format!("{}/busybox/bin", engine.dir.path().display()));
    at_once(4, |_| {
        create(&client, "true", json!({ "Binds": ["programs:/bin"] }));
        let volume =
            format!("/proc/{}/root{}/volumes/programs/_data", engine.pid(), engine.data_root().display());
        assert_eq!(count(volume), files);
    });
}

#[test]
fn a_volume_whose_fill_was_killed_is_filled_again() {
    let Some((mut engine, client)) = start() else { return };
    engine.must("docker run --name many busybox sh -c 'mkdir /data; cd /data; seq 3000 | xargs touch'");
    client.must_post("/commit?container=many&repo=many", &json!({}));
    let body = json!({ "Image": "many", "HostConfig": { "Binds": ["data:/data"] } });
    let files = |engine: &Engine| {
        let volume =
            format!("/proc/{}/root{}/volumes/data/_data", engine.pid(), engine.data_root().display());
        std::fs::read_dir(volume).map_or(0, Iterator::count)
    };
    thread::scope(|scope| {
        scope.spawn(|| client.send("POST", "/containers/create", body.to_string().as_bytes()));
        Wait::up_to(Duration::from_secs(60)).every_ms(1).until("the fill begins", || files(&engine) > 0);
        engine.kill();
    });
    engine.start_again().expect("the engine starts");
    client.must_post("/containers/create", &body);
    assert_eq!(files(&engine), 3000);
}

#[test]
fn no_removal_takes_what_a_build_has_just_pulled() {
    let Some((engine, client)) = start() else { return };
    let _registry = Registry::start(&engine, 5000, None);
    let dir = engine.dir.path();
    std::fs::write(dir.join("Dockerfile"), "FROM 127.0.0.1:5000/base\nLABEL a=b\n").expect("written");
    engine.must(&format!(
        "cd {} && tar cf context Dockerfile && docker import context 127.0.0.1:5000/base",
        dir.display()
    ));
    engine.must("docker push 127.0.0.1:5000/base");
    let context = std::fs::read(dir.join("context")).expect("it was written");
    // The end of a pull wakes any waiting removal. On a single CPU, that removal often runs before the build continues.
    engine.shell(&format!("taskset -ap 1 {}", engine.pid()));
    let build = |version| {
        let built = client.send("POST", &format!("/build?version={version}"), &context).expect("an answer");
        assert!(built.is_success(), "{built:?}");
    };
    thread::scope(|scope| {
        let builds = scope.spawn(|| [1, 2].repeat(8).into_iter().for_each(build));
        at_once(4, |number| {
            while !builds.is_finished() {
                match number {
                    0 => client.send(
                        "POST",
                        "/images/prune?filters=%7B%22dangling%22:%5B%22false%22%5D%7D",
                        &[],
                    ),
                    // These removals wait for the pull, and so run right after it.
                    _ => client.send("DELETE", "/images/127.0.0.1:5000/base", &[]),
                };
            }
        });
    });
}

#[test]
fn a_link_that_is_removed_during_a_start_is_gone_afterwards() {
    let Some((engine, client)) = start() else { return };
    engine.must("docker run -d --name db busybox sleep 600");
    for round in 0..6 {
        let parent = create(&client, "sleep 600", json!({ "Links": ["db:database"] }));
        thread::scope(|scope| {
            scope.spawn(|| client.must("POST", &format!("{parent}/start")));
            // Vary the delay, so that the removal hits a different step of the start in each round.
            thread::sleep(Duration::from_millis(2 * round));
            client.must("DELETE", &format!("{parent}/database?link=1"));
        });
        let pid = &client.must("GET", &format!("{parent}/json"))["State"]["Pid"];
        let hosts = std::fs::read_to_string(format!("/proc/{pid}/root/etc/hosts")).expect("it runs");
        assert!(!hosts.contains("database"), "{hosts}");
    }
}

#[test]
fn an_anonymous_volume_goes_with_the_last_of_its_containers() {
    let Some((_engine, client)) = start() else { return };
    for _ in 0..10 {
        let first = create(&client, "true", json!({ "Mounts": [{ "Type": "volume", "Target": "/data" }] }));
        let second = create(&client, "true", json!({ "VolumesFrom": [first.strip_prefix("/containers/")] }));
        at_once(2, |number| drop(client.must("DELETE", &format!("{}?v=1", [&first, &second][number]))));
    }
    assert_eq!(items(&client.must("GET", "/volumes")["Volumes"]).count(), 0);
}

#[test]
fn ports_and_networks_are_free_as_soon_as_an_exit_is_reported() {
    let Some((_engine, client)) = start() else { return };
    let ports = json!({ "80/tcp": [{ "HostPort": "8080" }], "53/udp": [{ "HostPort": "8053" }] });
    let host = json!({ "NetworkMode": "net", "PortBindings": ports });
    let containers = [create(&client, "sleep 600", host.clone()), create(&client, "sleep 600", host)];
    for _ in 0..3 {
        client.must_post("/networks/create", &json!({ "Name": "net" }));
        for container in &containers {
            client.must("POST", &format!("{container}/start"));
            client.must("POST", &format!("{container}/kill"));
        }
        client.must("DELETE", "/networks/net");
    }
}
