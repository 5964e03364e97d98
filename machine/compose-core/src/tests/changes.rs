//! Tests of the differences between two specs, and of what a service keeps from its deployed spec.

use serde_json::{Value, json};

use super::{bind, deploy};
use crate::differences;

fn changes(old: Value, new: Value) -> Vec<String> {
    let [old, new] = [old, new].map(|web| deploy(json!({ "web": web })).services.remove(0).spec);
    differences(&new, &old).iter().map(ToString::to_string).collect()
}

#[test]
fn each_field_is_named_and_no_password_is_shown() {
    let web = |password: &str, replicas: u64, port: &str, size: &str| {
        json!({
            "environment": { "PASSWORD": password, "TZ": "UTC" }, "command": [password], "labels": { "auth": password },
            "healthcheck": { "test": ["CMD", password], "interval": format!("{replicas}1s") }, "scale": replicas,
            "ports": [{ "published": port, "target": 80 }], "shm_size": size,
        })
    };
    let expected = [
        "port 80:80/tcp: removed",
        "port 81:80/tcp: added",
        "replicas: 1 → 0",
        "command: changed",
        "environment PASSWORD: changed",
        "healthcheck Interval: 11s → 1s",
        "healthcheck test: changed",
        "label auth: changed",
        "ShmSize: 1MiB → 2MiB",
    ];
    assert_eq!(changes(web("hunter2", 1, "80", "1m"), web("hunter3", 0, "81", "2m")), expected);
}

#[test]
fn an_empty_value_differs_from_none_only_where_it_has_a_meaning() {
    let differ = |container: Value| {
        differences(&json!({ "TaskTemplate": { "ContainerSpec": container } }), &json!({})).len()
    };
    assert_eq!(differ(json!({ "TTY": false, "Args": [], "Privileges": {}, "User": "" })), 0);
    for container in [json!({ "Init": false }), json!({ "Env": ["A="] }), json!({ "Labels": { "a": "" } })] {
        assert_eq!(differ(container.clone()), 1, "{container}");
    }
    let mode = |name: &str| json!({ "Mode": { name: {} } });
    assert_eq!(differences(&mode("Global"), &mode("Replicated"))[0].to_string(), "Mode: Replicated → Global");
}

#[test]
fn a_service_of_stack_deploy_gets_the_defaults_with_its_next_change() {
    let namespace = json!({ crate::NAMESPACE_LABEL: "shop" });
    let mounts = json!([{ "Type": "bind", "Source": "/srv", "Target": "/srv" }]);
    let deployed = json!({
        "Name": "shop_web", "Mode": { "Replicated": {} },
        "Labels": { crate::NAMESPACE_LABEL: "shop", crate::IMAGE_LABEL: "app" },
        "TaskTemplate": {
            "ContainerSpec": { "Image": "app", "Labels": namespace, "Env": ["A=1"], "Mounts": mounts },
            "Networks": [{ "Target": "shop_default", "Aliases": ["web"] }],
        },
    });
    let changed_fields = |value: &str| {
        let web = json!({ "environment": { "A": value }, "volumes": [bind("/srv", "/srv", false)] });
        let mut service = deploy(json!({ "web": web })).services.remove(0);
        service.keep_deployed(&deployed);
        differences(&service.spec, &deployed).into_iter().map(|it| it.field).collect::<Vec<_>>()
    };
    assert_eq!(changed_fields("1"), [""; 0]);
    assert_eq!(changed_fields("2"), ["environment A", "label rmachine.own-names", "RestartPolicy.Condition"]);
}
