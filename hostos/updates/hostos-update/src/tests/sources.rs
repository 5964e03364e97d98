//! Tests with release sources and lock servers that are foreign, stale, broken or slow.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::sync::mpsc::{Receiver, channel};

use boot_disk::Release;
use machine_release::publish::Publisher;
use update_core::{Slot, Version};

use super::{Machine, new_key};
use crate::commands::{self, Apply};
use crate::host::{OF_CLUSTER, OWN_KEYS, SETTINGS, now};

/// Serves the machine's release source over HTTP, with support for range requests. Returns the URL and a channel that
/// receives each request. A path without a file gets FleetLock's `lock_held` error.
fn serve(machine: &Machine) -> (String, Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let dir = machine.source();
    let (log, requests) = channel();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten().take(100) {
            let mut reader = BufReader::new(&stream);
            let head: Vec<String> =
                (&mut reader).lines().map_while(|line| line.ok().filter(|line| !line.is_empty())).collect();
            let number = |name| {
                head.iter().find_map(|line| line.strip_prefix(name)?.trim_end_matches('-').parse().ok())
            };
            let from = number("range: bytes=").unwrap_or(0);
            let mut request = head.join("\n");
            reader.take(number("content-length: ").unwrap_or(0)).read_to_string(&mut request).unwrap();
            let _ = log.send(request);
            let (status, body) = match fs::read(dir.join(&head[0].split(' ').nth(1).unwrap()[1..])) {
                Ok(bytes) => (if from > 0 { 206 } else { 200 }, bytes[from as usize..].to_vec()),
                Err(_) => (423, br#"{"kind":"lock_held","value":"held by m2"}"#.to_vec()),
            };
            let head = format!("HTTP/1.0 {status} -\r\nContent-Range: bytes {from}-\r\n\r\n");
            let _ = (&stream).write_all(&[head.into_bytes(), body].concat());
        }
    });
    (url, requests)
}

#[test]
fn only_trusted_keys_count_and_the_owners_replace_the_images() {
    let machine = Machine::new();
    let foreign = [new_key()];
    machine.configure("REBOOT_STRATEGY=off");
    machine.publish("2.0.0");
    machine.publisher().commit(&foreign, None).unwrap();
    machine.assert_stays("is not signed by a trusted key");
    machine.publisher().commit(&machine.keys[1..], None).unwrap();
    machine.assert_stays("pending");
    machine.write(OWN_KEYS, &(new_key().public_pem() + &foreign[0].public_pem()));
    assert!(commands::check(&machine.host).is_err());
    machine.publisher().commit(&foreign, None).unwrap();
    assert!(commands::check(&machine.host).unwrap().ends_with("is available"));
}

#[test]
fn the_clusters_settings_and_keys_apply_unless_the_machine_has_its_own() {
    let machine = Machine::new();
    let of_cluster = [new_key()];
    machine.publish("2.0.0");
    machine.publisher().commit(&of_cluster, None).unwrap();
    let settings = format!("SOURCE={}\nREBOOT_STRATEGY=off\nTRIES=1\n", machine.source().display());
    let shared = serde_json::json!({ "settings": settings, "keys": of_cluster[0].public_pem() });
    machine.write(OF_CLUSTER, &shared.to_string());
    machine.assert_stays("is not signed by a trusted key");

    machine.write(SETTINGS, "TRIES=2");
    assert_eq!(machine.host.settings().unwrap().tries, 2);
    machine.assert_stays("pending");
    fs::remove_file(machine.host.path(OF_CLUSTER)).unwrap();
    machine.assert_stays("waiting for `hostos update apply`");
}

#[test]
fn changed_files_are_refused() {
    let machine = Machine::new();
    let other_manifest = String::from_utf8(machine.build("3.0.0").manifest_bytes().to_vec()).unwrap();
    machine.publish("2.0.0");
    for (file, content, message) in [
        ("2.0.0/vm/vmlinuz", "x", "vmlinuz does not match"),
        ("2.0.0/vm/manifest.json", &other_manifest, "does not have the expected digest"),
        ("stable.json", "<html>Log in", "is not JSON"),
    ] {
        machine.write(&format!("source/{file}"), content);
        machine.assert_stays(message);
    }
}

#[test]
fn a_release_for_another_architecture_is_refused() {
    let machine = Machine::new();
    machine.publish_for_another_architecture("2.0.0");
    machine.assert_stays("image 2.0.0 is built for riscv64");
    assert!(machine.disk().release(Slot::B).is_err());
}

#[test]
fn a_withdrawn_release_is_dropped_and_the_old_index_cannot_bring_it_back() {
    let machine = Machine::new();
    machine.configure("REBOOT_STRATEGY=off");
    machine.publish("2.0.0");
    machine.assert_stays("pending");
    let old =
        ["source/stable.json", "source/stable.json.sig"].map(|path| (path, machine.host.read(path) + "\n"));
    let mut publisher = machine.publisher();
    publisher.withdraw(&Version::new(2, 0, 0)).unwrap();
    publisher.commit(&machine.keys, None).unwrap();
    assert_eq!(machine.round().pending, None);
    old.iter().for_each(|(path, text)| machine.write(path, text));
    machine.assert_stays("older than an index that this machine has seen");
}

#[test]
fn a_clock_that_is_decades_behind_stops_updates() {
    let machine = Machine::new();
    machine.publish("2.0.0");
    Publisher::open(&machine.source(), "stable", 2 * now()).unwrap().commit(&machine.keys, None).unwrap();
    machine.assert_stays("days behind the index; set the clock");
}

#[test]
fn a_downgrade_needs_consent_and_never_goes_below_the_minimum() {
    let machine = Machine::new();
    ["0.8.0", "0.9.0"].into_iter().for_each(|version| machine.publish(version));
    let mut publisher = machine.publisher();
    publisher.set_minimum(&Version::new(0, 9, 0)).unwrap();
    publisher.commit(&machine.keys, None).unwrap();
    assert_eq!(machine.round().pending, None);
    let apply = |version: &str, allow_downgrade| {
        let release = Some(format!("{}/{version}/vm", machine.source().display()));
        commands::apply(&machine.host, &Apply { release, allow_downgrade, ..Apply::default() })
            .map_err(|error| error.to_string())
    };
    assert!(apply("0.9.0", false).unwrap_err().contains("--allow-downgrade"));
    assert!(apply("0.8.0", true).unwrap_err().contains("minimum version 0.9.0"));
    apply("0.9.0", true).unwrap();
}

#[test]
fn an_interrupted_download_is_continued() {
    let machine = Machine::new();
    let (url, requests) = serve(&machine);
    machine.configure(&format!("SOURCE={url}/"));
    machine.publish("2.0.0");
    machine.write("/var/lib/hostos/update/download/vmlinuz", &machine.host.read("2.0.0/vmlinuz")[..1000]);
    machine.round();
    let kernel: Vec<_> = requests.try_iter().filter(|request| request.contains("vmlinuz")).collect();
    assert!(kernel.len() == 1 && kernel[0].contains("range: bytes=1000-"), "{kernel:?}");
    assert_eq!(machine.boot(), Slot::B);
    assert!(!machine.host.state_file("download").exists());
}

#[test]
fn a_download_without_room_does_not_begin() {
    let machine = Machine::new();
    machine.configure(&format!("SOURCE={}", serve(&machine).0));
    let built = machine.build("2.0.0");
    let mut manifest = built.manifest().clone();
    manifest.files.get_mut("vmlinuz").unwrap().size = 1 << 60;
    let mut publisher = machine.publisher();
    publisher
        .add(&Release::new(built.dir(), serde_json::to_vec(&manifest).unwrap()).unwrap(), &machine.keys[0])
        .unwrap();
    publisher.commit(&machine.keys, None).unwrap();
    machine.assert_stays("are free; free some space there");
}

#[test]
fn a_fleetlock_server_must_agree_and_is_released_after_a_rollback() {
    let machine = Machine::new();
    let (url, requests) = serve(&machine);
    machine.configure(&format!("LOCK_URL={url}/lock/\nLOCK_GROUP=db\nTRIES=1"));
    machine.write("/etc/machine-id", "abc\n");
    machine.publish("2.0.0");
    machine.assert_stays("waiting to restart: held by m2");
    let request = requests.try_recv().unwrap();
    assert!(
        request.starts_with("POST /lock/v1/pre-reboot ") && request.contains("fleet-lock-protocol: true")
    );
    assert!(request.ends_with(r#"{"client_params":{"id":"abc","group":"db"}}"#), "{request}");

    machine.write("source/lock/v1/pre-reboot", "");
    machine.round();
    assert_eq!([machine.boot(), machine.boot()], [Slot::B, Slot::A]);
    assert!(machine.round().locking);
    machine.write("source/lock/v1/steady-state", "");
    assert!(!machine.round().locking);
}
