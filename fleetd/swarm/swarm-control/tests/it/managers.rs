//! Tests concurrent managers, deposed leaders and access to secrets.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::json;
use tokio::task::JoinSet;

use crate::swarm::{LONG, Swarm, post, running, service, until};

#[tokio::test]
async fn racing_managers_give_no_name_port_or_address_twice() {
    let Some(mut swarm) = Swarm::start() else { return };
    let managers = [swarm.manager().await, swarm.manager().await, swarm.manager().await];
    let _lease = swarm.lead(&managers[0]).await;
    swarm.machine("m1", LONG).await;
    let mut requests = JoinSet::new();
    for (number, manager) in managers.iter().cycle().take(30).enumerate() {
        let mut spec = service(&format!("s{}", number / 3), 2);
        spec["EndpointSpec"] = json!({ "Ports": [{ "TargetPort": 80 }] });
        requests.spawn(post(manager.clone(), "/services/create", spec));
    }
    let responses = requests.join_all().await;
    assert_eq!(
        [201, 409].map(|status| responses.iter().filter(|response| response.0 == status).count()),
        [10, 20]
    );
    until(&managers[1], |state| running(state) == 20).await;
    let state = managers[1].read(|state| Ok(state.clone())).await.unwrap();
    let ports: BTreeSet<_> =
        state.services.values().map(|service| service.endpoint.ports[0].published_port).collect();
    let vips = state.services.values().map(|service| service.endpoint.virtual_ips[0].addr.clone());
    let addresses: BTreeSet<_> =
        vips.chain(state.endpoints.keys().map(|(_, address)| format!("{address}/24"))).collect();
    assert_eq!((ports.len(), addresses.len()), (10, 10 + 20 + 1));
}

#[tokio::test]
async fn a_deposed_leader_writes_nothing() {
    let Some(mut swarm) = Swarm::start() else { return };
    let [old, new] = [swarm.manager().await, swarm.manager().await];
    let lease = swarm.lead(&old).await;
    swarm.machine("m1", LONG).await;
    until(&old, |state| state.health.len() == 1).await;
    lease.revoke().await.unwrap();
    post(old.clone(), "/services/create", service("web", 3)).await;
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert_eq!(new.read(|state| Ok((state.services.len(), state.tasks.len()))).await, Ok((1, 0)));
    let _lease = swarm.lead(&new).await;
    until(&new, |state| running(state) == 3 && state.tasks.len() == 3).await;
}

#[tokio::test]
async fn a_secret_goes_only_to_the_machine_whose_task_uses_it() {
    let Some(mut swarm) = Swarm::start() else { return };
    let control = swarm.manager().await;
    let _lease = swarm.lead(&control).await;
    swarm.machine("m1", LONG).await;
    let create = async |name| {
        let (_, created) =
            post(control.clone(), "/secrets/create", json!({ "Name": name, "Data": "aHVudGVy" })).await;
        created["ID"].as_str().unwrap().to_owned()
    };
    let used = create("used").await;
    let unused = create("unused").await;
    let mut spec = service("web", 1);
    spec["TaskTemplate"]["ContainerSpec"]["Secrets"] =
        json!([{ "SecretID": used, "SecretName": "used", "File": { "Name": "x" } }]);
    post(control.clone(), "/services/create", spec).await;
    until(&control, |state| running(state) == 1).await;
    let task = control.read(|state| Ok(state.tasks.keys().next().unwrap().clone())).await.unwrap();

    assert_eq!(control.secret_for("m1", &task, &used).await.unwrap(), "hunter");
    assert_eq!(control.secret_for("m2", &task, &used).await.unwrap_err().status, 403);
    assert_eq!(control.secret_for("m1", &task, &unused).await.unwrap_err().status, 403);
    control.forget_node("m1").await.unwrap();
    until(&control, |state| state.nodes.is_empty()).await;
    assert_eq!(control.secret_for("m1", &task, &used).await.unwrap_err().status, 403);
    for pair in swarm.client.get_prefix(swarm_store::keys::ROOT).await.unwrap().kvs {
        let value = String::from_utf8_lossy(&pair.value);
        assert!(!value.contains("hunter") && !value.contains("aHVudGVy"), "{value}");
    }
}
