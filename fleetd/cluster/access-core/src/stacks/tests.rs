//! Checks the rules for a credential that owns the stack `shop`.

use serde_json::{Value, json};
use swarm_api::settings::KEY;

use super::*;

fn shop() -> Scope {
    let scope = json!({"stacks": ["shop"], "ports": ["8080", "9000-9002"], "uses": ["network:proxy", "volume:media"]});
    serde_json::from_value(scope).unwrap()
}

fn service(stack: &str, container: &Value) -> ServiceSpec {
    let spec = json!({
        "Name": format!("{stack}_web"), "Labels": {STACK_LABEL: stack}, "TaskTemplate": {"ContainerSpec": container},
    });
    serde_json::from_value(spec).unwrap()
}

#[test]
fn a_new_object_has_the_label_and_the_name_of_an_own_stack() {
    assert_eq!(shop().check_new(Kind::Secret, "shop_key", Some("shop")), Ok(()));
    for (name, stack) in
        [("shop_key", None), ("shop_key", Some("pay")), ("pay_key", Some("shop")), ("shopkey", Some("shop"))]
    {
        assert!(shop().check_new(Kind::Secret, name, stack).is_err(), "{name} {stack:?}");
    }
}

#[test]
fn no_update_changes_the_owner() {
    let update = |before, after| shop().check_update(Kind::Service, "a", before, after).is_ok();
    assert!(update(Some("shop"), Some("shop")));
    assert!(!update(Some("shop"), Some("pay")) && !update(Some("shop"), None));
    assert!(!update(Some("pay"), Some("shop")) && !update(None, Some("shop")) && !update(None, None));
}

#[test]
fn a_shared_object_can_be_used_but_not_changed() {
    assert_eq!(shop().check_use(Kind::Network, "proxy", None), Ok(()));
    assert!(shop().check_owner(Kind::Network, "proxy", None).is_err());
    assert_eq!(
        shop().check_use(Kind::Secret, "proxy", Some("pay")).unwrap_err(),
        "a credential for the stack shop does not allow the secret proxy, which belongs to the stack pay: ask an \
         administrator for `--use secret:proxy`"
    );
}

#[test]
fn a_volume_is_judged_by_what_its_template_cannot_change() {
    let mounts = |source: &str| {
        shop()
            .check_resources(&service("shop", &json!({"Mounts": [{"Type": "volume", "Source": source}]})))
            .is_ok()
    };
    for source in ["", "shop_data", "shop_data-{{.Task.Slot}}", "{{.Service.Name}}-data", "media"] {
        assert!(mounts(source), "{source}");
    }
    for source in [
        "pay_data",
        "shop",
        "shop-data",
        "shop{{.Task.Slot}}_",
        "{{.Service.Labels.a}}",
        "media{{.Task.Slot}}",
    ] {
        assert!(!mounts(source), "{source}");
    }
}

#[test]
fn only_granted_and_automatic_ports_are_published() {
    let publishes = |port: u32| {
        let spec = json!({"EndpointSpec": {"Ports": [{"PublishedPort": port, "TargetPort": 80}]}});
        shop().check_resources(&serde_json::from_value(spec).unwrap()).is_ok()
    };
    assert!([0, 8080, 9000, 9002].into_iter().all(publishes));
    assert!(![80, 8081, 9003, 12376, 65536 + 8080].into_iter().any(publishes));
}

#[test]
fn only_images_below_the_stacks_name_are_pushed() {
    for image in ["shop", "shop:1", "docker.io/library/shop:1", "shop/web:2"] {
        assert_eq!(shop().check_image(image), Ok(()));
    }
    for image in ["pay", "shop-web", "pay/shop", "shop:5000/web", "shop.example/web"] {
        assert!(shop().check_image(image).is_err(), "{image}");
    }
}

#[test]
fn the_directories_of_another_stack_are_neither_mounted_nor_run() {
    let id = format!("sha256:{}", "ab".repeat(32));
    let files = json!({"Image": "web", "Sysctls": {KEY: json!({"Files": {"/etc/app": id}}).to_string()}});
    let pay = service("pay", &files);
    let uses = |container: &Value| shop().check_directories(&service("shop", container), [&pay].into_iter());
    assert_eq!(uses(&json!({"Image": "web:ab"})), Ok(()));
    for container in [
        files.clone(),
        json!({"Image": id}),
        json!({"Image": "abab"}),
        json!({"Image": swarm_api::images::marker(&id, &id)}),
        json!({"Image": "web", "Labels": {swarm_api::images::PIN_LABEL: id}}),
    ] {
        assert!(uses(&container).is_err(), "{container}");
    }
    let own = service("shop", &files);
    assert_eq!(shop().check_directories(&own, [&pay, &own].into_iter()), Ok(()));
}

#[test]
fn a_scope_that_could_reach_further_than_it_says_is_not_granted() {
    assert_eq!(shop().check(), Ok(()));
    assert_eq!(
        shop().to_string(),
        "--stack shop --port 8080 --port 9000-9002 --use network:proxy --use volume:media"
    );
    for scope in
        [json!({"ports": ["80"]}), json!({"stacks": ["Shop"]}), json!({"stacks": ["a"], "ports": ["20-30"]})]
    {
        assert!(serde_json::from_value::<Scope>(scope.clone()).unwrap().check().is_err(), "{scope}");
    }
    assert!(shop().check_neighbour("shop_eu").is_err());
    assert!(["shop", "shop-eu", "shopping"].iter().all(|stack| shop().check_neighbour(stack).is_ok()));
    assert!(["0", "9-8", "80/tcp", ""].iter().all(|text| text.parse::<Ports>().is_err()));
    assert!(
        ["proxy", "service:a", "volume:", "volume:a{{"].iter().all(|text| text.parse::<Shared>().is_err())
    );
}
