//! Turns the specs that `docker stack deploy` would send into a deployment, for workstations without Compose.

use serde_json::Value;

use crate::defaults::Defaults;
use crate::fields::{at, container, items, prune, text};
use crate::lifetime::has_health_check;
use crate::mounts::is_system;
use crate::{Deployment, FileKind, Lifetime, Network, Service, StoredFile, Volume, files};

/// Takes the specs of `engine_cli::check_stack`, each with its kind. The services have no dependencies, and get the
/// same defaults as those of [`crate::translate`].
pub fn from_stack_specs(name: &str, specs: &[(&'static str, Value)]) -> Deployment {
    let of_kind =
        |kind: &'static str| specs.iter().filter(move |(its, _)| *its == kind).map(|(_, spec)| spec);
    let mut deployment = Deployment { name: name.to_owned(), ..Deployment::default() };
    deployment.services = of_kind("service").map(|spec| service(name, spec)).collect();
    let network = |spec: &Value| Network { name: text(&spec["Name"]), spec: Some(spec.clone()) };
    deployment.networks = of_kind("network").map(network).collect();
    for kind in [FileKind::Config, FileKind::Secret] {
        for spec in of_kind(kind.name()) {
            let plain_name = text(&spec["Name"]);
            let name = files::store(&mut deployment, kind, &plain_name, spec.clone());
            for service in &mut deployment.services {
                files::rename_references(&mut service.spec, kind, &plain_name, &name);
            }
        }
    }
    let specs: Vec<_> = deployment.services.iter().map(|service| service.spec.clone()).collect();
    specs.iter().for_each(|spec| add_referenced(&mut deployment, spec));
    deployment
}

fn service(stack: &str, spec: &Value) -> Service {
    let name = text(&spec["Name"]);
    let is_job = ["ReplicatedJob", "GlobalJob"].iter().any(|mode| spec["Mode"][mode].is_object());
    let is_server = has_health_check(spec) || !items(&spec["EndpointSpec"]["Ports"]).is_empty();
    let lifetime = match text(&spec["TaskTemplate"]["RestartPolicy"]["Condition"]).as_str() {
        _ if is_job => Lifetime::Once,
        "none" | "on-failure" if !is_server => Lifetime::MayEnd,
        _ => Lifetime::Server,
    };
    let mut spec = spec.clone();
    // Compose creates a missing directory for the short syntax, and the spec does not tell which syntax the file has.
    for mount in at(&mut spec, "C.Mounts").as_array_mut().into_iter().flatten() {
        if mount["Type"] == "bind" && !is_system(&text(&mount["Source"])) {
            mount["BindOptions"]["CreateMountpoint"] = true.into();
        }
    }
    let mut defaults = Defaults::default();
    defaults.add_to(&mut spec);
    prune(&mut spec);
    Service {
        key: name.strip_prefix(&format!("{stack}_")).unwrap_or(&name).to_owned(),
        name,
        image: text(&container(&spec)["Image"]),
        spec,
        build: None,
        pull_policy: String::new(),
        platform: None,
        dependencies: Vec::new(),
        lifetime,
        defaults,
    }
}

/// Adds the volumes and the external objects, which only the services' specs name.
fn add_referenced(deployment: &mut Deployment, spec: &Value) {
    for name in items(&spec["TaskTemplate"]["Networks"]).iter().map(|network| text(&network["Target"])) {
        if !["bridge", "host"].contains(&name.as_str())
            && deployment.networks.iter().all(|it| it.name != name)
        {
            deployment.networks.push(Network { name, spec: None });
        }
    }
    for kind in [FileKind::Config, FileKind::Secret] {
        let [list, name_field, _] = kind.fields();
        for name in items(&container(spec)[list]).iter().map(|reference| text(&reference[name_field])) {
            files::add(deployment, StoredFile { kind, plain_name: name.clone(), name, spec: None });
        }
    }
    for mount in items(&container(spec)["Mounts"]).iter().filter(|mount| mount["Type"] == "volume") {
        let name = text(&mount["Source"]);
        if !name.is_empty() && deployment.volumes.iter().all(|volume| volume.name != name) {
            let is_external = mount["VolumeOptions"]["Labels"].is_null();
            deployment.volumes.push(Volume { name, is_external, origin: None });
        }
    }
}
