//! Tests that the machines get a service's registry password only for images of that registry.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE;
use serde_json::{Value, json};
use swarm_control::Control;
use swarm_store::MachineStore;

use crate::swarm::{LONG, Swarm, post, send, service};

fn login(server: &str) -> String {
    URL_SAFE.encode(json!({ "username": "owner", "password": "secret", "ServerAddress": server }).to_string())
}

fn spec(name: &str, image: &str) -> Value {
    let mut spec = service(name, 1);
    spec["TaskTemplate"]["ContainerSpec"]["Image"] = image.into();
    spec
}

async fn create(control: &Control, name: &str, image: &str, auth: &str) {
    let request = http::Request::post("/services/create").header("X-Registry-Auth", auth);
    let request = request.body(spec(name, image).to_string().into()).unwrap();
    assert_eq!(control.handle(request, 41).await.status(), 201);
}

/// Updates a service without credentials, and returns the warnings.
async fn update(control: &Control, name: &str, image: &str, query: &str) -> Value {
    let (_, old) = send(control, "GET", &format!("/services/{name}"), Value::Null).await;
    let path = format!("/services/{name}/update?version={}&{query}", old["Version"]["Index"]);
    let (status, mut body) = post(control.clone(), &path, spec(name, image)).await;
    assert_eq!(status, 200, "{body}");
    body["Warnings"].take()
}

/// Waits until the machine is to run a service with `image`, and returns the credentials for the pull.
async fn received(swarm: &Swarm, name: &str, image: &str) -> String {
    let mut assignments = MachineStore::new(swarm.client.clone(), "m1").assignments();
    let wait = async {
        loop {
            let found = assignments.next().await.tasks.values().find(|task| {
                let is_live = task.desired <= swarm_api::TaskState::Running;
                is_live && task.name.starts_with(&format!("{name}.")) && task.container.image == image
            });
            if let Some(task) = found {
                return task.registry_auth.clone();
            }
        }
    };
    tokio::time::timeout(LONG, wait).await.unwrap()
}

#[tokio::test]
async fn a_stored_password_goes_only_to_its_registry() {
    let Some(mut swarm) = Swarm::start() else { return };
    let control = swarm.manager().await;
    let _lease = swarm.lead(&control).await;
    swarm.machine("m1", LONG).await;

    // Some clients do not name the server.
    for (name, auth) in [("named", login("https://One.example/v2/")), ("unnamed", login(""))] {
        create(&control, name, "one.example/app:1", &auth).await;
        for (image, query, is_sent, warns) in [
            ("one.example/app:2", "", true, false),
            ("two.example/app:3", "", false, true),
            ("one.example/app:2", "rollback=previous", true, false),
            ("one.example:5000/app:4", "registryAuthFrom=spec", false, true),
            ("one.example/app:5", "registryAuthFrom=previous-spec", true, false),
            ("app:6", "", false, true),
            ("two.example/app:7", "registryAuthFrom=previous-spec", false, false),
        ] {
            assert_eq!(update(&control, name, image, query).await.is_array(), warns, "{image}");
            assert_eq!(received(&swarm, name, image).await, if is_sent { &auth } else { "" }, "{image}");
        }
    }

    let hub = login("https://index.docker.io/v1/");
    create(&control, "hub", "owner/app", &hub).await;
    for image in ["app", "docker.io/owner/app", "index.docker.io/owner/app", "registry-1.docker.io/owner/app"]
    {
        update(&control, "hub", image, "").await;
        assert_eq!(received(&swarm, "hub", image).await, hub, "{image}");
    }
    update(&control, "hub", "localhost/app", "").await;
    assert_eq!(received(&swarm, "hub", "localhost/app").await, "");

    // This is the record that 0.5.0 stored when an update changed the registry.
    create(&control, "stored", "two.example/app", &login("one.example")).await;
    assert_eq!(received(&swarm, "stored", "two.example/app").await, "");
}
