//! Tests support for docker-machine's driver plugins.

use std::fs;
use std::path::Path;

use hostos_api::manifest::{MANIFEST_FILE, Manifest, ReleaseFile, SIGNATURE_FILE};
use install_api::takeover::{DRIVERS_FILE, IMAGE_FEATURE};
use machine_driver_external::gob::Value;
use machine_testbed::{Plugin, write_program};
use sha2::{Digest as _, Sha256};

use super::Home;

fn with_plugin() -> (Home, Plugin) {
    let home = Home::new();
    let plugin = Plugin::install(&home.path("docker-machine-driver-demo"), "demo");
    (home, plugin)
}

#[test]
fn a_plugin_gets_its_flags_and_runs_a_machine() {
    let (mut home, plugin) = with_plugin();
    let help = home.ok("create --driver=demo --help");
    assert!(
        help.contains("--i <NUMBER>") && help.contains("[env: EI]") && !help.contains("--qemu-memory"),
        "{help}"
    );
    home.fails("create -d demo --i seven web", 1, "invalid value 'seven'");
    home.variables = vec![("EL", "x,y".into()), ("EI", String::new())];
    home.ok("create -d demo --b=true --e a,b web");
    let flags = plugin.account().flags.clone().unwrap();
    let list = |items: &[&str]| Value::List(items.iter().map(|item| Value::String((*item).into())).collect());
    for (name, kind, value) in [
        ("i", "int", Value::Int(7)),
        ("b", "bool", Value::Bool(true)),
        ("l", "[]string", list(&["x", "y"])),
        ("e", "[]string", list(&["a,b"])),
    ] {
        assert_eq!(*flags.get("Values").get(name), Value::Interface(kind.into(), value.into()));
    }
    let installed = plugin.account().servers.values().next().unwrap().0.file("/opt/rmachine/bin/hostbox");
    assert_eq!(installed.unwrap(), b"the daemons");
    home.exercise("web");
    assert!(
        ["Stop", "Start", "Restart", "Kill"]
            .iter()
            .all(|call| plugin.account().calls.contains(&call.to_string()))
    );

    home.downgrade("web", home.read_json("web/plugin.json")["Config"].take());
    home.ok("start web");
    home.ok("rm -y web");
    assert!(plugin.account().servers.is_empty());
}

#[test]
fn a_driver_inside_rancher_machine_passes_the_conformance_suite() {
    let home = Home::new();
    home.fails("create -d google web", 1, "Driver \"google\" not found");
    let plugin = Plugin::install(&home.path("rancher-machine"), "google");
    assert!(home.ok("driver ls").contains("rancher-machine"));
    assert_eq!(home.ok("driver check google"), "driver google passed");
    assert!(plugin.account().servers.is_empty() && home.ok("ls -q").is_empty());
}

#[test]
fn a_plugin_that_fails_exits_or_hangs_leaves_no_server() {
    let (mut home, plugin) = with_plugin();
    home.variables.push(("RMACHINE_DRIVER_TIMEOUT", "5".into()));
    for (mode, code, message) in [
        ("reject", 3, "demo: PreCreateCheck: quota exceeded"),
        ("fail", 1, "demo: Create: fail"),
        ("exit", 1, "the driver `demo` exited during Create"),
        ("crash-named", 1, "the driver `demo` exited during Create"),
        ("hang", 1, "the driver `demo` did not finish Create within 5 s"),
    ] {
        home.fails(&format!("create -d demo --s {mode} web"), code, message);
        assert!(plugin.account().servers.is_empty() && home.ok("ls -q").is_empty(), "{mode}");
    }
    assert!(plugin.account().calls.contains(&"Heartbeat".to_owned()));
    write_program(&home.path("docker-machine-driver-old"), "#!/bin/sh\necho no libvirt >&2; exit 2\n");
    home.fails("create -d old web", 1, "exited during startup (exit status: 2)\n  | no libvirt");
}

#[test]
fn a_killed_create_and_a_forced_removal_lose_no_server() {
    let (home, plugin) = with_plugin();
    home.kill_when("create -d demo --s hang web", "web/plugin.json", "ServerID");
    home.ok("create -d demo web");
    assert_eq!(plugin.account().servers.len(), 1);
    plugin.account().is_down = true;
    home.fails("rm -y web", 1, "the API is down");
    home.ok("rm -f web");
    plugin.account().is_down = false;
    home.ok("gc -y");
    assert!(plugin.account().servers.is_empty());
}

#[test]
fn a_server_that_a_crashed_plugin_never_reported_is_not_forgotten() {
    let (home, plugin) = with_plugin();
    let warning = "one named `web` may exist and be billed";
    for (line, code) in [
        ("create -d demo --s crash web", 1),
        ("create -d demo web", 1),
        ("rm -y web", 1),
        ("rm -f web", 0),
        ("gc -y", 1),
    ] {
        home.fails(line, code, warning);
        assert_eq!(plugin.account().servers.len(), 1, "{line}");
    }
    home.ok("gc --forget -y");
    assert_eq!(home.ok("gc -n") + &home.ok("ls -q"), "");
}

/// A plugin may provide an existing server, whose data `--hostos` would erase.
#[test]
fn hostos_needs_confirmation_before_a_plugin_provides_a_server() {
    let (mut home, plugin) = with_plugin();
    write_takeover_image(&home.path("image"));
    home.variables.push(("RMACHINE_IMAGE", home.path("image").display().to_string()));
    home.fails("create -d demo --hostos web", 3, "erases the system disk of the server that `demo` provides");
    assert!(!plugin.account().calls.contains(&"Create".to_owned()));
    home.fails("create -d demo --hostos --yes --s fail web", 1, "demo: Create: fail");
}

/// Writes an image that passes the checks of `--hostos`, but cannot boot.
fn write_takeover_image(dir: &Path) {
    boot_disk::testing::release(dir, "1.0.0").unwrap();
    let mut manifest: Manifest = serde_json::from_slice(&fs::read(dir.join(MANIFEST_FILE)).unwrap()).unwrap();
    let drivers = "{}";
    let file = ReleaseFile { sha256: hex::encode(Sha256::digest(drivers)), size: drivers.len() as u64 };
    manifest.files.insert(DRIVERS_FILE.to_owned(), file);
    manifest.features.push(IMAGE_FEATURE.to_owned());
    fs::write(dir.join(DRIVERS_FILE), drivers).unwrap();
    fs::write(dir.join(MANIFEST_FILE), serde_json::to_vec(&manifest).unwrap()).unwrap();
    fs::write(dir.join(SIGNATURE_FILE), "signature").unwrap();
}
