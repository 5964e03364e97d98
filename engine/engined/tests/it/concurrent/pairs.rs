//! Requests that meet in ways which the model does not describe.

use std::thread;

use serde_json::{Value, json};

use super::client::{Client, items, text};
use crate::engine::{self, Engine};

fn start() -> Option<(Engine, Client)> {
    if let Err(reason) = engine::needs(&["busybox", "nsenter"]) {
        must_run::skip(&reason);
        return None;
    }
    let engine = super::start_engine();
    let client = Client::of(&engine);
    Some((engine, client))
}

/// Returns the container's path.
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
