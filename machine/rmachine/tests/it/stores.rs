//! Tests with existing stores: docker-machine's, another user's, and a store that is in use.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::engine::Engine;
use crate::{SILENT, Workstation, decode_output, read};

/// Writes a machine and its keys as docker-machine 0.16 stores them.
fn docker_machines(here: &Workstation, name: &str, driver_name: &str, driver: &str) {
    let root = here.store().display().to_string();
    let dir = here.store().join("machines").join(name);
    std::fs::create_dir_all(&dir).expect("a directory");
    let record = format!(
        r#"{{
    "ConfigVersion": 3,
    "Driver": {{ "IPAddress": "", "MachineName": "{name}", "SSHUser": "", "SSHPort": 0, "SSHKeyPath": "",
        "StorePath": "{root}", "SwarmMaster": false, "SwarmHost": "", "SwarmDiscovery": "", {driver} }},
    "DriverName": "{driver_name}",
    "HostOptions": {{
        "Driver": "", "Memory": 0, "Disk": 0,
        "EngineOptions": {{ "ArbitraryFlags": [], "Dns": null, "GraphDir": "", "Env": [], "Labels": null }},
        "SwarmOptions": {{ "IsSwarm": false, "Env": null, "ArbitraryFlags": [], "ArbitraryJoinFlags": [] }},
        "AuthOptions": {{ "CertDir": "{root}/certs", "CaCertPath": "{root}/certs/ca.pem",
            "StorePath": "{root}/machines/{name}", "ServerCertSANs": [] }}
    }},
    "Name": "{name}"
}}"#
    );
    std::fs::write(dir.join("config.json"), record).expect("written");
}

#[test]
fn a_store_of_docker_machines_is_read_and_nothing_paid_for_is_lost() {
    let here = Workstation::new();
    let engine = here.create_with_engine("new");
    docker_machines(&here, "old", "none", &format!(r#""URL": "{}""#, engine.url()));
    docker_machines(&here, "box", "virtualbox", r#""Memory": 1024"#);
    let dir = here.store().join("machines/old");
    for file in ["ca.pem", "cert.pem", "key.pem"] {
        std::fs::copy(here.store().join("machines/new").join(file), dir.join(file)).expect("copied");
    }
    assert_eq!(here.ok(&["ls", "-f", "{{.Name}} {{.State}}"]), "box Error\nnew Running\nold Running\n");
    assert_eq!(here.ok(&["url", "old"]), format!("{}\n", engine.url()));
    assert!(
        here.ok(&["env", "--shell", "sh", "old"])
            .contains(&format!("DOCKER_CERT_PATH=\"{}\"", dir.display()))
    );
    let kept = here.ok(&["inspect", "-f", "{{.HostOptions.AuthOptions.StorePath}}", "old"]);
    assert_eq!(kept.trim(), dir.to_string_lossy());
    let refused = here.run(&["rm", "-y", "box"]);
    assert!(
        refused.code == 1 && refused.err.contains("virtualbox") && refused.err.contains("rm -f box"),
        "{}",
        refused.err
    );
    here.ok(&["rm", "-y", "old"]);
    assert_eq!(here.ok(&["ls", "-q"]), "box\nnew\n");
}

#[test]
fn the_authority_may_be_docker_machines_own() {
    let here = Workstation::new();
    let keys = Path::new(env!("CARGO_MANIFEST_DIR")).join("../machine-pki/tests/docker-machine");
    let certs = here.store().join("certs");
    std::fs::create_dir_all(&certs).expect("a directory");
    for file in ["ca.pem", "ca-key.pem"] {
        std::fs::copy(keys.join(file), certs.join(file)).expect("copied");
    }
    let _engine = here.create_with_engine("m1");
    assert!(here.ok(&["config", "m1"]).contains("--tlsverify"));
    std::fs::write(
        certs.join("ca-key.pem"),
        "-----BEGIN RSA PRIVATE KEY-----\nAAAA\n-----END RSA PRIVATE KEY-----\n",
    )
    .expect("written");
    let refused = here.run(&["create", "-d", "none", "--url", SILENT, "m2"]);
    assert!(refused.code == 1 && refused.err.contains("certs/ca-key.pem"), "{}", refused.err);
}

#[test]
fn under_docker_machines_name_the_store_is_where_others_look_for_it() {
    let home = tempfile::tempdir().expect("a directory");
    let program = home.path().join("docker-machine");
    std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_rmachine"), &program).expect("a link");
    let run = |words: &[&str]| {
        let mut command = Command::new(&program);
        command.args(words).env_clear().env("HOME", home.path()).stdin(Stdio::null());
        decode_output(command.output().expect("it runs"))
    };
    assert_eq!(run(&["create", "-d", "none", "--url", SILENT, "m1"]).code, 0);
    assert!(home.path().join(".docker/machine/machines/m1/config.json").exists());
    let usage = run(&[]);
    assert_eq!((usage.code, usage.err.as_str()), (0, ""));
    assert!(
        usage.out.starts_with("Usage: ") && usage.out.contains("Create and manage machines running Docker")
    );
}

#[test]
fn inspect_prints_paths_that_lead_somewhere_and_docker_machines_fields() {
    let here = Workstation::new();
    let engine = Engine::start(here.store());
    here.ok(&["create", "-d", "none", "--url", &engine.url(), "m1"]);
    let get = |field: &str| here.ok(&["inspect", "-f", &format!("{{{{.{field}}}}}"), "m1"]).trim().to_owned();
    for field in ["CertDir", "CaCertPath", "CaPrivateKeyPath", "ClientCertPath", "ClientKeyPath"] {
        let path = get(&format!("HostOptions.AuthOptions.{field}"));
        assert!(Path::new(&path).is_absolute() && Path::new(&path).exists(), "{field}: {path}");
    }
    for field in ["ServerCertPath", "ServerKeyPath", "StorePath"] {
        let path = get(&format!("HostOptions.AuthOptions.{field}"));
        assert!(path.starts_with(&*here.store().join("machines/m1").to_string_lossy()), "{field}: {path}");
    }
    assert_eq!((get("Driver.MachineName"), get("Driver.IPAddress")), ("m1".into(), "127.0.0.1".into()));
    assert_eq!(get("Driver.StorePath"), here.store().to_string_lossy());
    assert!(!read(&here.store().join("machines/m1/config.json")).contains(&*here.store().to_string_lossy()));
}

#[test]
fn a_command_that_waits_for_another_says_so() {
    let here = Workstation::new();
    here.create_none("m1");
    let store = machine_store::Store::at(here.store()).expect("a store");
    let name = "m1".parse().expect("a name");
    let held = store.lock_machine(&name, Duration::ZERO, &|| false).expect("free");
    let mut waiting = here.command(&["rm", "-y", "m1"]);
    let mut waiting = waiting.stderr(Stdio::piped()).spawn().expect("rmachine runs");
    let mut line = String::new();
    let mut errors = BufReader::new(waiting.stderr.take().expect("a pipe"));
    errors.read_line(&mut line).expect("a line");
    assert_eq!(line, "waiting for another rmachine that works on machine `m1`\n");
    drop(held);
    assert!(waiting.wait().expect("it ends").success());
}

#[test]
fn a_typing_error_in_the_last_name_leaves_the_first_alone() {
    let here = Workstation::new();
    here.create_none("m1");
    for action in ["start", "stop", "restart", "kill", "provision", "upgrade"] {
        let result = here.run(&[action, "m1", "m2"]);
        // The output starts with the error about `m2`, so nothing was reported for `m1` before it.
        assert!(
            result.code == 1 && result.err.starts_with("Docker machine \"m2\" does not exist"),
            "{action}: {}",
            result.err
        );
    }
    let refused = here.run(&["create", "-d", "none", "--url", SILENT, "m2", "m1"]);
    assert!(refused.code == 1 && refused.err.contains("nothing was created"), "{}", refused.err);
    assert_eq!(here.ok(&["ls", "-q"]), "m1\n");
}
