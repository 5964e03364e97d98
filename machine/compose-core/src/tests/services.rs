//! Tests of a service's text, ports, names, lifetime and order, and of refusals.

use serde_json::{Value, json};

use super::{attempt, bind, container_of, deploy, refusals, service, settings_of};
use crate::Lifetime::{MayEnd, Once, Server};

#[test]
fn the_users_text_stays_text() {
    let environment = json!({
        "A": "pa$$$$word$$", "EMPTY": "", "FORMAT": "{{.Name}} {{{", "MIXED": "{{.Task.Slot}} {{.Own}}",
        "SLOT": "n{{.Task.Slot}}", "UNSET": null,
    });
    let deployment = deploy(json!({ "web": { "environment": environment, "command": ["echo $$A {{x}}"] } }));
    let expected = [
        "A=pa$$word$",
        "EMPTY=",
        r#"FORMAT={{"{{"}}.Name}} {{"{{"}}{"#,
        r#"MIXED={{"{{"}}.Task.Slot}} {{"{{"}}.Own}}"#,
        "SLOT=n{{.Task.Slot}}",
        "UNSET",
    ];
    assert_eq!(container_of(&deployment, "web")["Env"], json!(expected));
    assert_eq!(container_of(&deployment, "web")["Args"], json!(["echo $A {{x}}"]));
    assert!(deployment.notes.iter().any(|note| note.path == "services.web.environment.SLOT"));
}

#[test]
fn a_port_with_an_address_stays_on_its_machine() {
    let port = |address: &str, number: &str| json!({ "host_ip": address, "published": number, "target": 80 });
    let ports = [port("127.0.0.1", "81"), port("::1", "81"), port("0.0.0.0", "82"), port("::", "82")];
    let model = json!({
        "services": { "web": { "ports": ports }, "db": { "ports": [port("", "83")], "networks": { "back": null } } },
        "networks": { "back": { "driver_opts": { "com.docker.network.bridge.host_binding_ipv4": "127.0.0.1" } } },
    });
    let deployment = attempt(model, &[]).unwrap();
    let spec = |number: u16, mode| json!({ "Protocol": "tcp", "PublishedPort": number, "TargetPort": 80, "PublishMode": mode });
    assert_eq!(
        service(&deployment, "web").spec["EndpointSpec"]["Ports"],
        json!([spec(81, "host"), spec(82, "ingress")])
    );
    assert_eq!(
        settings_of(&deployment, "web"),
        json!({ "PortAddresses": { "81:80/tcp": ["127.0.0.1", "::1"] } })
    );
    assert_eq!(settings_of(&deployment, "db"), json!({ "PortAddresses": { "83:80/tcp": ["127.0.0.1"] } }));
}

#[test]
fn a_service_has_all_its_names_on_the_network() {
    let deployment = deploy(json!({
        "my.db": { "container_name": "store", "hostname": "pg", "networks": { "in.side": { "aliases": ["sql"] } } },
        "web": { "links": ["my.db:database"], "environment": { "PEER": "http://shop-web-1:80" } },
    }));
    let networks = |key| service(&deployment, key).spec["TaskTemplate"]["Networks"].clone();
    let aliases = ["sql", "my.db", "store", "database", "pg"];
    assert_eq!(networks("my.db"), json!([{ "Target": "shop_in-side", "Aliases": aliases }]));
    assert_eq!(networks("web"), json!([{ "Target": "shop_default", "Aliases": ["web", "shop-web-1"] }]));
    assert_eq!(service(&deployment, "my.db").name, "shop_my-db");
}

#[test]
fn only_a_service_that_the_file_marks_runs_once() {
    let ports = json!([{ "target": 80 }]);
    let awaited = json!({ "condition": "service_completed_successfully" });
    for (given, is_awaited, lifetime, mode, condition) in [
        (json!({}), false, MayEnd, "Replicated", json!("on-failure")),
        (json!({ "ports": ports }), false, Server, "Replicated", Value::Null),
        (json!({ "ports": ports, "restart": "no" }), false, Server, "Replicated", Value::Null),
        (json!({ "restart": "unless-stopped" }), false, Server, "Replicated", json!("any")),
        (json!({ "restart": "no" }), false, MayEnd, "ReplicatedJob", json!("none")),
        (json!({ "healthcheck": { "test": ["CMD", "x"] } }), true, Once, "ReplicatedJob", json!("none")),
        (json!({ "restart": "on-failure:3" }), true, Once, "ReplicatedJob", json!("on-failure")),
    ] {
        let web = if is_awaited { json!({ "depends_on": { "it": awaited } }) } else { json!({}) };
        let deployment = deploy(json!({ "it": given, "web": web }));
        let it = service(&deployment, "it");
        assert_eq!(it.lifetime, lifetime, "{given}");
        assert!(it.spec["Mode"][mode].is_object(), "{given}");
        assert_eq!(it.spec["TaskTemplate"]["RestartPolicy"]["Condition"], condition, "{given}");
        assert_eq!(
            container_of(&deployment, "it")["Healthcheck"]["Test"][0] == "NONE",
            mode == "ReplicatedJob"
        );
    }
}

#[test]
fn replicas_overlap_in_an_update_unless_they_write() {
    let order = |volumes: Value, replicas: u64| {
        let web = json!({ "healthcheck": { "test": ["CMD", "x"] }, "deploy": { "replicas": replicas }, "volumes": volumes });
        deploy(json!({ "web": web })).services[0].spec["UpdateConfig"]["Order"].clone()
    };
    assert_eq!(order(json!([]), 2), "start-first");
    assert_eq!(order(json!([]), 1), Value::Null);
    assert_eq!(order(json!([bind("./uploads", "/uploads", false)]), 2), Value::Null);
}

#[test]
fn services_follow_their_dependencies() {
    let deployment = deploy(json!({
        "a": { "depends_on": { "c": { "condition": "service_healthy" }, "absent": { "required": false } } },
        "b": {},
        "c": { "depends_on": { "d": {} } },
        "d": {},
    }));
    let keys: Vec<_> = deployment.services.iter().map(|service| service.key.as_str()).collect();
    assert_eq!(keys, ["b", "d", "c", "a"]);
    let cycle = json!({ "a": { "depends_on": { "b": {} } }, "b": { "depends_on": { "a": {} } } });
    assert_eq!(refusals(json!({ "services": cycle }), &[]), ["services"]);
}

#[test]
fn all_problems_are_reported_at_once() {
    let ports = json!([{ "published": "80", "target": 80 }]);
    let model = json!({
        "services": {
            "a": { "ports": ports, "gpus": [{ "count": -1 }], "healthcheck": { "intervall": "1s" }, "x-own": 1 },
            "b": { "ports": ports, "pid": "service:a", "logging": { "driver": "gelf" }, "shm_size": "much" },
            "c": { "network_mode": "service:a", "dns": ["10.1.0.5"], "use_api_socket": false },
            "d": { "networks": { "lan": { "ipv4_address": "10.1.0.5" } } },
            "e": { "networks": { "lan": { "ipv4_address": "10.1.0.50" } } },
            "f": {
                "volumes": [bind("./data", "/data", false)],
                "deploy": { "update_config": { "order": "start-first" } },
            },
        },
        "networks": { "lan": { "driver": "macvlan" } },
    });
    let expected = [
        "networks.lan.driver",
        "services.a.gpus",
        "services.a.healthcheck.intervall",
        "services.b.logging.driver",
        "services.b.pid",
        "services.b.ports",
        "services.b.shm_size",
        "services.c.network_mode",
        "services.d.networks.lan.ipv4_address",
        "services.f.deploy",
    ];
    assert_eq!(refusals(model, &[]), expected);
}

#[test]
fn a_restart_policy_may_have_the_values_of_restart() {
    for (given, expected) in [("unless-stopped", "any"), ("no", "none"), ("on-failure", "on-failure")] {
        let deployment = deploy(json!({ "web": { "deploy": { "restart_policy": { "condition": given } } } }));
        assert_eq!(service(&deployment, "web").spec["TaskTemplate"]["RestartPolicy"]["Condition"], expected);
    }
}

#[test]
fn a_volumes_label_that_has_no_effect_is_named() {
    let labels = json!({ "Rmachine-Copies": "2", "rmachine.shared": "true", "team": "shop" });
    let services =
        json!({ "db": { "volumes": [{ "type": "volume", "source": "data", "target": "/data" }] } });
    let model = json!({ "services": services, "volumes": { "data": { "labels": labels } } });
    let notes = attempt(model, &[]).unwrap().notes;
    let notes = Vec::from_iter(notes.iter().filter(|note| note.path == "volumes.data"));
    assert!(matches!(notes[..], [note] if note.text.starts_with("the label Rmachine-Copies has no effect")));
}

#[test]
fn the_labels_of_a_replicated_volume_are_refused_in_other_places() {
    let labels = json!({ "labels": { "rmachine.copies": "2" } });
    let mounts = json!([{ "type": "volume", "source": "data", "target": "/data" }]);
    let services = json!({ "db": { "deploy": labels, "volumes": mounts }, "web": labels });
    let model = json!({ "services": services, "volumes": { "data": { "driver_opts": labels["labels"] } } });
    let expected = ["services.db.deploy.labels", "services.web.labels", "volumes.data.driver_opts"];
    assert_eq!(refusals(model, &[]), expected);
}
