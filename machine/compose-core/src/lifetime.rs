//! How many tasks a service has, whether they are restarted, and how they are replaced.
//!
//! Compose restarts nothing by default, but a cluster must bring a server back after a reboot or the loss of a machine.
//! So a service runs only once if the file says so: by `restart: "no"`, or by a service that waits for its completion.

use serde_json::{Value, json};

use crate::Lifetime;
use crate::fields::{self, Form, container, convert, entries, is_zero, items, or, text};
use crate::project::{Project, Report};
use crate::service::Draft;

/// The service label that says which mounts tie a replica to its machine.
pub(crate) const VOLUMES_LABEL: &str = "rmachine.volumes";
/// The volume label that allows several writers.
const SHARED_LABEL: &str = "rmachine.shared";
pub(crate) const UPDATE_SECTIONS: [&str; 2] = ["UpdateConfig", "RollbackConfig"];

pub(crate) fn decide(project: &mut Project<'_>, draft: &mut Draft<'_>) -> Lifetime {
    let mode = text(&draft.model["deploy"]["mode"]);
    let (lifetime, is_job) = set_restart(project, draft, mode.ends_with("-job"));
    let report = &mut project.report;
    let (key, replicas) = match &draft.model["deploy"]["replicas"] {
        Value::Null => ("scale", &draft.model["scale"]),
        replicas => ("deploy.replicas", replicas),
    };
    let replicas = convert(Form::Number, replicas, &draft.path(key), report);
    let is_global = mode.starts_with("global");
    if !["", "replicated", "replicated-job", "global", "global-job"].contains(&mode.as_str()) {
        let hint = "use replicated, global, replicated-job or global-job";
        report.refuse(&draft.path("deploy.mode"), format!("{mode} is not a mode"), hint);
    } else if is_global && !replicas.is_null() {
        report.refuse(&draft.path(key), "a global service has one task on each machine", "remove it");
    }
    draft.spec["Mode"] = match (is_global, is_job) {
        (true, true) => json!({ "GlobalJob": {} }),
        (true, false) => json!({ "Global": {} }),
        (false, true) if replicas.is_null() => json!({ "ReplicatedJob": {} }),
        (false, true) => {
            json!({ "ReplicatedJob": { "MaxConcurrent": replicas, "TotalCompletions": replicas } })
        }
        (false, false) if replicas.is_null() => json!({ "Replicated": {} }),
        (false, false) => json!({ "Replicated": { "Replicas": replicas } }),
    };
    set_updates(draft, is_job, report);
    if has_health_check(&draft.spec) {
        report.note(&draft.path("healthcheck"), "a container gets no requests until it is healthy, and is replaced if it is unhealthy; allow for a slow start with `start_period`");
    }
    lifetime
}

/// Sets the restart policy. Returns the service's lifetime, and whether it is a job.
fn set_restart(project: &mut Project<'_>, draft: &mut Draft<'_>, is_declared_job: bool) -> (Lifetime, bool) {
    let path = draft.path("restart");
    let restart = text(&draft.model["restart"]);
    let (name, attempts) = restart.split_once(':').unwrap_or((&restart, "0"));
    let condition = match name {
        "" | "no" | "false" => None,
        "always" | "unless-stopped" => Some("any"),
        "on-failure" => Some(name),
        _ => {
            let hint = "use \"no\", always, unless-stopped or on-failure";
            project.report.refuse(&path, format!("{restart} is not a policy"), hint);
            None
        }
    };
    let has_policy = draft.at("T.RestartPolicy").is_object();
    // Compose accepts the values of `restart` there too.
    match draft.model["deploy"]["restart_policy"]["condition"].as_str() {
        Some("always" | "unless-stopped") => *draft.at("T.RestartPolicy.Condition") = "any".into(),
        Some("no") => *draft.at("T.RestartPolicy.Condition") = "none".into(),
        _ => {}
    }
    if let Some(condition) = condition {
        let attempts = convert(Form::Number, &attempts.into(), &path, &mut project.report);
        or(draft.at("T.RestartPolicy"), json!({ "Condition": condition, "MaxAttempts": attempts }));
    }
    if is_declared_job {
        return (Lifetime::Once, true);
    }
    let is_unset = !has_policy && condition.is_none();
    let is_server = is_server(project, draft);
    let is_awaited = is_awaited(project, draft.key, "service_completed_successfully");
    if is_awaited || is_unset && !restart.is_empty() && !is_server {
        or(draft.at("T.RestartPolicy"), json!({ "Condition": "none" }));
        // The swarm ends an unhealthy task, and a migration often has the image of a server, with its health check.
        *draft.at("C.Healthcheck") = json!({ "Test": ["NONE"] });
        let text = "runs once, and again whenever a deployment changes it";
        project.report.note(&format!("services.{}", draft.key), text);
        return (if is_awaited { Lifetime::Once } else { Lifetime::MayEnd }, true);
    }
    if is_unset && (is_server || project.options.restarts_by_default) {
        project
            .report
            .note(&path, "the service is restarted whenever it ends, so that it outlasts its machine");
    } else if is_unset {
        project.report.note(&path, "the service is restarted if it fails or loses its machine");
        *draft.at("T.RestartPolicy") = json!({ "Condition": "on-failure" });
        draft.defaults.has_restart_policy = true;
    }
    let may_end = ["none", "on-failure"]
        .iter()
        .any(|it| draft.spec["TaskTemplate"]["RestartPolicy"]["Condition"] == *it);
    (if may_end && !is_server { Lifetime::MayEnd } else { Lifetime::Server }, false)
}

/// Whether the file shows that a service is meant to keep running.
fn is_server(project: &Project<'_>, draft: &Draft<'_>) -> bool {
    let listens = ["ports", "expose"].iter().any(|key| !is_zero(&draft.model[key]));
    listens || has_health_check(&draft.spec) || is_awaited(project, draft.key, "service_healthy")
}

pub(crate) fn has_health_check(spec: &Value) -> bool {
    items(&container(spec)["Healthcheck"]["Test"]).first().is_some_and(|kind| kind != "NONE")
}

fn is_awaited(project: &Project<'_>, key: &str, condition: &str) -> bool {
    entries(&project.model["services"])
        .iter()
        .any(|(_, other)| other["depends_on"][key]["condition"] == condition)
}

fn set_updates(draft: &mut Draft<'_>, is_job: bool, report: &mut Report) {
    for (key, section) in ["update_config", "rollback_config"].into_iter().zip(UPDATE_SECTIONS) {
        let given = &draft.model["deploy"][key];
        let path = draft.path(&format!("deploy.{key}"));
        if given.is_object() && is_job {
            report.note(&path, "has no effect on a service that runs once");
        } else if given.is_object() {
            draft.spec[section] = json!({ "Parallelism": 1 });
            fields::copy(&format!("services.*.deploy.{key}"), given, &path, &mut draft.spec[section], report);
        }
    }
    let orders = UPDATE_SECTIONS.map(|section| text(&draft.spec[section]["Order"]));
    let is_start_first = orders.iter().any(|order| order == "start-first");
    if is_start_first && draft.spec["Labels"][VOLUMES_LABEL] != "ignore" {
        for mount in items(&container(&draft.spec)["Mounts"]).iter().filter(|mount| has_one_writer(mount)) {
            report.refuse(
                &draft.path("deploy"),
                format!("with the order start-first, two tasks would write to the volume {}", text(&mount["Source"])),
                format!("use stop-first, or a named volume with the label {SHARED_LABEL}=true if that does no harm"),
            );
        }
    }
}

/// Whether a mount is of a writable local volume that the swarm protects from overlapping tasks.
fn has_one_writer(mount: &Value) -> bool {
    let options = &mount["VolumeOptions"];
    let source = text(&mount["Source"]);
    let is_lasting = !source.is_empty() && !source.contains(".Task.ID") && !source.contains(".Task.Name");
    let is_local = options["DriverConfig"]["Options"]["type"].is_null();
    let is_exclusive = mount["ReadOnly"] != true && options["Labels"][SHARED_LABEL] != "true";
    mount["Type"] == "volume" && is_lasting && is_local && is_exclusive
}
