//! Finds everything for which the swarm would refuse a part of a deployment, before any part is sent. It does no I/O.

use access_core::deploy::{self, Surroundings};
use access_core::stacks::{Kind, Scope};
use compose_core::{Deployment, FileKind, NAMESPACE_LABEL, Service};
use machine_cluster::users::Role;
use serde_json::Value;

use super::observed::Observed;
use super::plan::{Action, Plan, normalised, ports};
use super::swarm::{name_of, stack_of};

/// Returns the problems, each with its way out. `role` is the user's role, if the user has logged in.
pub(super) fn find(
    deployment: &Deployment,
    observed: &Observed,
    plan: &Plan,
    prune: bool,
    role: Option<Role>,
) -> Vec<String> {
    let mut problems = Vec::new();
    let is_confined = role == Some(Role::Deploy);
    for network in &deployment.networks {
        let name = &network.name;
        let is_internal = |it: &Value| it["Internal"] == true;
        match (&network.spec, observed.networks.get(name)) {
            (None, None) => problems.push(format!(
                "the external network {name} does not exist; create it with `docker network create -d overlay {name}`"
            )),
            (Some(wanted), Some(present)) if is_internal(wanted) != is_internal(present) => problems.push(format!(
                "network {name} exists with another value of `internal`, which cannot change; give the network another name"
            )),
            (Some(wanted), None) if is_confined => {
                let spec = swarm_api::decode(wanted.to_string().as_bytes()).map_err(|error| error.to_string());
                let refused = spec.and_then(|spec| deploy::check_network(&spec)).err();
                problems.extend(refused.map(|field| format!("network {name}: {}", needs_admin(&field))));
            }
            _ => {}
        }
    }
    for file in deployment.files.iter().filter(|file| file.spec.is_none()) {
        if !observed.files.contains_key(&(file.kind, file.name.clone())) {
            let kind = file.kind.name();
            let name = &file.name;
            problems.push(format!(
                "the external {kind} {name} does not exist; create it with `docker {kind} create {name} FILE`"
            ));
        }
    }
    let changed =
        deployment.services.iter().zip(&plan.actions).filter(|(_, action)| **action != Action::Keep);
    for (service, _) in changed {
        let found = of_spec(service, is_confined)
            .into_iter()
            .chain(conflicts(service, deployment, observed, plan, prune));
        problems.extend(found.map(|problem| format!("services.{}: {problem}", service.key)));
    }
    problems
}

/// Returns what a deployment needs beyond the stacks, ports and shared objects that its user was granted.
pub(super) fn beyond(
    scope: &Scope,
    deployment: &Deployment,
    observed: &Observed,
    plan: &Plan,
) -> Vec<String> {
    let own = Some(deployment.name.as_str());
    let mut checks = Vec::new();
    for network in &deployment.networks {
        let name = &network.name;
        match observed.networks.get(name) {
            Some(it) => {
                checks.push(scope.check_use(Kind::Network, name, it["Labels"][NAMESPACE_LABEL].as_str()))
            }
            None if network.spec.is_some() => checks.push(scope.check_new(Kind::Network, name, own)),
            None => {}
        }
    }
    for file in &deployment.files {
        let kind = if file.kind == FileKind::Secret { Kind::Secret } else { Kind::Config };
        match observed.files.get(&(file.kind, file.name.clone())) {
            Some(stored) => checks.push(scope.check_use(kind, &file.name, stack_of(stored))),
            None if file.spec.is_some() => checks.push(scope.check_new(kind, &file.name, own)),
            None => {}
        }
    }
    for (service, action) in deployment.services.iter().zip(&plan.actions) {
        // `find` reports a spec that is not valid.
        if let Ok(spec) = normalised(&service.spec)
            && (*action != Action::Keep || super::plan::is_built(service, deployment))
        {
            checks.push(
                scope
                    .check_resources(&spec)
                    .map_err(|problem| format!("services.{}: {problem}", service.key)),
            );
        }
    }
    checks.into_iter().filter_map(Result::err).collect()
}

fn needs_admin(field: &str) -> String {
    Role::Deploy.refusal(field, Role::Admin)
}

fn of_spec(service: &Service, is_confined: bool) -> Vec<String> {
    let spec = match normalised(&service.spec) {
        Ok(spec) => spec,
        Err(problem) => return vec![problem],
    };
    let mut problems = Vec::new();
    if is_confined {
        let mut surroundings = Surroundings::default();
        let networks = spec.task_template.networks.iter().map(|it| it.target.clone());
        surroundings.overlays.extend(networks.filter(|name| !["host", "bridge"].contains(&name.as_str())));
        problems.extend(surroundings.check_service(&spec).err().map(|field| needs_admin(&field)));
    }
    problems
}

/// Returns what a service needs that another service has: its name, or a port.
fn conflicts(
    service: &Service,
    deployment: &Deployment,
    observed: &Observed,
    plan: &Plan,
    prune: bool,
) -> Vec<String> {
    let mut problems = Vec::new();
    for other in &observed.services {
        let name = name_of(other);
        let is_own = stack_of(other) == Some(&deployment.name);
        let is_surplus = plan.surplus.iter().any(|it| it == name);
        if is_own && (prune || !is_surplus) {
            continue;
        }
        if name.eq_ignore_ascii_case(&service.name) {
            problems
                .push(format!("a service {name} exists outside this stack; remove it, or rename the stack"));
        }
        for (port, is_everywhere) in ports(&service.spec) {
            if ports(&other["Spec"]).any(|(its, is_too)| its == port && (is_everywhere || is_too)) {
                let way_out =
                    if is_surplus { "`--prune` removes that service" } else { "choose another port" };
                problems.push(format!("service {name} publishes port {port} already; {way_out}"));
            }
        }
    }
    problems
}

#[cfg(test)]
mod tests {
    use compose_core::NAMESPACE_LABEL;
    use serde_json::json;

    use super::*;
    use crate::deploy::plan::tests::{deployed, shop};

    fn problems(deployment: &Deployment, observed: &Observed, prune: bool, role: Option<Role>) -> String {
        find(deployment, observed, &Plan::new(deployment, observed), prune, role).join("\n")
    }

    #[test]
    fn a_port_is_taken_by_another_stack_or_by_a_service_that_stays() {
        let deployment =
            shop(json!({ "EndpointSpec": { "Ports": [{ "PublishedPort": 80, "TargetPort": 80 }] } }));
        let mut observed = deployed(&deployment);
        assert_eq!(problems(&deployment, &observed, false, None), "");
        observed.services[0]["Spec"]["Name"] = "shop_old".into();
        assert!(problems(&deployment, &observed, false, None).ends_with("`--prune` removes that service"));
        assert_eq!(problems(&deployment, &observed, true, None), "");
        observed.services[0]["Spec"]["Labels"][NAMESPACE_LABEL] = "other".into();
        assert!(
            problems(&deployment, &observed, true, None).ends_with("80/tcp already; choose another port")
        );
    }

    #[test]
    fn the_role_deploy_learns_in_the_plan_what_it_may_not_do() {
        let mount = json!({ "Type": "bind", "Source": "/srv", "Target": "/srv" });
        let deployment = shop(json!({ "TaskTemplate": { "ContainerSpec": { "Mounts": [mount] } } }));
        let mut observed = deployed(&deployment);
        observed.services.clear();
        assert_eq!(problems(&deployment, &observed, false, Some(Role::Admin)), "");
        assert!(
            problems(&deployment, &observed, false, Some(Role::Deploy)).contains("needs the role `admin`")
        );
    }

    #[test]
    fn the_owner_of_a_stack_learns_in_the_plan_what_to_ask_for() {
        let deployment =
            shop(json!({ "EndpointSpec": { "Ports": [{ "PublishedPort": 80, "TargetPort": 80 }] } }));
        let mut observed = deployed(&deployment);
        observed.services.clear();
        let plan = Plan::new(&deployment, &observed);
        let mut scope = Scope::default();
        scope.stacks.insert("shop".into());
        let problems = beyond(&scope, &deployment, &observed, &plan).join("\n");
        assert!(problems.contains("`--use network:net`") && problems.ends_with("`--port 80`"), "{problems}");
        scope.uses.insert("network:net".parse().unwrap());
        scope.ports.insert("80".parse().unwrap());
        assert_eq!(beyond(&scope, &deployment, &observed, &plan), [""; 0]);
    }
}
