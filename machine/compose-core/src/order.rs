//! The dependencies between services, and the order in which a deployment updates them.

use crate::fields::{entries, text};
use crate::project::{Project, Report};
use crate::service::Draft;
use crate::{Condition, Dependency, Service};

/// Reads `depends_on`, to which Compose has added the services in `links` and `volumes_from`.
pub(crate) fn dependencies(project: &mut Project<'_>, draft: &Draft<'_>) -> Vec<Dependency> {
    let mut dependencies = Vec::new();
    for (key, given) in entries(&draft.model["depends_on"]) {
        let path = draft.path(&format!("depends_on.{key}"));
        let other = &project.model["services"][key];
        let is_required = given["required"] != false;
        if other.is_null() {
            if is_required {
                project.report.refuse(
                    &path,
                    format!("the project has no service {key}"),
                    "select it with --profile",
                );
            }
            continue;
        }
        let condition = match text(&given["condition"]).as_str() {
            "" | "service_started" => Condition::Started,
            "service_healthy" => Condition::Healthy,
            "service_completed_successfully" => Condition::Completed,
            unknown => {
                let hint = "use service_started, service_healthy or service_completed_successfully";
                project.report.refuse(&path, format!("{unknown} is not a condition"), hint);
                continue;
            }
        };
        let check = &other["healthcheck"];
        if condition == Condition::Healthy && (check["disable"] == true || check["test"][0] == "NONE") {
            project.report.refuse(
                &path,
                format!("the health check of {key} is disabled"),
                "use service_started",
            );
        }
        dependencies.push(Dependency {
            key: key.to_owned(),
            condition,
            is_required,
            restarts: given["restart"] == true,
        });
    }
    dependencies
}

/// Puts each service after those that it depends on, and otherwise keeps the order.
pub(crate) fn sort(services: &mut Vec<Service>, report: &mut Report) {
    let mut waiting = std::mem::take(services);
    while !waiting.is_empty() {
        let is_waiting = |dependency: &Dependency| waiting.iter().any(|other| other.key == dependency.key);
        let Some(next) = waiting.iter().position(|service| !service.dependencies.iter().any(is_waiting))
        else {
            let keys: Vec<_> = waiting.iter().map(|service| service.key.as_str()).collect();
            let problem = format!("{} wait for each other", keys.join(", "));
            return report.refuse("services", problem, "remove an entry of `depends_on`");
        };
        services.push(waiting.remove(next));
    }
}
