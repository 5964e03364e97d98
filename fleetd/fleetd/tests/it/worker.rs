//! Tests a worker whose access to the store is restricted by the rules that rmachine sets up for its clusters.

use std::path::Path;

use fleet_join::{Authority, Identity, Joined, MEMBER_LIFE, MemberRole, SigningRequest};
use fleet_testbed::{Etcd, eventually, free_port};
use serde_json::json;
use test_kit::equal;
use time::OffsetDateTime;

use crate::join::{first_manager, join, settings, token};
use crate::world::{SOON, World, options};

const RULES: &str = include_str!("../../../../machine/machine-core/src/store-rules.json");

/// Returns the settings of `join::settings`, plus the TLS settings for connecting to the store.
fn with_store(dir: &Path, port: u16) -> Vec<String> {
    let mut all = settings(dir, port, "90d");
    for (setting, name) in [("cafile", "ca.pem"), ("certfile", "cert.pem"), ("keyfile", "key.pem")] {
        all.push(format!("etcd_{setting}={}", dir.join("tls").join(name).display()));
    }
    all.push(format!("--swarm-directory={}", dir.display()));
    all
}

/// Creates a worker's certificate that no member signed, as rmachine does.
fn made_elsewhere(authority: &Authority, id: &str) -> Joined {
    let request = SigningRequest::create(id).expect("a request");
    let names = ["127.0.0.1".to_owned()];
    let role = MemberRole::Worker;
    let now = OffsetDateTime::now_utc();
    let certificate = authority.sign(&request.request, id, &names, role, now, MEMBER_LIFE).expect("signed");
    let authority = authority.pair().cert.clone();
    Joined { authority, certificate, key: request.key, role, authority_key: None }
}

/// A manager and up to two workers, on a store with these rules.
fn cluster(machines: usize, text: &str) -> Option<(World, tempfile::TempDir)> {
    let ports = [free_port(), free_port(), free_port()];
    let dir = tempfile::tempdir().expect("a directory");
    let authority = first_manager(dir.path());
    let tls = dir.path().join("tls");
    let rules = dir.path().join("rules.json");
    std::fs::write(&rules, text).expect("written");
    let flags = [
        format!("--cert-file={}", tls.join("cert.pem").display()),
        format!("--key-file={}", tls.join("key.pem").display()),
        format!("--trusted-ca-file={}", tls.join("ca.pem").display()),
        format!("--client-cert-rules-file={}", rules.display()),
    ];
    let program = Path::new(env!("CARGO_BIN_EXE_fleetd")).with_file_name("kvd");
    let store = Etcd::start_kvd(&program, &flags)?;
    let start = |number: usize, dir: &Path| {
        let own = dir.join("tls");
        if number == 1 {
            std::fs::create_dir(&own).expect("a directory");
            for file in std::fs::read_dir(&tls).expect("the first manager's files") {
                let file = file.expect("a file");
                std::fs::copy(file.path(), own.join(file.file_name())).expect("copied");
            }
        } else if number == 3 {
            Identity::at(own).save(&made_elsewhere(&authority, "m3")).expect("saved");
        } else {
            let worker = token(&dir.with_file_name("m1"), "worker");
            let joined = join(ports[0], &worker, "m2", &["127.0.0.1", "worker.demo"]).expect("joins");
            Identity::at(own).save(&joined).expect("saved");
        }
        with_store(dir, ports[number - 1])
    };
    Some((World::start_in(store, machines, |_| Vec::new(), start)?, dir))
}

fn create_secret(world: &World) -> fleet_testbed::Answer {
    post_secret(world, &json!({ "Name": "password", "Data": "eA==", "Labels": { "rmachine.units": "true" } }))
}

fn post_secret(world: &World, secret: &serde_json::Value) -> fleet_testbed::Answer {
    let socket = world.any().dir.join("cluster.sock");
    fleet_testbed::call(&socket, "POST", "/secrets/create", &[], &secret.to_string())
}

#[test]
fn a_store_without_rules_takes_no_secret() {
    let Some((world, _dir)) = cluster(1, "[]") else { return };
    let answer = create_secret(&world);
    assert!(
        answer.status == 400 && answer.json()["message"].to_string().contains("lets workers write"),
        "{answer:?}"
    );
}

#[test]
fn a_worker_runs_its_units_and_leaves_the_cluster_to_managers() {
    let Some((world, _dir)) = cluster(3, RULES) else { return };
    let manager = &world.machines[0];
    let worker = &world.machines[1];

    // A unit is submitted on the worker, scheduled by the manager, and runs on the worker.
    let unit = "[Service]\nExecStart=/bin/sleep infinity\n[X-Fleet]\nMachineID=m2\n";
    let body = json!({ "desiredState": "launched", "options": options(unit) }).to_string();
    let answer = worker.put_json("/units/a.service", &body);
    assert_eq!(answer.status, 201, "{answer:?}");
    eventually("the unit runs on the worker", SOON, || equal!(world.runners("a.service"), [1]));
    eventually("its state is known", SOON, || world.state_is("a.service", "m2", "active"));
    assert!(manager.log().contains("scheduler leads"), "{}", manager.log());
    for path in ["/why/a.service", "/units", "/state", "/machines"] {
        let answer = worker.call("GET", path, "");
        assert_eq!(answer.status, 200, "{path}: {answer:?}");
    }

    let naming = |section: &str| {
        let unit = format!(
            "[Service]\nExecStart=/bin/sleep infinity\n[X-Fleet]\nSecret=password plain\n{section}\n"
        );
        json!({ "desiredState": "launched", "options": options(&unit) }).to_string()
    };
    let marked = naming("MachineID=m3\nMachineMetadata=rmachine.role==worker");
    assert_eq!(manager.put_json("/units/marked.service", &marked).status, 201);

    // A unit could read secrets, so workers may no longer submit units once the swarm has a secret.
    let answer = create_secret(&world);
    assert_eq!(answer.status, 201, "{answer:?}");
    let answer = worker.put_json("/units/b.service", &body);
    assert!(answer.status == 403 && answer.message().contains("while the swarm has secrets"), "{answer:?}");

    // A machine gets the secret only while it has a unit that names it, and that no worker could have written.
    let readers =
        || world.machines.iter().map(|it| it.call("GET", "/secrets/password", "").status).collect::<Vec<_>>();
    eventually("the marked unit runs", SOON, || equal!(world.runners("marked.service"), [2]));
    assert_eq!(readers(), [403, 403, 403]);
    assert_eq!(manager.put_json("/units/own.service", &naming("MachineID=m2")).status, 201);
    eventually("the unit's worker gets the secret", SOON, || equal!(readers(), [403, 200, 403]));
    assert_eq!(worker.call("GET", "/secrets/password", "").body, "x");
    assert_eq!(worker.call("GET", "/secrets/other", "").status, 403);
    assert_eq!(post_secret(&world, &json!({ "Name": "plain", "Data": "eA==" })).status, 201);
    assert!(worker.call("GET", "/secrets/plain", "").message().contains("is not for units"));
    let global = naming("Global=true\nMachineMetadata=rmachine.role=manager");
    assert_eq!(manager.put_json("/units/global.service", &global).status, 201);
    assert_eq!(manager.call("DELETE", "/units/own.service", "").status, 204);
    eventually("only the manager gets the secret", SOON, || equal!(readers(), [200, 403, 403]));

    // A manager performs cluster operations on the worker's behalf, but refuses changes that concern other machines.
    eventually("each machine's certificate is known, so that it can be revoked", SOON, || {
        let members = worker.call("GET", "/join/members", "");
        members.status == 200 && members.json()["members"].as_array().is_some_and(|all| all.len() == 3)
    });
    let invitation =
        json!({ "machineID": "m4", "role": "manager", "names": [], "validSeconds": 60 }).to_string();
    for (method, path, body) in [
        ("PUT", "/drain/m1", ""),
        ("DELETE", "/machines/m1?force=true", ""),
        ("POST", "/join/invitations", &invitation),
    ] {
        let answer = worker.call(method, path, body);
        assert!(
            answer.status == 403 && answer.message().contains("m2 may not do that"),
            "{path}: {answer:?}"
        );
    }
    for (method, path) in [("PUT", "/drain/m2"), ("DELETE", "/machines/m2?force=true")] {
        let answer = worker.call(method, path, "");
        assert_eq!(answer.status, 204, "{path}: {answer:?}");
    }
    eventually("a worker that left runs nothing", SOON, || worker.supervisor.running().is_empty());
    assert!(!worker.log().contains("scheduler leads"), "{}", worker.log());
    for refused in ["permission denied", "could not be renewed"] {
        assert!(!worker.log().contains(refused), "it requests what it may not have: {}", worker.log());
    }
}
