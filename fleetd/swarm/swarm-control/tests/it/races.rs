//! Sends conflicting requests to two managers at once, and checks that exactly one request succeeds.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::{Value, json};
use swarm_api::agent::AttachRequest;
use swarm_api::{Availability, NodeRole};
use swarm_control::Control;
use swarm_store::MachineStore;
use tokio::task::JoinSet;

use crate::swarm::{LONG, Swarm, post, send, service, until};

type Request<'a> = (&'a str, &'a str, Value);

async fn one_wins([a, b]: &[Control; 2], first: Request<'_>, second: Request<'_>) {
    let answers = tokio::join!(send(a, first.0, first.1, first.2), send(b, second.0, second.1, second.2));
    assert_ne!(answers.0.0 < 300, answers.1.0 < 300, "{} beside {}: {answers:?}", first.1, second.1);
}

#[tokio::test]
async fn of_two_conflicting_requests_one_succeeds() {
    let Some(mut swarm) = Swarm::start() else { return };
    let managers = [swarm.manager().await, swarm.manager().await];
    let control = &managers[0];
    for round in 1..=5 {
        let name = format!("object{round}");
        let network = |prefix: &str| {
            let ipam = json!({ "Config": [{ "Subnet": format!("10.9.{round}.0/24") }] });
            ("POST", "/networks/create", json!({ "Name": format!("{prefix}{round}"), "IPAM": ipam }))
        };
        one_wins(&managers, network("front"), network("back")).await;

        send(control, "POST", "/networks/create", json!({ "Name": name })).await;
        let mut spec = service(&format!("attached{round}"), 1);
        spec["TaskTemplate"]["Networks"] = json!([{ "Target": name }]);
        let path = format!("/networks/{name}");
        one_wins(&managers, ("POST", "/services/create", spec), ("DELETE", &path, Value::Null)).await;

        let (_, secret) =
            send(control, "POST", "/secrets/create", json!({ "Name": name, "Data": "eA==" })).await;
        let mut spec = service(&name, 1);
        spec["TaskTemplate"]["ContainerSpec"]["Secrets"] =
            json!([{ "SecretID": secret["ID"], "SecretName": name, "File": { "Name": "x" } }]);
        let path = format!("/secrets/{name}");
        one_wins(&managers, ("POST", "/services/create", spec), ("DELETE", &path, Value::Null)).await;

        let machine = round.to_string().repeat(32);
        control.register_node(&machine, NodeRole::Worker, Availability::Active).await.unwrap();
        let node = control.nodes().await.unwrap().remove(&machine).unwrap();
        let path = format!("/nodes/{}", node.id);
        let update = format!("{path}/update?version={}", node.version.index);
        let promoted = json!({ "Role": "manager", "Availability": "active" });
        one_wins(&managers, ("POST", &update, promoted), ("DELETE", &path, Value::Null)).await;
    }
}

#[tokio::test]
async fn a_name_a_published_port_and_a_version_go_to_one_request() {
    let Some(mut swarm) = Swarm::start() else { return };
    let managers = [swarm.manager().await, swarm.manager().await];
    for round in 1..=5 {
        let name = format!("object{round}");
        for path in ["/networks/create", "/secrets/create", "/configs/create"] {
            let create = ("POST", path, json!({ "Name": name, "Data": "eA==" }));
            one_wins(&managers, create.clone(), create).await;
        }
        let publishing = |prefix: &str, port: u16| {
            let mut spec = service(&format!("{prefix}{round}"), 1);
            spec["EndpointSpec"] = json!({ "Ports": [{ "TargetPort": 80, "PublishedPort": port + round }] });
            spec
        };
        let create = |prefix, port| ("POST", "/services/create", publishing(prefix, port));
        one_wins(&managers, create("first", 8000), create("second", 8000)).await;

        send(&managers[0], "POST", "/services/create", service(&name, 1)).await;
        let update_path = async || {
            let (_, found) = send(&managers[0], "GET", &format!("/services/{name}"), Value::Null).await;
            format!("/services/{name}/update?version={}", found["Version"]["Index"])
        };
        let path = update_path().await;
        one_wins(&managers, ("POST", &path, service(&name, 2)), ("POST", &path, service(&name, 3))).await;
        let path = update_path().await;
        one_wins(&managers, ("POST", &path, publishing("object", 9000)), create("third", 9000)).await;
    }
}

#[tokio::test]
async fn networks_created_at_once_get_subnets_and_vxlan_ids_of_their_own() {
    let Some(mut swarm) = Swarm::start() else { return };
    let managers = [swarm.manager().await, swarm.manager().await];
    let mut requests = JoinSet::new();
    for (number, manager) in managers.iter().cycle().take(12).enumerate() {
        requests.spawn(post(manager.clone(), "/networks/create", json!({ "Name": format!("net{number}") })));
    }
    let mut subnets = BTreeSet::new();
    let mut ids = BTreeSet::new();
    for (_, created) in requests.join_all().await {
        let path = format!("/networks/{}", created["Id"].as_str().unwrap());
        let (_, network) = send(&managers[0], "GET", &path, Value::Null).await;
        subnets.insert(network["IPAM"]["Config"][0]["Subnet"].to_string());
        ids.insert(network["Options"]["com.docker.network.driver.overlay.vxlanid_list"].to_string());
    }
    assert_eq!((subnets.len(), ids.len()), (12, 12), "{subnets:?} {ids:?}");
}

#[tokio::test]
async fn a_manager_that_has_not_seen_an_attachment_does_not_remove_its_network() {
    let Some(mut swarm) = Swarm::start() else { return };
    let leader = swarm.manager().await;
    let lagging = swarm.lagging_manager();
    let _lease = swarm.lead(&leader).await;
    swarm.machine("m1", LONG).await;
    until(&leader, |state| state.health.len() == 1).await;
    let spec = json!({ "Name": "shared", "Attachable": true });
    let (_, network) = send(&leader, "POST", "/networks/create", spec).await;
    tokio::select! {
        () = lagging.follow() => unreachable!(),
        () = until(&lagging, |state| state.health.len() == 1) => {}
    }
    let request =
        AttachRequest { network_id: network["Id"].as_str().unwrap().into(), ..AttachRequest::default() };
    MachineStore::new(swarm.client.clone(), "m1").attach("key", &request).await.unwrap();
    until(&leader, |state| state.grants.values().any(|record| record.grant.is_ok())).await;

    let catch_up_late = async {
        tokio::time::sleep(Duration::from_millis(200)).await;
        lagging.follow().await;
    };
    let (_, answer) = tokio::select! {
        () = catch_up_late => unreachable!(),
        answer = send(&lagging, "DELETE", "/networks/shared", Value::Null) => answer,
    };
    assert!(answer.to_string().contains("is in use by task"), "{answer}");
}
