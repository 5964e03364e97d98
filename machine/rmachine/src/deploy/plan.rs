//! Compares a deployment with what exists, and decides what happens to each service. It does no I/O.
//!
//! Our swarm returns the spec that it was given, so the comparison needs no stored copy of the last deployment. It also
//! finds what was changed by hand, and gives the same result on every workstation.

use compose_core::{Condition, Deployment, IMAGE_LABEL, Service};
use serde_json::{Value, json};
use swarm_api::ServiceSpec;

use super::observed::Observed;
use super::progress::{has_ended, is_job, is_running, tasks_up};
use super::swarm::{id_of, items, name_of, stack_of, text};

const AUTOSCALE_LABEL: &str = "rmachine.autoscale.max";

/// What happens to one service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Keep,
    Create,
    /// The service gets its new spec, which has these differences.
    Update(Vec<String>),
    /// The service is removed and created, because a swarm cannot change a service's mode.
    Replace(Vec<String>),
    /// The service gets its spec again, because its last run or update has failed.
    Repeat,
    /// The service's tasks are replaced, because it has `restart: true` for this dependency.
    Restart(String),
}

#[derive(Debug, PartialEq)]
pub(super) struct Plan {
    /// The action for each of the deployment's services, in their order.
    pub(super) actions: Vec<Action>,
    /// The names of the stack's services that the files no longer have.
    pub(super) surplus: Vec<String>,
}

impl Plan {
    pub(super) fn new(deployment: &Deployment, observed: &Observed) -> Self {
        let mut actions = Vec::new();
        for service in &deployment.services {
            let mut action = action(service, &deployment.name, observed);
            let is_changed = |key: &str| {
                let mut earlier = deployment.services.iter().zip(&actions);
                earlier.any(|(other, action)| other.key == key && *action != Action::Keep)
            };
            let cause = service.dependencies.iter().find(|it| it.restarts && is_changed(&it.key));
            if let Some(cause) = cause
                && action == Action::Keep
                && !is_job(&service.spec)
            {
                action = Action::Restart(cause.key.clone());
            }
            actions.push(action);
        }
        let own = observed.services.iter().filter(|service| stack_of(service) == Some(&deployment.name));
        let surplus = own.map(name_of).filter(|name| deployment.services.iter().all(|it| it.name != *name));
        let mut surplus: Vec<_> = surplus.map(str::to_owned).collect();
        surplus.sort();
        Self { actions, surplus }
    }

    /// Returns the name of a job that the plan would stop, although it still runs and other services wait for its end.
    pub(super) fn interrupted_migration<'a>(
        &self,
        deployment: &'a Deployment,
        observed: &Observed,
    ) -> Option<&'a str> {
        let is_awaited = |service: &Service| {
            let mut dependencies = deployment.services.iter().flat_map(|it| &it.dependencies);
            dependencies.any(|it| it.key == service.key && it.condition == Condition::Completed)
        };
        let runs = |service: &Service| {
            let deployed = observed.service(&deployment.name, &service.name);
            deployed.is_some_and(|it| is_job(&it["Spec"]) && observed.tasks_of(it).iter().any(is_running))
        };
        let changed =
            deployment.services.iter().zip(&self.actions).filter(|(_, action)| **action != Action::Keep);
        changed.map(|(service, _)| service).find(|it| is_awaited(it) && runs(it)).map(|it| it.name.as_str())
    }

    pub(super) fn changes_services(&self) -> bool {
        self.actions.iter().any(|action| *action != Action::Keep)
    }
}

impl Action {
    /// Returns the plan's line for a service, and the details below that line.
    pub(super) fn describe(&self, service: &Service) -> Option<(String, Vec<String>)> {
        let name = &service.name;
        let runs = if is_job(&service.spec) { ", and run it once" } else { "" };
        Some(match self {
            Self::Keep => return None,
            Self::Create => (format!("create {name}{runs}"), Vec::new()),
            Self::Update(differences) => (format!("update {name}{runs}"), differences.clone()),
            Self::Replace(differences) => {
                (format!("remove {name}, create it again{runs}"), differences.clone())
            }
            Self::Repeat if is_job(&service.spec) => {
                (format!("run {name} again, which has not succeeded"), Vec::new())
            }
            Self::Repeat => (format!("repeat the update of {name}, which has stopped"), Vec::new()),
            Self::Restart(cause) => (format!("restart {name}, because {cause} changes"), Vec::new()),
        })
    }
}

fn action(wanted: &Service, stack: &str, observed: &Observed) -> Action {
    let Some(deployed) = observed.service(stack, &wanted.name) else { return Action::Create };
    if normalised(&wanted.spec).is_err() && normalised(&deployed["Spec"]).is_ok() {
        // The plan's problems say what is wrong. A comparison would list the defaults that the spec lacks.
        return Action::Update(Vec::new());
    }
    let new = comparable(&wanted.spec, observed);
    let old = comparable(&deployed["Spec"], observed);
    let differences: Vec<String> =
        compose_core::differences(&new, &old).iter().map(ToString::to_string).collect();
    if mode_of(&new) != mode_of(&old) {
        return Action::Replace(differences);
    }
    if !differences.is_empty() {
        return Action::Update(differences);
    }
    let tasks = observed.tasks_of(deployed);
    let has_stopped = if is_job(&old) {
        !tasks.is_empty() && tasks.iter().all(has_ended)
    } else {
        observed.record.is_unfinished && deployed["UpdateStatus"]["State"] == "paused"
    };
    if has_stopped && tasks_up(deployed, &tasks).is_none() { Action::Repeat } else { Action::Keep }
}

fn mode_of(spec: &Value) -> Option<&String> {
    spec["Mode"].as_object()?.keys().next()
}

/// Checks a spec as a manager does, and returns it as a manager would store it.
pub(super) fn normalised(spec: &Value) -> Result<ServiceSpec, String> {
    let spec = swarm_api::decode(spec.to_string().as_bytes());
    spec.and_then(swarm_core::admit::services::normalised).map_err(|error| error.to_string())
}

/// Returns a spec in the form in which equal services are equal.
fn comparable(spec: &Value, observed: &Observed) -> Value {
    // An invalid spec is among the plan's problems.
    let mut spec = normalised(spec).map_or_else(|_| spec.clone(), |spec| json!(spec));
    let attachments = spec.pointer_mut("/TaskTemplate/Networks").and_then(Value::as_array_mut);
    for attachment in attachments.into_iter().flatten() {
        if let Some((name, _)) = observed.networks.iter().find(|(_, it)| attachment["Target"] == id_of(it)) {
            attachment["Target"] = name.as_str().into();
        }
    }
    spec
}

/// Takes over from the deployed services what does not contradict the files: equivalent spellings, forced restarts and
/// the autoscaler's replicas. Returns notes for the plan.
pub(super) fn keep_deployed(deployment: &mut Deployment, observed: &Observed) -> Vec<String> {
    let mut notes = Vec::new();
    let replacements: Vec<_> = deployment
        .volumes
        .iter()
        .filter(|volume| volume.origin.is_some())
        .map(|it| it.name.clone())
        .collect();
    for service in &mut deployment.services {
        let Some(deployed) = observed.service(&deployment.name, &service.name) else { continue };
        let old = comparable(&deployed["Spec"], observed);
        notes.extend(keep_directories(service, &old, &replacements));
        service.keep_deployed(&old);
        let spec = &mut service.spec;
        if let Some(count) = old["TaskTemplate"].get("ForceUpdate") {
            spec["TaskTemplate"]["ForceUpdate"] = count.clone();
        }
        let is_autoscaled = |spec: &Value| spec["Labels"][AUTOSCALE_LABEL].is_string();
        if is_autoscaled(spec) && is_autoscaled(&old) && mode_of(spec) == mode_of(&old) {
            spec["Mode"] = old["Mode"].clone();
        }
    }
    let services = &deployment.services;
    let is_mounted =
        |name: &str| services.iter().flat_map(|it| mounts(&it.spec)).any(|mount| mount["Source"] == name);
    deployment.volumes.retain(|volume| volume.origin.is_none() || is_mounted(&volume.name));
    notes
}

/// Keeps each directory of a machine that the service writes to, where a new volume would hide that directory's data.
/// `docker stack deploy` turns a relative path into such a mount.
fn keep_directories(service: &mut Service, old: &Value, replacements: &[String]) -> Vec<String> {
    let mut notes = Vec::new();
    let wanted = service.spec.pointer_mut("/TaskTemplate/ContainerSpec/Mounts").and_then(Value::as_array_mut);
    for mount in
        wanted.into_iter().flatten().filter(|it| replacements.iter().any(|name| it["Source"] == **name))
    {
        let is_same = |it: &&Value| it["Type"] == "bind" && it["Target"] == mount["Target"];
        let Some(bind) = mounts(old).iter().find(is_same) else { continue };
        notes.push(format!(
            "{} keeps the directory {} of its machine, which may have data; it gets the volume {} after \
             `docker service rm {0}`",
            service.name,
            text(&bind["Source"]),
            text(&mount["Source"])
        ));
        *mount = bind.clone();
    }
    notes
}

fn mounts(spec: &Value) -> &[Value] {
    items(&spec["TaskTemplate"]["ContainerSpec"]["Mounts"])
}

/// Returns the fixed ports that a spec publishes, as `80/tcp`, each with whether the routing mesh serves it.
pub(super) fn ports(spec: &Value) -> impl Iterator<Item = (String, bool)> {
    items(&spec["EndpointSpec"]["Ports"]).iter().filter_map(|port| {
        let number = port["PublishedPort"].as_u64().filter(|number| *number != 0)?;
        Some((
            format!("{number}/{}", port["Protocol"].as_str().unwrap_or("tcp")),
            port["PublishMode"] != "host",
        ))
    })
}

/// Returns whether a surplus service has a port or a volume that a wanted service needs, so that it must go first.
pub(super) fn is_in_the_way(surplus: &Value, deployment: &Deployment) -> bool {
    let has_port = |port: &str| ports(surplus).any(|(other, _)| other == port);
    let has_volume = |mount: &Value| {
        mount["ReadOnly"] != true
            && mounts(surplus).iter().any(|it| it["Source"].is_string() && it["Source"] == mount["Source"])
    };
    let mut specs = deployment.services.iter().map(|service| &service.spec);
    specs.any(|spec| ports(spec).any(|(port, _)| has_port(&port)) || mounts(spec).iter().any(has_volume))
}

/// Returns whether a service's image comes from one of the deployment's builds.
pub(super) fn is_built(service: &Service, deployment: &Deployment) -> bool {
    let image = &service.spec["Labels"][IMAGE_LABEL];
    deployment
        .services
        .iter()
        .any(|other| other.build.is_some() && other.spec["Labels"][IMAGE_LABEL] == *image)
}

#[cfg(test)]
pub(super) mod tests {
    use compose_core::NAMESPACE_LABEL;

    use super::*;

    /// Returns the deployment of the stack `shop` with one service, which has these fields and the network `net`.
    pub(in crate::deploy) fn shop(mut spec: Value) -> Deployment {
        spec["Name"] = "shop_web".into();
        spec["Labels"][NAMESPACE_LABEL] = "shop".into();
        spec["TaskTemplate"]["ContainerSpec"]["Image"] = "web:1".into();
        spec["TaskTemplate"]["Networks"] = json!([{ "Target": "net" }]);
        compose_core::from_stack_specs("shop", &[("service", spec)])
    }

    /// Returns what a swarm reports after a deployment.
    pub(in crate::deploy) fn deployed(deployment: &Deployment) -> Observed {
        let mut spec = json!(normalised(&deployment.services[0].spec).unwrap());
        spec["TaskTemplate"]["Networks"][0]["Target"] = "n1".into();
        Observed {
            services: vec![json!({ "ID": "s1", "Spec": spec })],
            networks: [("net".to_owned(), json!({ "Id": "n1" }))].into(),
            ..Observed::default()
        }
    }

    fn action_for(mut deployment: Deployment, observed: &Observed) -> Action {
        keep_deployed(&mut deployment, observed);
        Plan::new(&deployment, observed).actions.remove(0)
    }

    fn replicas(count: u64) -> Value {
        json!({ "Mode": { "Replicated": { "Replicas": count } } })
    }

    #[test]
    fn only_what_contradicts_the_file_is_a_change() {
        assert_eq!(action_for(shop(replicas(1)), &Observed::default()), Action::Create);
        let mut observed = deployed(&shop(replicas(1)));
        observed.services[0]["Spec"]["TaskTemplate"]["ForceUpdate"] = 3.into();
        assert_eq!(action_for(shop(replicas(1)), &observed), Action::Keep);
        assert!(matches!(action_for(shop(replicas(2)), &observed), Action::Update(it) if it.len() == 1));
        assert!(matches!(
            action_for(shop(json!({ "Mode": { "Global": {} } })), &observed),
            Action::Replace(_)
        ));
    }

    #[test]
    fn an_invalid_spec_is_not_said_to_remove_defaults() {
        let mount = json!({ "Type": "volume", "Source": "data", "Target": "/data",
            "VolumeOptions": { "Labels": { "rmachine.copies": "3" } } });
        let invalid = shop(json!({ "TaskTemplate": { "ContainerSpec": { "Mounts": [mount] } } }));
        assert_eq!(action_for(invalid, &deployed(&shop(replicas(1)))), Action::Update(Vec::new()));
    }

    #[test]
    fn an_autoscaled_service_keeps_its_replicas() {
        let scaled = |count| {
            let mut spec = replicas(count);
            spec["Labels"][AUTOSCALE_LABEL] = "9".into();
            shop(spec)
        };
        assert_eq!(action_for(scaled(1), &deployed(&scaled(5))), Action::Keep);
    }

    #[test]
    fn a_job_runs_again_only_if_it_has_failed() {
        let job = || shop(json!({ "Mode": { "ReplicatedJob": {} } }));
        for (state, expected) in
            [("complete", Action::Keep), ("running", Action::Keep), ("failed", Action::Repeat)]
        {
            let mut observed = deployed(&job());
            observed.services[0]["ServiceStatus"]["CompletedTasks"] = u64::from(state == "complete").into();
            observed.tasks = vec![json!({ "ServiceID": "s1", "Status": { "State": state } })];
            assert_eq!(action_for(job(), &observed), expected, "{state}");
        }
    }

    #[test]
    fn a_directory_with_data_is_not_hidden_by_a_new_volume() {
        let mounting = |kind: &str, source: &str| json!({ "TaskTemplate": { "ContainerSpec": { "Mounts": [{ "Type": kind, "Source": source, "Target": "/data" }] } } });
        let old = mounting("bind", "/home/ada/shop/data");
        let mut service = shop(mounting("volume", "shop_data")).services.remove(0);
        assert!(keep_directories(&mut service, &old, &[]).is_empty());
        assert_eq!(keep_directories(&mut service, &old, &["shop_data".into()]).len(), 1);
        assert_eq!(mounts(&service.spec), mounts(&old));
    }

    #[test]
    fn a_running_migration_is_not_stopped_by_its_update() {
        struct NoFiles;
        impl compose_core::Files for NoFiles {
            fn entry(&self, _: &std::path::Path) -> Result<compose_core::Entry, String> {
                Ok(compose_core::Entry::Missing)
            }
            fn read(&self, _: &std::path::Path) -> Result<Vec<u8>, String> {
                Err("missing".to_owned())
            }
            fn variable(&self, _: &str) -> Option<String> {
                None
            }
        }
        let project = |image: &str| {
            let waits = json!({ "migrate": { "condition": "service_completed_successfully" } });
            let services =
                json!({ "migrate": { "image": image }, "web": { "image": "web", "depends_on": waits } });
            let model = json!({ "name": "shop", "services": services });
            let options = compose_core::Options::new("/shop".into(), model.clone());
            compose_core::translate(&model, &NoFiles, &options).unwrap()
        };
        let spec = json!(normalised(&project("app:1").services[0].spec).unwrap());
        let mut observed =
            Observed { services: vec![json!({ "ID": "s1", "Spec": spec })], ..Observed::default() };
        for (image, state, expected) in [
            ("app:2", "running", Some("shop_migrate")),
            ("app:2", "complete", None),
            ("app:1", "running", None),
        ] {
            observed.tasks = vec![json!({ "ServiceID": "s1", "Status": { "State": state } })];
            let deployment = project(image);
            let plan = Plan::new(&deployment, &observed);
            assert_eq!(plan.interrupted_migration(&deployment, &observed), expected, "{image} {state}");
        }
    }
}
